import AccessService
import CommandLine
import Core
import Disk
import EventLog
package import Features
import FileInterface
import FileService
import FilesGateway
import FilesOnCluster
import HTTPServer
import LogReplication
import Mount
import Namespace
import Observability
import RelayGateway
package import Runtime

/// The gRPC API of the file system, for mounts on other machines and for commands.
package struct FilesAPIFeature: NodeFeature {
  package static let name = "files-api"
  package static let listener: ListenerStatus? = ListenerStatus("files-api", path: nil)

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    // The disk that a cluster has only for blobs opens no port.
    !configuration.offersFiles
      ? "files.disks" : configuration.files.addresses.isEmpty ? "files.listen" : nil
  }

  private let configuration: FilesConfiguration
  private let addresses: [SocketAddress]

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = node.files
    addresses = try configuration.addresses.map { try SocketAddress(resolving: $0, key: "files.listen") }
    let server = HTTPServer.Configuration(name: Self.name, addresses: addresses)
    context.provide(
      RelayedPort(listener: ListenerStatus(Self.name, path: nil).at([], isEncrypted: true), server: server))
  }

  /// Returns the addresses on which it listens.
  package func start(_ scope: FeatureScope) async throws -> [SocketAddress] {
    let files = try await scope.need(FilesFeature.self)
    let principals = try await scope.need(AccessFeature.self).rules.principals
    var settings = FilesServer.Configuration(addresses: addresses)
    settings.service = configuration.api
    settings.service.lifetime = configuration.lease
    if let relay = scope.features.started(RelayFeature.self) ?? nil {
      // A cluster loses changes only in the recovery from a disaster.
      settings.service.bootID = "\(relay.network.replicator.status.leadership.generation)"
      settings.service.content = try await scope.need(HolderFeature.self).content
      settings.openPort = { try await relay.handOver(Self.name, to: $0) }
    } else {
      settings.service.bootID = try Self.bootID()
    }
    let server = FilesServer(
      settings, principals: principals, on: scope.loops, administration: files.administrator,
      time: scope.time,
      metrics: scope.metrics,
      logger: scope.logger
    ) { files.service.connect(as: $0) }
    try await scope.start(server)
    scope.provide(server)
    scope.provide(ListenerStatus(Self.name, path: nil).at(server.addresses, isEncrypted: true))
    return server.addresses
  }

  private static func bootID() throws -> String {
    var id = ByteBuffer()
    try LocalFileSystem().open("/proc/sys/kernel/random/boot_id", .read).read(exactly: 36, into: &id, at: 0)
    return id.withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }
}

/// The directories in which the node mounts its own file system.
struct MountsFeature: NodeFeature {
  static let name = "mounts"
  static let loggingModule = "files"
  static let listener: ListenerStatus? = ListenerStatus("files")

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    FilesFeature.keyToEnable(in: configuration) ?? (configuration.files.mounts.isEmpty ? "files.mounts" : nil)
  }

  private let directories: [String]
  private let processes: MountProcesses?

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    directories = configuration.files.mounts
    processes = try MountProcesses(configuration, context)
  }

  func start(_ scope: FeatureScope) async throws {
    var listener = ListenerStatus("files")
    listener.directories = directories
    scope.provide(listener)
    if let processes { return try await processes.start(scope) }
    let service = try await scope.need(FilesFeature.self).service
    for directory in directories {
      let client = service.connect(as: UUID.random())
      let user = Caller.process
      let root = try await client.attributes(of: .root)
      // Nobody else may use the mount of a user other than root.
      if (try? Permissions.check(.changeNames, of: root, for: user)) == nil {
        scope.logger.warning(
          "the user of the node cannot write to the root directory of its mount",
          [
            "directory": .string(directory), "owner": .string("\(root.user):\(root.group)"),
            "hint": .string("`varve files chown \(user.user):\(user.group) /` gives it to this user"),
          ])
      }
      var options = MountOptions()
      options.principal = FileIdentities.localUser
      let mount = try await Mount(
        at: directory, of: client, options: options, on: scope.loops, logger: scope.logger)
      scope.onStop { _ in await mount.unmount() }
    }
  }
}
