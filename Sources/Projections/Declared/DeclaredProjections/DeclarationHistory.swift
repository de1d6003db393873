package import Core
public import Declarations
import EventFields
public import EventLog
public import Projections
import Protobuf
import Publishing
public import Runtime

typealias CallsResumed = Varve_Declarations_V1_CallsResumed
typealias CandidateWithdrawn = Varve_Declarations_V1_CandidateWithdrawn
typealias ErasureProposed = Varve_Declarations_V1_ErasureProposed
typealias ProjectionDeclared = Varve_Declarations_V1_ProjectionDeclared
typealias ProjectionDropped = Varve_Declarations_V1_ProjectionDropped
typealias RejectsCopied = Varve_Declarations_V1_RejectsCopied
typealias RevisionActivated = Varve_Declarations_V1_RevisionActivated

/// A reason why a declared projection cannot be changed, or cannot continue.
public struct DeclaredProjectionError: Error, Equatable, CustomStringConvertible, Sendable {
  public let message: String
  public let hint: String?
  private(set) var isLoss = false
  /// True for a loss that the tables have to remember, since its evidence may disappear.
  var isFinal = false
  /// The event that has exceeded a limit of time or memory, if that is the reason.
  public internal(set) var event: ProjectionFailure?
  /// The end of the events that compaction has removed before this node has applied them, if that is the reason.
  var compactedEnd: ConsistencyToken?

  init(_ message: String, hint: String? = nil) {
    self.message = message
    self.hint = hint
  }

  init(loss: String, in projection: ProjectionName) {
    self.init(
      loss,
      hint:
        "if the tables are lost, first restore them from a backup with `varve recover`; otherwise, "
        + "`varve replay --projection \(projection) --accept-loss` continues without those events; if that takes new tables, "
        + "these also lack the events that retention has deleted")
    isLoss = true
  }

  public var description: String { hint.map { "\(message); \($0)" } ?? message }
}

/// The end of a candidate. The former revision stays in use.
public struct RevisionWithdrawn: Error, CustomStringConvertible, Sendable {
  let reason: String
  /// True if the candidate would have changed acknowledged rows, and could be tried again with consent.
  public internal(set) var lacksConsent = true

  public var description: String { reason }
}

/// One version of a declared projection, as the log stores it. It is a class, because each request copies states that contain it.
public final class Revision: Equatable, Sendable {
  let event: ProjectionDeclared
  public let name: ProjectionName
  public let topics: [TopicName]
  let orderTopic: TopicName
  /// The positions of empty tables.
  let start: Positions
  /// The offsets before which missing events are accepted.
  let acceptedEnds: Positions

  public var number: Int { Int(event.revision) }
  public var text: String { event.text }
  public var actor: String { event.actor }
  public var milliseconds: Int64 { event.timeMs }
  /// For each partition, the offset of the first event that the guard has accepted; nil if the revision has no guard.
  public var guardedFrom: [Int64]? {
    event.hasGuardedFrom ? [event.guardedFrom] + event.furtherGuardedFrom : nil
  }

  /// The offsets of a guarded topic whose events no guard has accepted.
  var foreignOffsets: [Range<Int64>] {
    guard event.hasForeignEvents else { return [] }
    let bounds = event.foreignBounds.isEmpty ? [0, event.guardedFrom] : event.foreignBounds
    return stride(from: 1, to: bounds.count, by: 2).map { bounds[$0 - 1]..<max(bounds[$0 - 1], bounds[$0]) }
  }
  var guardedTopicID: String? { event.hasGuardedFrom ? event.sources.first?.topicID : nil }

  /// True if a guard has accepted the event at an offset, so that `@errors` does not apply to the event.
  func isAccepted(_ offset: Int64, of partition: PartitionID) -> Bool {
    guard event.hasGuardedFrom else { return false }
    let first =
      partition.index == 0 ? event.guardedFrom : event.furtherGuardedFrom.dropFirst(partition.index - 1).first
    return offset >= first ?? .max && !foreignOffsets.contains { $0.contains(offset) }
  }

  /// True if tables have stopped at an event that a guard has accepted.
  func isAccepted(_ stop: ProjectionFailure?) -> Bool {
    stop.map { isAccepted($0.offset.value, of: $0.partition) } ?? false
  }

  init(_ event: ProjectionDeclared) throws {
    guard let name = ProjectionName(event.projection), (1..<Int32.max).contains(event.revision),
      event.sources.allSatisfy({
        (1...PartitionID.partitionsMaximum).contains($0.firstOffsets.count)
          && $0.firstOffsets.allSatisfy { $0 >= 0 }
          && ($0.firstOffsets.count...PartitionID.partitionsMaximum).contains($0.endOffsets.count)
      })
    else { throw DeclaredProjectionError("the stored declaration is malformed") }
    self.event = event
    self.name = name
    topics = try event.sources.map { try TopicName($0.topic) }
    orderTopic = try TopicName("\(TopicName.orderPrefix)\(name).\(event.orderRevision)")
    var start = Positions()
    var acceptedEnds = Positions()
    for (topic, source) in zip(topics, event.sources) {
      for (index, offset) in source.firstOffsets.enumerated() { start[PartitionID(topic, index)] = offset }
      for (index, end) in source.endOffsets.enumerated() { acceptedEnds[PartitionID(topic, index)] = end }
    }
    self.start = start
    self.acceptedEnds = acceptedEnds
  }

  public static func == (left: Revision, right: Revision) -> Bool {
    left === right || left.event == right.event
  }

  package convenience init(stored bytes: ByteBuffer) throws {
    try self.init(ProjectionDeclared(serializedBytes: bytes.readable))
  }

  public func parse() throws -> Declaration {
    var declaration = try Declaration(name: name.text, text: text, schemas: try schemas())
    declaration.schema.foreignOffsets = foreignOffsets
    // The revision of a plan lacks the topics that do not exist yet.
    guard Set(declaration.topics).isSuperset(of: topics) else {
      throw DeclaredProjectionError("the stored declaration of \(name) does not match its list of topics")
    }
    return declaration
  }

  func schemas() throws -> EventSchemas {
    event.descriptorSets.isEmpty ? .builtIn : try EventSchemas(descriptorSets: event.descriptorSets)
  }

  func id(of topic: TopicName) -> String? { event.sources.first { $0.topic == topic.text }?.topicID }

  /// One of its topics that was deleted, even if another one has its name now.
  func deletedTopic(in log: EventLog) throws -> TopicName? {
    try topics.first {
      if isExternal($0) { return try log.externalTopic($0)?.metadata().extents.isEmpty ?? true }
      return try !log.hasTopic($0) || log.topic($0).id.description != id(of: $0)
    }
  }

  /// The partitions that it reads now. Throws if a topic was deleted.
  func partitions(in log: EventLog) throws -> [any SourcePartition] {
    if let topic = try deletedTopic(in: log) {
      let reason = absence(of: topic, in: log)
      if isExternal(topic) && log.externalTopic(topic) == nil { throw DeclaredProjectionError(reason) }
      throw DeclaredProjectionError(loss: reason, in: name)
    }
    return try topics.flatMap { try log.sourcePartitions(of: $0).map { try log.sourcePartition($0.id) } }
  }

  /// The offsets up to which its partitions can be applied: open transactions are waited for.
  func ends(in log: EventLog) throws -> Positions {
    Positions(try partitions(in: log).map { ($0.id, $0.lastStableOffset.value) }, uniquingKeysWith: max)
  }
}

/// The declarations in a log.
public struct DeclarationHistory: Sendable {
  /// The last revision that has guarded a topic, and the sum of the topic's ends at that time. A later guard of any name continues from here.
  struct FormerGuard: Sendable {
    let revision: Revision
    let end: Int64
  }

  struct Withdrawal: Equatable, Sendable {
    let revision: Revision
    let reason: String
    let milliseconds: Int64
  }

  public struct Entry: Equatable, Sendable {
    /// The revisions since the projection was last created, oldest first.
    public fileprivate(set) var revisions: [Revision]
    /// The sources of all revisions, including those before a drop, whose tables may have been kept.
    public fileprivate(set) var allTopics: Set<TopicName>
    fileprivate(set) var drop: ProjectionDropped?
    /// The number of later records that a repair has removed. Any of them may have belonged to this projection.
    fileprivate(set) var lostRecords = 0
    /// The number of the revision that the owner has activated last; 0 if there is none.
    fileprivate(set) var activated = 0
    /// The tables of revisions before this one may have rows from erased events.
    fileprivate(set) var erasedBefore = 0
    /// The revision that was withdrawn since the last declaration.
    fileprivate(set) var withdrawal: Withdrawal?
    /// The ends that the guarded topic had when revisions were activated, by their numbers.
    fileprivate var firstDecisions: [Int: [Int64]] = [:]

    public var latest: Revision { revisions[revisions.count - 1] }
    public var isDropped: Bool { drop != nil }
    var active: Revision? { revisions.last { $0.number == activated } }

    /// True while the latest revision leaves out the events of an erasure that is only proposed.
    var awaitsErasure: Bool { latest.event.erasureID != 0 && erasedBefore < latest.number }

    /// True if the latest revision may be activated only if it leaves the acknowledged rows as they are.
    var needsConsent: Bool {
      latest.number > activated && active?.guardedFrom != nil && !latest.event.acceptsChanges
        && erasedBefore <= activated
    }

    /// For each partition, the offset from which a revision's own guard has accepted the events; nil for a candidate.
    func firstDecisions(of revision: Revision) -> [Int64]? {
      revision.number > activated ? nil : firstDecisions[revision.number] ?? revision.guardedFrom
    }

    /// Nil unless a revision was withdrawn.
    func withdrawal(of revision: Revision) -> RevisionWithdrawn? {
      if revisions.contains(where: { $0.number == revision.number }) { return nil }
      let known = withdrawal?.revision == revision ? withdrawal?.reason : nil
      return RevisionWithdrawn(reason: known ?? "revision \(revision.number) was withdrawn")
    }

    /// Nil unless the last revision had a text and was withdrawn.
    public func withdrawal(ofText text: String) -> RevisionWithdrawn? {
      guard let revision = withdrawal?.revision, revision.text == text, revision.event.erasureID == 0 else {
        return nil
      }
      return withdrawal(of: revision)
    }

    /// A message for a week after a withdrawal, because the command may have ended before the withdrawal.
    public func withdrawalNotice(at time: Timestamp) -> String? {
      guard let withdrawal, time.milliseconds &- withdrawal.milliseconds < 7 * 86_400_000 else { return nil }
      let subject =
        withdrawal.revision.event.erasureID == 0 ? "revision \(withdrawal.revision.number)" : "an erasure"
      return "\(subject) was withdrawn, because \(withdrawal.reason)"
    }

    func removal(of revision: Int) -> DeclaredProjectionError {
      DeclaredProjectionError(
        "a repair has removed revision \(revision), which was in use",
        hint:
          "apply its file again, or return to revision \(latest.number) with `varve replay --projection \(latest.name)`"
      )
    }

    /// Forgets the revisions after the active one.
    fileprivate mutating func withdraw(because reason: String, at time: Int64) {
      guard active != nil, latest.number > activated else { return }
      withdrawal = Withdrawal(revision: latest, reason: reason, milliseconds: time)
      revisions.removeAll { $0.number > activated }
    }

    /// True if a revision must not be served, given the number of the active one. A rebuild of the same file hides nothing.
    func isReplaced(_ revision: Revision, by active: Int) -> Bool {
      if revision.number >= active { return false }
      if revision.number < erasedBefore && erasedBefore <= active { return true }
      let later = revisions.filter { $0.number > revision.number && $0.number <= active }
      return later.last?.number != active
        || later.contains { !$0.text.utf8.elementsEqual(revision.text.utf8) }
    }
  }

  public static let topicText = "varve.declarations"
  public static let consumerPrefix = ConsumerName.projectionPrefix

  static var partition: PartitionID { get throws { PartitionID(try TopicName(topicText), 0) } }

  public private(set) var entries: [ProjectionName: Entry] = [:]
  private(set) var erasures: [ErasureStep] = []
  /// The erasure for which candidates are being built, and the last proposal that was given up.
  private(set) var proposal: ErasureStep?
  private(set) var withdrawnProposal: (id: Int64, cause: RevisionWithdrawn)?
  /// By the IDs of the topics.
  private(set) var formerGuards: [String: FormerGuard] = [:]
  /// The topics to which each projection has ever sent rejected events.
  private(set) var letterTopics: [ProjectionName: Set<String>] = [:]
  /// The IDs of the receipts whose events were erased, with the times until which retries are refused.
  private(set) var erasedReceipts: [String: Int64] = [:]
  /// The timeline on which calls may be made, by the ID of the guarded topic.
  private var timelinesOfCalls: [String: UInt32] = [:]
  private(set) var next = LogOffset.zero
  private(set) var lostRecords = 0

  init() {}

  public init(in source: any EventSource) async throws { try await update(from: source) }

  /// The latest revisions of the projections that are not dropped, by name.
  public var declared: [Revision] {
    entries.values.filter { !$0.isDropped }.map(\.latest).sorted { $0.name < $1.name }
  }

  /// The projections that could not be rebuilt after a removal of records, for `EventLog.Configuration.dependents`.
  @Sendable public static func dependents(in log: EventLog, of topic: TopicName, _ removal: RecordRemoval)
    async throws -> [String]
  {
    try await DeclarationHistory(in: log.events).entries.filter { _, entry in
      try !entry.isDropped
        && entry.revisions.contains { revision in
          guard revision.number >= min(entry.activated, entry.latest.number), revision.topics.contains(topic)
          else { return false }
          return try removal == .deletion || revision.parse().needsHistory(of: topic)
        }
    }.keys.map(\.text).sorted()
  }

  /// The projections whose declarations a repair has removed. They are recognized by the positions that they have left.
  func lostProjections(in log: EventLog) -> Set<ProjectionName> {
    if lostRecords == 0 { return [] }
    let names = log.consumers.map(\.name.text).filter { $0.hasPrefix(Self.consumerPrefix) }
      .compactMap { ProjectionName(String($0.dropFirst(Self.consumerPrefix.count))) }
    return Set(names).filter { entries[$0].map { $0.isDropped && $0.lostRecords > 0 } ?? true }
  }

  /// True if a repair seems to have removed the drop of a projection, since its position is gone.
  func hasLostDrop(of name: ProjectionName, in log: EventLog) -> Bool {
    guard let entry = entries[name], !entry.isDropped, entry.lostRecords > 0 else { return false }
    return !log.consumers.contains { $0.name.text == Self.consumerPrefix + name.text }
  }

  /// The number of a projection's next revision, which no lost one can have had.
  func nextNumber(of name: ProjectionName) -> Int {
    (entries[name].map { max(($0.withdrawal?.revision ?? $0.latest).number + $0.lostRecords, $0.activated) }
      ?? lostRecords) + 1
  }

  /// True if the topic of a revision has lost events since its calls were allowed. Calls that were made or cancelled may be due again.
  func pausesCalls(of revision: Revision, in log: EventLog) -> Bool {
    guard let allowed = revision.guardedTopicID.flatMap({ timelinesOfCalls[$0] }) else { return false }
    return allowed != log.timeline(of: revision.topics[0])?.id.value
  }

  /// The erasure whose events a revision leaves out.
  func erasure(of revision: Revision) -> ErasureStep? {
    let id = revision.event.erasureID
    return id == 0 ? nil : proposal?.id == id ? proposal : erasures.last { $0.id == id }
  }

  /// Reads the events that were appended since the last call.
  mutating func update(from source: any EventSource) async throws {
    let partition = try Self.partition
    guard try await source.contains(partition.topic), try await source.extent(of: partition).end > next else {
      return
    }
    var subscription = try await source.subscribe(to: partition, from: next)
    while let batch = try await subscription.nextIfAny() {
      if let gap = batch.gap(from: next) {
        let count = Int(gap.upperBound.value - gap.lowerBound.value)
        lostRecords += count
        for name in entries.keys { entries[name]?.lostRecords += count }
      }
      for stored in try batch.records() where !batch.header.attributes.isControl {
        do { try apply(stored.record, at: stored.timestamp) } catch {
          throw DeclaredProjectionError("\(partition) offset \(stored.offset): \(error)")
        }
      }
      next = LogOffset(batch.header.nextOffset)
    }
  }

  private mutating func apply(_ record: Record, at time: Int64) throws {
    if let event = try ProjectionDeclared(record) {
      let revision = try Revision(event)
      let earlier = entries[revision.name].flatMap { $0.isDropped ? nil : $0 }
      let topics = Set(revision.topics).union(entries[revision.name]?.allTopics ?? [])
      var entry = Entry(revisions: (earlier?.revisions ?? []) + [revision], allTopics: topics)
      entry.activated = earlier?.activated ?? 0
      entry.firstDecisions = earlier?.firstDecisions ?? [:]
      entry.erasedBefore = entries[revision.name]?.erasedBefore ?? 0
      entries[revision.name] = entry
      if !event.deadLetters.isEmpty { letterTopics[revision.name, default: []].insert(event.deadLetters) }
      if event.timelineOfCalls != 0, let topic = revision.guardedTopicID, timelinesOfCalls[topic] == nil {
        timelinesOfCalls[topic] = event.timelineOfCalls
      }
    } else if let event = try CallsResumed(record) {
      timelinesOfCalls[event.topicID] = event.timeline
    } else if let event = try RejectsCopied(record), let name = ProjectionName(event.projection) {
      letterTopics[name, default: []].insert(event.topic)
    } else if var step = try ErasureStep(record) {
      erasedReceipts = erasedReceipts.filter { time <= $0.value }
      for id in exchange(&step.receiptIds, with: []) {
        erasedReceipts[id] = time &+ EngineTables.replyRetentionMilliseconds
      }
      erasures.append(step)
      for name in step.projections.compactMap({ ProjectionName($0) }) {
        // The revisions of a proposal precede the step, and other revisions follow the step.
        let candidate = entries[name].flatMap {
          $0.latest.event.erasureID == step.id ? $0.latest.number : nil
        }
        let number = candidate ?? nextNumber(of: name)
        entries[name]?.erasedBefore = number
      }
      if proposal?.id == step.id { proposal = nil }
    } else if let event = try ErasureProposed(record) {
      proposal = event.step
    } else if let event = try CandidateWithdrawn(record) {
      if let name = ProjectionName(event.projection), entries[name]?.awaitsErasure == false {
        entries[name]?.withdraw(because: event.reason, at: time)
      } else {
        withdrawProposal(
          RevisionWithdrawn(reason: event.reason, lacksConsent: !event.projection.isEmpty), at: time)
      }
    } else if let event = try RevisionActivated(record), let name = ProjectionName(event.projection) {
      if event.hasGuardedEnd { recordEnd(ofGuard: entries[name]?.active, at: event.guardedEnd) }
      if event.hasFirstDecision {
        entries[name]?.firstDecisions[Int(event.revision)] =
          [event.firstDecision] + event.furtherFirstDecisions
      }
      entries[name]?.activated = Int(event.revision)
    } else if let event = try ProjectionDropped(record), let name = ProjectionName(event.projection) {
      if proposal?.projections.contains(name.text) == true {
        withdrawProposal(
          RevisionWithdrawn(reason: "\(name) was dropped meanwhile", lacksConsent: false), at: time)
      }
      if let entry = entries[name], !entry.isDropped, event.guardedEnd > 0 {
        recordEnd(ofGuard: entry.active ?? entry.latest, at: event.guardedEnd)
      }
      entries[name]?.drop = event
      entries[name]?.lostRecords = 0
    } else {
      throw DeclaredProjectionError("this release does not know the event")
    }
  }

  private mutating func recordEnd(ofGuard revision: Revision?, at end: Int64) {
    guard let revision, let topic = revision.guardedTopicID else { return }
    formerGuards[topic] = FormerGuard(revision: revision, end: end)
  }

  private mutating func withdrawProposal(_ cause: RevisionWithdrawn, at time: Int64) {
    if let id = proposal.take()?.id { withdrawnProposal = (id, cause) }
    for (name, entry) in entries where entry.awaitsErasure {
      entries[name]?.withdraw(because: cause.reason, at: time)
    }
  }
}

extension Partition {
  /// The offsets that repairs have removed. This reads a file.
  func repairedGaps() throws -> [Range<LogOffset>] { try KnownGaps.load(directory).gaps.ranges }
}

extension Message {
  /// Decodes a record; nil if it has an event of another type.
  init?(_ record: Record) throws {
    var filter = RecordFilter()
    filter.eventType = try EventTypeName(messageName: Self.protoMessageName)
    guard filter.matches(record), let value = record.value else { return nil }
    try self.init(serializedBytes: value.readable)
  }

  func record(of projection: ProjectionName) throws -> Record {
    try EncodedCommand.record(ByteBuffer(projection.text), self)
  }
}

extension ByteBuffer {
  var utf8Text: String { withReadableBytes { String(decoding: $0, as: UTF8.self) } }
}
