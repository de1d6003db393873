import ClusterCalls
import Core
import DeclaredProjections
import LibP2P
import Lifecycle
import Log
import LogReplication
import NodeTables
import Projections
import Runtime

/// The changes, or the order of events, that a follower appends while it applies a declared projection.
package struct ClaimedAppend: Codable, Sendable {
  let claim: ProjectionClaim
  let append: ForwardedAppend
}

/// The calls by which the nodes of a cluster divide the declared projections: docs/internals/partitions.md.
struct ClaimCalls: ApplyingNodes {
  /// No call is repeated, since a claim ends with its leader, and the leader can always apply the events itself.
  private static let timeout = Duration.seconds(2)

  private let router: CallRouter
  private let time: any TimeSource
  private let claims: PeerMethod<ProjectionClaim, Bool>
  private let appends: PeerMethod<ClaimedAppend, ForwardedAppend.Outcome>
  private let buildFailures: PeerMethod<String, String>

  init(_ context: NodeContext) {
    (router, time) = (context.calls, context.time)
    claims = PeerMethod("claim", context.calls)
    appends = PeerMethod("claimed-append", context.calls)
    buildFailures = PeerMethod("build-failure", context.calls)
  }

  func serve(_ registry: DeclarationRegistry, in log: EventLog, _ scope: FeatureScope) async throws {
    try await claims.start(scope) { [weak registry] claim, _ in await registry?.grant(claim) }
    try await buildFailures.start(scope) { [weak registry] name, _ in registry?.buildFailure(of: name) }
    try await appends.start(scope) { [weak registry] request, _ in
      try await registry?.appending(under: request.claim) {
        try await request.append.execute(in: log, partitionedTopics: $0)
      }
    }
  }

  var ownName: String? { router.ownID.flatMap(name) }
  var leaderName: String? { router.leader.flatMap(name) }

  private func name(of node: PeerID) -> String? { router.status?.leadership.roster.name(of: node) }

  func follower(at index: Int) -> String? {
    guard let node = claims.follower(leading: index),
      node == router.ownID || router.status?.connected.contains(node) == true
    else { return nil }
    return name(of: node)
  }

  func request(_ claim: ProjectionClaim) async throws -> Bool {
    guard let leader = router.leader else { return false }
    return try await claims.call(claim, on: leader, within: Self.timeout)
  }

  func buildFailure(of projection: ProjectionName) async -> String? {
    guard let leader = router.leader else { return nil }
    return try? await buildFailures.call(projection.text, on: leader, within: Self.timeout)
  }

  func forwarder(for claim: ProjectionClaim) -> AppendForwarder {
    { records, partition, first throws(LogError) in
      try await append(records, to: partition, at: first, under: claim)
    }
  }

  private func append(
    _ records: [Record], to partition: PartitionID, at first: LogOffset, under claim: ProjectionClaim
  )
    async throws(LogError) -> LogOffset
  {
    guard let leader = router.leader else { throw .notLeader }
    var records = records
    let now = time.wall.milliseconds
    for index in records.indices { records[index].timestamp = now }
    let request = ClaimedAppend(claim: claim, append: try ForwardedAppend(records, to: partition, at: first))
    let outcome: ForwardedAppend.Outcome
    do { outcome = try await appends.call(request, on: leader, within: Self.timeout) } catch {
      throw .remote(error.reason)
    }
    try outcome.requireAppended(to: partition, at: first)
    return first.advanced(by: records.count)
  }
}
