import Core
import Database
import Declarations
import Log
public import Projections
import Publishing
import Runtime

/// A follower's request to apply the events of a declared projection to the shared tables, and its right to do so once the leader has
/// granted the request. A claim is granted at most once: docs/internals/partitions.md.
public struct ProjectionClaim: Codable, Equatable, Sendable {
  let projection: String
  /// The generation and the revision of the tables.
  let build: String
  let node: String
  let id: String

  /// The value in `varve_state`.
  var stored: String { "\(id) \(node)" }

  /// Throws if the leader has taken the tables back. Under the lock of the tables, the result holds until the commit.
  func require(in tables: TableReader) async throws(DatabaseError) {
    let value = try await tables.first("SELECT value FROM varve_state WHERE name = ?1", TablesState.Key.claim)
    {
      row throws(DatabaseError) in try row.take(ByteBuffer.self).utf8Text
    }
    if value != stored { throw .claimRevoked }
  }
}

/// The nodes of a cluster that share their tables.
public protocol ApplyingNodes: Sendable {
  var ownName: String? { get }
  var leaderName: String? { get }
  /// The name of the follower that is assigned to an index; nil if the leader is assigned, or has to stand in.
  func follower(at index: Int) -> String?
  /// Calls `DeclarationRegistry.grant` on the leader.
  func request(_ claim: ProjectionClaim) async throws -> Bool
  /// Calls `DeclarationRegistry.buildFailure` on the leader; nil if no leader responds.
  func buildFailure(of projection: ProjectionName) async -> String?
  /// Appends through the leader, for as long as the claim is valid.
  func forwarder(for claim: ProjectionClaim) -> AppendForwarder
}

/// A claim on the follower to which it was granted.
struct GrantedClaim: Sendable {
  let claim: ProjectionClaim
  let append: AppendForwarder
}

extension DatabaseError {
  static var claimRevoked: DatabaseError { .conflict(reason: "the leader has taken the tables back") }
}

extension TablesState {
  /// The stored claim of the follower that applies the events; nil if the leader applies them.
  var claim: String? {
    get { values[Key.claim] }
    set { values[Key.claim] = newValue }
  }
}

extension DeclarationHistory {
  /// The index of a projection in the assignment to nodes; nil if its guard keeps the projection on the leader.
  ///
  /// The oldest projection comes first, so that a new projection moves no other.
  func assignmentIndex(of name: ProjectionName) -> Int? {
    let running = entries.values.filter { !$0.isDropped }
    let movable = running.filter { $0.latest.guardedFrom == nil }.map {
      ($0.revisions[0].milliseconds, $0.latest.name)
    }
    guard let own = movable.first(where: { $0.1 == name }) else { return nil }
    // The guards take the leader's first turn.
    return movable.count { $0 < own } + (movable.count < running.count ? 1 : 0)
  }
}

extension DeclarationRegistry {
  /// Hands the tables of a projection to a follower. Returns false if the leader keeps the tables for now.
  public func grant(_ claim: ProjectionClaim) async -> Bool {
    await ProjectionName(claim.projection).flatMap { self[$0] }?.grant(claim) ?? false
  }

  /// The error at which this node's build of a projection has stopped; empty if there is none.
  public func buildFailure(of projection: String) -> String {
    let failure = ProjectionName(projection).flatMap { self[$0] }?.state.withLock { $0.build.failure }
    return failure.map { "\($0)" } ?? ""
  }

  /// Runs an append of a follower on the leader. Returns nil if the claim is not valid.
  ///
  /// - Parameter append: gets the names of the topics that the projection writes.
  public func appending<Output>(under claim: ProjectionClaim, _ append: (Set<String>) async throws -> Output?)
    async throws -> Output?
  {
    guard let projection = ProjectionName(claim.projection).flatMap({ self[$0] }) else { return nil }
    await projection.forwarding.lock()
    defer { projection.forwarding.unlock() }
    guard let commit = projection.state.withLock({ $0.claims.granted == claim ? $0.served?.commit : nil })
    else { return nil }
    let changes = try commit.declaration.schema.changes.keys.map {
      try ChangeTopic.name(of: $0, in: projection.name)
    }
    return try await append(Set((changes + [commit.state.revision.orderTopic]).map(\.text)))
  }
}
