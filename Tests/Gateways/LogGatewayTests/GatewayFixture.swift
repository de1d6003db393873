import Disk
import EventLog
import Foundation
import GRPC
import HTTPServer
import LogGateway
import LogProtocol
import Observability
import Runtime
import TestKit
import Testing

/// A log in a temporary directory, served over gRPC.
struct GatewayFixture: Sendable {
  static let tokens: [LogAccess.Permission: String] = [
    .read: "token-for-readers", .append: "token-for-writers", .manage: "token-for-managers",
    .node: "token-for-nodes",
  ]
  /// Allows to manage topics whose names begin with `jobs`.
  static let limitedToken = "token-for-jobs"

  let log: EventLog
  let group: EventLoopGroup
  let port: UInt16

  /// Runs `body` with a served log.
  static func with<Result>(_ body: (GatewayFixture) async throws -> Result) async throws -> Result {
    let folder = try TemporaryFolder()
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 2))
    do {
      let log = try await EventLog.open(
        EventLog.Configuration(path: FilePath(folder.path("log"))), files: LocalFileSystem(), pool: group.pool
      )
      let server = try serve(log, on: group, port: 0)
      let port = try #require(server.address.port)
      let result = try await body(GatewayFixture(log: log, group: group, port: port))
      await server.drain(within: .zero)
      try await log.close()
      await group.shutdown()
      return result
    } catch {
      await group.shutdown()
      throw error
    }
  }

  static func serve(
    _ log: EventLog, on group: EventLoopGroup, port: UInt16, readBytesMaximum: Int = 256 << 20
  ) throws -> HTTPServer {
    var configuration = LogRPCService.Configuration()
    for (permission, token) in tokens {
      configuration.access.grant(permission, to: permission.rawValue, token: token)
    }
    var limited = Principal(.manage, name: "limited", token: limitedToken)
    limited.topics = ["jobs*"]
    configuration.access.add(limited)
    configuration.access.reserved.topics = ["events-of-nodes"]
    configuration.tailInterval = .milliseconds(50)
    let logs = try LoggingPipeline(sink: MemorySink(), levels: try LogLevels(parsing: "debug"))
    configuration.readBytesMaximum = readBytesMaximum
    let router = GRPCRouter(
      [LogRPCService(configuration) { log }.service], GRPCRouter.Configuration(name: "test"),
      metrics: MetricRegistry(), logger: logs.logger("grpc"))
    return try HTTPServer(
      HTTPServer.Configuration(name: "test", address: .ip(.loopbackV4, port: port)), on: group,
      time: SystemTime(), metrics: MetricRegistry(), logger: logs.logger("http"), handler: router)
  }

  /// A channel with the token of a permission, or without a token.
  func channel(_ permission: LogAccess.Permission?, to port: UInt16? = nil) throws -> GRPCChannel {
    try channel(token: permission.flatMap { Self.tokens[$0] }, to: port)
  }

  private func channel(token: String?, to port: UInt16? = nil) throws -> GRPCChannel {
    var configuration = GRPCChannel.Configuration(host: "127.0.0.1", port: port ?? self.port)
    configuration.backoffMaximum = .milliseconds(50)
    if let token { try configuration.metadata.append("authorization", "Bearer \(token)") }
    return GRPCChannel(configuration, on: group.loops[1], logger: .disabled)
  }

  /// Runs `body` with a client of the log.
  func remote<Result>(
    _ permission: LogAccess.Permission? = .manage, _ body: (RemoteLog) async throws -> Result
  ) async throws -> Result {
    try await remote(token: permission.flatMap { Self.tokens[$0] }, body)
  }

  func remote<Result>(
    token: String?, _ body: (RemoteLog) async throws -> Result
  ) async throws -> Result {
    let channel = try channel(token: token)
    let result = try await body(RemoteLog(channel))
    await channel.close(within: .zero)
    return result
  }
}

/// The error that `body` throws.
func thrownError(_ body: () async throws(LogError) -> Void) async -> LogError? {
  do throws(LogError) {
    try await body()
    return nil
  } catch {
    return error
  }
}
