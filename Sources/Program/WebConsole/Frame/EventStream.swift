import AdminGateway
import Core
import HTTP
import HTTPServer
import Node
import Operations
import Runtime

/// A stream of server-sent events. `listen` in live.js is its other end.
final class EventStream: Sendable {
  /// The ID of the last event that the page has received before it had to reconnect.
  let lastID: String?
  fileprivate let session: String
  fileprivate let caller: Caller
  fileprivate let channel = AsyncChannel<ByteBuffer>()
  private let root: String
  /// The handler and the keepalive take turns, since a channel has one sender.
  private let turn = AsyncSemaphore(permits: 1)

  fileprivate init(_ request: PageCall) {
    lastID = request.head.fields["last-event-id"] ?? request["last_event_id"]
    session = request.visitor.sessionID
    caller = request.caller
    root = request.head.root
  }

  /// Sends an event. There is no queue: this waits while the reader is slow.
  func send(_ event: String, _ markup: Markup, id: String? = nil) async throws {
    try await send(event, text: String(validating: markup.rendered(root: root)) ?? "", id: id)
  }

  func send(_ event: String, text: String, id: String? = nil) async throws {
    var bytes = ByteBuffer("event: \(event)\n")
    if let id { bytes.append("id: \(id.filter { !$0.isNewline })\n") }
    for line in text.utf8.split(omittingEmptySubsequences: false, whereSeparator: { $0 == 10 || $0 == 13 }) {
      bytes.append("data: \(Substring(line))\n")
    }
    bytes.append(UInt8(ascii: "\n"))
    try await send(bytes)
  }

  fileprivate func send(_ bytes: ByteBuffer) async throws {
    try await turn.acquire()
    defer { turn.release() }
    guard await channel.send(bytes) else { throw CancellationError() }
  }
}

/// The open streams of a node. A stream that is over a limit is parked: it ends, and its page resumes it a few seconds later.
final class StreamTable: Sendable {
  static let streamsMaximum = 64
  /// Browsers open six connections to a host, and need some of them for pages.
  static let sessionStreamsMaximum = 4
  /// Only writing reveals that a page has gone.
  private static let keepaliveInterval = Duration.milliseconds(500)
  private static let parked = ByteBuffer("event: parked\ndata:\n\n")

  /// The oldest first.
  private let streams = LockedValue<[EventStream]>([])

  func serve(_ request: PageCall, _ exchange: inout Exchange, _ handler: @escaping Route.StreamHandler)
    async throws
  {
    let fields: HTTPFields = ["Content-Type": "text/event-stream", "X-Accel-Buffering": "no"]
    try await exchange.start(HTTPResponseHead(200, fields: fields))
    if request.head.method == .head { return }
    let stream = EventStream(request)
    guard admit(stream) else { return try await exchange.write(Self.parked) }
    defer { streams.withLock { $0.removeAll { $0 === stream } } }
    try await withThrowingTaskGroup(of: Void.self) { group in
      defer {
        stream.channel.end()
        group.cancelAll()
      }
      group.addTask(executorPreference: globalConcurrentExecutor) {
        try await Self.run(handler, request, stream)
      }
      group.addTask {
        while true {
          try await stream.send(ByteBuffer(":\n"))
          try await request.time.sleep(for: Self.keepaliveInterval)
        }
      }
      while let bytes = await stream.channel.receive() {
        if exchange.isDraining { return }
        if request.visitor.hasEnded {
          return try await exchange.write(ByteBuffer("event: signed-out\ndata:\n\n"))
        }
        try await exchange.write(bytes)
        try await exchange.flush()
        // A parked stream counts until it has ended, which a stalled reader can delay.
        if isDisplaced(stream) { return try await exchange.write(Self.parked) }
      }
    }
  }

  private static func run(_ handler: Route.StreamHandler, _ request: PageCall, _ stream: EventStream)
    async throws
  {
    defer { stream.channel.end() }
    do {
      try await handler(request, stream)
      try await stream.send("end", text: "")
    } catch {
      // After a restart or a failover, the page reconnects and resumes.
      let problem = request.problem(error)
      if Task.isCancelled || problem.status == 503 || problem.status == 429 { return }
      try await stream.send("problem", .problem(problem))
    }
  }

  private func admit(_ stream: EventStream) -> Bool {
    streams.withLock { streams in
      let own = streams.count { $0.session == stream.session }
      guard stream.caller.hasShare(of: Self.streamsMaximum, heldBy: streams.map(\.caller)),
        own < 2 * Self.sessionStreamsMaximum
      else {
        return false
      }
      streams.append(stream)
      return true
    }
  }

  /// True if a stream is not among the newest of its session.
  private func isDisplaced(_ stream: EventStream) -> Bool {
    let own = streams.withLock { $0.filter { $0.session == stream.session } }
    return !own.suffix(Self.sessionStreamsMaximum).contains { $0 === stream }
  }
}
