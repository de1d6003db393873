import Core
import TestKit
import Testing

@testable import LibP2P

@Suite struct YamuxTests {
  /// A listener's session, to which frames are given in hex.
  struct Listener {
    var session = YamuxSession(isDialer: false)

    @discardableResult
    mutating func receive(_ hex: String, data: Int = 0) throws -> [YamuxSession.Event] {
      var input = try bytes(hex)
      var events = [YamuxSession.Event]()
      input.append(repeating: 7, count: data)
      while let event = try session.receive(&input) { events.append(event) }
      return events
    }

    /// Takes the output, and compares it.
    mutating func expectSent(_ hex: String, sourceLocation: SourceLocation = #_sourceLocation) throws {
      let sent = session.output.split(session.output.count)
      let expected = try bytes(hex)
      #expect(sent == expected, sourceLocation: sourceLocation)
    }

    /// A session in which the peer has opened stream 1.
    static func withStream() throws -> Listener {
      var listener = Listener()
      #expect(try listener.receive("0001 0001 00000001 00000000") == [.opened(1)])
      try listener.expectSent("0001 0002 00000001 000c0000")
      return listener
    }
  }

  @Test func aStreamCarriesDataBothWaysAndEnds() throws {
    var peer = Listener()
    #expect(try peer.receive("0000 0001 00000003 00000002 6869") == [.opened(3)])
    #expect(try peer.session.read(3) == ByteBuffer("hi"))
    #expect(try peer.session.read(3) == ByteBuffer())
    #expect(try peer.receive("0000 0004 00000003 00000000") == [.changed(3)])
    #expect(try peer.session.read(3) == nil)
    var response = ByteBuffer("ho")
    try peer.session.write(&response, to: 3)
    peer.session.release(3)
    try peer.expectSent(
      "0001 0002 00000003 000c0000  0000 0000 00000003 00000002 686f  0001 0004 00000003 00000000")
  }

  @Test func pingsAreEchoed() throws {
    var peer = Listener()
    try peer.receive("0002 0001 00000000 01020304  0002 0002 00000000 00000000")
    try peer.expectSent("0002 0002 00000000 01020304")
  }

  @Test func aSenderStopsAtTheWindow() throws {
    var peer = try Listener.withStream()
    var data = ByteBuffer.random(YamuxSession.initialWindowBytes + 10)
    for _ in 0..<4 {
      try peer.session.write(&data, to: 1)
      #expect(
        peer.session.output.count < YamuxSession.outputBytesHighWater + NoiseCipher.plaintextBytesMaximum)
      peer.session.output.clear()
    }
    #expect(data.count == 10)
    #expect(try peer.receive("0001 0000 00000001 00000004") == [.changed(1)])
    try peer.session.write(&data, to: 1)
    #expect(data.count == 6)
  }

  @Test func theWindowIsGrantedAgainOnlyWhenTheDataIsRead() throws {
    var peer = try Listener.withStream()
    try peer.receive("0000 0000 00000001 00100000", data: YamuxSession.windowBytes)
    try peer.expectSent("")
    var overrun = peer
    #expect(throws: PeerError.protocolViolation("it has exceeded the window of a stream")) {
      try overrun.receive("0000 0000 00000001 00000001")
    }
    #expect(try peer.session.read(1)?.count == YamuxSession.windowBytes)
    try peer.expectSent("0001 0000 00000001 00100000")
  }

  @Test func aResetDropsTheDataUnlessItWasComplete() throws {
    var peer = try Listener.withStream()
    var complete = peer
    try peer.receive("0000 0000 00000001 00000001 21  0001 0008 00000001 00000000")
    #expect(throws: PeerError.streamReset) { try peer.session.read(1) }
    try complete.receive("0000 0004 00000001 00000001 21  0001 0008 00000001 00000000")
    #expect(try complete.session.read(1) == ByteBuffer("!"))
    var data = ByteBuffer("?")
    #expect(throws: PeerError.streamReset) { try complete.session.write(&data, to: 1) }
  }

  @Test func dataThatNobodyWillReadResetsTheStream() throws {
    var unread = try Listener.withStream()
    var late = unread
    try unread.receive("0000 0000 00000001 00000001 21")
    unread.session.release(1)
    late.session.release(1)
    try late.receive("0001 0000 00000001 00000010  0000 0000 00000001 00000001 21")
    let finishAndReset = "0001 0004 00000001 00000000  0001 0008 00000001 00000000"
    try unread.expectSent(finishAndReset)
    try late.expectSent(finishAndReset)
  }

  @Test func eachSideHasALimitOnItsStreams() throws {
    var dialer = YamuxSession(isDialer: true)
    var listener = Listener()
    for _ in 0..<YamuxSession.streamsMaximum {
      let id = try dialer.open()
      #expect(try listener.session.receive(&dialer.output) == .opened(id))
    }
    #expect(throws: PeerError.tooManyStreams(maximum: YamuxSession.streamsMaximum)) { try dialer.open() }
    listener.session.output.clear()
    #expect(try listener.receive("0001 0001 00001001 00000000") == [])
    try listener.expectSent("0001 0008 00001001 00000000")
    #expect(try listener.session.open() == 2)
    dialer.release(1)
    #expect(try dialer.open() == 513)
  }

  @Test func aPeerThatNeverReadsCannotGrowTheOutput() throws {
    var session = YamuxSession(isDialer: false)
    var pings = ByteBuffer()
    let ping = try bytes("0002 0001 00000000 00000000")
    for _ in 0..<100_000 { pings.append(ping) }
    #expect(throws: PeerError.self) { try session.receive(&pings) }
    #expect(session.output.count <= YamuxSession.outputBytesMaximum + ping.count)
  }

  @Test(arguments: [
    ("0100 0000 00000001 00000000", "a Yamux frame has an unknown version or type"),
    ("0004 0000 00000001 00000000", "a Yamux frame has an unknown version or type"),
    ("0001 0001 00000000 00000000", "it has opened a stream with an invalid ID"),
    ("0001 0001 00000001 00000000", "it has opened a stream with an invalid ID"),
    ("0001 0001 00000002 00000000", "it has opened a stream with an invalid ID"),
    ("0000 0000 00000009 ffffffff", "it has exceeded the window of a stream"),
    (
      "0001 0004 00000001 00000000 0000 0000 00000001 00000001 21",
      "it has sent data after the end of a stream"
    ),
  ])
  func invalidFramesEndTheSession(frames: String, reason: String) throws {
    var peer = try Listener.withStream()
    #expect(throws: PeerError.protocolViolation(reason)) { try peer.receive(frames) }
  }
}
