import CommandLine
public import JSON
public import Runtime

/// A long operation, as the API shows it.
public struct Job: Codable, Sendable {
  public enum State: String, Codable, CaseIterable, Sendable {
    case running, succeeded, failed, stopped
  }

  public struct Progress: Codable, Sendable {
    public let step: String
    /// `bytes`, or the name of the items in the plural.
    public let unit: String
    public let done: Int
    public let total: Int?
    /// The rate of the last ten seconds.
    public let perSecond: Double
    public let secondsLeft: Int?
  }

  public let id: String
  public let operation: String
  public let subject: String
  public let actor: String
  /// A follower that has passed a job to the leader shows it too, with the same request ID.
  public let requestID: String
  public fileprivate(set) var state = State.running
  public let startedAt: Timestamp
  public fileprivate(set) var endedAt: Timestamp?
  public fileprivate(set) var progress: Progress?
  public fileprivate(set) var warnings: [String] = []
  /// The response of the operation. Lists of jobs leave it out.
  public fileprivate(set) var result: JSONValue?
  public fileprivate(set) var problem: Problem?
}

/// A step of a job, whose progress the work reports from any thread.
public final class JobStep: Sendable {
  private let state: LockedValue<ProgressState>
  private let time: any TimeSource
  private let start: MonotonicInstant

  init(_ state: ProgressState, time: any TimeSource) {
    self.state = LockedValue(state)
    self.time = time
    start = time.monotonic
  }

  private var elapsed: Duration { time.monotonic.since(start) }

  public func advance(by count: Int) { state.withLock { $0.advance(to: $0.done + count, at: elapsed) } }

  public func advance(to done: Int) { state.withLock { $0.advance(to: done, at: elapsed) } }

  fileprivate var progress: Job.Progress {
    let state = state.withLock { $0 }
    let now = elapsed
    let unit = if case .items(let name) = state.unit { name } else { "bytes" }
    return Job.Progress(
      step: state.label, unit: unit, done: state.done, total: state.total,
      perSecond: (state.rate(at: now) * 10).rounded() / 10,
      secondsLeft: state.timeLeft(at: now).map { Int($0.components.seconds) })
  }
}

/// A job with the facts that decide who may see it.
public struct JobRecord: Codable, Sendable {
  private static let resultBytesMaximum = 64 << 10

  public fileprivate(set) var job: Job
  let topic: String?
  /// The digest of the identity of the caller who started it.
  let starter: String
  /// The principal whose share of the history it takes, which for a link is its maker. Nil for the owner.
  let account: String?

  /// The record as it is kept for long.
  public var abridged: JobRecord {
    guard let result = job.result, result.text().utf8.count > Self.resultBytesMaximum else { return self }
    var record = self
    record.job.result = nil
    record.job.warnings.append("the result was too long to keep; run the job again to see what it finds")
    return record
  }
}

/// The running jobs of a process, and those that have ended in the last `keptDays`.
public final class JobTable: Sendable {
  public static let runningMaximum = 8
  public static let endedMaximum = 500
  public static let keptDays = 30
  /// The number of the latest ended jobs whose results may have any length.
  private static let unabridgedMaximum = 100
  /// The longest time for which a request may wait for the end of a job.
  public static let waitMaximum = Duration.seconds(20)

  private struct Entry {
    var record: JobRecord
    let route: OperationRoute
    /// Nil once the job has ended.
    var call: RunningCall?
    /// Gets its permit when the job ends.
    let ended = AsyncSemaphore(permits: 0)

    var job: Job {
      get { record.job }
      set { record.job = newValue }
    }

    var current: Job {
      guard let call else { return job }
      var job = job
      let state = call.state.withLock { $0 }
      job.progress = state.step?.progress
      job.warnings = state.warnings
      return job
    }

    /// A job shows as much as its operation, so it is for those who could have started it.
    func isVisible(to caller: Caller) -> Bool {
      if route.scope == .checkedByWork && caller.rights != nil
        && RunningCall.digest(of: caller.identity) != record.starter
      {
        return false
      }
      return caller.allows(route, topic: record.topic)
    }
  }

  /// The oldest first.
  private let entries = LockedValue<[Entry]>([])
  private let time: any TimeSource

  /// Yields when jobs have ended. Only one task may read it.
  public let endings: AsyncStream<Void>
  private let endingsSink: AsyncStream<Void>.Continuation

  init(time: any TimeSource) {
    self.time = time
    (endings, endingsSink) = AsyncStream.makeStream(of: Void.self, bufferingPolicy: .bufferingNewest(1))
  }

  public func all(for caller: Caller) -> [Job] {
    entries.withLock { $0 }.filter { $0.isVisible(to: caller) }.map { entry in
      var job = entry.current
      job.result = nil
      return job
    }
  }

  /// Returns a job when it has ended, or after `timeout`.
  public func job(_ id: String, for caller: Caller, waiting timeout: Duration = .zero) async throws -> Job {
    let ended = try entry(id, for: caller).ended
    if timeout > .zero {
      try await withThrowingTaskGroup(of: Void.self) { group in
        group.addTask { [time] in try await time.sleep(for: min(timeout, Self.waitMaximum)) }
        group.addTask {
          try await ended.acquire()
          ended.release()
        }
        defer { group.cancelAll() }
        try await group.next()
      }
    }
    return try entry(id, for: caller).current
  }

  /// Cancels the work of a job, which ends as soon as it can do so safely.
  public func stop(_ id: String, for caller: Caller) throws {
    try entry(id, for: caller).call?.cancel(
      CommandFailure(.temporary, "the job was stopped by \(caller.name)", reason: "stopped"))
  }

  private func entry(_ id: String, for caller: Caller) throws -> Entry {
    guard let entry = entries.withLock({ $0.first { $0.job.id == id } }), entry.isVisible(to: caller) else {
      throw CommandFailure.notFound(
        "there is no job \(id.prefix(64))",
        hint:
          "a node keeps its last \(Self.endedMaximum) jobs for \(Self.keptDays) days; `varve audit` has the outcomes of all"
      )
    }
    return entry
  }

  // MARK: History

  /// Forgets the jobs that are too old, and returns the other ended ones.
  public func history() -> [JobRecord] {
    entries.withLock { entries in
      prune(&entries)
      return entries.filter { $0.call == nil }.map(\.record)
    }
  }

  /// Adds the ended jobs of earlier processes. One of an unknown operation is left out, since nothing says who may see it.
  public func restore(_ records: [JobRecord], routes: [OperationRoute]) {
    let ended = records.filter { $0.job.state != .running }.sorted {
      $0.job.startedAt.nanoseconds < $1.job.startedAt.nanoseconds
    }
    let restored = ended.compactMap { record in
      routes.first { $0.name == record.job.operation }.map { Entry(record: record, route: $0) }
    }
    for entry in restored { entry.ended.release() }
    entries.withLock { entries in
      entries = restored + entries
      prune(&entries)
    }
  }

  private func prune(_ entries: inout [Entry]) {
    let oldest = Int(time.earliest.seconds) - Self.keptDays * 86_400
    entries.removeAll { $0.call == nil && Int(($0.job.endedAt ?? $0.job.startedAt).seconds) < oldest }
    let ended = entries.indices.filter { entries[$0].call == nil }
    if let index = ended.dropLast(Self.unabridgedMaximum).last {
      entries[index].record = entries[index].record.abridged
    }
    // The account with the most jobs loses its oldest, so that it cannot evict those of others.
    for _ in ended.dropLast(Self.endedMaximum) {
      let shares = Dictionary(grouping: entries.indices.filter { entries[$0].call == nil }) {
        entries[$0].record.account
      }
      if let largest = shares.values.max(by: { ($0.count, $1[0]) < ($1.count, $0[0]) }) {
        entries.remove(at: largest[0])
      }
    }
  }

  // MARK: For the API

  func add(_ call: RunningCall) throws -> Job {
    let job = Job(
      id: String(UInt64.random(in: 1 << 44..<1 << 48), radix: 16), operation: call.route.name,
      subject: call.subject,
      actor: call.origin.caller.name, requestID: call.origin.id, startedAt: time.wall)
    try entries.withLock { entries in
      let running = entries.map(\.job).filter { $0.state == .running }
      if let same = running.first(where: { $0.operation == job.operation && $0.subject == job.subject }) {
        throw CommandFailure(
          .temporary, "\(job.operation) is running already, as the job \(same.id)",
          hint: "`varve jobs wait \(same.id)` follows it, `varve jobs stop \(same.id)` stops it",
          reason: "running")
      }
      let holders = entries.compactMap { $0.call?.origin.caller }
      guard call.origin.caller.hasShare(of: Self.runningMaximum, heldBy: holders) else {
        throw CommandFailure(
          .temporary,
          "\(running.count) jobs are running, and \(job.actor) may start no more until one has ended",
          hint: "`varve jobs list` lists them", reason: "too_many_requests")
      }
      let record = JobRecord(
        job: job, topic: call.topic, starter: RunningCall.digest(of: call.origin.caller.identity),
        account: call.origin.caller.account)
      entries.append(Entry(record: record, route: call.route, call: call))
    }
    return job
  }

  func end(_ id: String, _ result: Result<OperationOutcome, Problem>) {
    let ended = entries.withLock { entries in
      guard let index = entries.firstIndex(where: { $0.job.id == id }) else {
        preconditionFailure("a running job is never forgotten")
      }
      var entry = entries.remove(at: index)
      entry.job = entry.current
      entry.job.endedAt = time.wall
      switch result {
      case .success(let outcome):
        entry.job.state = .succeeded
        entry.job.result = outcome.response
      case .failure(let problem):
        entry.job.state = entry.call?.cancellation == nil ? .failed : .stopped
        entry.job.problem = problem
      }
      entry.call = nil
      // It goes to the end, so that a long job is not forgotten before those that ended earlier.
      entries.append(entry)
      prune(&entries)
      return entry.ended
    }
    ended.release()
    endingsSink.yield()
  }
}
