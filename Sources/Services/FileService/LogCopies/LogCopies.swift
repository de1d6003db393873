public import Chunks
import Core
public import Disk
public import EventLog
import FileInterface
import Namespace
public import Observability
public import Projections
public import Runtime

/// Keeps copies of the topics `files` and `cluster` on the disks of the chunks, so that names survive the loss of the data
/// directory and of as many disks as content does.
///
/// A copy is current once it has caught up: from then on each sync of the file system appends to it. A copy that fails is
/// left out at once, and another disk catches up in the background. No operation fails because of a copy.
public final class LogCopies: Sendable {
  /// The copies of all topics on a disk.
  private typealias Copy = [TopicCopy]

  /// A disk's copy of `files`, as the node has found it.
  private enum Replica {
    /// The copy has no events, and so shows nothing about the log.
    case empty
    /// The log has all events of the copy.
    case follows
    /// The copy had events that the log lacks.
    case diverged
  }

  /// Whether the disks show that the log is current. Nothing is removed on the word of a log that may be an old backup.
  enum Standing {
    /// Every disk has been compared with the log, and no disk has seen events that the log lacks.
    case confirmed
    /// A disk has been missing since the start, and may have seen newer events.
    case unconfirmed
    /// A disk has seen events that the log lacks.
    case contradicted
  }

  private struct Failure {
    let cause: String
    /// True if the log could not be read, which is not the disk's fault.
    let isOfLog: Bool
    var retry: MonotonicInstant
  }

  private struct State {
    /// The highest number of parity chunks in any policy.
    var parity = 0
    /// The highest number of parity chunks in any stripe, or nil until the stripes are counted.
    var storedParity: Int?
    /// The copies that have caught up with the log. Changed only under `appending`.
    var current: [DiskNumber: Copy] = [:]
    /// The other disks that were compared with the log, with or without events. Changed only under `updating`.
    var behind: [DiskNumber: Copy] = [:]
    /// The disks whose copy has failed, and has not been current since.
    var failures: [DiskNumber: Failure] = [:]
    /// The time at which copies that have stopped at an unreadable topic retry the topic.
    var logRetry: MonotonicInstant?
    /// The result of comparing each disk's copy of `files` with the log. A disk that has been missing since the start has none.
    var replicas: [DiskNumber: Replica] = [:]
    /// The copies of `files` that were set aside, in this run or an earlier one.
    var setAside: [DiskNumber: [FilePath]] = [:]
  }

  private static let updateInterval = Duration.seconds(1)
  private static let retryInterval = Duration.seconds(5)

  let ends: LogEnds
  private let partitions: [(topic: CopiedTopic, partition: Partition)]
  private let journal: Partition
  private let chunks: ChunkStore
  private let data: FilePath
  private let group: EventLoopGroup
  private let time: any TimeSource
  private let logger: Logger
  private let state = LockedValue(State())
  private let appending = AsyncMutex()
  /// Taken before `appending`.
  private let updating = AsyncMutex()

  /// - Parameter data: the absolute path of the data directory.
  public init(
    of log: EventLog, data: FilePath, on chunks: ChunkStore, group: EventLoopGroup,
    time: any TimeSource, logger: Logger
  ) throws(LogError) {
    partitions = try log.copiedTopics.map { topic throws(LogError) in
      (topic, try log.partition(of: topic))
    }
    ends = LogEnds(of: try log.partition(of: .files), on: chunks, logger: logger)
    journal = try log.partition(PartitionID(log.partition(of: .files).id.topic.journal, 0))
    self.chunks = chunks
    self.data = data
    self.group = group
    self.time = time
    self.logger = logger
  }

  /// Keeps enough copies for names to survive as many lost disks as content does under any policy.
  func follow(_ policies: StoragePolicies) {
    let parity = policies.scopes.values.reduce(policies.standard.parityChunks) { max($0, $1.parityChunks) }
    state.withLock { $0.parity = parity }
  }

  /// Raises the number of copies for stored content that has more parity than the current policies.
  func follow(storedParity: Int) { state.withLock { $0.storedParity = storedParity } }

  /// The number of copies that there should be.
  var wanted: Int {
    let parity = state.withLock { max($0.parity, $0.storedParity ?? 0) }
    return min(parity + 1, max(1, chunks.disks.count { !$0.isDraining }))
  }

  /// The number of copies that have all synced events.
  var current: Int {
    if chunks.isContentOnlyInJournal { return 0 }
    let online = onlineDisks
    return state.withLock { state in online.count { state.current[$0.number] != nil } }
  }

  /// A description for operators if there are too few current copies, or if the copies lack a topic.
  var shortage: String? {
    let current = current
    let wanted = wanted
    if current < wanted { return "\(current) of \(wanted) copies of the log are current" }
    let stopped = state.withLock { $0.current }.values.joined().filter { $0.logFailure != nil }.map(\.topic)
    if let topic = CopiedTopic.allCases.first(where: { $0.baselines.map(stopped.contains) == true }) {
      return "the baseline of \(topic.rawValue) is not copied to the disks, since it cannot be read"
    }
    return logFailure == nil
      ? nil : "only the topic files is copied to the disks, since cluster cannot be read"
  }

  /// A description for operators while a disk has changes that the log lacks.
  var divergence: String? {
    let setAside = state.withLock { $0.setAside }
    let paths = chunks.disks.flatMap { setAside[$0.number] ?? [] }
    if paths.isEmpty { return ends.contradiction }
    return "files may be missing, since the log lacks changes that were set aside in "
      + paths.map { "\($0)" }.joined(separator: ", ")
      + ", see docs/operating/recovery.md"
  }

  private var logFailure: LogError? {
    state.withLock { $0.current }.values.joined().compactMap(\.logFailure).first
  }

  var standing: Standing {
    if divergence != nil { return .contradicted }
    return unconfirmedDisks.isEmpty ? .confirmed : .unconfirmed
  }

  /// True if some disk had events of this log when it was compared. Without such a witness, the standing
  /// says nothing about earlier runs.
  var hasWitness: Bool { state.withLock { $0.replicas.values.contains(.follows) } }

  /// True if `varve log repair` has given up no events of `files`.
  func isLogWithoutGaps() async -> Bool {
    guard let files = partitions.first(where: { $0.topic == .files })?.partition else { return false }
    // An unreadable list of gaps confirms nothing.
    let gaps = try? await readUnlessStalled { try? KnownGaps.load(files.directory).gaps }
    return (gaps ?? nil) == KnownGaps.none
  }

  private var unconfirmedDisks: [String] {
    let replicas = state.withLock { $0.replicas }
    return chunks.disks.filter { replicas[$0.number] ?? .diverged == .diverged }.map(\.id)
  }

  private var onlineDisks: [DiskInfo] { chunks.disks.filter { $0.state == .online } }

  // MARK: Current copies

  /// Appends the log's durable events to the current copies. They are durable there after the next sync of the chunks.
  ///
  /// - Returns: false if the events have to wait for their content.
  @discardableResult
  func append() async -> Bool {
    guard let ends = await copiableEnds() else { return false }
    await changeCurrent(where: Self.lags) { [chunks] disk, copy in
      for index in copy.indices { try await copy[index].appendAll(before: ends[index]) }
      chunks.includeInNextSync(disk: disk)
    }
    return true
  }

  /// The offsets up to which topics may be copied, or nil while some content is only in the data directory.
  private func copiableEnds() async -> [Int64]? {
    let ends = partitions.map { $0.partition.extent().end.value }
    await chunks.storeDeferred()
    return chunks.isContentOnlyInJournal ? nil : ends
  }

  /// The disks for the journal's copies, or nil if too few are current, also in the topic `cluster`.
  var journalDisks: [DiskInfo]? {
    let current = state.withLock { $0.current }.filter { !Self.lags($0.value.filter { $0.topic != .files }) }
    let disks = onlineDisks.filter { current[$0.number] != nil && !$0.isFull }
    return disks.count < wanted ? nil : disks
  }

  /// Begins new copies of the journal after a checkpoint. Without them, each `fsync` makes a checkpoint.
  func copies(of journal: Journal, from mark: Journal.Mark) async -> JournalCopies? {
    await changeCurrent(where: { _ in false }) { _, _ in }
    guard haveFiles(before: mark.topic), let disks = journalDisks else { return nil }
    return try? await JournalCopies(of: journal, from: mark, on: disks, in: chunks)
  }

  /// True if there are enough current copies, and all of them have the events of `files` before an offset.
  func haveFiles(before end: Int64) -> Bool {
    let copies = state.withLock { $0.current }.values.joined()
    return current >= wanted && copies.allSatisfy { $0.topic != .files || $0.end.next >= end }
  }

  /// True if a recovery from the disks would reach an offset of `files`. Call it after a sync of the chunks.
  func reach(_ end: Int64) async -> Bool {
    await changeCurrent(where: { _ in false }) { _, _ in }
    return state.withLock { $0.current }.values.joined().contains { $0.topic == .files && $0.end.next >= end }
  }

  /// Records the log's end once the disks have all its events and content. A start ignores older frames.
  func recordEnd(_ end: Int64) async {
    if await reach(end), chunks.failedStripes.isEmpty { await ends.record(end) }
  }

  private static func lags(_ copy: Copy) -> Bool { copy.contains { $0.end.next < $0.logEnd } }

  /// Makes all events durable in the current copies, when no content has to be synced, and records their end on all disks. It also
  /// notices copies that are gone.
  func flush() async {
    await changeCurrent(where: { _ in true }) { _, copy in
      for topic in copy { try await topic.probe() }
    }
    do {
      for (_, partition) in partitions { try await partition.sync() }
    } catch {
      // The projections report the failure of the log, and the events that are durable are still copied.
      logger.debug("syncing the log failed", ["cause": .error(error)])
    }
    let end = ends.durableEnd
    if state.withLock({ $0.current }).values.contains(where: Self.lags) {
      await append()
      await chunks.sync()
    }
    await recordEnd(end)
  }

  /// Returns when as many copies as there should be have all durable records of the log, also after a power failure.
  func requireDurable() async throws {
    await updating.lock()
    defer { updating.unlock() }
    if let shortage { throw HistoryObstacle(shortage) }
    await append()
    await chunks.sync()
    await changeCurrent(where: { _ in false }) { _, _ in }
    if let shortage { throw HistoryObstacle(shortage) }
  }

  /// Runs `work` on current copies, and drops a copy if the work or its disk has failed.
  private func changeCurrent(
    where isDue: (Copy) -> Bool,
    _ work: @escaping @Sendable (DiskNumber, inout Copy) async throws -> Void
  ) async {
    await appending.lock()
    defer { appending.unlock() }
    let online = onlineDisks.map(\.number)
    var due: [DiskNumber: Copy] = [:]
    for (disk, copy) in state.withLock({ $0.current }) {
      if online.contains(disk) && !chunks.takeSyncFailure(of: disk) {
        if isDue(copy) { due[disk] = copy }
      } else {
        state.withLock { $0.current[disk] = nil }
        recordFailure(of: disk, "the disk has failed, or was retired", retryAfter: .zero)
      }
    }
    for (disk, copy) in await change(due, work) { state.withLock { $0.current[disk] = copy } }
  }

  /// Runs work on several disks at once, and returns the changed copies, or nil for a disk where it failed.
  /// The work runs in separate tasks, so that cancelling one caller cannot make a copy fail.
  private func change(
    _ copies: [DiskNumber: Copy],
    _ work: @escaping @Sendable (DiskNumber, inout Copy) async throws -> Void
  ) async -> [DiskNumber: Copy?] {
    let changed = LockedValue<[DiskNumber: Copy?]>(copies.mapValues { _ in nil })
    let tasks = copies.map { disk, copy in
      group.next().spawn { [self] in
        var copy = copy
        do {
          try await work(disk, &copy)
          changed.withLock { [copy] in $0[disk] = copy }
        } catch {
          recordFailure(of: disk, "\(error)", isOfLog: error is LogError, retryAfter: Self.retryInterval)
        }
      }
    }
    for task in tasks { await task.value }
    return changed.withLock { $0 }
  }

  private func recordFailure(
    of disk: DiskNumber, _ cause: String, isOfLog: Bool = false, retryAfter delay: Duration
  ) {
    let failure = Failure(cause: cause, isOfLog: isOfLog, retry: time.monotonic.advanced(by: delay))
    guard state.withLock({ $0.failures.updateValue(failure, forKey: disk) }) == nil else { return }
    logger.warning("log copy left out", ["disk": .string(chunks.name(of: disk)), "cause": .string(cause)])
  }

  // MARK: Catching up

  /// Replaces failed copies and follows changes of disks and policies, until the task is cancelled.
  func maintain() async {
    await PeriodicJob("files-log-copies", every: Self.updateInterval, after: .zero, time: time).run {
      await catchUp()
    }
  }

  /// Returns when there are as many current copies as the disks allow.
  func catchUp() async {
    while !Task.isCancelled, await update() {}
  }

  /// Chooses the disks for the copies, and appends a block to those that are behind.
  ///
  /// - Returns: true if there is more to do.
  @discardableResult
  func update() async -> Bool {
    await updating.lock()
    defer { updating.unlock() }
    await markFailure()
    await changeCurrent(where: { $0.contains(where: \.hasDeletedEvents) }) { _, copy in
      for index in copy.indices { try await copy[index].trim(isCurrent: true) }
    }
    let online = onlineDisks
    await compareNewDisks(online)
    await retryStoppedTopics(online)
    let (current, behind) = state.withLock { ($0.current, $0.behind) }
    let candidates = online.filter { !$0.isDraining }.compactMap { disk in
      (current[disk.number] ?? behind[disk.number]).map { copy in
        CopyCandidate(
          disk: disk.number, isCurrent: current[disk.number] != nil,
          events: copy.reduce(0) { $0 + $1.end.next },
          isFull: disk.isFull, totalBytes: disk.totalBytes)
      }
    }
    let isWantedKnown = state.withLock { $0.storedParity != nil }
    let wanted = wanted
    let chosen = CopyCandidate.choose(wanted, of: candidates)
    let lagging = behind.filter { chosen.contains($0.key) }
    if !lagging.isEmpty {
      guard let ends = await copiableEnds() else { return false }
      await advance(lagging, before: ends)
      return true
    }
    // While a topic cannot be read, a surplus copy may be the only copy that has the topic.
    if isWantedKnown && chosen.count == wanted && logFailure == nil { await removeCopies(except: chosen) }
    return false
  }

  /// Compares the log with the copies on disks that have come online or whose copy has failed.
  private func compareNewDisks(_ online: [DiskInfo]) async {
    let now = time.monotonic
    let (unknown, failed) = state.withLock { state in
      state.behind = state.behind.filter { entry in
        online.contains { $0.number == entry.key } && !entry.value.contains(where: \.hasDeletedEvents)
      }
      let unknown = online.map(\.number).filter {
        state.current[$0] == nil && state.behind[$0] == nil && state.failures[$0]?.retry ?? now <= now
      }
      return (unknown, Set(state.failures.keys))
    }
    let found = await change(Dictionary(uniqueKeysWithValues: unknown.map { ($0, []) })) {
      [self] disk, copy in
      let isDoubtful = chunks.takeSyncFailure(of: disk) || failed.contains(disk)
      for index in partitions.indices {
        copy.append(try await openTopic(index, on: disk, of: online, isDoubtful: isDoubtful))
      }
    }
    for (disk, copy) in found { state.withLock { $0.behind[disk] = copy } }
    let known = state.withLock { $0.setAside }
    for disk in online where unknown.contains(disk.number) || known[disk.number]?.isEmpty == false {
      await findCopiesSetAside(on: disk)
    }
  }

  private func findCopiesSetAside(on disk: DiskInfo) async {
    let root = disk.configuration.path
    do {
      guard let paths = try await readUnlessStalled({ CopiedTopic.files.copiesSetAside(on: root) }) else {
        return
      }
      state.withLock { $0.setAside[disk.number] = paths }
    } catch {
      logger.warning("reading a log copy failed", ["disk": .string(disk.id), "cause": .describing(error)])
    }
  }

  /// Continues the topics of current copies that could not be read from the log.
  private func retryStoppedTopics(_ online: [DiskInfo]) async {
    let now = time.monotonic
    guard logFailure != nil, state.withLock({ $0.logRetry ?? now }) <= now else { return }
    state.withLock { $0.logRetry = now.advanced(by: Self.retryInterval) }
    await changeCurrent(where: { $0.contains { $0.logFailure != nil } }) { [self] disk, copy in
      for index in copy.indices where copy[index].logFailure != nil {
        copy[index] = try await openTopic(index, on: disk, of: online, isDoubtful: true)
        try await copy[index].appendAll()
      }
      chunks.includeInNextSync(disk: disk)
    }
  }

  /// Compares the copy of one of the `partitions` with the log.
  ///
  /// - Parameter isDoubtful: after a failed write or sync, the page cache may show bytes that the disk does not have.
  private func openTopic(_ index: Int, on disk: DiskNumber, of online: [DiskInfo], isDoubtful: Bool)
    async throws -> TopicCopy
  {
    let (topic, partition) = partitions[index]
    let files = try chunks.logCopy(on: disk)
    let bytes = online.first { $0.number == disk }?.totalBytes ?? 0
    do {
      let end = try await end(of: topic, partition, on: disk)
      var copy = TopicCopy(
        topic, of: partition, in: files, diskBytes: bytes,
        end: isDoubtful ? CopyEnd(segment: end.segment) : end)
      try await copy.trim(isCurrent: false)
      return copy
    } catch let failure as LogError {
      var copy = TopicCopy(topic, of: partition, in: files, diskBytes: bytes, end: CopyEnd(segment: 0))
      try copy.stop(after: failure)
      return copy
    }
  }

  /// Returns the position at which a copy continues. A copy with events that the log lacks is set aside.
  private func end(of topic: CopiedTopic, _ partition: Partition, on disk: DiskNumber)
    async throws -> CopyEnd
  {
    let files = try chunks.logCopy(on: disk)
    if topic == .files { try await ends.examine(disk) }
    if case .contained(let end) = try await partition.compare(withCopy: files, of: topic) {
      let replica: Replica = end.next > partition.extent().first.value ? .follows : .empty
      if topic == .files { state.withLock { $0.replicas[disk] = replica } }
      return end
    }
    if topic == .files { state.withLock { $0.replicas[disk] = .diverged } }
    let aside = "\(topic.asidePrefix)\(time.wall.milliseconds)"
    try await files.setAside(topic, as: aside)
    // The copy that was set aside has the changes, and is reported until the operator deals with it.
    if topic == .files { try await ends.dismiss(on: disk) }
    logger.error(
      "log copy set aside, since it has events that the log lacks",
      [
        "disk": .string(chunks.name(of: disk)), "directory": .string("\(DiskLogCopy.directoryName)/\(aside)"),
        "hint": .string("if files are missing, see docs/operating/recovery.md"),
      ])
    return CopyEnd(segment: 0)
  }

  /// Appends a block to each copy that is behind, and makes a copy current once it reaches the log's end.
  private func advance(_ copies: [DiskNumber: Copy], before ends: [Int64]) async {
    @Sendable func isComplete(_ copy: Copy) -> Bool {
      zip(copy, ends).allSatisfy { $0.end.next >= min($1, $0.logEnd) }
    }
    let advanced = await change(copies) { [chunks, data] disk, copy in
      for index in copy.indices { try await copy[index].appendBlock(before: ends[index]) }
      guard isComplete(copy) else { return }
      for topic in copy { try await topic.recordStart() }
      try await chunks.logCopy(on: disk).setDataDirectory(data)
    }
    let complete = advanced.compactMapValues(\.self).filter { isComplete($0.value) }
    for (disk, copy) in advanced { state.withLock { $0.behind[disk] = complete[disk] == nil ? copy : nil } }
    if complete.isEmpty { return }
    await appending.lock()
    for (disk, copy) in complete {
      state.withLock {
        $0.current[disk] = copy
        $0.failures[disk] = nil
      }
      chunks.includeInNextSync(disk: disk)
      logger.info("log copy current", ["disk": .string(chunks.name(of: disk))])
    }
    appending.unlock()
    await append()
    await chunks.sync()
  }

  /// Removes the copies that are no longer needed, if the chosen copies are still current after a sync.
  private func removeCopies(except chosen: [DiskNumber]) async {
    let surplus = state.withLock { state in
      state.current.merging(state.behind) { first, _ in first }.filter { disk, copy in
        // After a failure, the end leaves out the last segment, which may be the only segment.
        !chosen.contains(disk) && (state.failures[disk] != nil || copy.contains(where: \.hasEvents))
      }
    }
    if surplus.isEmpty { return }
    await chunks.sync()
    await changeCurrent(where: { _ in false }) { _, _ in }
    guard state.withLock({ state in chosen.allSatisfy { state.current[$0] != nil } }) else { return }
    await forget(Array(surplus.keys))
    _ = await change(surplus) { [chunks, state] disk, _ in
      for topic in CopiedTopic.allCases {
        try await chunks.logCopy(on: disk).remove(topic)
      }
      state.withLock { $0.failures[disk] = nil }
    }
  }

  /// Stops appending to copies until the next update has compared them with the log. The caller holds `updating`.
  private func forget(_ disks: [DiskNumber]) async {
    await appending.lock()
    defer { appending.unlock() }
    for disk in disks {
      state.withLock {
        $0.current[disk] = nil
        $0.behind[disk] = nil
      }
    }
  }

  // MARK: Failures of the log

  /// The error after which the topic `files` takes no events.
  var logStop: LogError? {
    partitions.first { $0.topic == .files }?.partition.status.error ?? journal.status.error
  }

  /// Marks the disks with a current copy if the log has failed a write. The log may have lost the events of
  /// closed files, and the next start would take their chunks for chunks that a crash has leaked.
  func markFailure() async {
    guard case .stopped? = logStop else { return }
    await setFailureMarks(true, on: Array(state.withLock { $0.current.keys }))
  }

  /// True if any disk has a failure mark. A disk that cannot be read no longer confirms the log.
  func hasFailureMark() async -> Bool {
    await updating.lock()
    defer { updating.unlock() }
    for disk in onlineDisks.map(\.number) {
      do { if try await chunks.logCopy(on: disk).hasFailureMark() { return true } } catch {
        state.withLock { $0.replicas[disk] = nil }
        recordFailure(of: disk, "\(error)", retryAfter: .zero)
        await forget([disk])
      }
    }
    return false
  }

  /// Removes the marks of earlier runs.
  func removeFailureMarks() async {
    if logStop != nil { return }
    await setFailureMarks(false, on: onlineDisks.map(\.number))
  }

  private func setFailureMarks(_ isSet: Bool, on disks: [DiskNumber]) async {
    for disk in disks {
      do { try await chunks.logCopy(on: disk).setFailureMark(isSet) } catch {
        // The next update or the next start tries again.
        logger.debug(
          "failure mark not changed", ["disk": .string(chunks.name(of: disk)), "cause": .error(error)])
      }
    }
  }

  // MARK: Checks

  /// Examines the copies.
  ///
  /// - Parameter reads: also compares all of their segments with the log.
  func check(reads: Bool, repairs: Bool) async throws(FileOperationError) -> [FileIssue] {
    var issues: [FileIssue] = []
    await flush()
    for (disk, copy) in state.withLock({ $0.current }).sorted(by: { $0.key < $1.key }) where reads {
      for topic in copy {
        let damaged: [Range<Int64>]
        do { damaged = try await topic.damagedSegments() } catch {
          throw FileOperationError(
            .inputOutput, "checking the log copy on disk \(chunks.name(of: disk)) failed: \(error)")
        }
        guard let first = damaged.first else { continue }
        var issue = FileIssue(
          kind: .corruptedLogCopy, severity: .major,
          description:
            "disk \(chunks.name(of: disk)): \(DiskLogCopy.directoryName)/\(topic.topic.rawValue) has "
            + "damaged segments (\(damaged.count)), from offset \(first.lowerBound) on")
        if repairs { issue.isRepaired = await rewrite(damaged, of: topic, on: disk) }
        issues.append(issue)
      }
    }
    let now = time.monotonic
    state.withLock { state in for disk in state.failures.keys { state.failures[disk]?.retry = now } }
    if repairs { await catchUp() } else { await update() }
    if let shortage {
      let failures = state.withLock { $0.failures }
      let causes = chunks.disks.compactMap { disk in
        failures[disk.number].map { "; disk \(disk.id): \($0.cause)" }
      }
      let logCause = logFailure.map { "; \($0)" }
      let isOfLog = logCause != nil || failures.values.contains(where: \.isOfLog)
      issues.append(
        FileIssue(
          kind: isOfLog ? .unreadableLog : .missingLogCopy, severity: .major,
          description: shortage + causes.joined() + (logCause ?? "")))
    }
    return issues
  }

  private func rewrite(_ segments: [Range<Int64>], of topic: TopicCopy, on disk: DiskNumber) async -> Bool {
    await updating.lock()
    defer { updating.unlock() }
    await forget([disk])
    let rewritten = await change([disk: []]) { _, _ in
      for segment in segments { try await topic.rewrite(segment) }
    }
    return rewritten.values.allSatisfy { $0 != nil }
  }
}

extension LogCopies: HistoryDependent {
  /// Throws unless the events before `offset` may be deleted. Without these events, a returning disk could
  /// not show that it has seen different events. A recovery also needs the baseline on the disks.
  public func release(before offset: LogOffset) async throws {
    if let divergence { throw HistoryObstacle(divergence) }
    if case let disks = unconfirmedDisks, !disks.isEmpty {
      throw HistoryObstacle(
        "the disks \(disks.joined(separator: ", ")) have not confirmed the log since the start")
    }
    try await requireDurable()
  }
}
