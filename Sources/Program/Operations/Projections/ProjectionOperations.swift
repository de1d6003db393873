import Access
package import AdminGateway
import Capture
import CommandLine
import Core
import Database
import Declarations
import DeclaredProjections
import Disk
import EventLog
import Features
import HTTP
package import JSON
import KafkaLog
import Node
import NodeTables
import Observability
package import Projections
import Publishing
import Runtime
import Sync

/// The operations on projections. They open log and tables themselves and take no lock, so they also work on a projection that
/// the node has not opened, or could not open.
package enum ProjectionOperations {
  static let all: [AnyNodeOperation] = [list, replayable, tables, rows, rebuild, verify, past, skip, drop]

  private static let example = ProjectionAPI.Name(projection: "cluster")
  private static let configurationHint = "if the stopped node has a configuration, name it with --config"

  package static let list = NodeOperation(
    "projections list", .get, "/projections", right: .describe,
    "List the projections with position, lag and last error.",
    example: ListRequest(), isAlwaysAvailable: true
  ) { request, call in
    let engine = call.node.serving?.started(ProjectionsFeature.self)?.engine
    let running = engine?.statuses ?? []
    var statuses = try await StoredProjections.with(call, awaitsNode: false) { stored in
      var statuses: [ProjectionAPI.Status] = []
      for projection in try Features.projections {
        guard let generation = try await stored.models.current(of: projection.name),
          try await stored.models.hasTopic(of: projection, in: stored.log)
        else { continue }
        let status = try await stored.status(of: projection, generation)
        let common = ProjectionAPI.Status(
          projection: projection.name.text, version: generation.version, generation: generation.number,
          loss: status.loss?.description,
          unpublished: engine?.publicationFailure(of: projection.name)?.description,
          programVersion: projection.version)
        for var line in await stored.lines(like: common, at: status.positions, stoppedAt: status.failures) {
          // A running projection may be unable to record its error in its tables.
          let live = running.first {
            $0.projection == projection.name && $0.partition.index == line.partition
          }
          line.cause = line.cause ?? live?.lastError?.description
          statuses.append(line)
        }
      }
      return try await statuses + DeclaredOperations.statuses(call, stored)
    }
    var delays: [String: Duration] = [:]
    for status in running + (engine?.declared.withLock { $0 }.read() ?? []) {
      delays["\(status.projection) \(status.partition)"] = status.lag?.time
    }
    for (index, line) in statuses.enumerated() where line.lag > 0 && line.declared?.building != true {
      let delay = delays["\(line.projection) \(line.topic)-\(line.partition)"]
      statuses[index].lagMs = delay.map { Int($0 / .milliseconds(1)) }
    }
    return try Page(statuses, request) {
      "\($0.projection) \($0.declared?.building == true) \($0.topic) \(1_000_000 + $0.partition)"
    }
  }

  // MARK: Tables

  package static let tables = NodeOperation(
    "projections show", .get, "/projections/{projection}/tables", right: .describe,
    "List the tables of a projection.", example: example
  ) { request, call in
    try await read(request.projection, call) { reader, shapes, _ throws(DatabaseError) in
      var tables: [ProjectionAPI.Table] = []
      for shape in shapes {
        tables.append(
          ProjectionAPI.Table(
            table: shape.name, columns: shape.columns, rows: try await reader.count(of: shape)))
      }
      return tables
    }
  }

  package static let rows = NodeOperation(
    "projections show TABLE", .get, "/projections/{projection}/tables/{table}", right: .node,
    "List the rows of a table in the order of its key.",
    example: ProjectionAPI.RowsRequest(projection: "cluster", table: "nodes")
  ) { request, call in
    let limit = try request.checkedLimit()
    guard let skipped = Int(try request.lastKey() ?? "0"), (0..<1 << 48).contains(skipped) else {
      throw CommandFailure.invalidCursor
    }
    let part = try await read(request.projection, call) {
      reader, shapes, declared throws(DatabaseError) -> (rows: [JSONValue], total: Int, columns: [String])? in
      guard let shape = shapes.first(where: { $0.name == request.table }) else { return nil }
      let total = try await reader.count(of: shape)
      let order = (shape.key.isEmpty ? shape.columns : shape.key).map(DynamicSQL.quoted).joined(
        separator: ", ")
      let found = try await reader.rows(
        dynamic: "SELECT * FROM \(DynamicSQL.quoted(shape.name)) ORDER BY \(order) LIMIT ?1 OFFSET ?2",
        [.integer(Int64(limit)), .integer(Int64(skipped))])
      let table = declared.first { $0.name == shape.name }
      let items = found.rows.map { row in
        JSONValue.object(
          JSONObject(
            zip(found.columns.names, row).map {
              JSONObject.Member(key: $0, value: $1.json(as: table?.column($0)?.type))
            }))
      }
      return (items, total, shape.columns)
    }
    guard let part else {
      throw CommandFailure.notFound(
        "\(request.projection) has no such table",
        hint: "`varve projections show \(request.projection)` lists its tables")
    }
    return try Page(
      part: part.rows, request, lastKey: skipped + limit < part.total ? "\(skipped + limit)" : nil,
      total: part.total, members: part.columns)
  }

  private static func read<Output: Sendable>(
    _ name: String, _ call: NodeCall,
    _ body:
      @escaping @Sendable (TableReader, [SchemaShape.Table], _ declared: [Relation])
      async throws(DatabaseError) -> Output
  ) async throws -> Output {
    guard try Features.hasProjection(named: name) else {
      return try await DeclaredOperations.read(name, call) { reader, state in
        let declaration = try state.revision.parse()
        return try await body(reader, declaration.shapes, declaration.schema.relations)
      }
    }
    let projection = try Features.projection(named: name)
    return try await StoredProjections.with(call) { stored in
      let found = try await stored.models.readCurrent(projection, on: stored.loop) { reader in
        try await projection.prepare(reading: reader)
        let dynamic = try await projection.dynamicTables(reading: reader)
        return try await body(reader, try SchemaShape(of: [projection.schema]).tables + dynamic, [])
      }
      guard let found else {
        throw CommandFailure.notFound(
          "\(name) has no read model yet", hint: "`varve replay --projection \(name)` builds one")
      }
      return found.output
    }
  }

  // MARK: Replays

  package static let replayable = NodeOperation(
    "replay list", .get, "/replayable-projections", right: .describe,
    "List the projections that the node has, as far as its tables, its log and its configuration show.",
    example: Nothing(),
    isAlwaysAvailable: true
  ) { _, call in
    let configuration = call.node.configuration
    let all = try Features.projections
    let enabled = try Features.all.filter { $0.isEnabled(in: configuration) }.flatMap { try $0.projections }
      .filter { !($0 is CaptureProjection) || $0.topic.text == configuration.captureTopic.rawValue }
      .map(\.name)
    return try await StoredProjections.with(call) { stored in
      var used: [ProjectionAPI.Replayable] = []
      for projection in all {
        // A topic does not imply the projection if two share it.
        let isImplied = all.count { $0.topic == projection.topic } == 1
        let hasTables = try await !stored.models.generations(of: projection.name).isEmpty
        guard hasTables || isImplied || enabled.contains(projection.name),
          try await stored.models.hasTopic(of: projection, in: stored.log)
        else { continue }
        // A damaged record of the current generation is for a verification to report, and for a rebuild to replace.
        let isCurrent = (try? await stored.models.current(of: projection.name) == nil) != true
        used.append(ProjectionAPI.Replayable(projection: projection.name.text, hasTables: isCurrent))
      }
      for name in await stored.declared(call).map(\.name) {
        used.append(
          ProjectionAPI.Replayable(
            projection: name.text, hasTables: try await stored.models.current(of: name) != nil))
      }
      return used
    }
  }

  package static let rebuild = NodeOperation(
    "replay", .post, "/projections/{projection}/rebuild", right: .manage,
    "Build a new generation of a projection's tables from the log, and keep the old one.",
    example: ProjectionAPI.Rebuild(projection: "cluster", acceptLoss: false), kind: .job
  ) { request, call in
    guard try Features.hasProjection(named: request.projection) else {
      return try await DeclaredOperations.rebuild(request, call)
    }
    if request.acceptLoss { try requireRightToGiveUpEvents(of: request.projection, call) }
    let rebuilt = try await replay(request.projection, .full, call) { projection, stored, progress in
      guard request.acceptLoss else {
        return try await stored.models.rebuild(
          projection, from: stored.log, on: stored.loop, progress: progress)
      }
      let rebuilt = try await stored.models.acceptLoss(
        of: projection, from: stored.log, on: stored.loop, mayDecide: call.node.notLeader == nil,
        progress: progress
      ) { try await call.node.log() }
      // A follower only replaces its own tables.
      if call.node.notLeader == nil { try await call.node.log().beginTimeline(of: projection.topic) }
      if let warning = consequenceOfLoss(in: projection) { call.warn(warning) }
      if projection is SyncDomain {
        try await stored.models.read(rebuilt.generation, on: stored.loop) {
          try await SyncOperations.warnOfOrphans(in: $0, call)
        }
      }
      return rebuilt
    }
    return ProjectionAPI.Built(
      projection: request.projection, done: "rebuilt as generation \(rebuilt.generation.number)",
      offsets: rebuilt.positions.values.reduce(0) { $0 + $1.value }, replaced: rebuilt.replaced?.number)
  }

  /// One of the events may have revoked a principal who has more rights than the caller.
  private static func requireRightToGiveUpEvents(of projection: String, _ call: NodeCall) throws {
    guard try projection == AccessDomain().name.text, !call.caller.seesPrivateData else { return }
    throw CommandFailure(.permission, "giving up events of \(projection) needs the permission node")
  }

  private static func consequenceOfLoss(in projection: Any) -> String? {
    switch projection {
    case is CaptureProjection:
      "the tables may lack the lost changes; if they are captured from a MySQL server, `varve canal snapshot` reads them again"
    case is AccessDomain:
      "a principal whose revocation was lost has access again, at the latest after a restart: "
        + "check `varve access list` now, and revoke it again"
    case is SyncDomain:
      "a UCAN whose revocation was lost is valid again, and has to be revoked again; check the signing keys and home servers too"
    default: nil
    }
  }

  package static let verify = NodeOperation(
    "replay --verify", .post, "/projections/{projection}/verify", right: .node,
    "Compare a projection's tables with a replay of the log. A difference is shown with its row.",
    example: example, kind: .job,
    audit: .never
  ) { request, call in
    guard try Features.hasProjection(named: request.projection) else {
      let declared = try await call.declared(request.projection)
      return try await declared.verify(progress: call.replayProgress(of: request.projection)).tables.map {
        ProjectionAPI.VerifiedTable($0, of: declared.name)
      }
    }
    return try await replay(request.projection, .reading, call) { projection, stored, progress in
      guard try await stored.models.current(of: projection.name) != nil else {
        throw CommandFailure(.data, "\(projection.name) has no read model yet", hint: configurationHint)
      }
      let verification = try await stored.models.verify(
        projection, from: stored.log, on: stored.loop, progress: progress)
      return verification.tables.map { ProjectionAPI.VerifiedTable($0, of: projection.name) }
    }
  }

  package static let past = NodeOperation(
    "replay --as-of", .get, "/projections/{projection}/past", right: .node,
    "Get a SQLite file with the tables that a projection had at a time or offset.",
    example: ProjectionAPI.Past(projection: "cluster", asOf: "15m"), kind: .writesLines
  ) { (request, call) -> Nothing in
    try await call.withTables(named: request.projection, asOf: request.asOf) { path, offsets, _ in
      try await call.write(line: ["offsets": offsets])
      let file = try await call.node.blocking { try LocalFileSystem().open(path, .read) }
      for offset in stride(from: 0, to: try file.status().bytes, by: ContentLines.blockBytes) {
        let block = try await call.node.blocking {
          var block = ByteBuffer()
          try file.read(into: &block, count: ContentLines.blockBytes, at: offset)
          return block
        }
        try await call.write(ContentLines.encode(block))
      }
    }
    return Nothing()
  }

  private static func replay<Output: Sendable>(
    _ name: String, _ access: ReadModelSchemas.Access, _ call: NodeCall,
    _ body: (any Projection, StoredProjections, @escaping @Sendable (ReplayProgress) -> Void) async throws ->
      Output
  ) async throws -> Output {
    let projection = try Features.projection(named: name)
    do {
      return try await StoredProjections.with(call, access) { stored in
        guard try await stored.models.hasTopic(of: projection, in: stored.log) else {
          throw CommandFailure(.data, "the log has no topic \(projection.topic)", hint: configurationHint)
        }
        return try await body(projection, stored, call.replayProgress(of: name))
      }
    } catch {
      if case .lost = error as? EngineError, call.node.configuration.files.isEnabled,
        ["files", "cluster"].contains(name)
      {
        call.warn(FilesFeature.recoveryAdvice)
      }
      throw error
    }
  }

  // MARK: Decisions of an operator

  package static let skip = NodeOperation(
    "projections skip", .post, "/projections/{projection}/skip", right: .manage,
    "Skip the event on which a projection failed.",
    example: ProjectionAPI.Skip(
      projection: "cluster", partition: 0, offset: 4711, reason: "written by a test"),
    subject: ["projection", "offset"]
  ) { request, call in
    try requireRightToGiveUpEvents(of: request.projection, call)
    guard (1...1000).contains(request.reason.utf8.count) else {
      throw CommandFailure(.usage, "reason must have 1 to 1000 bytes")
    }
    let possible = try await possibleSkips(request, call)
    let index = request.partition ?? 0
    guard
      let decision = possible.first(where: {
        $0.offset.value == request.offset && $0.partition.index == index
      })
    else {
      let state =
        possible.first.map { "it stopped at offset \($0.offset) of \($0.partition)" }
        ?? "it has not stopped at an event"
      throw CommandFailure(
        .data,
        "\(request.projection) did not fail at offset \(request.offset) of partition \(index): \(state)")
    }
    try await call.node.running(ProjectionsFeature.self).engine.skip(decision)
    return ProjectionAPI.Skipped(
      partition: decision.partition.description, isRunning: call.node.serving != nil)
  }

  private static func possibleSkips(_ request: ProjectionAPI.Skip, _ call: NodeCall) async throws
    -> [OperatorDecision]
  {
    guard try Features.hasProjection(named: request.projection) else {
      return try await DeclaredOperations.possibleSkips(request, call)
    }
    let projection = try Features.projection(named: request.projection)
    let name = projection.name
    let status = try await StoredProjections.with(call) { stored in
      guard let newest = try await stored.models.generations(of: name).last else {
        throw CommandFailure(.data, "\(name) has no read model yet")
      }
      // The failure may be that of a rebuild, which has not become current because of it.
      let status = try await stored.status(of: projection, newest)
      guard status.failures.isEmpty,
        let current = try await stored.models.current(of: name)
      else {
        return status
      }
      return try await stored.status(of: projection, current)
    }
    return status.failures.map { OperatorDecision(skipping: $0, in: name, reason: request.reason) }
  }

  package static let drop = NodeOperation(
    "projections drop", .delete, "/projections/{projection}/generations/{generation}", right: .manage,
    "Delete an old generation of a projection's tables.",
    example: ProjectionAPI.GenerationName(projection: "cluster", generation: 1), audit: .attempted
  ) { request, call in
    guard let name = ProjectionName(request.projection) else {
      throw CommandFailure(.data, "\(request.projection.prefix(64)) is not the name of a projection")
    }
    return try await StoredProjections.with(call, .full) { stored in
      guard
        let selected = try await stored.models.generations(of: name).first(where: {
          $0.number == request.generation
        })
      else {
        throw CommandFailure.notFound("\(name) has no generation \(request.generation)")
      }
      // The jobs are read first, because a rebuild makes its generation the current one before it ends.
      let job = call.jobs.all(for: .owner(at: "")).first {
        $0.state == .running && $0.operation == rebuild.route.name && $0.subject == name.text
      }
      let current = try await stored.models.current(of: name)
      if current == selected {
        throw CommandFailure(.data, "\(selected) is in use", hint: "`varve replay` builds a new generation")
      }
      if call.node.serving?.started(DeclaredFeature.self)?.catalogue[name]?.statuses.contains(where: {
        $0.generation == selected
      }) == true {
        throw CommandFailure(
          .data, "\(selected) is being built", hint: "applying another declaration ends the build")
      }
      if let job, selected.number > current?.number ?? 0 {
        throw CommandFailure(
          .data, "\(selected) is being built", hint: "`varve jobs stop \(job.id)` ends the build")
      }
      try await DeclaredOperations.requireRightOnOldTables(of: name, in: stored.log, call)
      try await stored.models.drop(selected)
      return ProjectionAPI.Dropped(tables: selected.description)
    }
  }
}

/// The log and the tables of a node, opened apart from its engine.
struct StoredProjections {
  let log: any EventSource
  let models: any ReadModels
  let loop: EventLoop
  let externalTopics: [TopicName: any ExternalTopic]

  static func with<Output: Sendable>(
    _ call: NodeCall, _ access: ReadModelSchemas.Access = .reading, awaitsNode: Bool = true,
    _ body: (StoredProjections) async throws -> Output
  ) async throws -> Output {
    if awaitsNode {
      // A node notices rebuilt or deleted tables only once a second. Its health reports a failure to replace them.
      try? await call.node.serving?.started(ProjectionsFeature.self)?.maintain()
    }
    let configuration = call.node.configuration
    if call.node.serving == nil { try DataDirectory.requireNodeUser(of: configuration.dataPath) }
    let needsFence = access == .full && configuration.sharesTablesInCluster
    if needsFence, let refusal = call.node.notLeader { throw refusal }
    let leaderLog = needsFence ? try await call.node.log() : nil
    let storage = try ReadModelStorage(configuration)
    let writer = call.node.startedLog
    let kafka =
      writer?.remote as? KafkaRecords ?? KafkaRecords(configuration.eventLog.kafka.log(logger: .disabled))
    return try await TemporaryEventLoop.with { loop in
      let log = try configuration.storedEvents(on: loop, writer: writer)
      return try await storage.with(access, on: loop) {
        if access == .full, let schemas = $0 as? ReadModelSchemas {
          try await schemas.requireLog(with: configuration.logDirectories.openForReading().topics().map(\.id))
        }
        if let leaderLog { try await $0.takeOver(asLeaderOf: leaderLog) }
        return try await body(
          StoredProjections(log: log, models: $0, loop: loop, externalTopics: kafka.externalTopics))
      }
    }
  }

  func status(of projection: some Projection, _ generation: Generation) async throws -> ProjectionStatus {
    try await models.status(of: projection, generation, log: log, on: loop)
  }

  private func end(of partition: PartitionID) async throws(LogError) -> LogOffset {
    guard let external = externalTopics[partition.topic], try await !log.contains(partition.topic) else {
      return try await log.extent(of: partition).end
    }
    // The first line of a topic gets the ends for all.
    let metadata = try await partition.index == 0 ? external.refresh() : external.metadata()
    guard partition.index < metadata.extents.count else { throw .unknownPartition(partition) }
    return metadata.extents[partition.index].end
  }

  /// Returns a line of the list for each partition, or `common` alone for tables without positions.
  func lines(like common: ProjectionAPI.Status, at positions: Positions, stoppedAt stops: [ProjectionFailure])
    async -> [ProjectionAPI.Status]
  {
    var lines: [ProjectionAPI.Status] = []
    for token in positions.merging(stops.map { ($0.partition, 0) }, uniquingKeysWith: max).tokens {
      var line = common
      line.topic = token.partition.topic.text
      line.partition = token.partition.index
      line.position = token.next.value
      do throws(LogError) {
        line.lag = Int(max(0, try await end(of: token.partition).value - line.position))
      } catch {
        line.cause = line.cause ?? error.description
      }
      if let stop = stops.first(where: { $0.partition == token.partition }) {
        line.stoppedAt = stop.offset.value
        line.cause = stop.cause
      }
      lines.append(line)
    }
    return lines.isEmpty ? [common] : lines
  }
}

extension NodeCall {
  /// Returns a function that reports a replay as the progress of the job.
  func replayProgress(of name: String) -> @Sendable (ReplayProgress) -> Void {
    let step = LockedValue<JobStep?>(nil)
    return { [self] replay in
      let done = replay.resumedAt + replay.done
      step.withLock { step in
        step = step ?? progress(ProgressState(name, unit: .items("events"), total: done + replay.left))
        step?.advance(to: done)
      }
    }
  }
}

extension Features {
  /// False for a declared projection.
  package static func hasProjection(named name: String) throws -> Bool {
    try projections.contains { $0.name.text == name }
  }

  package static func projection(named name: String) throws -> any Projection {
    let all = try projections
    guard let projection = all.first(where: { $0.name.text == name }) else {
      throw CommandFailure.notFound(
        "there is no projection \(name.prefix(64))",
        hint: "available: \(all.map(\.name.text).joined(separator: ", "))")
    }
    return projection
  }
}

extension TableReader {
  fileprivate func count(of table: SchemaShape.Table) async throws(DatabaseError) -> Int {
    let found = try await rows(dynamic: "SELECT count(*) FROM \(DynamicSQL.quoted(table.name))", [])
    guard case .integer(let count) = found.rows.first?.first else { return 0 }
    return Int(count)
  }
}
