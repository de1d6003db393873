import Core
import Database
import Declarations
import Disk
public import EventLog
import Observability
import Projections
import Protobuf
import Publishing
import Runtime

/// The work that a node has left for some erasures.
public struct ErasureProgress: Codable, Sendable {
  /// The work that is going on.
  public var pending: [String] = []
  /// The reasons why other work cannot go on.
  public var obstacles: [String] = []

  public init(obstacles: [String] = []) { self.obstacles = obstacles }

  public var isDone: Bool { pending.isEmpty && obstacles.isEmpty }

  /// - Parameter work: returns false if it is not finished.
  fileprivate mutating func note(_ subject: String, _ work: () async throws -> Bool) async {
    do { if try await !work() { pending.append(subject) } } catch { obstacles.append("\(subject): \(error)") }
  }
}

/// Carries out the erasures of the log on one node.
///
/// It compares the disk with the log, and keeps no list of work. So the same code serves after a crash, an absence or a restore. An
/// erasure begins as a proposal, for which the readers of its topic build candidates. It then follows the data in steps: once the
/// readers of a step's topics have new tables, the leader records a step for the topics that those readers write.
public final class ErasureWorker: Sendable {
  /// Returns the offset before which each of Kafka's consumer groups is known to have read a partition.
  public typealias GroupOffsets = @Sendable (PartitionID) async throws -> [String: Int64]

  /// The time that connected readers get for the tombstones of erased rows, which have the rows' keys and are erased too.
  private static let tombstoneTime = Duration.seconds(1)
  /// The time between attempts after an obstacle, and between checks: healing may bring back erased records from a node that is behind.
  private static let checkInterval = Duration.seconds(10)

  private let registry: DeclarationRegistry
  private let groupOffsets: GroupOffsets
  private let working = AsyncMutex()
  private let nextStep = LockedValue<(step: ErasureStep, index: Int, due: MonotonicInstant)?>(nil)
  private let lastCheck = LockedValue<
    (events: LogOffset, next: MonotonicInstant, progress: ErasureProgress)?
  >(nil)
  private var context: DeclaredContext { registry.context }

  public init(_ registry: DeclarationRegistry, groupOffsets: @escaping GroupOffsets) {
    self.registry = registry
    self.groupOffsets = groupOffsets
  }

  public var obstacles: [String] { lastCheck.withLock { $0?.progress.obstacles ?? [] } }

  /// The index of the step that is proposed, or after which the leader has yet to record another step.
  public var openStep: Int? {
    let history = registry.history
    if history.proposal != nil { return history.erasures.count }
    return history.hasAllErasureSteps ? nil : history.erasures.count - 1
  }

  /// Carries out the erasures as the log records them, until the task is cancelled. Call it on the registry's loop.
  public func run() async {
    while true {
      let watch = AppendWatch(context.changes)
      let next = await advanceIfDue()
      do { try await watch.wait(on: context.loop, until: next) } catch { return }
    }
  }

  /// Returns the time of the next check.
  private func advanceIfDue() async -> MonotonicInstant {
    let history = registry.history
    if history.erasures.isEmpty && history.proposal == nil && obstacles.isEmpty { return .never }
    if let last = lastCheck.withLock({ $0 }), last.events == history.next, context.time.monotonic < last.next
    {
      return last.next
    }
    let progress = await advance(from: 0)
    let next = context.time.tick(in: progress.pending.isEmpty ? Self.checkInterval : .seconds(1))
    lastCheck.withLock { $0 = (history.next, next, progress) }
    return next
  }

  /// Works on all steps that the cluster has from an index on, and returns what is left.
  public func progress(from first: Int) async -> ErasureProgress {
    do {
      if context.log.replica != nil { try await context.log.confirmSettings() }
      try await registry.refresh()
      var progress = await advance(from: first)
      for topic in registry.history.erasedTopics(from: first, in: context.log) {
        // Such a directory may have the only copy of other records, so an operator decides.
        let paths = try await context.blocking { [context] in try context.log.copiesSetAside(of: topic) }
        progress.obstacles += paths.map {
          "\($0) may have records that a repair or a recovery has set aside; delete it"
        }.filter { !progress.obstacles.contains($0) }
      }
      return progress
    } catch {
      return ErasureProgress(obstacles: ["\(error)"])
    }
  }

  private func advance(from first: Int) async -> ErasureProgress {
    await working.lock()
    defer { working.unlock() }
    var progress = ErasureProgress()
    let history = registry.history
    if let proposal = history.proposal {
      await progress.note("the new tables") {
        if context.log.acceptsAppends { try await decide(proposal) }
        return false
      }
    }
    for topic in history.erasedTopics(from: first, in: context.log) {
      await progress.note("the topic \(topic.name)") { try await context.eraseRecords(in: topic) }
    }
    let names = Set(history.erasures.dropFirst(first).flatMap(\.projections))
    for (name, entry) in history.entries where names.contains(name.text) {
      await progress.note("the tables of \(name)") {
        try await removeTables(of: name, before: entry.erasedBefore)
      }
    }
    if !history.hasAllErasureSteps {
      await progress.note("change topics and dead letters") {
        if context.log.acceptsAppends { try await recordNextStep() }
        return false
      }
    }
    return progress
  }

  /// Returns false for work that is not finished, or throws the failure that keeps the work from finishing.
  private static func waiting(unless failure: (any Error)?) throws -> Bool {
    if let failure { throw failure }
    return false
  }

  // MARK: Tables

  private func removeTables(of name: ProjectionName, before revision: Int) async throws -> Bool {
    let models = context.models
    let projection = registry[name]
    if let projection, let live = projection.live, live.generation.version < revision {
      return try Self.waiting(unless: projection.state.withLock { $0.candidate.failure })
    }
    // With PostgreSQL, only the leader changes the tables.
    if !context.engine.observesTables {
      let outdated = try await models.generations(of: name).filter { $0.version < revision }
      if !outdated.isEmpty {
        try registry.requireNoKeptTables(of: name)
        if let projection, projection.live == nil {
          return try Self.waiting(unless: projection.state.withLock { $0.candidate.failure })
        }
        // This deletes the temporary tables of a process that was killed.
        try await models.withScratchTables(of: name, on: context.loop) { _ in }
        for generation in outdated { try await models.drop(generation) }
      }
    }
    if let former = context.settings.formerStore {
      try await context.blocking { try former.removeTables(of: name) }
    }
    try await (projection?.snapshots ?? TablesSnapshots(of: name, context))?.remove(before: revision)
    return try await context.blocking { [context] in try !context.copies.hasAny(of: name, before: revision) }
  }

  // MARK: On the leader

  /// Records a proposed erasure once its candidates are built, or withdraws the proposal if a candidate has stopped.
  private func decide(_ proposal: ErasureStep) async throws {
    let readers = proposal.projections.compactMap { ProjectionName($0).flatMap { registry[$0] } }
    let topics = proposal.topics(in: context.log).map(\.name)
    let guarding = readers.first { $0.entry.latest.guardedFrom != nil && $0.entry.latest.topics == topics }
    if let state = guarding?.state.withLock({ $0 }), state.releasedErasure == proposal.id {
      if state.candidate.failure?.isStop != true {
        if let failure = state.candidate.failure { throw failure }
        return
      }
    }
    do {
      var candidates: [OpenGeneration] = []
      for reader in readers {
        if let tables = try Self.builtCandidate(of: reader) { candidates.append(tables) }
      }
      if candidates.count < readers.count { return }
      for tables in candidates {
        try await ChangeReadersTrial(erasingIn: topics, registry).run(
          on: tables.store, of: tables.declaration)
      }
    } catch let error as DeclaredProjectionError {
      var event = CandidateWithdrawn()
      event.reason = error.description
      return try await append(EncodedCommand.record(ByteBuffer("erasure"), event), for: proposal)
    }
    // The guard records the erasure together with its own swap, so that the guard never decides on erased rows.
    if let guarding { return guarding.reconsider { $0.releasedErasure = proposal.id } }
    try await append(proposal.record(), for: proposal)
  }

  /// Returns nil while the candidate is being built.
  private static func builtCandidate(of reader: DeclaredProjection) throws -> OpenGeneration? {
    let state = reader.state.withLock { $0 }
    let isBuilt = state.lifeCycle.builtRevision == state.entry.latest.number
    let stop = state.candidate.failure ?? (isBuilt ? state.candidate.tables?.state.failure : nil)
    if let stop = stop as? ProjectionFailure { throw KeyErasure.stop(of: reader.name, at: stop) }
    if let stop { throw stop }
    return isBuilt ? state.candidate.tables : nil
  }

  private func append(_ record: Record, for proposal: ErasureStep) async throws {
    await registry.changing.lock()
    defer { registry.changing.unlock() }
    if registry.history.proposal?.id == proposal.id { try await registry.append([record]) }
  }

  private func recordNextStep() async throws {
    await registry.changing.lock()
    defer { registry.changing.unlock() }
    let history = registry.history
    let log = context.log
    guard let previous = history.erasures.last, !history.hasAllErasureSteps else { return }
    let writers = previous.projections.compactMap { ProjectionName($0) }
    guard let next = nextStep.withLock({ $0 }), next.index == history.erasures.count else {
      for name in writers { guard try await hasPublished(name) else { return } }
      let topics = log.topics.filter { registry.isOutput($0.name, of: writers) }
      var step = ErasureStep(erasingIn: topics)
      step.keyDigests = previous.keyDigests
      step.actor = previous.actor
      step.step = previous.step + 1
      step.changeTopicIds =
        previous.changeTopicIds + previous.topics(in: log).filter(\.hasChanges).map(\.id.description)
      let due = context.time.monotonic.advanced(
        by: topics.contains(where: \.hasChanges) ? Self.tombstoneTime : .zero)
      return nextStep.withLock { [step] in $0 = (step, history.erasures.count, due) }
    }
    guard context.time.monotonic >= next.due else { return }
    for topic in next.step.topics(in: log) where topic.hasChanges {
      try await requireConsumers(of: topic.partitions[0], at: next.step.end(of: 0, in: topic))
    }
    // Former revisions may form a cycle, in which no path without repetition is longer than this.
    let readers =
      next.step.step > history.entries.count ? [] : registry.readers { registry.isOutput($0, of: writers) }
    for name in readers { try await registry.requireErasable(name) }
    var step = next.step
    step.projections = readers.map(\.text)
    try await registry.append([step.record()] + registry.rebuilds(for: step))
  }

  /// True once the topics that a projection writes will get nothing more from the erased records.
  private func hasPublished(_ name: ProjectionName) async throws -> Bool {
    if let projection = registry[name] {
      let state = projection.state.withLock { $0 }
      guard let live = state.live.tables,
        min(live.generation.version, state.entry.activated) >= state.entry.erasedBefore
      else { return try Self.waiting(unless: state.candidate.failure) }
      guard live.hasPublished.withLock({ $0 }) else { return try Self.waiting(unless: state.live.failure) }
      // Letters that were read before the erasure may be on their way.
      await projection.sending.lock()
      projection.sending.unlock()
    }
    try registry.requireNoStaleChanges(of: name)
    return true
  }

  private func requireConsumers(of partition: Partition, at end: Int64) async throws {
    let consumers = context.log.consumers.filter {
      $0.partition == partition.id && !$0.name.text.hasPrefix(DeclarationHistory.consumerPrefix)
    }
    let readers =
      consumers.map { ("consumer \($0.name)", $0.position.value, "") }
      + (try await groupOffsets(partition.id)).map { ("consumer group \($0)", $1, " --group") }
    for (reader, offset, option) in readers where try await partition.hasTombstone(from: offset, before: end)
    {
      throw DeclaredProjectionError(
        "the \(reader) has not read the deletions in \(partition.id.topic), and would keep the rows",
        hint: "let the reader catch up, or stop the reader and run `varve log consumers remove\(option)`")
    }
  }
}

extension Partition {
  fileprivate func hasTombstone(from start: Int64, before end: Int64) async throws -> Bool {
    // Clients may commit any offset.
    let start = max(start, extent().first.value)
    guard start < end else { return false }
    var subscription = try subscription(from: LogOffset(start))
    while let batch = try await subscription.nextIfAny(), batch.header.baseOffset < end {
      let records = try batch.records()
      if records.contains(where: { $0.record.value == nil && (start..<end).contains($0.offset) }) {
        return true
      }
    }
    return false
  }
}

/// The tables of moments and of verifications, which their owners delete soon after a rebuild.
struct TemporaryCopies: Sendable {
  private let folders = LockedValue<[FilePath: Revision]>([:])
  private let verified = LockedValue<[Revision]>([])

  /// It blocks.
  func add(_ folder: FilePath, of revision: Revision) throws {
    try forgetDeleted()
    folders.withLock { $0[folder] = revision }
  }

  func whileVerifying<Output>(_ revision: Revision, _ body: () async throws -> Output) async rethrows
    -> Output
  {
    verified.withLock { $0.append(revision) }
    defer { verified.withLock { if let index = $0.firstIndex(of: revision) { $0.remove(at: index) } } }
    return try await body()
  }

  /// It blocks.
  func hasAny(of name: ProjectionName, before revision: Int) throws -> Bool {
    try forgetDeleted()
    let all = verified.withLock { $0 } + folders.withLock { Array($0.values) }
    return all.contains { $0.name == name && $0.number < revision }
  }

  private func forgetDeleted() throws {
    try folders.withLock { $0 = try $0.filter { try LocalFileSystem().exists($0.key) } }
  }
}

/// The ways on which data leaves a topic.
extension DeclarationRegistry {
  /// The projections that have ever read one of some topics, also those that were dropped.
  func readers(of isSource: (TopicName) -> Bool) -> [ProjectionName] {
    history.entries.filter { $0.value.allTopics.contains(where: isSource) }.keys.sorted()
  }

  /// True for the change topics and the dead letters of some projections, also if such a topic has been deleted.
  func isOutput(_ topic: TopicName, of writers: [ProjectionName]) -> Bool {
    writers.contains {
      topic.text.hasPrefix("\(TopicName.changesPrefix)\($0).")
        || history.letterTopics[$0]?.contains(topic.text) == true
    }
  }

  func affected(by topic: TopicName) -> [ProjectionName] {
    var found: [ProjectionName] = []
    while case let more = readers(of: { $0 == topic || isOutput($0, of: found) }), more != found {
      found = more
    }
    return found
  }

  /// Throws if the tables or the change topics of a projection cannot be replaced.
  func requireErasable(_ name: ProjectionName) async throws {
    try requireNoKeptTables(of: name)
    try requireNoStaleChanges(of: name)
    guard let entry = history.entries[name], !entry.isDropped else { return }
    guard let inUse = self[name]?.live?.commit, inUse.state.revision == entry.latest,
      entry.active == entry.latest
    else {
      throw DeclaredProjectionError(
        "the latest revision of \(name) is not in use",
        hint: "wait for its build, or correct its file; see `varve projections list`")
    }
    let log = context.log
    if let topic = log.compactedHistory(of: inUse.declaration).first {
      throw DeclaredProjectionError(
        "\(name) cannot be rebuilt without the keys, because it needs events that compaction removes from \(topic)",
        hint: "drop \(name) with --tables and --topics first")
    }
    guard let loss = try await context.blocking({ try DeclarationPlan.loss(of: inUse.state, log) }) else {
      return
    }
    throw DeclaredProjectionError(
      "\(name) cannot be rebuilt without the keys, because \(loss)",
      hint: "first give up those events with `varve replay --projection \(name) --accept-loss`")
  }

  fileprivate func requireNoKeptTables(of name: ProjectionName) throws {
    guard history.entries[name]?.drop?.deletesTables == false else { return }
    throw DeclaredProjectionError(
      "the dropped projection \(name) has kept its tables",
      hint: "delete the tables with `varve projections drop \(name) --tables`")
  }

  fileprivate func requireNoStaleChanges(of name: ProjectionName) throws {
    let published = try (self[name]?.schema.changes ?? [:]).keys.map {
      try ChangeTopic.name(of: $0, in: name)
    }
    for topic in changeTopics(of: name) where !published.contains(topic) {
      if try context.log.topic(topic).partitions[0].nextOffset == .zero { continue }
      throw DeclaredProjectionError(
        "\(topic) has rows that \(name) no longer keeps up to date",
        hint: "delete the topic with `varve log topic delete \(topic) --yes`")
    }
  }

  /// The revisions that rebuild the readers of a step. The caller holds `changing`.
  ///
  /// - Parameter change: adapts each revision.
  func rebuilds(for step: ErasureStep, _ change: (inout ProjectionDeclared) -> Void = { _ in }) throws
    -> [Record]
  {
    try history.declared.filter { step.projections.contains($0.name.text) }.map { latest in
      var event = latest.event
      event.revision = Int32(clamping: history.nextNumber(of: latest.name))
      event.buildRevision = event.revision
      event.actor = step.actor
      event.timeMs = context.time.wall.milliseconds
      event.erasureID = 0
      change(&event)
      return try event.record(of: latest.name)
    }
  }
}

extension ReadModelDirectory {
  /// Deletes all tables and snapshots of a projection. It blocks.
  fileprivate func removeTables(of name: ProjectionName) throws {
    guard try projections().contains(name) else { return }
    try removeCopies(of: name)
    try removeCopies(of: name, before: .max)
    try unpublish(name)
    try clearCurrent(of: name)
    for generation in try generations(of: name) { try drop(generation) }
  }
}
