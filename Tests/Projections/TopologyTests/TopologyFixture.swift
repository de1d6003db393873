import Core
import Database
import DomainTestKit
import EventLog
import Projections
import Runtime
import Topology

typealias ClusterService = DomainService<TopologyDomain>
typealias TopologyFixture = DomainFixture<TopologyDomain>

extension TopologyFixture {
  convenience init(_ kind: StoreKind = .sqlite, time: any TimeSource = SystemTime()) throws {
    try self.init(try TopologyDomain(), kind, time: time)
  }

  /// Opens the fixture, runs `body`, and closes it.
  @discardableResult
  func withCluster<Result>(_ body: (ClusterService, EventLog) async throws -> Result) async throws -> Result {
    try await withDomain(body)
  }
}

extension ClusterService {
  /// Runs queries on the tables.
  func view<Output: Sendable>(
    _ body: @escaping @Sendable (TopologyQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    try await read { tables throws(DatabaseError) in try await body(TopologyQueries(tables)) }
  }

  /// The error with which the domain refuses a command.
  func refusal(of command: TopologyCommand) async throws -> TopologyError? {
    do throws(CommandError<TopologyError>) {
      try await submit(command)
      return nil
    } catch .refused(let refusal) {
      return refusal
    }
  }

  /// Creates the cluster `lake` with the standard policy.
  func createLake() async throws { try await submit(.create(name: "lake", policy: .standard)) }
}

extension NodeID {
  /// The node with a number.
  static func test(_ number: UInt64) -> NodeID { NodeID(.init(high: 0xa, low: number)) }
}

extension DiskID {
  /// The disk with a number.
  static func test(_ number: UInt64) -> DiskID { DiskID(.init(high: 0xd, low: number)) }
}

extension TopologyCommand {
  /// Adds the node with a number, named `n` and the number.
  static func joinNode(_ number: UInt64) -> TopologyCommand { .join(.test(number), name: "n\(number)") }
}
