import CommandLine
import Core
import Database
import Declarations
import EventFields
public import EventLog
import Projections
import Publishing
import Runtime

/// The effect that a declaration would have, after the checks that need the log.
public struct DeclarationPlan: Sendable {
  public struct Options: Sendable {
    let rebuilds: Bool
    let acceptsLoss: Bool
    let acceptsChanges: Bool

    /// - Parameters:
    ///   - rebuilds: builds new tables even if nothing has changed.
    ///   - acceptsLoss: if new tables are needed and earlier events are gone, builds the tables from the events that remain.
    ///   - acceptsChanges: swaps new tables in even if rows differ that a guard has acknowledged.
    public init(rebuilds: Bool = false, acceptsLoss: Bool = false, acceptsChanges: Bool = false) {
      self.rebuilds = rebuilds
      self.acceptsLoss = acceptsLoss
      self.acceptsChanges = acceptsChanges
    }
  }

  public enum Action: String, CaseIterable, Codable, Sendable {
    case none, create, update, rebuild
  }

  static let projectionsMaximum = 100

  public private(set) var action = Action.create
  /// The reason for a rebuild.
  public private(set) var reason: String?
  public private(set) var warnings: [String] = []
  /// The topics that it reads, and that have to be created.
  public let missingTopics: [TopicName]
  /// The sources of the projection's tables, if the log has lost their revision.
  public let lostTopics: [TopicName]

  /// The reason why the file needs consent whatever rows it gives: it ends the guard of a topic, or resumes a guard with other rules.
  private(set) var changeOfGuard: String?
  let declaration: Declaration
  let options: Options
  let previous: DeclarationHistory.Entry?
  /// The revision that is continued: the latest, or the one in use if the file returns to its topics.
  private var base: Revision?
  /// The sources of that revision that are read from the same offsets as before.
  private var keptSources: [Varve_Declarations_V1_Source] = []
  /// The external topics that the file reads, as they are now.
  private let external: [Varve_Declarations_V1_Source]
  /// The gaps that the tables in use are to pass, by their ends.
  private var passedGaps: Positions = [:]
  /// A revision that a repair has removed, and that is stored again as it was.
  private var restored: Revision?
  /// The latest revision with a guard, if the projection has guarded the same topic without a break.
  private var guarding: Revision?
  /// The last guard of the topic, if the file gives the topic a guard again.
  private var resumed: DeclarationHistory.FormerGuard?
  /// True for a replay that only restores the rows which the events in the log give.
  private var isRepair = false

  private var descriptorSets: [ByteBuffer] {
    declaration.inputs.contains(where: \.isProtobuf) ? declaration.schemas.descriptorSets : []
  }

  /// Blocks the thread while it reads files.
  ///
  /// - Parameter lost: the revision of the projection's tables, if the log no longer has it.
  init(
    _ declaration: Declaration, _ options: Options, running: DeclaredProjection?, lost: Revision?,
    external: [Varve_Declarations_V1_Source], _ context: DeclaredContext
  ) throws {
    let history = context.history.withLock { $0 }
    let log = context.log
    let name = declaration.name
    self.declaration = declaration
    self.options = options
    previous = history.entries[name]
    lostTopics = lost?.topics ?? []
    self.external = external
    missingTopics = declaration.topics.filter { !log.hasSource($0) }
    if context.settings.compiledProjections.contains(name) {
      throw DeclaredProjectionError(
        "\(name) is the name of one of Varve's own projections", hint: "rename the file")
    }
    let others = history.declared.filter { $0.name != name }
    guard others.count < Self.projectionsMaximum else {
      throw DeclaredProjectionError(
        "there are \(others.count) declared projections, which is the maximum", hint: "drop one")
    }
    try requireNoCycle(through: others)
    let written = [declaration.guardedTopic, declaration.errorPolicy.deadLetters].compactMap { $0 }
    for topic in written + declaration.inputs.filter({ $0.format == .captured }).map(\.topic)
    where log.externalTopic(topic) != nil {
      throw DeclaredProjectionError(
        "\(topic) is another program's topic, so it cannot be guarded, take rejected events, or have captured rows"
      )
    }
    try requirePartitions(in: log)
    try checkGuard(context)
    for case let target? in declaration.dueWork.map(\.target)
    where context.settings.targets[target] == nil && !options.rebuilds {
      throw DeclaredProjectionError(
        "the node has no target \(target)",
        hint:
          "set projections.targets.\(target).url and its secret in the configuration of every node, and restart the nodes"
      )
    }
    if options.rebuilds, let previous {
      let stop = running?.live?.state.failure
      // A replay would pass the accepted event at which the tables have stopped.
      isRepair = !previous.needsConsent && (options.acceptsLoss || !previous.latest.isAccepted(stop))
    }
    let unpublished = (running?.schema.changes ?? [:]).keys.filter { declaration.schema.changes[$0] == nil }
    try history.requireNoReader(
      of: try unpublished.map { try ChangeTopic.name(of: $0, in: name) }, from: name)
    if let topic = declaration.errorPolicy.deadLetters { try context.requireWritable(topic) }
    for view in declaration.schema.relations where view.query != nil {
      let topic = "\(TopicName.changesPrefix)\(name).\(view.name)"
      if log.changeSources(of: topic) == nil { continue }
      // A build that has stopped leaves an empty topic.
      if running?.schema.changes[view.name] == nil,
        try log.topic(TopicName(topic)).partitions[0].nextOffset == .zero
      {
        continue
      }
      throw DeclaredProjectionError(
        "a right on the view \(view.name) would open \(topic), which has the rows of a table of that name",
        hint: "choose another name for the view, or delete that topic first")
    }
    for topic in missingTopics {
      if context.isWrittenByNode(topic) {
        throw DeclaredProjectionError(
          "there is no topic \(topic)", hint: "start the feature or the projection that writes it first")
      }
      warnings.append(
        "there is no topic \(topic) yet; applying the file creates the topic, which keeps all its events")
    }
    if let lost, !options.rebuilds, lost.text.utf8.elementsEqual(declaration.text.utf8) {
      action = .update
      restored = lost
      keptSources = lost.event.sources
    } else if let previous, !previous.isDropped {
      try compare(with: previous.latest, running, context)
    } else if !options.acceptsLoss, let loss = try lossOfFormerTables(history, log) {
      throw DeclaredProjectionError(
        "new tables would replace those that \(name) had earlier, but \(loss)",
        hint:
          "apply the former file unchanged if a repair has removed it, or choose another name; with --accept-loss, new tables are built from the events that remain"
      )
    }
    try requireLastingSources(in: log)
    if action == .rebuild, !log.compactedHistory(of: declaration).isEmpty {
      warnings.append(
        "\(name) reads a compacted topic, so the new tables may lack the effects of removed events; the old generation is kept"
      )
    }
    for name in declaration.topics
    where log.hasSource(name) && !keptSources.contains(where: { $0.topic == name.text }) {
      if try log.sourcePartitions(of: name).contains(where: { $0.extent().first > .zero }) {
        warnings.append("the first events of \(name) are deleted, so the tables begin with those that remain")
      }
      if try log.sourceSettings(of: name).expiresEvents || log.hasBaselines(of: name) {
        warnings.append(
          "\(name) has a retention limit: once it has deleted events, these tables cannot be rebuilt or verified"
        )
      }
    }
  }

  /// Refuses a topic that removes events which a rebuild needs, unless the file says so or an earlier revision has accepted that.
  func requireLastingSources(in log: EventLog) throws {
    let earlier = previous.flatMap { $0.isDropped ? nil : $0.revisions } ?? []
    if restored != nil || earlier.contains(where: { $0.text.utf8.elementsEqual(declaration.text.utf8) }) {
      return
    }
    // A stored file that this release cannot parse must not prevent its correction.
    let former = try? base?.parse()
    let compacted = Set(log.compactedHistory(of: declaration)).subtracting(
      former.map(log.compactedHistory) ?? [])
    for input in declaration.inputs where !input.isCompacted && compacted.contains(input.topic) {
      throw DeclaredProjectionError(
        "\(input.topic) is compacted, so the tables of \(declaration.name) could not be rebuilt",
        hint:
          "only `@on *` with an upsert of whole rows by :_key, and `@on null` with their deletion, need no earlier events, unless @errors skips some; "
          + "or end its @from with the word `compacted`, and back up the tables")
    }
    for input in declaration.inputs where !input.isExpiring {
      let topic = input.topic
      guard log.hasSource(topic), base?.topics.contains(topic) != true,
        try log.sourceSettings(of: topic).expiresEvents
      else { continue }
      throw DeclaredProjectionError(
        "\(topic) has a retention limit, so the tables of \(declaration.name) could not be rebuilt",
        hint:
          "remove the limit \(log.hasTopic(topic) ? "with `varve log topic alter`" : "in Kafka"); or add the word `expiring` to its @from, and back up the tables"
      )
    }
  }

  private mutating func compare(
    with latest: Revision, _ running: DeclaredProjection?, _ context: DeclaredContext
  ) throws {
    let inUse = running?.live?.commit
    var base = latest
    if let tables = inUse?.state, Set(tables.revision.topics) == Set(declaration.topics), tables.loss == nil,
      try tables.revision.deletedTopic(in: context.log) == nil
    {
      let hasStopped = running?.state.withLock { $0.candidate.failure != nil } == true
      if hasStopped || tables.revision.orderTopic != latest.orderTopic { base = tables.revision }
    }
    self.base = base
    keptSources = base.event.sources.filter { declaration.topics.map(\.text).contains($0.topic) }
    // A deployment repeats its command, so not even the acceptance of a loss makes an unchanged file replace tables.
    if !options.rebuilds, running != nil, latest.text.utf8.elementsEqual(declaration.text.utf8),
      latest.event.descriptorSets == descriptorSets,
      latest.event.stopsAtUnknownTypes == context.settings.stopsAtUnknownTypes,
      !(options.acceptsChanges && previous?.needsConsent == true)
    {
      action = .none
      return
    }
    // Topics that the new file leaves out count too: after a mistyped name, there would be no way back.
    let loss =
      try inUse.flatMap { try Self.loss(of: $0.state, context.log) } ?? Self.loss(of: base, context.log)
    let stop = running?.statuses.compactMap { $0.failure as? DeclaredProjectionError }.first(where: \.isLoss)
    if options.acceptsLoss, let inUse, inUse.state.revision == base, base.text == declaration.text {
      passedGaps = try Self.gapsToPass(by: inUse.state, context.log)
      if !passedGaps.isEmpty {
        warnings.append(
          "the log cannot rebuild the tables in use, so they are kept and pass over the lost events")
        action = .update
        return
      }
    }
    if let inUse, missingTopics.isEmpty {
      let target = try revision(by: "", context)
      if case .rebuild(let cause) = inUse.state.change(from: inUse.declaration, to: declaration, of: target) {
        reason = cause
      }
    } else {
      reason = inUse == nil ? "no tables are in use yet" : "the topics have changed"
    }
    if options.acceptsLoss, let loss = loss ?? stop?.message,
      try reason != nil || !Self.canContinue(running, context.log)
    {
      action = .rebuild
      reason = loss
      keptSources = []
      return
    }
    action = reason == nil ? .update : .rebuild
    guard let reason, let loss else { return }
    throw DeclaredProjectionError(
      "\(declaration.name) needs new tables (\(reason)), but \(loss)",
      hint: "the tables in use are kept; with --accept-loss, new ones are built from the events that remain")
  }

  private func requirePartitions(in log: EventLog) throws {
    guard let topic = declaration.topics.first, log.hasSource(topic),
      let wanted = declaration.partitioning?.count ?? declaration.guardedTopic.map({ _ in 1 }),
      case let count = try log.sourcePartitions(of: topic).count, count != wanted
    else { return }
    let remedy = Partitioning.counts.contains(count) ? ", or write `-- @partitions \(count) by COLUMN`" : ""
    throw DeclaredProjectionError(
      "\(topic) has \(count.counted("partition")), but the file needs \(wanted)",
      hint: "choose a new topic\(remedy)")
  }

  private mutating func checkGuard(_ context: DeclaredContext) throws {
    let log = context.log
    let name = declaration.name.text
    for topic in log.topics where topic.settings.guardedBy == name && topic.name != declaration.guardedTopic {
      warnings.append("\(topic.name) would lose its guard, and take any event from any writer")
      guard previous?.active?.guardedTopicID == topic.id.description, topic.partitions.sumOfEnds > 0
      else { continue }
      changeOfGuard = "the file leaves the guarded topic \(topic.name), which has events"
    }
    guard let guarded = declaration.guardedTopic else { return }
    if context.isWrittenByNode(guarded) || context.settings.reserved.restrictedTopics.contains(guarded.text) {
      throw DeclaredProjectionError(
        "the node writes the topic \(guarded) itself, so the topic cannot be guarded")
    }
    if let writer = context.history.withLock({ $0.declared.first { $0.event.deadLetters == guarded.text } }) {
      throw DeclaredProjectionError(
        "\(writer.name) sends its rejected events to \(guarded), so the topic cannot be guarded")
    }
    guard log.hasTopic(guarded) else { return }
    let topic = try log.topic(guarded)
    if topic.settings.guardedBy == name {
      guarding = previous?.revisions.last { $0.topics == [guarded] && $0.guardedFrom != nil }
    } else if let other = topic.settings.guardedBy {
      throw DeclaredProjectionError(
        "\(other) guards the topic \(guarded) already", hint: "read the topic without `guarded`")
    } else if topic.partitions[0].extent().count > 0 {
      warnings.append(
        "the events that \(guarded) has are taken as they are; its other writers are refused from now on")
    }
    if previous?.isDropped != false || previous?.active?.guardedTopicID != topic.id.description {
      try resume(context.history.withLock { $0.formerGuards[topic.id.description] }, of: topic, in: log)
    }
    if lostTopics.isEmpty { _ = try foreignOffsets(in: topic) }
  }

  /// No tables in use have the rows that the former guard has acknowledged, so the rules for rows are compared instead.
  private mutating func resume(_ former: DeclarationHistory.FormerGuard?, of topic: Topic, in log: EventLog)
    throws
  {
    // A topic that has become shorter may have other events at the offsets that the guard has accepted.
    guard let former, former.end > 0, former.end <= topic.partitions.sumOfEnds else { return }
    resumed = former
    if let loss = try Self.loss(of: former.revision, log) {
      changeOfGuard = "the guard of \(former.revision.name) has accepted events of \(topic.name), but \(loss)"
    }
    // A stored file that this release cannot parse counts as different.
    if (try? former.revision.parse())?.rowsFingerprint == declaration.rowsFingerprint { return }
    changeOfGuard =
      "the guard of \(former.revision.name) has accepted events of \(topic.name) with other tables or handlers"
  }

  /// The offsets of a topic whose events no guard has accepted. Throws if the rules would trust the callers of those events.
  private func foreignOffsets(in topic: Topic) throws -> [Range<Int64>] {
    let end = topic.partitions.sumOfEnds
    let unguarded = (resumed?.revision.foreignOffsets ?? []) + [(resumed?.end ?? 0)..<end]
    let offsets = guarding?.foreignOffsets ?? unguarded.filter { !$0.isEmpty }
    if offsets.isEmpty { return [] }
    guard topic.partitions.count == 1 else {
      throw DeclaredProjectionError(
        "\(topic.name) has events that no guard has accepted, but a partitioned guard needs a topic without such events",
        hint: "choose a new topic")
    }
    if declaration.handlers.contains(where: { !$0.storedCallerFields.isEmpty }) {
      throw DeclaredProjectionError(
        "\(topic.name) has events from a time without a guard, when any writer could claim to be any :_caller",
        hint:
          "choose a new topic; or, if you trust those writers, use `_header.\(EventInput.callerHeader) text as caller` in the signatures"
      )
    }
    return offsets
  }

  // MARK: Reasons why tables cannot be computed again

  /// False if the tables in use are missing, or need events that are gone.
  private static func canContinue(_ running: DeclaredProjection?, _ log: EventLog) throws -> Bool {
    guard let status = running?.statuses.first(where: { !$0.isBuild }), let tables = status.state else {
      return false
    }
    if tables.loss != nil || (status.failure as? DeclaredProjectionError)?.isLoss == true { return false }
    if tables.orderOffset > 0 && !log.hasTopic(tables.revision.orderTopic) { return false }
    return try tables.revision.deletedTopic(in: log) == nil
      && !log.hasDeleted(from: tables.positions, of: tables.revision)
  }

  /// The ends of the gaps ahead of tables, if new tables would lack more events than these.
  private static func gapsToPass(by tables: TablesState, _ log: EventLog) throws -> Positions {
    let revision = tables.revision
    guard tables.loss == nil, !log.hasDeleted(from: tables.positions, of: revision),
      log.hasDeleted(from: revision.start, of: revision) || log.compactsEvents(of: revision)
    else { return [:] }
    var ends: Positions = [:]
    for partition in try revision.partitions(in: log) {
      let passed = max(tables.positions[partition.id] ?? 0, revision.acceptedEnds[partition.id] ?? 0)
      ends[partition.id] = try partition.repairedGaps().map(\.upperBound.value).last { $0 > passed }
    }
    return ends
  }

  private func lossOfFormerTables(_ history: DeclarationHistory, _ log: EventLog) throws -> String? {
    if history.lostProjections(in: log).contains(declaration.name) {
      let partitions = try declaration.topics.filter(log.hasSource).flatMap(log.sourcePartitions)
      return try partitions.compactMap { try Self.loss(in: $0) }.first
    }
    guard let previous, previous.drop?.deletesTables == false else { return nil }
    return try Self.loss(of: previous.latest, log)
  }

  static func loss(of tables: TablesState, _ log: EventLog) throws -> String? {
    let order = tables.revision.orderTopic
    if tables.orderOffset > 0 && !log.hasTopic(order) { return "the topic \(order) was deleted" }
    if let loss = try tables.loss ?? loss(of: tables.revision, log) { return loss }
    return try tables.revision.externalTopics.flatMap(log.sourcePartitions)
      .first { $0.nextOffset.value < tables.positions[$0.id, default: 0] }.map { "\($0.id) has lost events" }
  }

  private static func loss(of revision: Revision, _ log: EventLog) throws -> String? {
    if let topic = try revision.deletedTopic(in: log) { return revision.absence(of: topic, in: log) }
    if log.hasCompactedAway(eventsOf: revision) { return "its compacted topic may lack events" }
    let topics = (revision.topics + [revision.orderTopic]).filter(log.hasSource)
    return try topics.flatMap(log.sourcePartitions).compactMap {
      try loss(in: $0, from: revision.start[$0.id] ?? 0, acceptedEnd: revision.acceptedEnds[$0.id] ?? 0)
    }.first
  }

  private static func loss(in partition: any SourcePartition, from needed: Int64 = 0, acceptedEnd: Int64 = 0)
    throws
    -> String?
  {
    let first = partition.extent().first.value
    if first > needed { return "the offsets \(needed) to \(first - 1) of \(partition.id) are deleted" }
    let gap = try partition.repairedGaps().first { $0.upperBound.value > acceptedEnd }
    return gap.map { EventLoss.gap(partition.id, $0).description }
  }

  // MARK: The new revision

  /// A projection that reads its own changes or dead letters, even through others, could fill the disk from a single event.
  private func requireNoCycle(through others: [Revision]) throws {
    var pending = [(declaration, [declaration.name])]
    var left = others
    while let (writer, path) = pending.popLast() {
      var written = try writer.schema.changes.keys.map { try ChangeTopic.name(of: $0, in: writer.name) }
      if let letters = writer.errorPolicy.deadLetters { written.append(letters) }
      if let topic = declaration.topics.first(where: written.contains) {
        let cycle = (path + [declaration.name]).map(\.text).joined(separator: " -> ")
        throw DeclaredProjectionError("reading \(topic) would close a cycle: \(cycle)")
      }
      let readers = left.partition { $0.topics.contains(where: written.contains) }
      pending += try left[readers...].map { (try $0.parse(), path + [$0.name]) }
      left.removeSubrange(readers...)
    }
  }

  /// The event for the log. It lacks the topics that do not exist yet.
  func revision(by actor: String, _ context: DeclaredContext) throws -> Revision {
    if let restored { return restored }
    var event = ProjectionDeclared()
    event.projection = declaration.name.text
    event.text = declaration.text
    event.descriptorSets = descriptorSets
    event.actor = actor
    event.timeMs = context.time.wall.milliseconds
    event.receiptSalt =
      (resumed?.revision ?? previous?.latest)?.event.receiptSalt ?? UUID.random().description
    event.stopsAtUnknownTypes = context.settings.stopsAtUnknownTypes
    event.deadLetters = declaration.errorPolicy.deadLetters?.text ?? ""
    event.reservedPrefixes = context.settings.reserved.topicPrefixes
    event.revision = Int32(clamping: context.history.withLock { $0.nextNumber(of: declaration.name) })
    event.sources = try declaration.topics.filter(context.log.hasSource).sorted().map { name in
      if let known = (keptSources + external).first(where: { $0.topic == name.text }) { return known }
      let topic = try context.log.topic(name)
      let extents = try topic.partitions.map { try context.log.partition($0.id).extent() }
      var source = Varve_Declarations_V1_Source()
      source.topic = name.text
      source.topicID = topic.id.description
      source.firstOffsets = extents.map(\.first.value)
      source.endOffsets = extents.map(\.end.value)
      return source
    }
    event.orderRevision = event.revision
    event.buildRevision = event.revision
    if let before = base?.event, before.sources == keptSources, event.sources == keptSources {
      event.orderRevision = before.orderRevision
      if !options.rebuilds || !passedGaps.isEmpty { event.buildRevision = before.buildRevision }
    }
    // After a loss, the events that remain may depend on lost ones.
    let isComplete = !options.acceptsLoss || !keptSources.isEmpty && passedGaps.isEmpty
    event.acceptsChanges = options.acceptsChanges || isRepair
    if let topic = declaration.guardedTopic, context.log.hasTopic(topic) {
      event.foreignBounds = try foreignOffsets(in: context.log.topic(topic)).flatMap {
        [$0.lowerBound, $0.upperBound]
      }
      if declaration.dueWork.contains(where: { $0.target != nil }) {
        event.timelineOfCalls = try context.log.topic(topic).timeline.id.value
      }
      event.hasForeignEvents = !event.foreignBounds.isEmpty
      let starts =
        try (isComplete ? (guarding ?? resumed?.revision)?.guardedFrom : nil)
        ?? context.log.topic(topic).partitions.map { try context.log.partition($0.id).nextOffset.value }
      event.guardedFrom = starts[0]
      event.furtherGuardedFrom = Array(starts.dropFirst())
    }
    // No revision returns to tables with erased events.
    event.buildRevision = max(event.buildRevision, Int32(clamping: previous?.erasedBefore ?? 0))
    for (partition, end) in passedGaps {
      for index in event.sources.indices where event.sources[index].topic == partition.topic.text {
        // The partition may have been added later.
        while event.sources[index].endOffsets.count <= partition.index {
          event.sources[index].endOffsets.append(0)
        }
        event.sources[index].endOffsets[partition.index] = end
      }
    }
    return try Revision(event)
  }
}

extension DeclarationHistory {
  /// The reader of a change topic that is no longer written would look healthy, with outdated rows.
  func requireNoReader(of topics: [TopicName], from name: ProjectionName) throws {
    guard let reader = declared.first(where: { $0.topics.contains(where: topics.contains) }) else { return }
    throw DeclaredProjectionError(
      "\(reader.name) reads the changes of \(name)", hint: "drop \(reader.name) first")
  }
}

extension DeclaredContext {
  func isWrittenByNode(_ topic: TopicName) -> Bool {
    settings.reserved.contains(topic: topic.text) || settings.reserved.internalTopics.contains(topic.text)
      || topic.text.hasPrefix(TopicName.changesPrefix)
  }

  /// True if the configuration has reserved a topic after a revision was applied, so that its author needed no right on it.
  func isReserved(_ topic: String, since revision: Revision) -> Bool {
    settings.reserved.topicPrefixes.contains(where: topic.hasPrefix)
      && !revision.event.reservedPrefixes.contains(where: topic.hasPrefix)
  }

  func requireReadableSources(of revision: Revision) throws {
    guard let topic = revision.topics.first(where: { isReserved($0.text, since: revision) }) else { return }
    throw DeclaredProjectionError(
      "the topic \(topic) was reserved for the node after \(revision.name) was declared",
      hint: "drop \(revision.name); to read the topic, apply its file under a new name")
  }

  func requireWritable(_ deadLetters: TopicName) throws {
    if isWrittenByNode(deadLetters) {
      throw DeclaredProjectionError("the topic \(deadLetters) is reserved, and cannot take rejected events")
    }
    if log.hasTopic(deadLetters), try log.topic(deadLetters).settings.guardedBy != nil {
      throw DeclaredProjectionError("the topic \(deadLetters) is guarded, and cannot take rejected events")
    }
    if log.hasTopic(deadLetters), try log.topic(deadLetters).settings.cleanup.compacts {
      throw DeclaredProjectionError(
        "the topic \(deadLetters) is compacted, and would not keep rejected events")
    }
  }
}
