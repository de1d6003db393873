package import Core
package import Crypto
import FilesClient
import Glibc
package import Mount
import Observability
import Runtime

/// A mount of another node's files, as a process of its own.
package struct MountNode: Sendable {
  package struct Configuration: Sendable {
    /// Nodes that have the files, of which the first that responds is used.
    package var nodes: [HostPort]
    package var directory: String
    package var user: String
    package var key: SecretBytes
    package var options = MountOptions()
    /// Waits for a lost node for any time, instead of 30 seconds.
    package var isHard = false
    /// Prints a line when the directory is ready, and leaves the caller's session: for the helper of mount(8).
    package var detaches = false

    package init(nodes: [HostPort], directory: String, user: String, key: SecretBytes) {
      self.nodes = nodes
      self.directory = directory
      self.user = user
      self.key = key
    }
  }

  private let logs: LoggingPipeline
  private let services: [any Service]

  package init(_ configuration: Configuration, logging: LoggingConfiguration) throws {
    logs = try LoggingPipeline(
      sink: DescriptorSink.standardError(), format: logging.format == .json ? .json : .logfmt,
      levels: logging.level)
    try CrashReport.install(logs: logs)
    let group = try EventLoopGroup()
    services = [
      // A mount accepts no connections, so there is nothing to say about their limit.
      EventLoopService(group, metrics: MetricRegistry(), logger: .disabled),
      MountService(configuration, on: group, logger: logs.logger("mount")),
    ]
  }

  /// Runs until SIGTERM, or until the directory is unmounted, and exits the process.
  package func run() throws -> Never {
    try Node(services: services, logs: logs, health: Health()).runAndExit()
  }
}

private final class MountService: Service {
  let name = "mount"
  private let configuration: MountNode.Configuration
  private let group: EventLoopGroup
  private let logger: Logger
  private let running = LockedValue<(remote: RemoteFileSystem, mount: Mount)?>(nil)

  init(_ configuration: MountNode.Configuration, on group: EventLoopGroup, logger: Logger) {
    self.configuration = configuration
    self.group = group
    self.logger = logger
  }

  func start() async throws {
    var client = RemoteFileSystem.Configuration(
      nodes: configuration.nodes, user: configuration.user, key: configuration.key)
    if configuration.isHard { client.outageTimeout = nil }
    let remote = try RemoteFileSystem(client, on: group, logger: logger)
    do {
      // Errors should appear before the directory is mounted.
      _ = try await remote.statistics()
      let mount = try await Mount(
        at: configuration.directory, of: remote, options: configuration.options, on: group, logger: logger)
      running.withLock { $0 = (remote, mount) }
      if configuration.detaches {
        // Not earlier: the kernel would hold up another process group that enters an automount point.
        setsid()
        if write(STDOUT_FILENO, "ready\n", 6) < 0 {
          logger.warning("the caller has not waited for the mount")
        }
      }
    } catch {
      await remote.close()
      throw error
    }
  }

  func run() async throws {
    await running.withLock { $0?.mount }?.ended
    // After umount(8) the process ends as after a signal.
    if running.withLock({ $0 != nil }) && !Task.isCancelled { kill(getpid(), SIGTERM) }
    try await SystemTime().sleep(until: .never)
  }

  func stop(deadline: MonotonicInstant) async {
    guard let running = running.withLock({ $0.take() }) else { return }
    await running.mount.unmount()
    await running.remote.close()
  }
}
