import Core
import Database
public import Disk
import EventFields
public import EventLog
import HTTP
public import JSON
public import Observability
import Projections
public import Publishing
public import Runtime
import SQLSubset

/// Runs requests for rows on the published projections, for the HTTP port and for `varve query`.
public final class QueryService: Sendable {
  public struct Limits: Sendable {
    /// Lookups by key are not counted.
    public var requestsMaximum = 256
    public var streamsMaximum = 20_000
    public var queryTimeout = Duration.seconds(5)
    public var exportTimeout = Duration.seconds(60)
    /// The disk space of all exports together.
    public var exportBytesMaximum = 2 << 30
    /// The reading connections of one projection.
    public var connections = SQLiteSettings.publishedReaders

    public init() {}
  }

  /// A result, whose body is the content of `file` followed by `bytes`.
  struct Rows: Sendable {
    let version: TablesVersion
    let positions: [String]
    let condition: TablesCondition
    let count: Int
    let file: ExportFile?
    let bytes: ByteBuffer
    let memory: MemoryBudget.Reservation?
    /// The index in `bytes` at which the rows end, if they are all rows of a query.
    var endOfAllRows: Int?
    /// Only the rows for a live query have a watch.
    var watch: (any ResultWatch)?
    var callerValues: [Signature.Field: SQLValue] = [:]
  }

  private struct Plan: Sendable {
    let statement: CheckedStatement
    var values: [SQLValue]
    let columns: [Relation.Column]
    let paging: Paging
    /// True for a lookup by the key of a table. The key of a view may have no index.
    var isBrief = false
    var callerValues: [Signature.Field: SQLValue] = [:]
  }

  private struct StatementKey: Hashable {
    let projection, build: String
    /// The SQL of a selection, or the name of the table for a plain lookup by key.
    let text: String
    let isLookup, hidesRows: Bool
  }

  /// The number of times that a request is planned, if the schema keeps changing before its query begins.
  private static let attemptsMaximum = 3
  /// The time after which a page of differences ends even if it is not full.
  private static let comparisonTime = Duration.seconds(1)

  let limits: Limits
  /// The memory of responses and of streams that catch up.
  let memory = MemoryBudget(bytesMaximum: 256 << 20)
  private let requests: MemoryBudget
  private let exportSpace: MemoryBudget
  private let catalogues: [any TableRegistry]
  private let log: EventLog
  private let directory: FilePath
  private let pool: BlockingPool
  private let time: any TimeSource
  private let moments: Moments
  let turns: QueryTurns
  private let statements = LockedValue(BoundedCache<StatementKey, CheckedStatement>(capacity: 512))
  /// Keeps large statements from occupying all threads of the pool.
  private let computations = AsyncSemaphore(permits: 2)

  /// - Parameter directory: for exports and moments. It is created when it is needed.
  public init(
    _ catalogues: [any TableRegistry], log: EventLog, limits: Limits, directory: FilePath, on loop: EventLoop,
    logger: Logger
  ) {
    self.catalogues = catalogues
    self.limits = limits
    self.directory = directory
    pool = loop.pool
    self.log = log
    time = loop.time
    requests = MemoryBudget(bytesMaximum: limits.requestsMaximum, uncountedBytes: 0)
    exportSpace = MemoryBudget(bytesMaximum: limits.exportBytesMaximum)
    turns = QueryTurns(connections: limits.connections, waitMaximum: limits.queryTimeout)
    moments = Moments(in: directory, on: loop, logger: logger)
  }

  /// Ends the builds of moments, and removes their files.
  public func stop() async { await moments.stop() }

  // MARK: Projections

  /// The projections of which the client may read anything, sorted by name.
  public func projections(for client: TablesClient) -> [any PublishedTables] {
    catalogues.flatMap(\.all).filter { !VisibleProjection($0, to: client).isHidden }.sorted {
      $0.name < $1.name
    }
  }

  func projection(_ name: String, for client: TablesClient) throws(TablesError) -> any PublishedTables {
    if let valid = ProjectionName(name) {
      for catalogue in catalogues {
        if let tables = catalogue.tables(named: valid) { return tables }
      }
    }
    throw .unknown("projection", name, among: projections(for: client).map(\.name.text))
  }

  func visible(_ name: String, to client: TablesClient) throws(TablesError) -> VisibleProjection {
    let visible = VisibleProjection(try projection(name, for: client), to: client)
    if visible.isHidden { throw client.denial(of: .tables, on: name) }
    return visible
  }

  /// The tables and queries of a projection that the client may use.
  public func describe(_ name: String, to client: TablesClient) throws(TablesError) -> JSONValue {
    try visible(name, to: client).description
  }

  /// Finds a table or, if there is none of that name, a query.
  public func source(named member: String, in name: String, for client: TablesClient) throws(TablesError)
    -> RowsRequest.Source
  {
    let projection = try visible(name, to: client)
    let tables = projection.relations(with: .tables).map(\.name)
    let queries = projection.queries.map(\.name)
    if tables.contains(member) { return .table(member) }
    if queries.contains(member) { return .query(member) }
    try projection.require(.tables, member)
    throw .unknown("table", member, among: tables + queries)
  }

  // MARK: Rows

  func positions(of version: TablesVersion) -> [String] { version.positions.map { $0.text(in: log) } }

  /// Returns a page, in the form that the HTTP port sends.
  public func page(_ request: RowsRequest, of name: String, for client: TablesClient) async throws
    -> JSONValue
  {
    if request.isExport { throw TablesError.invalid("_format applies only to the HTTP port of the tables") }
    guard let page = try await rows(request, of: name, for: client, unless: { _, _ in false })?.bytes else {
      preconditionFailure("a request without a condition has a result")
    }
    return try JSONValue(rows: page)
  }

  /// Returns nil without running a query if the client has the result for the version of the tables.
  func rows(
    _ request: RowsRequest, of name: String, for client: TablesClient, isWatched: Bool = false,
    unless isKnown: (TablesVersion, TablesCondition) -> Bool
  )
    async throws -> Rows?
  {
    let tables = try projection(name, for: client)
    if !request.after.isEmpty || request.moment != nil || request.since != nil {
      try VisibleProjection(tables, to: client).requireRight(to: request)
    }
    try await requireKnown(request.after, in: tables)
    if let since = request.since {
      return try await differences(request, since: since, of: tables, for: client)
    }
    for _ in 0..<Self.attemptsMaximum {
      let current = try await self.version(of: tables, for: request)
      var moment: Moments.Tables?
      if let end = request.moment {
        moment = try await moments.tables(of: tables, current, asOf: end, for: client, wait: request.wait)
      }
      let place = request.isLookup ? nil : MemoryBudget.Reservation(requests, user: client.account)
      if place?.tryResize(to: 1) == false { throw TablesError.busy("too many queries are running") }
      defer { place?.resize(to: 0) }

      let version = moment?.version ?? current.version
      let plan = try await plan(
        request, VisibleProjection(tables, schema: moment?.schema, to: client), build: version.build)
      let condition = tables.condition(at: current)
      if isKnown(version, condition) { return nil }
      let turn =
        plan.isBrief ? [] : try await turns.enter(name, account: client.account, isExport: request.isExport)
      defer { turns.leave(turn) }
      let watch = isWatched ? tables.watch(plan.statement, with: plan.values, from: version) : nil
      let outcome = try await read(tables, moment, isBrief: plan.isBrief) {
        reader, found in
        // The plan and the rights were checked for one schema.
        found.build == version.build
          ? try await self.run(plan, request, on: reader, at: found, condition, account: client.account) : nil
      }
      if case .failure(DatabaseError.exceeded(.time(let limit))) = outcome {
        let scans = try await read(tables, moment, isBrief: false) { reader, _ in
          try await reader.fullScans(of: plan.statement, for: client.account)
        }
        throw TablesError.tooSlow(limit, scanning: try scans.get())
      }
      guard var rows = try outcome.get() else { continue }
      rows.watch = watch
      rows.callerValues = plan.callerValues
      return rows
    }
    throw TablesError.schemaIsChanging(name)
  }

  func requireKnown(_ positions: [ConsistencyToken], in tables: any PublishedTables) async throws {
    // The response must not depend on other topics, whose existence the client may have no right to know.
    if let first = positions.first, !positions.contains(where: { tables.topics.contains($0.partition.topic) })
    {
      throw TablesError.invalid(
        "_after names the topic \(first.partition.topic), which \(tables.name) does not read")
    }
    for position in positions where tables.topics.contains(position.partition.topic) {
      guard let loss = try await position.loss(in: log) else { continue }
      throw TablesError(410, "position_lost", loss, hint: "discard the position, and read the rows again")
    }
  }

  func version(of tables: any PublishedTables, for request: RowsRequest) async throws -> ReachedVersion {
    do { return try await tables.version(atLeast: request.after, timeout: request.wait) } catch {
      if tables.condition(following: nil) == .stopped { throw TablesError.stopped(tables.name.text) }
      throw error
    }
  }

  /// Compares a table with its state at a past moment, until a page is full or the time for one has passed.
  private func differences(
    _ request: RowsRequest, since: ReplayEnd, of tables: any PublishedTables, for client: TablesClient
  ) async throws -> Rows {
    let current = try await self.version(of: tables, for: request)
    let earlier = try await moments.tables(of: tables, current, asOf: since, for: client, wait: request.wait)
    var later: Moments.Tables?
    if let end = request.moment {
      later = try await moments.tables(of: tables, current, asOf: end, for: client, wait: request.wait)
    }
    let place = MemoryBudget.Reservation(requests, user: client.account)
    guard place.tryResize(to: 1) else { throw TablesError.busy("too many queries are running") }
    defer { place.resize(to: 0) }
    let turn = try await turns.enter(tables.name.text, account: client.account, isExport: false)
    defer { turns.leave(turn) }
    let held = MemoryBudget.Reservation(memory, user: client.account)
    guard held.tryResize(to: 3 * RowDifferences.Run.bytesMaximum) else { throw TablesError.outOfMemory }

    func run(of moment: Moments.Tables?, from cursor: String?) async throws -> (Plan, RowDifferences.Run) {
      var part = request
      part.cursor = cursor
      part.limit = RowDifferences.Run.rowsMaximum
      let build = (moment?.version ?? current.version).build
      let plan = try await plan(
        part, VisibleProjection(tables, schema: moment?.schema, to: client), build: build)
      return try await read(tables, moment, isBrief: false) { reader, found in
        guard found.build == build else { throw TablesError.schemaIsChanging(tables.name.text) }
        var run = RowDifferences.Run()
        try await reader.stream(
          plan.statement, plan.values, timeout: self.limits.queryTimeout, for: client.account
        ) {
          run.append($0)
        }
        return (plan, run)
      }.get()
    }
    let deadline = time.monotonic.advanced(by: Self.comparisonTime)
    var page: RowDifferences?
    while true {
      let (oldPlan, old) = try await run(of: earlier, from: page?.next ?? request.cursor)
      let (plan, new) = try await run(of: later, from: page?.next ?? request.cursor)
      guard oldPlan.statement.columns == plan.statement.columns, oldPlan.paging == plan.paging else {
        throw TablesError.invalid(
          "the table has other columns at the two moments", hint: "name the common ones in _select")
      }
      let merged = try await compute { [page] in
        var merged = try page ?? RowDifferences(request, columns: plan.columns, paging: plan.paging)
        try merged.merge(old, new)
        return merged
      }
      page = merged
      if merged.next != nil && !merged.isFull && time.monotonic < deadline { continue }
      let version = later?.version ?? current.version
      let positions = self.positions(of: version)
      let condition = tables.condition(at: current)
      let encoder = merged.finished(at: positions, condition)
      guard held.tryResize(to: encoder.output.count) else { throw TablesError.outOfMemory }
      return Rows(
        version: version, positions: positions, condition: condition, count: encoder.count, file: nil,
        bytes: encoder.output,
        memory: held)
    }
  }

  /// Runs `body` on a snapshot of the tables in use, or of a moment.
  private func read<Output: Sendable>(
    _ tables: any PublishedTables, _ moment: Moments.Tables?, isBrief: Bool,
    _ body: @escaping @Sendable (TableReader, TablesVersion) async throws -> Output
  ) async throws -> Result<Output, any Error> {
    // An error of the database has to leave the closure, so that its transaction is rolled back.
    @Sendable func attempt(_ reader: TableReader, _ version: TablesVersion) async throws(DatabaseError)
      -> Result<Output, any Error>
    {
      do { return .success(try await body(reader, version)) } catch {
        if let error = error as? DatabaseError { throw error }
        return .failure(error)
      }
    }
    do {
      if let moment {
        return try await moment.store.read { reader throws(DatabaseError) in
          try await attempt(reader, moment.version)
        }
      }
      return try await tables.read(isBrief: isBrief) { reader, _, version throws(DatabaseError) in
        try await attempt(reader, version)
      }
    } catch QueryError.database(let error), let error as DatabaseError {
      return .failure(error)
    }
  }

  private func run(
    _ plan: Plan, _ request: RowsRequest, on reader: TableReader, at version: TablesVersion,
    _ condition: TablesCondition, account: String?
  )
    async throws -> Rows
  {
    var encoder = RowEncoder(request, columns: plan.columns, paging: plan.paging)
    var (file, held, failure): (ExportFile?, MemoryBudget.Reservation?, (any Error)?)
    let timeout = request.isExport ? limits.exportTimeout : limits.queryTimeout
    try await reader.stream(plan.statement, plan.values, timeout: timeout, for: account) { rows in
      do {
        let wantsMore = try encoder.append(rows)
        if request.isExport && encoder.output.count >= ExportFile.blockBytes {
          if file == nil { file = try await newFile(for: account) }
          try await file?.append(encoder.output)
          encoder.output.clear()
        }
        if encoder.output.count > MemoryBudget.smallMessageBytes {
          held = held ?? MemoryBudget.Reservation(memory, user: account)
          if held?.tryResize(to: encoder.output.count) == false {
            throw TablesError.outOfMemory
          }
        }
        return wantsMore
      } catch {
        failure = error
        return false
      }
    }
    if let failure { throw failure }
    let positions = self.positions(of: version)
    let end = encoder.next == nil ? encoder.output.count : nil
    encoder.finish(at: positions, condition)
    return Rows(
      version: version, positions: positions, condition: condition, count: encoder.count, file: file,
      bytes: encoder.output,
      memory: held, endOfAllRows: end)
  }

  func newFile(for account: String?) async throws -> ExportFile {
    try await ExportFile(
      in: directory, space: MemoryBudget.Reservation(exportSpace, user: account), pool: pool)
  }

  /// Runs `body` on a snapshot, with the statement of a request and its values. Returns nil if the schema has changed meanwhile.
  func withStatement<Output: Sendable>(
    _ request: RowsRequest, from relation: Relation, of tables: any PublishedTables, for client: TablesClient,
    _ body:
      @escaping @Sendable (TableReader, TablesVersion, CheckedStatement, [SQLValue]) async throws -> Output?
  ) async throws -> Output? {
    let build = try await tables.version(atLeast: [], timeout: .zero).version.build
    guard try VisibleProjection(tables, to: client).relation(relation.name) == relation else { return nil }
    let plan = try await plan(request, from: relation, in: tables.name.text, build: build)
    let turn = try await turns.enter(tables.name.text, account: client.account, isExport: request.isPlain)
    defer { turns.leave(turn) }
    return try await read(tables, nil, isBrief: false) { reader, found in
      found.build == build ? try await body(reader, found, plan.statement, plan.values) : nil
    }.get()
  }

  // MARK: Plans

  private func plan(_ request: RowsRequest, _ projection: VisibleProjection, build: String) async throws
    -> Plan
  {
    let statement: CheckedStatement
    var values: [String: SQLValue] = [:]
    var callerValues: [Signature.Field: SQLValue] = [:]
    switch request.source {
    case .table(let table), .row(let table, _):
      return try await plan(request, from: projection.relation(table), in: projection.name, build: build)
    case .query(let name):
      let query = try projection.query(name)
      let arguments = try Dictionary(request.arguments.map { ($0.name, $0.value) }) { _, _ in
        throw TablesError.invalid("a parameter of a query can be given only once")
      }
      statement = query.statement
      callerValues = try projection.callerValues(for: query)
      values = try query.signature.values(of: arguments)
      for (field, value) in callerValues { values[field.name] = value }
    case .sql(let text, let arguments):
      try projection.requireRight(to: request)
      let parameters = arguments.members.map(Self.parameter)
      guard Set(parameters.map(\.name)).count == parameters.count else {
        throw TablesError.invalid("a parameter of a query can be given only once")
      }
      statement = try await check(text, parameters, against: projection.relationsForSQL)
      for parameter in statement.parameters {
        guard let argument = arguments[parameter.name], argument != .null else { continue }
        values[parameter.name] = try parameter.value(of: argument.string ?? argument.text())
      }
    }
    return Plan(
      statement: statement, values: statement.parameters.map { values[$0.name] ?? .null },
      columns: statement.columns,
      paging: try Paging(countedFrom: request.cursor), callerValues: callerValues)
  }

  private func plan(_ request: RowsRequest, from relation: Relation, in projection: String, build: String)
    async throws -> Plan
  {
    func statement(_ text: String, isLookup: Bool, _ selection: () throws -> Selection) async throws
      -> CheckedStatement
    {
      let key = StatementKey(
        projection: projection, build: build, text: text, isLookup: isLookup, hidesRows: relation.hidesRows)
      if let known = statements.withLock({ $0[key] }) { return known }
      let selection = try selection()
      let checked = try await check(selection.sql, selection.parameters, against: [relation])
      statements.withLock { $0[key] = checked }
      return checked
    }
    // The most frequent request needs no SQL to be written.
    if case .row(_, let key) = request.source, request.isPlain {
      let values = try zip(relation.keyColumns(for: key), key).map { try $0.value(of: $1) }
      let lookup = try await statement(relation.name, isLookup: true) {
        try Selection(request, from: relation)
      }
      return Plan(
        statement: lookup, values: Selection.arrange(values, for: lookup), columns: relation.columns,
        paging: .counted(from: 0), isBrief: relation.query == nil)
    }
    let selection = try Selection(request, from: relation)
    let checked = try await statement(selection.sql, isLookup: false) { selection }
    return Plan(
      statement: checked, values: Selection.arrange(selection.values, for: checked),
      columns: selection.columns, paging: selection.paging, isBrief: request.isLookup && relation.query == nil
    )
  }

  /// A parameter of a client's SQL has the type of its JSON value, unless the statement casts the parameter.
  private static func parameter(_ argument: JSONObject.Member) -> Relation.Column {
    let type: ColumnType =
      switch argument.value {
      case .null, .string: .text
      case .bool: .boolean
      case .number(let number): number.decimal.isIntegerLiteral ? .integer : .real
      case .array, .object: .json
      }
    return Relation.Column(argument.key, type, isNullable: argument.value == .null)
  }

  /// Runs work that would delay an event loop.
  func compute<Output: Sendable>(_ work: @escaping @Sendable () throws -> Output) async throws -> Output {
    try await computations.acquire()
    defer { computations.release() }
    return try await pool.perform(whenFull: .wait, refusal: { $0 as any Error }, work)
  }

  private func check(_ sql: String, _ parameters: [Relation.Column], against relations: [Relation])
    async throws -> CheckedStatement
  {
    try await compute {
      do throws(SourceError) {
        return try SQLChecker(relations).query(sql, parameters: parameters, castsDeclareParameters: true)
      } catch {
        let lines = sql.utf8.prefix(max(error.offset, 0)).split(
          separator: 0x0a, omittingEmptySubsequences: false)
        let column = lines.last.map { String(decoding: $0, as: UTF8.self).count } ?? 0
        throw TablesError(
          400, "invalid_sql", "line \(lines.count), column \(column + 1): \(error.message)", hint: error.hint)
      }
    }
  }
}
