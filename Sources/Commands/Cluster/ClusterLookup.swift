import Cluster
import CommandLine
import Core
import Database
import Projections

/// The name or id of a node or disk, as given on the command line. Text that is a valid id is an id.
enum ClusterReference<Kind>: Hashable, Sendable {
  case name(String)
  case id(Identifier<Kind>)

  init(_ text: String) {
    if let id = Identifier<Kind>(text) { self = .id(id) } else { self = .name(text) }
  }
}

extension ClusterQueries {
  /// A removed node is found by its id only.
  fileprivate func find(_ reference: ClusterReference<NodeKind>) async throws(DatabaseError) -> ClusterNode? {
    switch reference {
    case .id(let id): return try await node(id)
    case .name(let name):
      guard let id = try await member(named: name) else { return nil }
      return try await node(id)
    }
  }

  /// A retired disk is found by its id only.
  fileprivate func find(
    _ reference: ClusterReference<DiskKind>, of node: NodeID
  ) async throws(DatabaseError) -> ClusterDisk? {
    switch reference {
    case .id(let id):
      guard let disk = try await disk(id), disk.node == node else { return nil }
      return disk
    case .name(let name): return try await disks(of: node).first { $0.name == name }
    }
  }
}

/// A source of cluster queries: the read models beside a running node, or the domain that this process has opened.
protocol ClusterSource {
  func query<Output: Sendable>(
    _ body: @escaping @Sendable (ClusterQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output
}

extension ReadOnlyModel: ClusterSource {
  func query<Output: Sendable>(
    _ body: @escaping @Sendable (ClusterQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    try await read { tables throws(DatabaseError) in try await body(ClusterQueries(tables)) }
  }
}

extension DomainService: ClusterSource where Decider == ClusterDomain {
  func query<Output: Sendable>(
    _ body: @escaping @Sendable (ClusterQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    try await read { tables throws(DatabaseError) in try await body(ClusterQueries(tables)) }
  }
}

extension ClusterSource {
  /// Finds a node by its name or id, or throws.
  func node(_ text: String) async throws -> ClusterNode {
    let reference = ClusterReference<NodeKind>(text)
    let node = try await query { queries throws(DatabaseError) in try await queries.find(reference) }
    if let node { return node }
    try await requireCluster()
    throw CommandFailure(
      .data, "there is no node \(TerminalText.sanitized(text))",
      hint: "`varve cluster node list` lists the nodes")
  }

  /// Finds a disk of a node by its name or id, or throws.
  func disk(_ text: String, of node: ClusterNode) async throws -> ClusterDisk {
    let reference = ClusterReference<DiskKind>(text)
    let disk = try await query { queries throws(DatabaseError) in
      try await queries.find(reference, of: node.id)
    }
    guard let disk else {
      throw CommandFailure(
        .data, "node \(node.name) has no disk \(TerminalText.sanitized(text))",
        hint: "`varve cluster disk list \(node.name)` lists its disks")
    }
    return disk
  }

  func requireCluster() async throws {
    let summary = try await query { queries throws(DatabaseError) in try await queries.summary() }
    if summary == nil { throw ClusterError.noCluster }
  }
}
