import Disk
import Observability
import Runtime
import Synchronization

/// The thread that writes all partitions of a log. It sleeps until it is notified of a partition with
/// pending appends, or until the next sync is due.
///
/// The thread works in *rounds*. A round writes the queued records of all pending partitions, makes the records durable with one sync, and
/// then wakes each event loop once.
final class WriterThread: Sendable {
  private struct State: ~Copyable {
    var pending: ContiguousArray<Partition> = []
    /// The number of calls of `inOneRound` that are running, and the partitions that become pending when the next of these calls ends.
    var holds = 0
    var held: ContiguousArray<Partition> = []
    var isAsleep = false
    var isStopping = false
  }

  /// The state that only the thread uses.
  private struct Schedule {
    var backlog = TopicTurns<Partition>()
    var deadlines: [ObjectIdentifier: (partition: Partition, due: MonotonicInstant)] = [:]
    /// A lower bound of all `deadlines`.
    var nextDue = MonotonicInstant.never
    /// The partitions with open files, in the order in which they opened them.
    var open: [Partition] = []
  }

  /// A round takes no further partitions after this time, which is reached only if many segments are rolled.
  private static let roundTimeMaximum = Duration.milliseconds(50)
  /// The number of clean-shutdown markers from which one sync of the file system is cheaper than a sync of
  /// each directory.
  private static let markersMinimum = 32

  private let state = LockedValue(State())
  private let semaphore = ThreadSemaphore()
  private let thread = LockedValue<SystemThread?>(nil)
  private let time: any TimeSource
  private let openPartitionsMaximum: Int
  private let openFiles: Gauge
  /// A counter that is incremented before and after each step of the thread, so it is odd during a step.
  private let steps = Atomic<UInt64>(0)

  /// - Parameters:
  ///   - openFilesMaximum: the limit of descriptors that the thread's partitions keep between writes.
  ///   - openFiles: counts those descriptors.
  init(time: any TimeSource, openFilesMaximum: Int, openFiles: Gauge) throws(LogError) {
    self.time = time
    self.openFiles = openFiles
    openPartitionsMaximum = max(1, openFilesMaximum / PartitionWriter.descriptors)
    let started: SystemThread
    do { started = try SystemThread.start(name: "log-appends") { [self] in run() } } catch {
      throw .thread(error)
    }
    thread.withLock { $0 = started }
    // A manual clock notifies the thread when it advances.
    if time.isManual { time.onMove { [weak self] in self?.wake() } }
  }

  /// A number that stays the same until the thread is done with its present step; nil if it is idle.
  var currentStep: UInt64? {
    let step = steps.load(ordering: .relaxed)
    return step.isMultiple(of: 2) ? nil : step
  }

  /// Schedules a partition.
  func notify(_ partition: Partition) {
    wake { state in
      if state.holds > 0 { state.held.append(partition) } else { state.pending.append(partition) }
      return state.holds == 0
    }
  }

  func inOneRound<Output>(_ body: () -> Output) -> Output {
    state.withLock { $0.holds += 1 }
    defer {
      wake { state in
        state.holds -= 1
        state.pending += state.held
        state.held.removeAll(keepingCapacity: true)
        return !state.pending.isEmpty
      }
    }
    return body()
  }

  private func wake(if hasWork: (inout State) -> Bool = { _ in true }) {
    if state.withLock({ hasWork(&$0) && exchange(&$0.isAsleep, with: false) }) { semaphore.signal() }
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
    var schedule = Schedule()
    while true {
      let mustStop = state.withLock { state in
        swap(&state.pending, &pending)
        return state.isStopping && pending.isEmpty
      }
      if mustStop && schedule.backlog.isEmpty { return }
      if !schedule.deadlines.isEmpty, case let now = time.monotonic, now >= schedule.nextDue {
        for (_, entry) in schedule.deadlines where entry.due <= now { pending.append(entry.partition) }
        schedule.nextDue = schedule.deadlines.values.lazy.map(\.due).filter { $0 > now }.min() ?? .never
      }
      if pending.isEmpty && schedule.backlog.isEmpty {
        sleep(until: schedule.deadlines.values.map(\.due).min())
        continue
      }
      sync(write(pending, &schedule), &schedule)
      pending.removeAll(keepingCapacity: true)
    }
  }

  // MARK: A round

  /// Writes the queued records of a round, and returns the partitions that wait for a sync.
  private func write(_ pending: ContiguousArray<Partition>, _ schedule: inout Schedule) -> [Partition] {
    var round: ContiguousArray<Partition> = []
    if pending.count > TopicTurns<Partition>.share || !schedule.backlog.isEmpty {
      removeMarkers(of: pending)
      for partition in pending { schedule.backlog.add(partition, of: partition.id.topic) }
      round = schedule.backlog.nextRound()
    } else {
      for partition in pending where !round.contains(where: { $0 === partition }) { round.append(partition) }
    }
    let isWide = round.count >= WriteAheadLog.partitionsMinimum
    var unsynced = [Partition]()
    var next = 0
    var ownSyncs = 0
    let start = time.monotonic
    while next < round.count {
      let partition = round[next]
      step(of: partition, &schedule) { writer in
        writer.service(isRoundWide: isWide) { round.count > 1 || hasWork(besides: partition) }
        guard writer.awaitsSync else { return }
        unsynced.append(partition)
        if writer.writeAheadEntry == nil { ownSyncs += 1 }
      }
      next += 1
      if next == round.count, !schedule.backlog.isEmpty, ownSyncs < TopicTurns<Partition>.share,
        time.monotonic.since(start) < Self.roundTimeMaximum
      {
        round += schedule.backlog.nextRound()
      }
    }
    publish(round)
    return unsynced
  }

  private func sync(_ partitions: [Partition], _ schedule: inout Schedule) {
    let small = partitions.filter { $0.writer.value.writeAheadEntry != nil }
    if small.count >= WriteAheadLog.partitionsMinimum
      || small.contains(where: \.writer.value.prefersWriteAhead)
    {
      let shared = small[0].shared
      let start = time.monotonic
      if step({ shared.writeAhead.append(small.compactMap(\.writer.value.writeAheadEntry)) }) {
        let duration = time.monotonic.since(start)
        shared.replica?.noteSync(taking: duration)
        for partition in small { step(of: partition, &schedule) { $0.completeSync(after: duration) } }
        publish(small)
      }
    }
    for partition in partitions where partition.writer.value.awaitsSync {
      step(of: partition, &schedule) { $0.completeSync(after: nil) }
      publish(CollectionOfOne(partition))
    }
  }

  private func publish(_ partitions: some Sequence<Partition>) {
    EventLoop.coalescingWakeups { for partition in partitions { partition.writer.value.publish() } }
  }

  /// Removes many clean-shutdown markers at once, so that the first round after a clean shutdown does not
  /// need a sync for each partition.
  private func removeMarkers(of partitions: ContiguousArray<Partition>) {
    let writers = partitions.map(\.writer.value).filter(\.isAboutToRemoveMarker)
    guard writers.count >= Self.markersMinimum else { return }
    // After an error each writer tries again, and reports its own error.
    guard step({ try? CleanShutdown.removeAll(writers.map(\.directory)) }) != nil else { return }
    for writer in writers { writer.hasMarker = false }
  }

  private func step<Output>(_ body: () -> Output) -> Output {
    steps.wrappingAdd(1, ordering: .relaxed)
    defer { steps.wrappingAdd(1, ordering: .relaxed) }
    return body()
  }

  private func step(of partition: Partition, _ schedule: inout Schedule, _ body: (PartitionWriter) -> Void) {
    step {
      let writer = partition.writer.value
      let wasOpen = writer.hasOpenFiles
      body(writer)
      let due = writer.due
      schedule.deadlines[ObjectIdentifier(partition)] = due.map { (partition, $0) }
      schedule.nextDue = min(schedule.nextDue, due ?? .never)
      if writer.hasOpenFiles != wasOpen { update(&schedule.open, with: partition) }
    }
  }

  /// Adds a partition that has opened its files to `open`, or removes a partition that has closed its files.
  ///
  /// At the limit the oldest partition closes its files, even if it is busy. Opening the files again costs
  /// microseconds, and this way appends to open partitions need no bookkeeping.
  private func update(_ open: inout [Partition], with partition: Partition) {
    let before = open.count
    if partition.writer.value.hasOpenFiles {
      open.append(partition)
    } else {
      open.removeAll { $0 === partition }
    }
    if open.count > openPartitionsMaximum { open.removeFirst().writer.value.closeFiles() }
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

extension EventLog {
  /// Lets all appends and commits that `body` queues share one round of the writer thread. `body` must not block.
  public func inOneRound<Output>(_ body: () -> Output) -> Output { shared.writer.inOneRound(body) }
}
