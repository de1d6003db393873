public import Core
import Crypto
public import EventLog
public import FileInterface
import FilesProtocol
import GRPC
import HTTP
public import HTTPServer
import Namespace
public import Observability
public import Runtime
import TLS

/// The gRPC server of the file system: clients authenticate with pre-shared keys over TLS 1.3.
public final class FilesServer: Service {
  public struct Configuration: Sendable {
    /// Addresses to listen on.
    public var addresses: [SocketAddress]
    public var service = FilesRPCService.Configuration()
    /// Concurrent calls of a connection, of which those that wait for locks are many.
    public var callsMaximum = 1024
    /// Opens the server. In a cluster it first takes the port from the relay, and passes the relay's server.
    public var openPort: @Sendable (_ open: (SocketServer?) throws -> HTTPServer) async throws -> HTTPServer =
      { try $0(nil) }

    public init(addresses: [SocketAddress]) { self.addresses = addresses }
  }

  private struct Running {
    let server: HTTPServer
    let service: FilesRPCService
  }

  public let name = "files-api"
  private let configuration: Configuration
  private let principals: PrincipalTable
  private let group: EventLoopGroup
  private let time: any TimeSource
  private let metrics: MetricRegistry
  private let logger: Logger
  private let administration: any FileAdministration
  private let files: @Sendable (UUID) -> any FileOperations
  private let health = GRPCHealth(.notServing)
  private let running = LockedValue<Running?>(nil)

  /// - Parameter files: see `FilesRPCService`.
  public init(
    _ configuration: Configuration, principals: PrincipalTable, on group: EventLoopGroup,
    administration: any FileAdministration,
    time: any TimeSource = SystemTime(), metrics: MetricRegistry, logger: Logger,
    files: @escaping @Sendable (_ client: UUID) -> any FileOperations
  ) {
    self.configuration = configuration
    self.principals = principals
    self.group = group
    self.administration = administration
    self.time = time
    self.metrics = metrics
    self.logger = logger
    self.files = files
  }

  /// The addresses on which it listens; empty before the start.
  public var addresses: [SocketAddress] { running.withLock { $0?.server.addresses ?? [] } }

  public func start() async throws {
    // The node has crashed during these.
    for inode in try await administration.uploads() {
      try await administration.discard(inode)
      logger.info("unfinished upload removed", ["inode": .describing(inode)])
    }
    let service = FilesRPCService(
      configuration.service, principals: principals, administration: administration, time: time,
      logger: logger, files: files)
    let http = try configuration.http(name: name, principals: principals, time: time, logger: logger)
    let router = try router(service)
    let server = try await configuration.openPort { predecessor in
      var http = http
      http.predecessor = predecessor
      return try HTTPServer(http, on: group, time: time, metrics: metrics, logger: logger, handler: router)
    }
    running.withLock { $0 = Running(server: server, service: service) }
    health.set(.serving)
    for address in server.addresses {
      logger.info("listening", ["address": .describing(address)])
    }
  }

  private func router(_ service: FilesRPCService) throws -> GRPCRouter {
    let described = [service.service, health.service]
    let services = described + (try GRPCReflection(of: described)).services
    var router = GRPCRouter.Configuration(name: name)
    // All clients have logged in, and each may be sending many parts of content at once.
    router.limits.unfinishedRequestBytesMaximum = 1024 * FilesRPCService.partBytes
    return GRPCRouter(services, router, metrics: metrics, logger: logger)
  }

  /// Waits for calls in flight, then closes the files of all clients.
  public func stop(deadline: MonotonicInstant) async {
    health.shutDown()
    guard let running = running.withLock({ $0.take() }) else { return }
    running.service.sessions.beginDraining()
    let aborted = await running.server.drain(within: deadline.since(time.monotonic) * 8 / 10)
    if aborted > 0 { logger.warning("connections cut at the deadline", ["count": .int(aborted)]) }
    await running.service.close()
  }
}

extension PrincipalTable {
  /// Returns nil if the user of a connection has been removed, or has got another key.
  func user(of security: TLSInfo) -> FileUser? {
    guard let name = security.preSharedKeyIdentity, let user = user(name) else { return nil }
    return user.key.withUnsafeBytes { SHA256.hash($0) } == security.preSharedKeyDigest ? user : nil
  }

  func tls(offering protocols: [String], time: any TimeSource, logger: Logger) throws -> TLSServerContext {
    var tls = TLSServerConfiguration()
    tls.applicationProtocols = protocols
    tls.minimumVersion = .v1_3
    tls.resumesSessions = false
    let refusals = LogThrottle(every: .seconds(1), time: time)
    tls.preSharedKeys = { name in
      let key = self.user(name)?.key
      if key == nil {
        refusals.log("unknown user refused", ["user": .string(String(name.prefix(255)))], to: logger)
      }
      return key
    }
    return try TLSServerContext(tls, time: time)
  }
}

extension FilesServer.Configuration {
  func http(name: String, principals: PrincipalTable, time: any TimeSource, logger: Logger) throws
    -> HTTPServer.Configuration
  {
    var http = HTTPServer.Configuration(name: name, addresses: addresses)
    var protocols = ["h2"]
    if let content = service.content {
      protocols.append(ContentProtocol.name)
      http.otherProtocol = (name: ContentProtocol.name, serve: { await content.serve($0) })
    }
    http.tls = try principals.tls(offering: protocols, time: time, logger: logger)
    let connections = UserConnections(principals, logger: logger)
    http.onHTTP2Connection = { connections.track($0) }
    // Open files may belong to a connection.
    http.requestsPerConnectionMaximum = .max
    var limits = HTTP2Limits()
    limits.concurrentStreamsMaximum = callsMaximum
    // Several parts of content may be on their way.
    limits.streamWindowBytes = 2 * FilesRPCService.partBytes
    limits.connectionWindowBytes = 16 * FilesRPCService.partBytes
    http.http2 = limits
    return http
  }
}

/// Ends the connections of a user when it is removed or gets another key.
private final class UserConnections: Sendable {
  private let principals: PrincipalTable
  private let logger: Logger
  private let connections = LockedValue<[ObjectIdentifier: HTTPServerConnection]>([:])

  init(_ principals: PrincipalTable, logger: Logger) {
    self.principals = principals
    self.logger = logger
    principals.observe { [weak self] _ in
      guard let self else { return }
      for connection in connections.withLock({ Array($0.values) }) { check(connection) }
    }
  }

  func track(_ connection: HTTPServerConnection) {
    let id = ObjectIdentifier(connection)
    connections.withLock { $0[id] = connection }
    connection.onClose { [weak self] in self?.connections.withLock { $0[id] = nil } }
    // The user may have been removed during the handshake.
    check(connection)
  }

  private func check(_ connection: HTTPServerConnection) {
    guard let security = connection.security, let name = security.preSharedKeyIdentity else { return }
    if principals.user(of: security) != nil { return }
    logger.info("closing connection of a removed user", ["user": .string(name)])
    connection.abort()
  }
}
