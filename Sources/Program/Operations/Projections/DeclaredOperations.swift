package import AdminGateway
import ClusterSettings
import CommandLine
import Core
import Database
package import Declarations
package import DeclaredProjections
import EventLog
import Features
import HTTP
import Node
import Projections
package import Runtime

/// The requests and responses of the operations on declared projections.
package enum DeclaredAPI {
  package struct Apply: Codable, Sendable {
    let projection: String
    let text: String
    let acceptLoss: Bool
    let acceptChanges: Bool

    package init(projection: String, text: String, acceptLoss: Bool = false, acceptChanges: Bool = false) {
      self.projection = projection
      self.text = text
      self.acceptLoss = acceptLoss
      self.acceptChanges = acceptChanges
    }
  }

  package struct Applied: Codable, Sendable {
    package let projection: String
    package let action: DeclarationPlan.Action
    package let reason: String?
    package let summary: String
    package let warnings: [Diagnostic]
    /// These are missing in a plan.
    package var revision: Int?
    package var offsets, rejected: Int64?
    /// Only a plan that needs new tables has the changes.
    package var changes: RowChanges?
  }

  package struct Drop: Codable, Sendable {
    let projection: String
    let tables, topics: Bool

    package init(projection: String, tables: Bool, topics: Bool) {
      self.projection = projection
      self.tables = tables
      self.topics = topics
    }
  }

  package struct List: PageRequest {
    let projection: String
    package var limit: Int?
    package var cursor, filter, order: String?

    package init(projection: String) { self.projection = projection }
  }

  package struct StoredRevision: Codable, Sendable {
    package let revision: Int
    package let appliedAt: Timestamp?
    package let actor: String
    package let inUse: Bool
    package let text: String
  }

  package struct Rejected: Codable, Sendable {
    package let topic: String
    package let partition: Int
    package let offset: Int64
    package let type, cause: String
  }

  package struct Send: Codable, Sendable {
    let projection, to: String

    package init(projection: String, to: String) {
      self.projection = projection
      self.to = to
    }
  }

  package struct Sent: Codable, Sendable {
    package let events: Int
  }

  package struct Resumed: Codable, Sendable {
    /// False if the calls have not been waiting.
    package let resumed: Bool
  }

  /// The part of a status that only declared projections have. Its numbers are those of all partitions together.
  package struct Details: Codable, Sendable {
    package var building = false
    package var rejected: Int64 = 0
    /// The events that no handler took, by type.
    package var unhandled: [String: Int64] = [:]
    package var sizeBytes: Int?
    package var warnings: [String] = []
    package var guarded = false
    /// The requests that the guard on this node has refused since the node's start, by constraint or code.
    package var refused: [String: Int64] = [:]
    /// The timers and calls, if this node runs them.
    package var dueWork: [DueStatus] = []
    /// The mean speed of a running build, and the time that its lag takes at that speed.
    package var eventsPerSecond, secondsLeft: Int?
  }
}

package enum DeclaredOperations {
  static let all: [AnyNodeOperation] = [apply, plan, drop, resume, revisions, rejects, sendRejects]

  private static let exampleText = """
    -- @from orders
    create table orders (id text not null, primary key (id));
    -- @on OrderPlaced (id text)
    insert into orders (id) values (:id) on conflict (id) do nothing;
    """

  private static let consentHint = """
    `--plan` shows the rows, and `--accept-changes` applies the file anyway; a rule in @require and a value from @decide bind \
    only new events, and a field that earlier events lack needs `optional` or a `default`
    """

  package static let apply = NodeOperation(
    "projections apply", .post, "/projections/{projection}/declaration", right: .manage,
    "Declare a projection or change it, and wait until its tables are in use.",
    example: DeclaredAPI.Apply(projection: "shop", text: exampleText), kind: .job
  ) { request, call in
    let catalogue = try await call.declaredCatalogue(forChange: true)
    let (plan, planned) = try await prepare(request, in: catalogue, call)
    var applied = planned
    let state = try await call.carryOut(plan, in: catalogue, ifRefused: consentHint).state
    applied.revision = state?.revision.number
    applied.offsets = state?.tokens.offsets
    applied.rejected = state?.rejected
    return applied
  }

  /// It is not a job, because a node keeps the results of jobs in files, which no erasure reaches.
  package static let plan = NodeOperation(
    "projections apply --plan", .post, "/projections/{projection}/declaration/plan", right: .manage,
    "Replay the log with a declaration, and show the rows that would change, as one line.",
    example: DeclaredAPI.Apply(projection: "shop", text: exampleText), kind: .writesLines
  ) { (request, call) -> Nothing in
    let catalogue = try await call.declaredCatalogue(forChange: false)
    let (plan, planned) = try await prepare(request, in: catalogue, call)
    var applied = planned
    do { applied.changes = try await catalogue.changes(of: plan) } catch let failure as ProjectionFailure {
      throw CommandFailure(
        .data, "the new tables of \(request.projection) would stop at \(failure)",
        hint: "correct the file, or add `-- @errors skip`")
    }
    try await call.write(line: applied)
    return Nothing()
  }

  private static func prepare(
    _ request: DeclaredAPI.Apply, in catalogue: DeclarationRegistry, _ call: NodeCall
  )
    async throws -> (DeclarationPlan, DeclaredAPI.Applied)
  {
    let declaration = try await call.node.blocking { [configuration = call.node.configuration] in
      try Declaration(
        name: request.projection, text: request.text, schemas: try configuration.projections.eventSchemas())
    }
    let options = DeclarationPlan.Options(
      acceptsLoss: request.acceptLoss, acceptsChanges: request.acceptChanges)
    let plan = try await call.plan(declaration, options, in: catalogue)
    let compacted = try await call.node.log().topics.filter(\.settings.cleanup.compacts).map(\.name)
    let applied = DeclaredAPI.Applied(
      projection: request.projection, action: plan.action, reason: plan.reason, summary: declaration.summary,
      warnings: declaration.warnings + declaration.warnings(compactedTopics: Set(compacted)))
    return (plan, applied)
  }

  package static let drop = NodeOperation(
    "projections drop NAME", .delete, "/projections/{projection}/declaration", right: .manage,
    "End a declared projection, and delete its tables or change topics if requested.",
    example: DeclaredAPI.Drop(projection: "shop", tables: false, topics: false)
  ) { request, call in
    let catalogue = try await call.declaredCatalogue(forChange: true)
    let latest = try catalogue.history.entry(named: request.projection, mayBeDropped: true).latest
    try call.requireReading(latest.topics + catalogue.sources(of: latest.name))
    if request.topics { try call.requireReading(catalogue.changeTopics(of: latest.name)) }
    try await catalogue.drop(
      latest.name, deletesTables: request.tables, deletesTopics: request.topics, by: call.caller.name)
    return Nothing()
  }

  package static let resume = NodeOperation(
    "projections resume", .post, "/projections/{projection}/resume", right: .manage,
    "Allow the calls of a declared projection, which wait after a restore.",
    example: ProjectionAPI.Name(projection: "shop")
  ) { request, call in
    let catalogue = try await call.declaredCatalogue(forChange: true)
    let projection = try catalogue.projection(named: request.projection)
    return DeclaredAPI.Resumed(resumed: try await catalogue.resumeCalls(of: projection, by: call.caller.name))
  }

  package static let revisions = NodeOperation(
    "projections show --history", .get, "/projections/{projection}/revisions", right: .read,
    "List the revisions of a declared projection with their text.",
    example: DeclaredAPI.List(projection: "shop")
  ) { request, call in
    let revisions = try await StoredProjections.with(call) { stored in
      let entry = try await DeclarationHistory(in: stored.log).entry(
        named: request.projection, mayBeDropped: true)
      try call.requireReading(entry.revisions.flatMap(\.topics))
      let inUse = entry.isDropped ? nil : await stored.status(of: entry.latest.name).state?.revision
      return entry.revisions.map {
        DeclaredAPI.StoredRevision(
          revision: $0.number, appliedAt: Timestamp(seconds: $0.milliseconds / 1000, nanoseconds: 0),
          actor: $0.actor,
          inUse: $0 == inUse, text: $0.text)
      }
    }
    return try Page(revisions, request) { "\(10_000_000_000 + $0.revision)" }
  }

  package static let rejects = NodeOperation(
    "projections rejects", .get, "/projections/{projection}/rejects", right: .read,
    "List the events that a declared projection has rejected and passed over.",
    example: DeclaredAPI.List(projection: "shop")
  ) { request, call in
    let limit = try request.checkedLimit()
    let start = try request.lastKey().map { key in
      guard let position = ConsistencyToken(key) else {
        throw CommandFailure.invalidCursor
      }
      return position
    }
    return try await read(request.projection, call) { tables, state in
      try call.requireReading(state.revision.topics)
      let events = try await tables.rejectedEvents(from: start, limit: limit + 1)
      let items = events.prefix(limit).map {
        DeclaredAPI.Rejected(
          topic: $0.partition.topic.text, partition: $0.partition.index, offset: $0.offset, type: $0.type,
          cause: $0.cause)
      }
      let next = events.dropFirst(limit).first.map { "\($0.partition)@\($0.offset)" }
      return try Page(part: items, request, lastKey: next, total: Int(state.rejected))
    }
  }

  package static let sendRejects = NodeOperation(
    "projections rejects --topic", .post, "/projections/{projection}/rejects", right: .manage,
    "Copy the rejected events of a declared projection to a topic.",
    example: DeclaredAPI.Send(projection: "shop", to: "orders.rejected"), kind: .job
  ) { request, call in
    let catalogue = try await call.declaredCatalogue(forChange: true)
    let projection = try catalogue.projection(named: request.projection)
    let topic = try TopicName(request.to)
    try call.requireReading(projection.topics)
    try call.caller.require(.append, on: .topic(topic.text))
    return DeclaredAPI.Sent(events: try await catalogue.sendRejected(of: projection, to: topic))
  }

  // MARK: Their part of the operations on all projections

  /// An old generation may be the only copy of rows from any topic that the projection has read.
  static func requireRightOnOldTables(of name: ProjectionName, in log: any EventSource, _ call: NodeCall)
    async throws
  {
    if try call.caller.seesPrivateData || Features.hasProjection(named: name.text) { return }
    let entry = try await DeclarationHistory(in: log).entry(named: name.text, mayBeDropped: true)
    try call.requireReading(entry.allTopics.sorted())
  }

  /// Runs a query on the tables in use. It takes no lock.
  static func read<Output: Sendable>(
    _ name: String, _ call: NodeCall,
    _ body: @escaping @Sendable (TableReader, TablesState) async throws -> Output
  ) async throws -> Output {
    try await StoredProjections.with(call) { stored in
      let declared = try await DeclarationHistory(in: stored.log).entry(named: name).latest.name
      guard let generation = try await stored.models.current(of: declared) else {
        throw CommandFailure.notFound(
          "\(name) has no tables yet", hint: "`varve projections list` shows their build")
      }
      return try await stored.read(generation, body)
    }
  }

  static func statuses(_ call: NodeCall, _ stored: StoredProjections) async throws -> [ProjectionAPI.Status] {
    let running = call.node.serving?.started(DeclaredFeature.self)
    let folder = call.node.serving?.started(SettingsFeature.self)?.folder
    var lines = [ProjectionAPI.Status]()
    var fileErrors = folder?.errors ?? [:]
    for latest in await stored.declared(call) {
      let projection = running?.catalogue[latest.name]
      let notice = running?.catalogue.history.entries[latest.name]?.withdrawalNotice(
        at: call.node.loop.time.wall)
      var warnings =
        (projection?.warnings ?? [])
        + [notice, fileErrors.removeValue(forKey: latest.name.text)].compactMap { $0 }
      let statuses = if let projection { projection.statuses } else { [await stored.status(of: latest.name)] }
      for status in statuses {
        let details = DeclaredAPI.Details(
          building: status.isBuild, rejected: status.state?.rejected ?? 0,
          unhandled: status.state?.types.filter { $0.value > 0 } ?? [:],
          sizeBytes: status.sizeBytes, warnings: exchange(&warnings, with: []),
          guarded: (status.state?.revision ?? latest).guardedFrom != nil,
          refused: status.isBuild ? [:] : projection?.refusals ?? [:],
          dueWork: status.isBuild ? [] : projection?.dueStatuses ?? [])
        var line = ProjectionAPI.Status(projection: latest.name.text, declared: details)
        line.version = (status.state?.revision ?? latest).number
        line.programVersion = latest.number
        line.generation = status.generation?.number ?? 0
        line.loss = status.state?.loss
        line.cause = status.failure.map { "\($0)" }
        let stops = (status.failure as? ProjectionFailure).map { [$0] } ?? []
        let first = lines.count
        lines += await stored.lines(like: line, at: status.state?.positions ?? [:], stoppedAt: stops)
        guard let rate = status.eventsPerSecond else { continue }
        let lag = lines[first...].reduce(0) { $0 + Double($1.lag) }
        for index in first..<lines.count {
          lines[index].declared?.eventsPerSecond = Int(exactly: rate.rounded(.up))
          lines[index].declared?.secondsLeft = Int(exactly: (lag / rate).rounded(.up))
        }
      }
    }
    for (name, error) in fileErrors.merging(
      running?.catalogue.losses ?? [:], uniquingKeysWith: { "\($1); \($0)" })
    {
      lines.append(ProjectionAPI.Status(projection: name, cause: error, declared: DeclaredAPI.Details()))
    }
    return lines
  }

  /// A rebuild is a new revision with the same text, so every node of a cluster does it.
  static func rebuild(_ request: ProjectionAPI.Rebuild, _ call: NodeCall) async throws -> ProjectionAPI.Built
  {
    let replaced = try await call.declared(request.projection).statuses.first { !$0.isBuild }?.generation
    let catalogue = try await call.declaredCatalogue(forChange: true)
    let latest = try catalogue.history.entry(named: request.projection).latest
    let declaration = try await call.node.blocking { try latest.parse() }
    let plan = try await call.plan(
      declaration, .init(rebuilds: true, acceptsLoss: request.acceptLoss), in: catalogue)
    let built = try await call.carryOut(
      plan, in: catalogue,
      ifRefused: "if the tables have stopped at an event, pass it with `varve projections skip`")
    let isKept = built.generation == replaced
    return ProjectionAPI.Built(
      projection: request.projection,
      done: "\(isKept ? "continues" : "rebuilt") as generation \(built.generation?.number ?? 0)",
      offsets: built.state?.tokens.offsets ?? 0, replaced: isKept ? nil : replaced?.number)
  }

  /// The decisions that would pass the events at which the tables in use or a build have stopped.
  static func possibleSkips(_ request: ProjectionAPI.Skip, _ call: NodeCall) async throws
    -> [OperatorDecision]
  {
    let projection = try await call.declared(request.projection)
    let catalogue = try await call.declaredCatalogue(forChange: true)
    try call.requireReading(catalogue.sources(of: projection.name))
    return try await call.node.blocking {
      try projection.statuses.compactMap { try $0.skipping(because: request.reason) }
    }
  }
}

extension NodeCall {
  /// Returns a declared projection. Without a running node this takes the lock, and runs the projection until the command ends.
  func declared(_ name: String) async throws -> DeclaredProjection {
    if node.serving == nil {
      _ = try await StoredProjections.with(self) {
        try await DeclarationHistory(in: $0.log).entry(named: name)
      }
    }
    return try await declaredCatalogue(forChange: false).projection(named: name)
  }

  fileprivate func declaredCatalogue(forChange: Bool) async throws -> DeclarationRegistry {
    if forChange || node.configuration.sharesTablesInCluster, let refusal = node.notLeader { throw refusal }
    return try await node.running(DeclaredFeature.self).catalogue
  }

  func requireReading(_ topics: [TopicName]) throws {
    for topic in topics { try caller.require(.read, on: .topic(topic.text)) }
  }

  fileprivate func plan(
    _ declaration: Declaration, _ options: DeclarationPlan.Options, in catalogue: DeclarationRegistry
  ) async throws -> DeclarationPlan {
    // A declaration can copy its events into a topic, and a new one takes over the readers of the one before.
    try requireReading(declaration.topics + catalogue.sources(of: declaration.name))
    if let topic = declaration.errorPolicy.deadLetters { try caller.require(.append, on: .topic(topic.text)) }
    let plan = try await catalogue.plan(declaration, options)
    try requireReading(plan.lostTopics)
    for warning in plan.warnings { warn(warning) }
    return plan
  }

  /// - Parameter hint: the advice if the revision lacks consent.
  fileprivate func carryOut(
    _ plan: DeclarationPlan, in catalogue: DeclarationRegistry, ifRefused hint: String
  )
    async throws -> DeclaredStatus
  {
    do {
      return try await awaitTables(of: try await catalogue.apply(plan, by: caller.name), in: catalogue)
    } catch let withdrawal as RevisionWithdrawn {
      throw CommandFailure(
        .data, "nothing was changed, because \(withdrawal)", hint: hint, reason: "needs_consent")
    }
  }

  private func awaitTables(of revision: Revision, in catalogue: DeclarationRegistry) async throws
    -> DeclaredStatus
  {
    let name = revision.name.text
    let stored = "revision \(revision.number) of \(revision.name) is stored, but has stopped"
    let outcome = await Result<DeclaredStatus, any Error> {
      try await catalogue.projection(named: name).awaitTables(
        of: revision, progress: replayProgress(of: name))
    }
    try await catalogue.correctGuards()
    do {
      return try outcome.get()
    } catch let withdrawal as RevisionWithdrawn {
      throw withdrawal
    } catch let failure as ProjectionFailure {
      throw CommandFailure(
        .data, "\(stored) at \(failure)",
        hint: "correct the file or add `-- @errors skip`, and apply it again; or pass this event with "
          + "`varve projections skip \(name) --partition \(failure.partition.index) --offset \(failure.offset) --reason TEXT`"
          + (revision.guardedFrom == nil
            ? "" : "; a topic that is getting a guard takes no events until then"))
    } catch {
      try Task.checkCancellation()
      throw CommandFailure(
        CommandFailure(describing: error)?.code ?? .data, "\(stored): \(error)",
        hint: "a running node keeps trying; `varve projections list` shows which tables serve until then")
    }
  }
}

extension StoredProjections {
  /// The declared projections. A damaged list of them is a warning, since it must not hide the others.
  func declared(_ call: NodeCall) async -> [Revision] {
    do { return try await DeclarationHistory(in: log).declared } catch {
      call.warn("the declared projections are left out: \(error)")
      return []
    }
  }

  fileprivate func read<Output: Sendable>(
    _ generation: Generation, _ body: @escaping @Sendable (TableReader, TablesState) async throws -> Output
  ) async throws -> Output {
    try await models.read(generation, on: loop) { tables in
      guard let state = try await TablesState.read(from: tables) else {
        throw CommandFailure(.data, "\(generation) has no declaration")
      }
      return try await body(tables, state)
    }
  }

  /// The status of a declared projection that this process does not run.
  fileprivate func status(of name: ProjectionName) async -> DeclaredStatus {
    do {
      guard let generation = try await models.current(of: name) else {
        return DeclaredStatus(nil, nil, isBuild: true, failure: nil)
      }
      return try await read(generation) { _, state in
        DeclaredStatus(generation, state, isBuild: false, failure: state.failure)
      }
    } catch {
      return DeclaredStatus(nil, nil, isBuild: false, failure: error)
    }
  }
}

extension DeclarationHistory {
  fileprivate func entry(named name: String, mayBeDropped: Bool = false) throws -> Entry {
    if let entry = ProjectionName(name).flatMap({ entries[$0] }), mayBeDropped || !entry.isDropped {
      return entry
    }
    if try Features.hasProjection(named: name) {
      throw CommandFailure(.data, "\(name) is a built-in projection, not a declared one")
    }
    let names = try Features.projections.map(\.name.text) + declared.map(\.name.text)
    throw CommandFailure.notFound(
      "there is no projection \(name.prefix(64))", hint: "available: \(names.joined(separator: ", "))")
  }
}

extension DeclarationRegistry {
  fileprivate func projection(named name: String) throws -> DeclaredProjection {
    if let running = self[try history.entry(named: name).latest.name] { return running }
    throw CommandFailure(.temporary, "\(name) has not started" + (failure.map { ": \($0)" } ?? " yet"))
  }
}

extension [ConsistencyToken] {
  var offsets: Int64 { reduce(0) { $0 + $1.next.value } }
}
