package import Core
package import Crypto
import Features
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
      // Several reads are then under way, which hides their round trips.
      options.readAheadBytes = 4 << 20
    }
  }

  private let features: Features

  package init(_ configuration: Configuration, logging: LoggingConfiguration) throws {
    var logging = logging
    // The file in the configuration is that of a node.
    logging.file = nil
    let context = try NodeContext(logging: logging, loops: EventLoopGroup.Configuration())
    features = try Features([RemoteMountFeature(configuration: configuration)], in: context)
  }

  /// Runs until SIGTERM, or until the directory is unmounted, and exits the process.
  package func run() throws -> Never {
    try features.context.serviceGroup(features.services, acceptsClients: false).runAndExit()
  }
}

private struct RemoteMountFeature: Feature {
  static let name = "mount"
  let configuration: MountNode.Configuration

  func start(_ scope: FeatureScope) async throws {
    var client = RemoteFileSystem.Configuration(
      nodes: configuration.nodes, user: configuration.user, key: configuration.key)
    client.combinesCalls = configuration.options.usesCache
    if configuration.isHard { client.outageTimeout = nil }
    let remote = try RemoteFileSystem(client, on: scope.loops, logger: scope.logger)
    scope.onStop { _ in await remote.close() }
    // Errors should appear before the directory is mounted.
    _ = try await remote.statistics()
    let mount = try await Mount(
      at: configuration.directory, of: remote, options: configuration.options, on: scope.loops,
      logger: scope.logger)
    scope.onStop { _ in await mount.unmount() }
    scope.run {
      await mount.ended
      // After umount(8) the process ends as after a signal.
      if !scope.isStopping { kill(getpid(), SIGTERM) }
    }
    if configuration.detaches {
      // Not earlier: the kernel would hold up another process group that enters an automount point.
      setsid()
      if write(STDOUT_FILENO, "ready\n", 6) < 0 {
        scope.logger.warning("the caller has not waited for the mount")
      }
    }
  }
}
