package import AdminGateway
import CommandLine
import Core
import Database
import Features
import HTTP
import Node
import Observability
package import Runtime
import Sync
import SyncGateway

/// The operations that describe the spaces of a sync server, and the other servers that it trusts.
package enum SyncStatusOperations {
  static let all: [AnyNodeOperation] = [listSpaces, showSpace, listServers]

  // MARK: Spaces

  package struct SpaceName: Codable, Sendable {
    let space: String

    package init(_ space: String) { self.space = space }
  }

  package struct Space: Codable, Sendable {
    package let space, client: String
    package let isShared: Bool
    /// The cursor of the last change.
    package let cursor: Int64
    package let keyGeneration: Int
    /// The length of the membership log, whose entries the server cannot read.
    package let membershipEntries: Int
    /// Null for this server.
    package let homeServer: String?
    package let created: Timestamp
    /// Null if the space is too large to be counted for this request.
    package let records, files, bytes: Int?

    fileprivate init(_ stored: StoredSpace, _ totals: SpaceTotals?) {
      space = "\(stored.id.uuid)"
      client = stored.client
      isShared = stored.isOrphaned ? !stored.id.isDerived : stored.rootKey != nil
      cursor = stored.cursor.value
      keyGeneration = stored.keyGeneration
      membershipEntries = stored.members
      homeServer = stored.homeServer
      created = Timestamp(nanoseconds: Int64(clamping: Int128(stored.created) * 1_000_000))
      records = totals?.records
      files = totals?.files
      bytes = totals.map { $0.recordBytes + $0.fileBytes }
    }
  }

  /// The records that are counted for a page of the list, and for a single space.
  private static let countedMaximum = (list: 100_000, single: 2_000_000)

  package static let listSpaces = NodeOperation(
    "sync spaces list", .get, "/sync/spaces", right: .node, "List the spaces with their sizes.",
    example: ListRequest()
  ) { (request, call) -> Page<Space> in
    let limit = try request.checkedLimit()
    let last = try request.lastKey().map(SyncOperations.spaceID)
    let (items, hasMore, total) = try await call.spaces.read(call) {
      tables throws(DatabaseError) -> ([Space], Bool, Int) in
      let queries = SyncQueries(tables)
      let found = try await queries.spaces(after: last, limit: limit + 1)
      var items: [Space] = []
      for space in found.prefix(limit) {
        items.append(
          Space(space, try await queries.totals(of: space.id, rowsMaximum: countedMaximum.list / found.count))
        )
      }
      let total = try await queries.spaceCount()
      return (items, found.count > limit, total)
    }
    return try Page(part: items, request, lastKey: hasMore ? items.last?.space : nil, total: total)
  }

  package static let showSpace = NodeOperation(
    "sync spaces show", .get, "/sync/spaces/{space}", right: .node, "Show a space with its size.",
    example: SpaceName("6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1")
  ) { (request, call) -> Space in
    let id = try SyncOperations.spaceID(request.space)
    let found = try await call.spaces.read(call) { tables throws(DatabaseError) -> Space? in
      guard let space = try await SyncQueries(tables).space(id) else { return nil }
      return Space(space, try await SyncQueries(tables).totals(of: id, rowsMaximum: countedMaximum.single))
    }
    guard let found else { throw CommandFailure.notFound("there is no space \(id.uuid)") }
    return found
  }

  // MARK: Other servers

  package struct Server: Codable, Sendable {
    /// The use of a limit in the current hour.
    package struct Quota: Codable, Sendable {
      package let used, maximum: Int
    }

    package let server: String
    /// The IDs of its trusted signing keys.
    package let keys: [String]
    package let records, bytes, invitations: Quota
    /// The calls that the node has forwarded to it since its start.
    package let calls, failedCalls: Int
  }

  package static let listServers = NodeOperation(
    "sync servers", .get, "/sync/servers", right: .manage,
    "List the trusted servers with their keys and quotas.",
    example: ListRequest()
  ) { (request, call) -> Page<Server> in
    let federation = call.node.configuration.sync.federation
    let now = SystemTime().wall.milliseconds
    let metric = "varve_sync_forwarded_calls_total"
    let readings = call.node.serving?.context.metrics.read([metric])[metric] ?? []
    let servers = try await call.spaces.read(call) { tables throws(DatabaseError) -> [Server] in
      var servers: [Server] = []
      for domain in Set(federation.trusted.map(\.domain)) {
        let usage =
          try await SyncQueries(tables).usage(of: domain.name, at: now)?.usage ?? PeerUsage(of: domain.name)
        let quota = federation.quota
        let calls = readings.filter { $0.labels.first == domain.name }
        func sum(_ readings: [MetricReading]) -> Int { readings.reduce(0) { $0 + Int($1.value) } }
        servers.append(
          Server(
            server: domain.name, keys: federation.keys.filter { $0.id.domain == domain.host }.map(\.id.text),
            records: Server.Quota(used: usage.records, maximum: quota.records),
            bytes: Server.Quota(used: usage.bytes, maximum: quota.bytes),
            invitations: Server.Quota(used: usage.invitations, maximum: quota.invitations),
            calls: sum(calls), failedCalls: sum(calls.filter { $0.labels.last != "ok" })))
      }
      return servers
    }
    return try Page(servers, request) { $0.server }
  }
}
