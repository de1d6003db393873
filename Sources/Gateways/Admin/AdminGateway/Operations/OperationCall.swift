public import CommandLine
public import Core
import Crypto
import EventLog
public import JSON
import Observability
import Runtime

/// The node, the caller and the streams that the work of an operation uses.
public struct OperationCall<Host: Sendable>: Sendable {
  public let node: Host
  let running: RunningCall

  public var caller: Caller { running.origin.caller }
  public var jobs: JobTable { running.jobs }
  public var origin: RequestOrigin { running.origin }

  /// The reason why the work was cancelled.
  public var cancellation: CommandFailure? { running.cancellation }

  /// True once the work has read or written lines, so that it cannot begin again.
  public var hasUsedStream: Bool { running.state.withLock { $0.hasUsedStream } }

  /// Leaves the outcome out of the audit, because the node that does the work records it.
  public func leaveAuditToLeader() { running.state.withLock { $0.isAuditedByLeader = true } }

  /// The position that a read must reflect, from `X-Varve-Position`.
  public var requestedPosition: String? { running.origin.position }

  /// Reports the position that a change has reached.
  public func reached(position: String) { running.state.withLock { $0.position = position } }

  /// The ID for the next command to a domain, which makes a repeated request harmless even after a restart. Nil without
  /// `Idempotency-Key`.
  public func nextCommandID() -> ByteBuffer? {
    guard let key = running.origin.idempotencyKey else { return nil }
    let number = running.state.withLock { state in
      state.commands += 1
      return state.commands
    }
    return ByteBuffer(RunningCall.digest(of: caller.identity + [key, running.fingerprint, "\(number)"]))
  }

  /// Sends a warning, which a command prints on standard error.
  public func warn(_ text: String) {
    running.state.withLock { state in
      if state.warnings.count < RunningCall.warningsMaximum {
        state.warnings.append(String(text.prefix(500)))
      }
    }
  }

  /// Begins a step of a job. The job shows the progress of its latest step.
  public func progress(_ state: ProgressState) -> JobStep {
    let step = JobStep(state, time: running.time)
    running.state.withLock { $0.step = step }
    return step
  }

  /// Returns an empty reservation, for work that collects the request's lines.
  public func reserveMemory() -> RequestMemory { running.reserveMemory() }

  /// Runs `body` in one of the places of a limit.
  ///
  /// - Parameter waits: waits for a place however long it takes. Otherwise the request is refused after a second.
  public func withPlace<Output>(
    in limit: ConcurrencyLimit, waits: Bool = false, _ body: () async throws -> Output
  ) async throws -> Output {
    let deadline = running.time.monotonic.advanced(by: .seconds(1))
    while !running.places.take(limit, for: caller) {
      guard waits || running.time.monotonic < deadline else { throw limit.refusal(caller) }
      try await running.time.sleep(for: .milliseconds(50))
    }
    defer { running.places.release(limit, for: caller) }
    return try await body()
  }

  /// Runs `body`, which reads and writes records, in one of the few places for that.
  public func withReadPlace(waits: Bool = false, _ body: () async throws -> Void) async throws {
    try await withPlace(in: .reads, waits: waits) {
      try await body()
      // The last lines may be long, too.
      _ = try await running.exchange(.awaitsSending)
    }
  }

  /// Waits for more of the request's lines: one or more whole ones with their line breaks, of which the very last may be missing.
  /// Returns nil at the end, and throws if the request breaks off.
  public func read() async throws -> ByteBuffer? {
    precondition(running.route.kind == .readsLines, "the operation is not declared to read lines")
    return try await running.exchange(.needsLines)
  }

  /// Sends whole JSON lines with their line breaks, and waits while the client is slow. Send many at a time.
  public func write(_ lines: ByteBuffer) async throws {
    precondition(running.route.kind == .writesLines, "the operation is not declared to write lines")
    if lines.isEmpty { return }
    precondition(lines[lines.count - 1] == UInt8(ascii: "\n"), "only whole lines are written")
    _ = try await running.exchange(.lines(lines))
  }

  /// Sends one value as a line, for streams that are not long.
  public func write(line value: some Encodable) async throws {
    try await write(ByteBuffer(try JSONValue(encoding: value).text() + "\n"))
  }
}

/// The facts about a request that are not among its members.
public struct RequestOrigin: Sendable {
  public let caller: Caller
  public let id: String
  public var idempotencyKey: String?
  public var position: String?
  let trace = Provenance.current.trace
  /// The node of the cluster that is to respond, from `X-Varve-Node`.
  public var node: String?

  public init(_ caller: Caller, id: String) {
    self.caller = caller
    self.id = id
  }
}

/// The result of an operation that has succeeded.
public struct OperationOutcome: Sendable {
  public var response: JSONValue
  public var position: String?
  public var warnings: [String] = []
}

/// An operation at work. The work has a task of its own, and passes events to the driver that has the connection.
final class RunningCall: Sendable {
  static let warningsMaximum = 10

  enum Event: Sendable {
    /// The driver replies with the next lines of the request.
    case needsLines
    /// The driver replies when it is ready for the next ones.
    case lines(ByteBuffer)
    /// The driver replies when it has sent all lines.
    case awaitsSending
    /// The driver may check that the client of a stream is still there.
    case tick
    case ended(Result<OperationOutcome, Problem>)
  }

  struct State {
    var position: String?
    var warnings: [String] = []
    var commands = 0
    var hasUsedStream = false
    var isAuditedByLeader = false
    /// Covers the lines of a request with an idempotency key, as far as they have been read.
    var lines = SHA256()
    var step: JobStep?
    var task: Task<Void, Never>?
    /// The reason why the work was cancelled.
    var cancellation: CommandFailure?
  }

  let route: OperationRoute
  let origin: RequestOrigin
  let subject: String
  let topic: String?
  /// The digest of the operation and its request, if it has an idempotency key.
  let fingerprint: String
  let jobs: JobTable
  private let memory: MemoryBudget
  let places: PlaceTable
  let time: any TimeSource
  let state = LockedValue(State())
  let events: AsyncStream<Event>
  private let sink: AsyncStream<Event>.Continuation
  private let replies = AsyncChannel<ByteBuffer?>()
  /// Lets the child tasks of the work write one after the other.
  private let mutex = AsyncMutex()

  init(
    _ route: OperationRoute, _ request: JSONValue, _ origin: RequestOrigin, jobs: JobTable,
    memory: MemoryBudget, places: PlaceTable, time: any TimeSource
  ) {
    self.route = route
    self.origin = origin
    let values = route.subject.compactMap { request[$0] }.flatMap { $0.array ?? [$0] }
    let names = values.filter { $0 != .null }.map { $0.string ?? $0.text() }
    subject = String(decoding: names.joined(separator: " ").utf8.prefix(512), as: UTF8.self)
    topic = request["topic"]?.string
    fingerprint = origin.idempotencyKey == nil ? "" : Self.digest(of: [route.name, request.text()])
    self.jobs = jobs
    self.memory = memory
    self.places = places
    self.time = time
    // The work waits for the reply to each event, so only ticks can pile up.
    (events, sink) = AsyncStream.makeStream(of: Event.self)
  }

  static func digest(of parts: [String]) -> String {
    "\(SHA256.hash(ByteBuffer(JSONValue.array(parts.map { .string($0) }).text())))"
  }

  func reserveMemory() -> RequestMemory { RequestMemory(memory, for: origin.caller) }

  // MARK: For the work

  fileprivate func exchange(_ event: Event) async throws -> ByteBuffer? {
    await mutex.lock()
    defer { mutex.unlock() }
    try checkGoesOn()
    state.withLock { $0.hasUsedStream = true }
    sink.yield(event)
    guard let reply = await replies.receive() else { throw CancellationError() }
    // A client can delay its lines for as long as it likes.
    try checkGoesOn()
    if let reply, origin.idempotencyKey != nil { state.withLock { $0.lines.update(reply) } }
    return reply
  }

  var linesDigest: String { "\(state.withLock { $0.lines.finalize() })" }

  func skipLines() async throws { while try await exchange(.needsLines) != nil {} }

  func tick() {
    cancelIfRevoked()
    if route.kind == .writesLines { sink.yield(.tick) }
  }

  private func checkGoesOn() throws {
    cancelIfRevoked()
    if let cancellation { throw cancellation }
  }

  private func cancelIfRevoked() {
    guard origin.caller.isRevoked else { return }
    cancel(CommandFailure(.permission, "the access of \(origin.caller.name) has been revoked"))
  }

  func end(_ result: Result<OperationOutcome, Problem>) {
    sink.yield(.ended(result))
    sink.finish()
  }

  // MARK: For the driver

  var cancellation: CommandFailure? { state.withLock { $0.cancellation } }

  func reply(_ lines: ByteBuffer? = nil) async { _ = await replies.send(lines) }

  /// Stops the work, which then fails with `reason`.
  func cancel(_ reason: CommandFailure) {
    let task = state.withLock { state in
      state.cancellation = state.cancellation ?? reason
      return state.task
    }
    task?.cancel()
    replies.end()
  }

  /// Stops a stream whose driver leaves. Other work goes on to its end, so that a lost connection leaves no change half done.
  func abandon() {
    guard route.kind == .readsLines || route.kind == .writesLines else { return }
    cancel(CommandFailure(.temporary, "the client has gone", reason: "stopped"))
  }
}
