/// The scheduler of one disk's calls. It decides which call runs next, which calls are late, and which
/// callers stop waiting. It does no I/O and reads no clock; `DiskQueue` has the threads.
///
/// A disk is judged by its progress. Only the time for which a call runs counts, not the time in the queue,
/// so a busy disk with a long queue is not stalled.
struct DiskSchedule<Work> {
  /// A class of calls with its own threads. Lanes are separate because a frozen file system still serves
  /// reads, and a long sync must not hold up writes.
  enum Lane: Int, CaseIterable {
    case read
    case change
    case sync
  }

  struct Call {
    let id: UInt64
    let lane: Lane
    let work: Work
    /// The patience of the caller, or nil once no caller waits for the call.
    var patience: Patience?
    /// The extra time that is added to the deadlines of a call that transfers many bytes.
    var allowance = Duration.zero
    /// True if the call runs even after its caller has given up.
    var mustRun = false
    fileprivate var sinceProgress = Duration.zero
    fileprivate var sinceStall = Duration.zero

    init(id: UInt64, lane: Lane, work: Work, patience: Patience?) {
      self.id = id
      self.lane = lane
      self.work = work
      self.patience = patience
    }

    /// True for a change that may take effect although its caller has stopped waiting.
    fileprivate var isLateChange: Bool { lane == .change && patience == nil }
  }

  enum Admission {
    case queued
    /// The caller gets an error, and the call runs when the disk responds again.
    case deferred
    case refused
  }

  private let policy: DiskMonitoringPolicy
  /// The queued calls of each lane. Each call has a waiting caller, or counts against `deferredCallsMaximum`.
  private var queued: [[Call]] = Lane.allCases.map { _ in [] }
  private var running: [Call] = []
  /// The number of queued and running changes without a caller.
  private var lateChanges = 0
  private var hasLateRead = false
  private(set) var isStalled = false

  init(_ policy: DiskMonitoringPolicy) { self.policy = policy }

  var isIdle: Bool { !isStalled && running.isEmpty && queued.allSatisfy(\.isEmpty) }

  var isBusy: Bool { !isStalled && Lane.allCases.contains { $0 != .sync && !queued[$0.rawValue].isEmpty } }

  /// True while a caller that could go around the disk waits for a long sync. A sync shows no progress,
  /// however much it writes, so another call has to distinguish a busy disk from a hung disk.
  var needsProbe: Bool {
    running.contains { $0.lane == .sync && $0.sinceProgress >= policy.probeDelay }
      && (running + queued[Lane.sync.rawValue]).contains { $0.lane == .sync && $0.patience == .untilStalled }
  }

  mutating func submit(_ call: Call) -> Admission {
    guard givesUp(call) else {
      queued[call.lane.rawValue].append(call)
      return .queued
    }
    return keep(call) ? .deferred : .refused
  }

  /// Returns the next call of a lane, which then counts as running.
  mutating func start(_ lane: Lane) -> Call? {
    // Late changes end before other changes begin. Otherwise a late removal could hit a chunk that a repair
    // has written again.
    let isFenced = lane == .change && lateChanges > 0
    guard let index = queued[lane.rawValue].firstIndex(where: { !isFenced || $0.isLateChange }) else {
      return nil
    }
    let call = queued[lane.rawValue].remove(at: index)
    running.append(call)
    return call
  }

  /// Restarts the deadline of a call that consists of many steps.
  mutating func recordProgress(of id: UInt64) {
    if let index = running.firstIndex(where: { $0.id == id }) { running[index].sinceProgress = .zero }
  }

  func isAwaited(_ id: UInt64) -> Bool { running.contains { $0.id == id && $0.patience != nil } }

  /// Ends a running call, and returns whether its caller still waits.
  mutating func finish(_ id: UInt64) -> Bool {
    guard let index = running.firstIndex(where: { $0.id == id }) else {
      preconditionFailure("only a running call ends")
    }
    let call = running.remove(at: index)
    if call.isLateChange { lateChanges -= 1 }
    if hasLateRead { hasLateRead = running.contains(where: isLateRead) }
    return call.patience != nil
  }

  /// Lets time pass, and returns the calls whose callers stop waiting.
  mutating func advance(by step: Duration) -> [Work] {
    for index in running.indices { running[index].sinceProgress += step }
    hasLateRead = running.contains(where: isLateRead)
    // Calls of the sync lane may change files too, so the disk stays stalled until they have ended.
    isStalled =
      lateChanges > 0 || running.contains { isOverdue($0) || $0.lane == .sync && $0.patience == nil }
    guard isStalled || hasLateRead else { return [] }
    var expired: [Work] = []
    for index in running.indices where running[index].patience != nil {
      if isStalled { running[index].sinceStall += step }
      guard givesUp(running[index]) else { continue }
      expired.append(running[index].work)
      running[index].patience = nil
      if running[index].isLateChange { lateChanges += 1 }
    }
    for lane in queued.indices {
      let calls = queued[lane]
      queued[lane] = []
      for var call in calls {
        if isStalled { call.sinceStall += step }
        if givesUp(call) {
          expired.append(call.work)
          _ = keep(call)
        } else {
          queued[lane].append(call)
        }
      }
    }
    return expired
  }

  private func givesUp(_ call: Call) -> Bool {
    switch call.patience {
    case nil: false
    case .untilLate: isStalled || hasLateRead
    case .untilStalled: isStalled
    case .beyondStall(let duration): isStalled && call.sinceStall >= duration
    }
  }

  /// Queues a call without its caller if it must run and there is space, and returns whether it did.
  private mutating func keep(_ call: Call) -> Bool {
    guard call.mustRun, lateChanges < policy.deferredCallsMaximum else { return false }
    var call = call
    call.patience = nil
    queued[call.lane.rawValue].append(call)
    if call.isLateChange { lateChanges += 1 }
    return true
  }

  private func isLateRead(_ call: Call) -> Bool {
    call.lane == .read && call.sinceProgress >= policy.readDeadline + call.allowance
  }

  private func isOverdue(_ call: Call) -> Bool {
    call.sinceProgress >= (call.lane == .sync ? policy.syncDeadline : policy.deadline) + call.allowance
  }
}
