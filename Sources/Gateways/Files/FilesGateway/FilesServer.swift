public import Core
public import Disk
public import FileInterface
import FilesProtocol
import GRPC
import HTTP
import HTTPServer
import Namespace
public import Observability
public import Runtime
import TLS

/// The gRPC server of the file system: clients authenticate with pre-shared keys over TLS 1.3.
public final class FilesServer: Service {
  public struct Configuration: Sendable {
    /// Addresses to listen on.
    public var addresses: [SocketAddress]
    /// The directory with a file `<user>.psk` for each user.
    public var identities: FilePath
    public var service = FilesRPCService.Configuration()
    /// The interval at which the directory is checked for changes.
    public var reloadInterval = Duration.seconds(2)
    /// Concurrent calls of a connection, of which those that wait for locks are many.
    public var callsMaximum = 1024

    public init(addresses: [SocketAddress], identities: FilePath) {
      self.addresses = addresses
      self.identities = identities
    }
  }

  private struct Running {
    let server: HTTPServer
    let service: FilesRPCService
    let reloading: Task<Void, Never>
  }

  public let name = "files-api"
  private let configuration: Configuration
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
    _ configuration: Configuration, on group: EventLoopGroup, administration: any FileAdministration,
    time: any TimeSource = SystemTime(), metrics: MetricRegistry, logger: Logger,
    files: @escaping @Sendable (_ client: UUID) -> any FileOperations
  ) {
    self.configuration = configuration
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
    let (path, time, logger) = (configuration.identities, time, logger)
    let identities = try await group.pool.perform(refusal: { FileError.notRun(.list, path: path, $0) }) {
      () throws(FileError) in
      try IdentityDirectory(path, time: time, logger: logger)
    }
    // The node has crashed during these.
    for inode in try await administration.uploads() {
      try await administration.discard(inode)
      logger.info("unfinished upload removed", ["inode": .describing(inode)])
    }
    let service = FilesRPCService(
      configuration.service, identities: identities, administration: administration, time: time,
      logger: logger, files: files)
    let server = try HTTPServer(
      try http(identities), on: group, time: time, metrics: metrics, logger: logger,
      handler: try router(service))
    let interval = configuration.reloadInterval
    let reloading = group.next().spawn { await Self.reload(identities, every: interval, logger) }
    running.withLock { $0 = Running(server: server, service: service, reloading: reloading) }
    health.set(.serving)
    for address in server.addresses {
      logger.info("listening", ["address": .describing(address), "users": .int(identities.count)])
    }
  }

  private func http(_ identities: IdentityDirectory) throws -> HTTPServer.Configuration {
    var tls = TLSServerConfiguration()
    tls.applicationProtocols = ["h2"]
    tls.minimumVersion = .v1_3
    tls.resumesSessions = false
    let refusals = LogThrottle(every: .seconds(1), time: time)
    tls.preSharedKeys = { [logger] name in
      let key = identities.key(of: name)
      if key == nil {
        refusals.log("unknown user refused", ["user": .string(String(name.prefix(255)))], to: logger)
      }
      return key
    }
    var http = HTTPServer.Configuration(name: name, addresses: configuration.addresses)
    http.tls = try TLSServerContext(tls, time: time)
    http.onHTTP2Connection = { identities.track($0) }
    // Open files may belong to a connection.
    http.requestsPerConnectionMaximum = .max
    var limits = HTTP2Limits()
    limits.concurrentStreamsMaximum = configuration.callsMaximum
    // Several parts of content may be on their way.
    limits.streamWindowBytes = 2 * FilesRPCService.partBytes
    limits.connectionWindowBytes = 16 * FilesRPCService.partBytes
    http.http2 = limits
    return http
  }

  private func router(_ service: FilesRPCService) throws -> GRPCRouter {
    let described = [service.service, health.service]
    let services = described + (try GRPCReflection(of: described)).services
    var router = GRPCRouter.Configuration(name: name)
    // All clients have logged in, and each may be sending many parts of content at once.
    router.limits.unfinishedRequestBytesMaximum = 1024 * FilesRPCService.partBytes
    return GRPCRouter(services, router, metrics: metrics, logger: logger)
  }

  private static func reload(_ identities: IdentityDirectory, every interval: Duration, _ logger: Logger)
    async
  {
    guard let loop = EventLoop.current else { preconditionFailure("the task runs on an event loop") }
    while true {
      do throws(CancellationError) { try await loop.sleep(for: interval) } catch { return }
      do throws(FileError) {
        try await loop.pool.perform(refusal: { .notRun(.list, path: identities.path, $0) }) {
          () throws(FileError) in
          try identities.reload()
        }
      } catch {
        logger.error(
          "reading identities failed", ["path": .describing(identities.path), "cause": .error(error)])
      }
    }
  }

  /// Waits for calls in flight, then closes the files of all clients.
  public func stop(deadline: MonotonicInstant) async {
    health.shutDown()
    guard let running = running.withLock({ $0.take() }) else { return }
    running.reloading.cancel()
    running.service.sessions.beginDraining()
    let aborted = await running.server.drain(within: deadline.since(time.monotonic) * 8 / 10)
    if aborted > 0 { logger.warning("connections cut at the deadline", ["count": .int(aborted)]) }
    await running.service.close()
  }
}
