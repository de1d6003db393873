import Core
package import Disk
import FileService
import FilesGateway
import FilesHTTP
import HTTP
package import HTTPServer
package import Observability
package import Runtime

/// The file system over HTTP and WebDAV. Disabled without an address.
package final class FilesHTTPService: Service {
  private struct Running: Sendable {
    let client: LocalFileOperations
    let server: HTTPService
    let tasks: [Task<Void, Never>]
  }

  private static let identitiesInterval = Duration.seconds(1)
  private static let expiryIntervalMaximum = Duration.seconds(600)

  package let name = "files-http"
  private let configuration: FilesConfiguration
  private let http: HTTPServer.Configuration
  private let data: FilePath
  private let files: FilesNodeService
  private let group: EventLoopGroup
  private let metrics: MetricRegistry
  private let logger: Logger
  private let time: any TimeSource
  private let running = LockedValue<Running?>(nil)

  /// - Parameter files: must have started when this service starts.
  package init(
    _ configuration: FilesConfiguration, _ http: HTTPServer.Configuration, data: FilePath,
    files: FilesNodeService, on group: EventLoopGroup, metrics: MetricRegistry, logger: Logger,
    time: some TimeSource
  ) {
    self.configuration = configuration
    self.http = http
    self.data = data
    self.files = files
    self.group = group
    self.metrics = metrics
    self.logger = logger
    self.time = time
  }

  package func start() async throws {
    guard let service = files.service else { preconditionFailure("the file system must start first") }
    let path = configuration.identities.map { FilePath($0) } ?? FileIdentities.directory(data: data)
    try FileIdentities.createLocal(in: path)
    let identities = try IdentityDirectory(path, time: time, logger: logger)
    var random = SystemRandomNumberGenerator()
    let client = service.connect(as: UUID(version4: &random))
    let settings = FilesHTTPHandler.Configuration(
      fileBytesMaximum: UInt64(configuration.fileBytesMaximum), uploadsKept: configuration.uploadsKept)
    let handler = FilesHTTPHandler(settings, files: client, time: time, logger: logger) {
      identities.user($0)
    }
    let server = HTTPService(http, on: group, handler: handler, metrics: metrics, logger: logger, time: time)
    try await server.start()
    let tasks = [
      every(Self.identitiesInterval) { await self.reload(identities) },
      every(min(settings.uploadsKept, Self.expiryIntervalMaximum)) { await handler.removeExpiredUploads() },
    ]
    running.withLock { $0 = Running(client: client, server: server, tasks: tasks) }
  }

  private func every(_ interval: Duration, _ body: @escaping @Sendable () async -> Void) -> Task<Void, Never>
  {
    group.next().spawn { [time] in
      while true {
        await body()
        do throws(CancellationError) { try await time.sleep(for: interval) } catch { return }
      }
    }
  }

  private func reload(_ identities: IdentityDirectory) async {
    do throws(FileError) {
      try await group.pool.perform(refusal: { .notRun(.list, path: identities.path, $0) }) {
        () throws(FileError) in
        try identities.reload()
      }
    } catch {
      if Task.isCancelled { return }
      logger.error(
        "reading identities failed", ["path": .describing(identities.path), "cause": .error(error)])
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    guard let running = running.withLock({ $0.take() }) else { return }
    for task in running.tasks { task.cancel() }
    // The file system needs the rest of the time to store what was written.
    await running.server.stop(deadline: time.monotonic.advanced(by: deadline.since(time.monotonic) / 2))
    for task in running.tasks { await task.value }
    await running.client.disconnect()
  }
}

extension ListenerConfiguration {
  /// The defaults of the file system's HTTP port: without an address it is disabled.
  package static var files: ListenerConfiguration {
    var listener = ListenerConfiguration()
    listener.connections.connectionsMaximum = 1000
    listener.connections.connectionsPerAddressMaximum = 1000
    // The handler applies files.file_size_maximum.
    listener.limits.bodyBytesMaximum = 1 << 40
    return listener
  }
}
