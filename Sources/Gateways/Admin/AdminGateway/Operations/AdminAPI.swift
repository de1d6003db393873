public import CommandLine
public import Core
import EventLog
import HTTP
public import JSON
public import Observability
public import Runtime

/// Runs operations: it checks the caller's right, recognizes repeated requests, audits changes, and keeps the jobs. A node has one
/// behind its admin port and its socket, and a command that finds no running node has its own.
public final class AdminAPI: Sendable {
  /// The maximum number of operations at work, with their streams.
  public static let callsMaximum = 128
  /// The maximum number of operations that read and send records at the same time.
  public static let readsMaximum = 8
  /// The memory for the lines of unfinished requests. One principal's half of it can hold the longest line.
  public static let requestBytesMaximum = 2 * LineBuffer.lineBytesMaximum
  /// The number of changes a minute that a principal may try in vain, if only their work checks its right.
  public static let failedAttemptsMaximum = 30
  private static let repeatableFor = Duration.seconds(86_400)
  /// Pages refresh themselves and follow topics, so the same read is audited only once in this time.
  private static let readAuditInterval = Duration.seconds(600)
  private static let tickInterval = Duration.seconds(2)

  private static var keyReused: CommandFailure {
    CommandFailure(.data, "the Idempotency-Key was used for another request", reason: "key_reused")
  }

  private enum Phase { case starting, running, stopping }

  /// A change with an idempotency key.
  private struct Repeatable {
    let fingerprint: String
    let began: MonotonicInstant
    /// Nil while it is at work.
    var outcome: OperationOutcome?
    /// The digest of the request's lines, which is known with the outcome.
    var lines = ""
  }

  private struct State {
    var phase = Phase.starting
    var calls: [ObjectIdentifier: RunningCall] = [:]
    var repeatables = BoundedCache<[String], Repeatable>(capacity: 4096)
    var auditedReads = BoundedCache<[String], MonotonicInstant>(capacity: 4096)
    /// Keeps a client without rights from filling the disk with refusals.
    var refusals = TokenBucket(RateLimit(burst: 100, perSecond: 1))
    var attempts = FailureLimit<[String]>(perMinute: AdminAPI.failedAttemptsMaximum)
  }

  public let jobs: JobTable
  private let memory = MemoryBudget(bytesMaximum: AdminAPI.requestBytesMaximum)
  private let places = PlaceTable()
  private let loop: EventLoop
  private let time: any TimeSource
  private let logger: Logger
  private let health: HealthComponent?
  private let auditsReads: Bool
  private let audit: @Sendable (AuditEntry) async throws -> Void
  private let confirm: @Sendable (Caller, OperationRoute) async throws -> Void
  private let describe: @Sendable (any Error) -> CommandFailure?
  private let state = LockedValue(State())

  /// - Parameters:
  ///   - loop: owns the tasks of the operations.
  ///   - health: is degraded from an entry that could not be recorded until the next one that could.
  ///   - confirm: throws unless the caller's rights are known to be current.
  ///   - audit: records an entry durably.
  ///   - describe: gives the message and the exit code for an error of the work; nil if it is unexpected.
  public init(
    on loop: EventLoop, time: any TimeSource, logger: Logger, health: HealthComponent? = nil,
    auditsReads: Bool = false,
    confirm: @escaping @Sendable (Caller, OperationRoute) async throws -> Void = { _, _ in },
    audit: @escaping @Sendable (AuditEntry) async throws -> Void,
    describe: @escaping @Sendable (any Error) -> CommandFailure?
  ) {
    jobs = JobTable(time: time)
    self.loop = loop
    self.time = time
    self.logger = logger
    self.health = health
    self.auditsReads = auditsReads
    self.confirm = confirm
    self.audit = audit
    self.describe = describe
  }

  // MARK: Life cycle

  public var isStarting: Bool { state.withLock { $0.phase == .starting } }

  /// Admits the operations that need the node's services.
  public func open() { state.withLock { if $0.phase == .starting { $0.phase = .running } } }

  /// Admits them no more, stops jobs and streams, and waits for all work, so that the services can stop after it.
  public func close() async {
    let calls = state.withLock { state in
      state.phase = .stopping
      return state.calls.values.filter { !$0.route.isAlwaysAvailable }
    }
    for call in calls where call.route.kind != .plain { call.cancel(.nodeIsStopping) }
    for call in calls { await call.state.withLock { $0.task }?.value }
  }

  // MARK: Calls

  /// Runs an operation for a caller in this process. Throws a `Problem`, or the error of `input` or `output`.
  public func perform(
    _ operation: BoundOperation, _ request: JSONValue, from origin: RequestOrigin,
    input: () async throws -> ByteBuffer? = { nil }, output: (ByteBuffer) async throws -> Void = { _ in },
    whenIdle: () async throws -> Void = {}
  ) async throws -> OperationOutcome {
    let call = await begin(operation, request, from: origin)
    defer { call.abandon() }
    var lines = LineBuffer(memory: call.reserveMemory())
    for await event in call.events {
      switch event {
      case .needsLines:
        var next: ByteBuffer?
        while next == nil && !lines.hasEnded { next = try lines.add(try await input()) }
        await call.reply(next)
      case .lines(let block):
        try await output(block)
        await call.reply()
      case .awaitsSending: await call.reply()
      case .tick: try await whenIdle()
      case .ended(let result): return try result.get()
      }
    }
    throw CancellationError()
  }

  /// Starts an operation. The caller must handle the events of the call up to its end, or abandon it.
  func begin(_ operation: BoundOperation, _ request: JSONValue, from origin: RequestOrigin) async
    -> RunningCall
  {
    let call = RunningCall(
      operation.route, request, origin, jobs: jobs, memory: memory, places: places, time: time)
    do {
      var checked = request.object ?? JSONObject()
      for name in call.route.content where checked[name]?.string != nil { checked[name] = nil }
      if JSONValue.object(checked).hasTooManyMarks {
        throw CommandFailure(.usage, "the request has \(CombiningMarks.excess)")
      }
      try await authorize(call)
      try await confirm(origin.caller, call.route)
      let work = try operation.prepare(request)
      if let first = try admit(call, work) { call.end(.success(first)) }
    } catch {
      call.end(.failure(problem(error, of: call)))
    }
    return call
  }

  private func authorize(_ call: RunningCall) async throws {
    do {
      try call.origin.caller.requireRight(to: call.route, topic: call.topic)
    } catch {
      let isRecorded =
        isAudited(call.route)
        && state.withLock { $0.phase == .running && $0.refusals.take(at: time.monotonic) }
      if isRecorded { _ = await record(.refused, of: call) }
      throw error
    }
  }

  /// Starts the task of a call, unless it repeats an earlier one, whose outcome is returned.
  private func admit(_ call: RunningCall, _ work: @escaping BoundOperation.Work) throws -> OperationOutcome? {
    try state.withLock { state in
      if state.phase != .running && !call.route.isAlwaysAvailable {
        throw state.phase == .starting ? CommandFailure.nodeIsStarting : .nodeIsStopping
      }
      var repeated: (outcome: OperationOutcome, lines: String)?
      if let key = key(of: call), let first = state.repeatables[key],
        time.monotonic.since(first.began) < Self.repeatableFor
      {
        guard first.fingerprint == call.fingerprint else { throw Self.keyReused }
        guard let outcome = first.outcome else {
          throw CommandFailure(
            .temporary, "the first request with this Idempotency-Key is still running", reason: "running")
        }
        if call.route.kind != .readsLines { return outcome }
        repeated = (outcome, first.lines)
      }
      let caller = call.origin.caller
      if isAttempt(call) && state.attempts.isBlocked(caller.identity, at: time.monotonic) {
        throw CommandFailure(
          .temporary, "too many requests by \(caller.name) have failed", hint: "try again in a minute",
          reason: "too_many_requests")
      }
      let holders = state.calls.values.map(\.origin.caller)
      // The owner must be able to look at a node that others keep busy, and to end their access.
      guard caller.rights == nil || caller.hasShare(of: Self.callsMaximum, heldBy: holders) else {
        throw CommandFailure(
          .temporary,
          "\(holders.count) operations are running, and \(caller.name) may start no more until one has ended",
          reason: "too_many_requests")
      }
      let job = call.route.kind == .job ? try jobs.add(call) : nil
      let accepted = try job.map { OperationOutcome(response: try JSONValue(encoding: $0)) }
      if repeated == nil, let key = key(of: call) {
        state.repeatables[key] = Repeatable(
          fingerprint: call.fingerprint, began: time.monotonic, outcome: accepted)
      }
      state.calls[ObjectIdentifier(call)] = call
      call.state.withLock { callState in
        callState.task = loop.spawn { [self, repeated] in
          // The work is not optimized and may take long, so it must not hold up the connections of a loop.
          let result = await withTaskExecutorPreference(globalConcurrentExecutor) {
            if let repeated { return await compareLines(of: call, with: repeated) }
            return await Provenance(trace: call.origin.trace, actor: caller.name).bind {
              await run(call, work)
            }
          }
          finish(call, job: job?.id, key: job == nil && repeated == nil ? key(of: call) : nil, result)
        }
      }
      return accepted
    }
  }

  private func key(of call: RunningCall) -> [String]? {
    call.route.method == .get ? nil : call.origin.idempotencyKey.map { [$0] + call.origin.caller.identity }
  }

  /// True if a call is audited although the caller may have no right to change anything, so that its failures could fill the audit.
  private func isAttempt(_ call: RunningCall) -> Bool {
    (call.route.scope == .checkedByWork || call.route.readsContents) && isAudited(call.route)
      && call.origin.caller.rights?.principal?.isOperator == false
  }

  private func run(_ call: RunningCall, _ work: BoundOperation.Work) async -> Result<
    OperationOutcome, Problem
  > {
    let isAudited = isAudited(call.route) && !isRecentRead(call)
    if isAudited, let error = await record(.begun, of: call) {
      // The owner could change the files without any audit, and must never be locked out of freeing space.
      guard call.route.audit == .attempted || call.origin.caller.rights == nil else {
        let failure = CommandFailure(
          .temporary,
          "nothing was \(call.route.readsContents ? "read" : "changed"), because \(describeAudit(error))",
          hint: "on the node's machine, commands with --data work without it", reason: describe(error)?.reason
        )
        return .failure(problem(failure, of: call))
      }
      call.state.withLock { $0.warnings.append(describeAudit(error)) }
    }
    do {
      let response = try await withThrowingTaskGroup(of: Void.self) { group in
        if call.route.kind == .writesLines || call.route.kind == .readsLines {
          group.addTask { [time] in
            while true {
              try await time.sleep(for: Self.tickInterval)
              call.tick()
            }
          }
        }
        defer { group.cancelAll() }
        return try await work(call)
      }
      if isAudited, let error = await record(.succeeded, of: call) {
        let text = describeAudit(error)
        call.state.withLock { if !$0.warnings.contains(text) { $0.warnings.append(text) } }
      }
      if isAudited && call.route.readsContents {
        state.withLock { $0.auditedReads[readKey(of: call)] = time.monotonic }
      }
      return .success(
        call.state.withLock {
          OperationOutcome(response: response, position: $0.position, warnings: $0.warnings)
        })
    } catch {
      let problem = problem(call.cancellation ?? error, of: call)
      if isAudited {
        _ = await record(call.cancellation == nil ? .failed : .stopped, code: problem.code, of: call)
      }
      return .failure(problem)
    }
  }

  /// Responds to a repeated request with lines, which is only the same request if they are the same.
  private func compareLines(of call: RunningCall, with first: (outcome: OperationOutcome, lines: String))
    async
    -> Result<OperationOutcome, Problem>
  {
    do {
      try await call.skipLines()
      guard call.linesDigest == first.lines else { throw Self.keyReused }
      return .success(first.outcome)
    } catch {
      return .failure(problem(call.cancellation ?? error, of: call))
    }
  }

  /// - Parameter key: the idempotency key under which the result is remembered.
  private func finish(
    _ call: RunningCall, job: String?, key: [String]?, _ result: Result<OperationOutcome, Problem>
  ) {
    state.withLock { state in
      state.calls[ObjectIdentifier(call)] = nil
      if case .failure = result, isAttempt(call) {
        state.attempts.recordFailure(call.origin.caller.identity, at: time.monotonic)
      }
      guard let key else { return }
      // A request that has failed may be tried again with its key.
      if case .success(let outcome) = result {
        state.repeatables[key]?.outcome = outcome
        state.repeatables[key]?.lines = call.linesDigest
      } else {
        state.repeatables[key] = nil
      }
    }
    if let job { jobs.end(job, result) } else { call.end(result) }
  }

  private func problem(_ error: any Error, of call: RunningCall) -> Problem {
    let known =
      error as? CommandFailure ?? (error as? InvalidMember).map { CommandFailure(.usage, $0.description) }
      ?? describe(error)
    if known == nil {
      logger.error(
        "operation failed",
        [
          "operation": .string(call.route.name), "request_id": .string(call.origin.id),
          "cause": .error(error),
        ])
    }
    return Problem(known ?? CommandFailure(.internalError, "unexpected: \(error)"), requestID: call.origin.id)
  }

  // MARK: Audit

  private func isAudited(_ route: OperationRoute) -> Bool {
    route.audit != .never || auditsReads && route.readsContents
  }

  private func readKey(of call: RunningCall) -> [String] {
    [call.route.name, call.subject, call.origin.caller.address] + call.origin.caller.identity
  }

  private func isRecentRead(_ call: RunningCall) -> Bool {
    guard let last = state.withLock({ $0.auditedReads[readKey(of: call)] }) else { return false }
    return time.monotonic.since(last) < Self.readAuditInterval
  }

  private func describeAudit(_ error: any Error) -> String {
    "the audit cannot be written: \(describe(error)?.messages.first ?? "\(error)")"
  }

  /// Audits a sign-in or a sign-out. These do not depend on the audit, since operators must be able to look at a node with a full disk.
  public func record(
    _ outcome: AuditEntry.Outcome, of action: String, subject: String, from origin: RequestOrigin
  ) async {
    let isRecorded = state.withLock {
      $0.phase == .running && (outcome != .refused || $0.refusals.take(at: time.monotonic))
    }
    if isRecorded { _ = await record(outcome, code: nil, operation: action, subject: subject, origin) }
  }

  /// Records an entry. If that fails, it logs the entry and returns the error.
  private func record(_ outcome: AuditEntry.Outcome, code: String? = nil, of call: RunningCall) async -> (
    any Error
  )? {
    if call.state.withLock({ $0.isAuditedByLeader }) { return nil }
    return await record(outcome, code: code, operation: call.route.name, subject: call.subject, call.origin)
  }

  private func record(
    _ outcome: AuditEntry.Outcome, code: String?, operation: String, subject: String, _ origin: RequestOrigin
  ) async -> (any Error)? {
    let caller = origin.caller
    let entry = AuditEntry(
      time: time.wall, requestID: origin.id, actor: caller.name, right: caller.permissionName,
      address: caller.address, operation: operation, subject: subject, outcome: outcome, code: code
    )
    do {
      try await loop.runUncancelled { [audit] in try await audit(entry) }
      health?.state = .ready
      return nil
    } catch {
      health?.state = .degraded(reason: describeAudit(error))
      logger.warning(
        "writing audit entry failed",
        [
          "operation": .string(entry.operation), "subject": .string(entry.subject),
          "outcome": .string(outcome.rawValue),
          "actor": .string(entry.actor), "address": .string(entry.address),
          "request_id": .string(entry.requestID),
          "cause": .error(error),
        ])
      return error
    }
  }
}

/// Joins the pieces of a stream into blocks of whole lines.
struct LineBuffer {
  static let lineBytesMaximum = 256 << 20

  private let lineBytesMaximum: Int
  private let memory: RequestMemory?
  private var pending = ByteBuffer()
  private(set) var hasEnded = false

  init(lineBytesMaximum: Int = Self.lineBytesMaximum, memory: RequestMemory? = nil) {
    self.lineBytesMaximum = lineBytesMaximum
    self.memory = memory
  }

  /// Returns the lines that a piece completes. At the end, which nil stands for, it returns the rest.
  mutating func add(_ piece: ByteBuffer?) throws -> ByteBuffer? {
    guard let piece else {
      hasEnded = true
      return pending.isEmpty ? nil : pending.split(pending.count)
    }
    // The lines that this returns stay counted until the next piece. A line that is too long has its own error.
    try memory?.resize(to: min(pending.count + piece.count, lineBytesMaximum))
    if pending.isEmpty { pending = piece } else { pending.append(piece) }
    if let last = piece.withReadableBytes({ $0.lastIndex(of: UInt8(ascii: "\n")) }) {
      return pending.split(pending.count - piece.count + last + 1)
    }
    if pending.count <= lineBytesMaximum { return nil }
    throw CommandFailure(.data, "a line has more than \(lineBytesMaximum) bytes")
  }
}
