import Core
import Runtime
import Testing

@testable import WebSocket

@Suite struct SendQueueStateTests {
  static func state(
    _ role: WebSocketRole = .server, messages: Int = 4, bytes: Int = 1 << 20
  ) -> SendQueueState {
    var limits = SendQueueLimits()
    limits.messagesMaximum = messages
    limits.bytesMaximum = bytes
    return SendQueueState(
      NegotiatedOptions(role: role), limits, random: SystemRandom())
  }

  /// The events that a peer decodes from the writer's next batch.
  static func events(_ state: inout SendQueueState) -> [WebSocketEvent] {
    var batch = SendQueueState.Batch()
    state.take(&batch)
    var bytes = ByteBuffer()
    for piece in batch.pieces { bytes.append(piece) }
    bytes.append(batch.staged)
    state.sent()
    var limits = WebSocketLimits()
    limits.frameBytesMaximum = 8 << 20
    limits.messageBytesMaximum = 8 << 20
    let role = state.role
    switch MessageDecoderTests.events(bytes, piece: 1 << 20, from: role, limits: limits) {
    case .success(let events): return events
    case .failure(let error):
      Issue.record("\(error)")
      return []
    }
  }

  static func text(_ text: String) -> WebSocketEvent { .message(.text(text)) }

  @Test(arguments: [WebSocketRole.server, .client]) func sendsInOrder(_ role: WebSocketRole) throws {
    var state = Self.state(role, messages: 100)
    let long = WebSocketMessage.binary(ByteBuffer(repeatElement(5, count: 100_000)))
    let prepared = PreparedMessage(.text("for all"))
    let longPrepared = PreparedMessage(long)
    #expect(state.add(.text("one")) == .accepted)
    #expect(state.add(long) == .accepted)
    #expect(state.add(prepared) == .accepted)
    state.pong(ByteBuffer([1]))
    #expect(state.add(longPrepared) == .accepted)
    #expect(state.add(.text("")) == .accepted)
    #expect(state.messages == 5)
    #expect(state.close(CloseFrame(.normal)) == true)
    #expect(state.add(.text("too late")) == .closed)
    #expect(state.add(prepared) == .closed)
    #expect(
      Self.events(&state) == [
        Self.text("one"), .message(long), Self.text("for all"), .pong(ByteBuffer([1])), .message(long),
        Self.text(""), .close(CloseFrame(.normal)),
      ])
    #expect(state.messages == 0 && state.bytes == 0 && !state.hasWork)
  }

  @Test func preparedMessagesAreShared() throws {
    let prepared = PreparedMessage(.binary(ByteBuffer(repeatElement(5, count: 100_000))))
    for _ in 0..<2 {
      var state = Self.state()
      #expect(state.add(prepared) == .accepted)
      var batch = SendQueueState.Batch()
      state.take(&batch)
      let address = batch.pieces[0].withReadableBytes { $0.baseAddress }
      #expect(address == prepared.frame.withReadableBytes { $0.baseAddress })
    }
  }

  @Test func enforcesLimits() {
    var byCount = Self.state(messages: 2)
    #expect(byCount.add(.text("a")) == .accepted)
    #expect(byCount.add(.text("b")) == .accepted)
    #expect(byCount.add(.text("c")) == .full)
    var batch = SendQueueState.Batch()
    byCount.take(&batch)
    // Messages taken by the writer are not sent yet.
    #expect(byCount.add(.text("c")) == .full)
    byCount.sent()
    #expect(byCount.add(.text("c")) == .accepted)

    var byBytes = Self.state(messages: 100, bytes: 10)
    #expect(byBytes.add(.text("123456789")) == .accepted)
    #expect(byBytes.add(.text("1")) == .accepted)
    #expect(byBytes.add(.text("")) == .full)
  }

  @Test func offersCanHaveSeparateLimits() throws {
    var limits = SendQueueLimits()
    var offers = SendQueueLimits()
    limits.messagesMaximum = 1
    offers.messagesMaximum = 2
    var state = SendQueueState(
      NegotiatedOptions(role: .server), limits, offers: offers, random: SystemRandom())
    let prepared = PreparedMessage(.text("for all"))
    #expect(state.add(.text("waits")) == .accepted)
    #expect(state.isFull && state.add(.text("waits")) == .full)
    #expect(state.add(prepared) == .accepted && state.add(.text("offered"), isOffer: true) == .accepted)
    #expect(state.add(prepared) == .full && state.add(.text("offered"), isOffer: true) == .full)
    #expect(state.messages == 3)
    #expect(Self.events(&state) == [Self.text("waits"), Self.text("for all"), Self.text("offered")])
    #expect(state.messages == 0 && state.bytes == 0 && !state.isFull)
    #expect(state.add(prepared) == .accepted)
  }

  @Test func limitsPongs() {
    var state = Self.state()
    for number in 0..<10_000 {
      state.pong(ByteBuffer(repeatElement(UInt8(truncatingIfNeeded: number), count: 125)))
    }
    let events = Self.events(&state)
    #expect(events.count < 200)
    // The pong of the last ping is always sent.
    #expect(events.last == .pong(ByteBuffer(repeatElement(UInt8(truncatingIfNeeded: 9_999), count: 125))))
    #expect(!state.hasWork)
    var pinging = Self.state()
    var sent = 0
    while pinging.ping(ByteBuffer()) { sent += 1 }
    #expect(sent < 2000)
  }

  @Test func closeDiscardsQueuedMessages() {
    var state = Self.state()
    #expect(state.add(.text("taken")) == .accepted)
    var batch = SendQueueState.Batch()
    state.take(&batch)
    #expect(state.add(.text("waiting")) == .accepted)
    #expect(state.close(CloseFrame(.tryAgainLater, "slow"), discardingQueue: true) == true)
    #expect(state.messages == 1)
    state.sent()
    #expect(Self.events(&state) == [.close(CloseFrame(.tryAgainLater, "slow"))])
    #expect(state.messages == 0 && state.bytes == 0)
  }

  @Test func echoesCloseCodeOnce() {
    var state = Self.state()
    state.received(CloseFrame(CloseCode(rawValue: 4001), "why"))
    #expect(Self.events(&state) == [.close(CloseFrame(CloseCode(rawValue: 4001)))])
    state.received(.empty)
    #expect(state.close(CloseFrame(.normal)) == false)
    #expect(!state.hasWork)
    var empty = Self.state()
    empty.received(.empty)
    #expect(Self.events(&empty) == [.close(.empty)])
    var first = Self.state()
    #expect(first.close(CloseFrame(.goingAway)) == true)
    first.received(CloseFrame(.normal))
    #expect(Self.events(&first) == [.close(CloseFrame(.goingAway))])
  }

  @Test func truncatesCloseReasonAtCharacter() {
    let frame = CloseFrame(.normal, String(repeating: "é", count: 100))
    #expect(frame.reason == String(repeating: "é", count: 61))
    #expect(frame.payload.count == 124)
    #expect(CloseFrame(.normal, String(repeating: "a", count: 123)).reason.count == 123)
  }
}
