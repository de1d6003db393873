public import Runtime

/// The connections with which a node reads all its tables in PostgreSQL, whatever the number of its projections.
///
/// Clients share one pool. Two more connections are reserved for the node's own reads, so that slow queries cannot keep the node from
/// learning how far its tables are. No connection belongs to a schema: each transaction brings its own settings.
public final class PostgresReaders: Sendable {
  private static let reservedCount = 2
  /// The time for which a failure to connect is reported, unless a later attempt succeeds.
  private static let failureNotice = Duration.seconds(30)

  let forClients: PostgresPool
  let forNode: PostgresPool
  private let hasPooler: Bool

  /// - Parameter loop: the event loop of the connections, on which all reads run.
  public init(_ settings: PostgresSettings, on loop: EventLoop) {
    forClients = PostgresPool(of: settings.readersMaximum, readingWith: settings.throughPooler, on: loop)
    hasPooler = settings.hasPooler
    forNode = PostgresPool(of: Self.reservedCount, readingWith: settings, on: loop)
  }

  /// The error with which the server has recently refused a connection.
  public var failure: DatabaseError? {
    let now = forNode.loop.time.monotonic
    let states = [forNode.state, forClients.state]
    return states.first { $0.lastFailure != nil && now.since($0.lastFailureTime) < Self.failureNotice }?
      .lastFailure
  }

  /// Throws if clients cannot read because the pooler is gone, which the node's own reads would not notice.
  public func checkPooler() async throws(DatabaseError) {
    if hasPooler && forClients.state.used == 0 { try await forClients.withConnection { _ in } }
  }

  /// Waits for running reads, and closes the connections.
  public func close() async {
    await forClients.shutdown()
    await forNode.shutdown()
  }
}

extension PostgresPool {
  convenience init(of count: Int, readingWith settings: PostgresSettings, on loop: EventLoop) {
    var limits = PostgresPoolStateMachine.Limits()
    limits.connectionsMaximum = count
    var settings = settings
    settings.fence = nil
    settings.keepsSession = false
    self.init(settings, limits: limits, on: loop)
  }
}

extension PostgresConnection {
  /// Runs `body` on a snapshot of the tables, with the schema and the timeouts of `settings`.
  func read<Output: Sendable>(
    with settings: PostgresSettings, _ body: (TableReader) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    self.settings.adoptSession(of: settings)
    try begin(.read)
    let output = try await body(TableReader(session: .postgres(self)))
    if !isAbandoned { try await commit() }
    return output
  }
}
