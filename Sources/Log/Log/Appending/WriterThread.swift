import Observability
import Runtime
import Synchronization

/// The thread that writes the partitions assigned to it. It sleeps until it is notified of a partition with
/// pending appends, or until the next sync is due.
final class WriterThread: Sendable {
  private struct State: ~Copyable {
    var pending: ContiguousArray<Partition> = []
    var isAsleep = false
    var isStopping = false
  }

  private let state = LockedValue(State())
  private let semaphore = ThreadSemaphore()
  private let thread = LockedValue<SystemThread?>(nil)
  private let time: any TimeSource
  private let openPartitionsMaximum: Int
  private let openFiles: Gauge
  /// Raised before and after the thread serves a partition, so it is odd meanwhile.
  private let steps = Atomic<UInt64>(0)

  /// - Parameters:
  ///   - openFilesMaximum: the limit of descriptors that the thread's partitions keep between writes.
  ///   - openFiles: counts those descriptors.
  init(name: String, time: any TimeSource, openFilesMaximum: Int, openFiles: Gauge) throws(ThreadError) {
    self.time = time
    self.openFiles = openFiles
    openPartitionsMaximum = max(1, openFilesMaximum / PartitionWriter.descriptors)
    let started = try SystemThread.start(name: name) { [self] in run() }
    thread.withLock { $0 = started }
    // A manual clock notifies the thread when it advances.
    if time.isManual { time.onMove { [weak self] in self?.wake() } }
  }

  /// A number that stays the same until the thread is done with the partition that it serves; nil if it serves none.
  var currentStep: UInt64? {
    let step = steps.load(ordering: .relaxed)
    return step.isMultiple(of: 2) ? nil : step
  }

  /// Schedules a partition.
  func notify(_ partition: Partition) {
    let mustWake = state.withLock { state in
      state.pending.append(partition)
      defer { state.isAsleep = false }
      return state.isAsleep
    }
    if mustWake { semaphore.signal() }
  }

  private func wake() {
    let mustWake = state.withLock { state in
      defer { state.isAsleep = false }
      return state.isAsleep
    }
    if mustWake { semaphore.signal() }
  }

  /// Ends the thread once the pending partitions are served.
  func stop() {
    state.withLock { $0.isStopping = true }
    semaphore.signal()
    let running = thread.withLock { thread in
      defer { thread = nil }
      return thread
    }
    running?.join()
  }

  private func run() {
    var pending: ContiguousArray<Partition> = []
    // Partitions with a deadline.
    var timed: [ObjectIdentifier: (partition: Partition, due: MonotonicInstant)] = [:]
    // Partitions with open files, in the order in which they opened them.
    var open: [Partition] = []
    var backlog = TopicTurns<Partition>()
    // No deadline is earlier.
    var nextDue = MonotonicInstant.never
    while true {
      let mustStop = state.withLock { state in
        swap(&state.pending, &pending)
        return state.isStopping && pending.isEmpty
      }
      if mustStop && backlog.isEmpty { return }
      if !timed.isEmpty, case let now = time.monotonic, now >= nextDue {
        for (_, entry) in timed where entry.due <= now { pending.append(entry.partition) }
        nextDue = timed.values.lazy.map(\.due).filter { $0 > now }.min() ?? .never
      }
      if pending.count > TopicTurns<Partition>.share || !backlog.isEmpty {
        for partition in pending { backlog.add(partition, of: partition.id.topic) }
        pending = backlog.nextRound()
      }
      for partition in pending {
        steps.wrappingAdd(1, ordering: .relaxed)
        let wasOpen = partition.hasOpenFiles
        let due = partition.serve { pending.count > 1 || hasWork(besides: partition) }
        timed[ObjectIdentifier(partition)] = due.map { (partition, $0) }
        nextDue = min(nextDue, due ?? .never)
        if partition.hasOpenFiles != wasOpen { update(&open, with: partition) }
        steps.wrappingAdd(1, ordering: .relaxed)
      }
      if pending.isEmpty { sleep(until: timed.values.map(\.due).min()) }
      pending.removeAll(keepingCapacity: true)
    }
  }

  /// Adds a partition that has opened its files, or removes one that has closed them.
  ///
  /// At the limit the oldest one closes its files, even if it is busy. Opening them again costs microseconds,
  /// and this way appends to open partitions need no bookkeeping.
  private func update(_ open: inout [Partition], with partition: Partition) {
    let before = open.count
    if partition.hasOpenFiles { open.append(partition) } else { open.removeAll { $0 === partition } }
    if open.count > openPartitionsMaximum { open.removeFirst().closeFiles() }
    openFiles.increment(by: Int64((open.count - before) * PartitionWriter.descriptors))
  }

  private func hasWork(besides partition: Partition) -> Bool {
    state.withLock { $0.isStopping || $0.pending.contains { $0 !== partition } }
  }

  private func sleep(until due: MonotonicInstant?) {
    let mustSleep = state.withLock { state in
      state.isAsleep = state.pending.isEmpty && !state.isStopping
      return state.isAsleep
    }
    if !mustSleep { return }
    if let due, !time.isManual {
      if !semaphore.wait(for: due.since(time.monotonic)) { state.withLock { $0.isAsleep = false } }
    } else {
      semaphore.wait()
    }
  }
}
