import Core
import HTTP
import Runtime
import Testing

@Suite("HTTP/2 sessions") struct SessionTests {
  /// A client's and a server's session connected in memory.
  final class Pair {
    let client: HTTP2Session
    let server: HTTP2Session
    var requested: [HTTP2Stream] = []
    var clientEvents: [HTTP2Event] = []
    /// Bytes that went from the server to the client.
    var served = 0

    init(server limits: HTTP2Limits = HTTP2Limits(), client clientLimits: HTTP2Limits = HTTP2Limits()) throws
    {
      client = try HTTP2Session(.client, limits: clientLimits)
      server = try HTTP2Session(.server, limits: limits)
      try exchange()
    }

    /// Transfers bytes until neither end has any left.
    func exchange() throws {
      var moved = 1
      while moved > 0 {
        moved = 0
        var output = ByteBuffer()
        try client.send(into: &output, maximum: .max)
        moved += output.count
        output.withReadableBytes { server.receive($0, now: 0) }
        for case .requested(let stream) in server.takeEvents() { requested.append(stream) }
        output.clear()
        try server.send(into: &output, maximum: .max)
        moved += output.count
        served += output.count
        output.withReadableBytes { client.receive($0, now: 0) }
        clientEvents += client.takeEvents()
      }
    }

    func sendRequest(_ more: [(StaticString, String)] = [], hasBody: Bool = false) throws -> HTTP2Stream {
      var fields = HTTP2FieldBlock()
      fields.append(":method", hasBody ? "POST" : "GET")
      fields.append(":scheme", "https")
      fields.append(":authority", "example.org")
      fields.append(":path", "/a/b?c=d")
      for (name, value) in more { fields.append(name, value) }
      return try client.request(fields, hasBody: hasBody)
    }
  }

  private func status(_ code: Int, _ more: HTTPFields = HTTPFields()) -> HTTP2FieldBlock {
    var fields = HTTP2FieldBlock()
    fields.append(":status", code)
    fields.append(more, isResponse: true)
    return fields
  }

  @Test func transfersRequests() throws {
    let pair = try Pair()
    let clientStream = try pair.sendRequest([
      ("x-one", "1"), ("cookie", "a=b"), ("cookie", "c=d"), ("te", "trailers"),
    ])
    try pair.exchange()
    let stream = try #require(pair.requested.first)
    #expect(stream.id == clientStream.id)
    let request = stream.request
    #expect(request.method == .get)
    #expect(request.version == .http2)
    #expect(request.scheme == .https)
    #expect(request.authority == "example.org")
    #expect(request.target == "/a/b?c=d")
    #expect(request.path == "/a/b")
    #expect(request.query == "c=d")
    #expect(request.fields["x-one"] == "1")
    #expect(request.fields["Cookie"] == "a=b; c=d")
    #expect(request.fields["te"] == "trailers")
    #expect(stream.hasEnded)
  }

  @Test func transfersResponseBodyAndTrailers() throws {
    let pair = try Pair()
    let clientStream = try pair.sendRequest()
    try pair.exchange()
    let stream = try #require(pair.requested.first)
    try pair.server.sendInformational(status(103, ["Link": "</a>"]), on: stream)
    try pair.server.respond(
      status(200, ["X-Big": "1", "Connection": "close", "Content-Length": "99"]), on: stream, hasBody: true)
    try pair.exchange()
    #expect(clientStream.informational.map(\.status) == [103])
    #expect(clientStream.response?.status == 200)
    #expect(clientStream.response?.fields.pairs.map(\.name) == ["x-big"])
    #expect(!clientStream.hasEnded)
    // Data written later is sent later.
    try pair.server.write(ByteBuffer("hello "), on: stream)
    try pair.exchange()
    #expect(pair.client.take(from: clientStream) == ByteBuffer("hello "))
    try pair.server.write(ByteBuffer("world"), on: stream)
    var trailers = HTTP2FieldBlock()
    trailers.append("x-sum", "42")
    try pair.server.finish(stream, trailers: trailers)
    try pair.exchange()
    #expect(pair.client.take(from: clientStream) == ByteBuffer("world"))
    #expect(clientStream.hasEnded)
    #expect(clientStream.trailers["X-Sum"] == "42")
    #expect(clientStream.isClosed && stream.isClosed)
    #expect(!clientStream.wasReset && !stream.wasReset)
    #expect(pair.server.streams.isEmpty && pair.client.streams.isEmpty)
  }

  @Test(arguments: [(nil, true), ("u=1", false)] as [(String?, Bool)])
  func laterResponsesTakeTurnsWithLongOne(priority: String?, takeTurns: Bool) throws {
    let pair = try Pair()
    var fields: [(StaticString, String)] = []
    if let priority { fields = [("priority", priority)] }
    let long = try pair.sendRequest(fields)
    let short = try pair.sendRequest()
    try pair.exchange()
    for (stream, count) in zip(pair.requested, [1_000_000, 10]) {
      try pair.server.respond(status(200), on: stream, hasBody: true)
      try pair.server.write(ByteBuffer([UInt8](repeating: 0, count: count)), on: stream)
      try pair.server.finish(stream)
    }
    var output = ByteBuffer()
    try pair.server.send(into: &output, maximum: 100_000)
    output.withReadableBytes { pair.client.receive($0, now: 0) }
    #expect(!long.hasEnded)
    #expect(short.hasEnded == takeTurns)
  }

  @Test func flowControlLimitsStream() throws {
    var limits = HTTP2Limits()
    limits.streamWindowBytes = 100_000
    let pair = try Pair(server: limits)
    let clientStream = try pair.sendRequest(hasBody: true)
    let body = ByteBuffer((0..<1_000_000).map { UInt8(truncatingIfNeeded: $0 &* 31) })
    try pair.client.write(body, on: clientStream)
    try pair.client.finish(clientStream)
    try pair.exchange()
    let stream = try #require(pair.requested.first)
    var received = ByteBuffer()
    while true {
      let piece = pair.server.take(from: stream)
      #expect(piece.count <= 100_000)
      if piece.isEmpty { break }
      received.append(piece)
      #expect(clientStream.outboundCount >= body.count - received.count - 100_000)
      try pair.exchange()
    }
    #expect(received == body)
    #expect(stream.hasEnded)
  }

  @Test func flowControlLimitsUnreadConnectionData() throws {
    var limits = HTTP2Limits()
    limits.streamWindowBytes = 100_000
    limits.connectionWindowBytes = 150_000
    let pair = try Pair(server: limits)
    let streams = try (0..<10).map { _ in try pair.sendRequest(hasBody: true) }
    for stream in streams {
      try pair.client.write(ByteBuffer([UInt8](repeating: 1, count: 90_000)), on: stream)
    }
    try pair.exchange()
    let sent = streams.reduce(0) { $0 + 90_000 - $1.outboundCount }
    #expect(sent == 150_000)
    // A reset stream returns its share of the connection window.
    for stream in pair.requested { pair.server.reset(stream, .cancel) }
    try pair.exchange()
    let last = try pair.sendRequest(hasBody: true)
    try pair.client.write(ByteBuffer([UInt8](repeating: 1, count: 90_000)), on: last)
    try pair.exchange()
    #expect(last.outboundCount == 0)
  }

  @Test func resetEndsOneStream() throws {
    let pair = try Pair()
    let first = try pair.sendRequest()
    let second = try pair.sendRequest()
    try pair.exchange()
    pair.client.reset(first, .cancel)
    try pair.exchange()
    #expect(pair.requested[0].wasReset)
    #expect(pair.requested[0].closeCode == .cancel)
    #expect(!pair.requested[1].isClosed)
    // Writes to the reset stream are discarded.
    try pair.server.respond(status(200), on: pair.requested[0], hasBody: true)
    try pair.server.write(ByteBuffer("x"), on: pair.requested[0])
    try pair.server.finish(pair.requested[0])
    try pair.server.respond(status(204), on: pair.requested[1], hasBody: false)
    try pair.exchange()
    #expect(second.response?.status == 204)
    #expect(second.hasEnded)
  }

  @Test func uploadEndsOnceItsResponseHasArrived() throws {
    let server = try ServerUnderTest()
    try server.receive(Frames.open(1))
    let stream = try #require(server.requested.first)
    server.session.drain(stream, upTo: 2, until: MonotonicInstant(nanoseconds: 1_000_000))
    try server.receive(Frames.data(1, "abc"))
    try server.session.respond(status(413), on: stream, hasBody: false)
    try server.collectOutput()
    let ping = try #require(server.sent.last)
    #expect(server.sent.map(\.kind) == [Frames.Kind.headers, .ping].map(\.rawValue))
    // Only the acknowledgement shows that the client has the response.
    try server.receive(
      Frames.data(1, "def") + Frames.frame(.ping, Frames.ack, on: 0, [UInt8](repeating: 0, count: 8)))
    #expect(server.resets.isEmpty && server.sent.count == 2)
    try server.receive(Frames.frame(.ping, Frames.ack, on: 0, ping.payload))
    #expect(server.resets == [1: .noError] && stream.isClosed)
    // The stream may be gone by then.
    try server.receive(Frames.frame(.ping, Frames.ack, on: 0, ping.payload))
    #expect(server.goAway == nil)
  }

  @Test func shutdownFinishesOpenStreams() throws {
    let pair = try Pair()
    let first = try pair.sendRequest()
    try pair.exchange()
    try pair.server.announceShutdown()
    var output = ByteBuffer()
    try pair.server.send(into: &output, maximum: .max)
    // A request in flight when GOAWAY arrives is served.
    let second = try pair.sendRequest()
    var inFlight = ByteBuffer()
    try pair.client.send(into: &inFlight, maximum: .max)
    output.withReadableBytes { pair.client.receive($0, now: 0) }
    guard case .goingAway(let last, let code)? = pair.client.takeEvents().first else {
      Issue.record("no GOAWAY")
      return
    }
    #expect(last == Int32.max && code == .noError)
    inFlight.withReadableBytes { pair.server.receive($0, now: 0) }
    for case .requested(let stream) in pair.server.takeEvents() { pair.requested.append(stream) }
    // A later request is not sent.
    let third = try pair.sendRequest()
    try pair.exchange()
    try pair.server.shutDown()
    try pair.exchange()
    #expect(pair.requested.count == 2)
    for stream in pair.requested { try pair.server.respond(status(204), on: stream, hasBody: false) }
    try pair.exchange()
    #expect(first.hasEnded && second.hasEnded)
    #expect(third.closeCode == .refusedStream)
    #expect(pair.server.violation == nil)
    #expect(!pair.server.wantsToReceive)
    guard case .goingAway(second.id, .noError)? = pair.clientEvents.last else {
      Issue.record("no final GOAWAY")
      return
    }
  }

  @Test func unsentDataTimesOut() throws {
    let pair = try Pair()
    _ = try pair.sendRequest()
    try pair.exchange()
    let stream = try #require(pair.requested.first)
    try pair.server.respond(status(200), on: stream, hasBody: true)
    try pair.server.write(ByteBuffer("never"), on: stream)
    stream.expectSent(by: .init(nanoseconds: 100))
    pair.server.expire(now: 99)
    #expect(!stream.hasTimedOut)
    pair.server.expire(now: 100)
    #expect(stream.hasTimedOut)
    try pair.exchange()
    #expect(stream.closeCode == .cancel)
  }

  @Test func sendHonorsMaximum() throws {
    let pair = try Pair()
    _ = try pair.sendRequest()
    try pair.exchange()
    let stream = try #require(pair.requested.first)
    try pair.server.respond(status(200), on: stream, hasBody: true)
    try pair.server.write(ByteBuffer([UInt8](repeating: 1, count: 200_000)), on: stream)
    var output = ByteBuffer()
    try pair.server.send(into: &output, maximum: 20_000)
    #expect((20_000..<20_000 + 16_400).contains(output.count))
    #expect(pair.server.wantsToSend)
  }
}
