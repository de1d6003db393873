import AccessService
import ClusterCalls
import CommandLine
import Core
import EventLog
import Features
import FileInterface
import FileService
import FilesGateway
import FilesHTTP
import FilesOnCluster
import FilesProtocol
import HTTP
import HTTPServer
import Namespace
import NodeTables
import Observability
import Projections
import RelayGateway
import Runtime

/// The file system over HTTP and WebDAV.
struct FilesHTTPFeature: NodeFeature {
  static let name = "files-http"
  static let listener: ListenerStatus? = ListenerStatus("webdav")
  /// At a stop, the file system needs the rest of the time to store what was written.
  private static let drainShare = 0.45

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.files.http.addresses.isEmpty ? "files.http.listen" : nil
  }

  private let configuration: FilesConfiguration
  private let http: HTTPServer.Configuration

  init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    guard node.offersFiles else {
      throw CommandFailure(
        .configuration, "files.http.listen is set, but the node has no file system: set files.disks")
    }
    configuration = node.files
    http = try context.server(
      of: .webdav, in: node, reportsHealth: true, relayedAs: Self.listener)
  }

  func start(_ scope: FeatureScope) async throws -> FilesHTTPHandler {
    let service = try await scope.need(FilesFeature.self).service
    let principals = try await scope.need(AccessFeature.self).rules.principals
    let client = service.connect(as: PathLocks.gateway)
    scope.onStop { _ in await client.disconnect() }
    var settings = configuration.uploads
    if scope.features.isInCluster { settings.content = try await scope.need(HolderFeature.self).content.node }
    let handler = FilesHTTPHandler(
      settings, files: client, time: scope.time, logger: scope.logger
    ) {
      principals.user($0)
    }
    scope.every(FilesConfiguration.uploadExpiryInterval, "upload-expiry", after: .zero) {
      await handler.removeExpiredUploads()
    }
    if let relay = scope.features.started(RelayFeature.self) ?? nil {
      try relay.serveRequests(of: http, with: handler, scope)
    } else {
      try await scope.listen(http, as: Self.listener, share: Self.drainShare, handler: handler)
    }
    return handler
  }
}

/// The port of `FilesHTTPFeature` in a cluster. A node takes the port over from its relay once it has the tables of the files.
struct FilesPortFeature: NodeFeature {
  static let name = "files-port"
  static let roles: Set<NodeRole> = [.member]

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    FilesHTTPFeature.keyToEnable(in: configuration)
  }

  /// The part of the time for a stop that uploads and downloads get.
  private static let drainShare = 0.6

  private let calls: FollowerReads.Calls

  init(_ node: NodeConfiguration, _ context: NodeContext) { calls = PeerMethod("files-state", context.calls) }

  func start(_ scope: FeatureScope) async throws {
    let port = scope.context.provided(RelayedPort.self).first { $0.server.name == ClientPort.webdav.section }
    guard let port, let relay = try await scope.need(RelayFeature.self) else {
      preconditionFailure("a member of a cluster has a relay with this port")
    }
    let principals = try await scope.need(AccessFeature.self).rules.principals
    let holder = try await scope.need(HolderFeature.self)
    let namespace = try await scope.open(try NamespaceDomain(time: scope.time))
    let reads = try await FollowerReads(
      calls, namespace, holder.reads, log: try await scope.need(LogFeature.self),
      service: scope.features.reference(to: FilesFeature.self) { $0.service },
      identity: { principals.user($0)?.identity }, scope)
    let handler = ClusterFilesHandler(
      deposits: holder.content.node.deposits, time: scope.time, users: { principals.user($0) },
      leading: scope.features.reference(to: FilesHTTPFeature.self) { $0 }.started,
      files: { await reads.begin(for: $0.name, identity: $0.identity, unlessLocked: $1) },
      forward: { exchange throws(HTTPError) in try await relay.forward(&exchange, of: port.server.name) },
      sender: { relay.sender(for: $0, of: port.server.name) })
    try await scope.listen(port.server, as: port.listener, share: Self.drainShare, handler: handler)
    // The connections of this port end with the process, so a leader goes on until their transfers are done.
    scope.provide(HandoverStep { await relay.drain(port.server.name, within: $0 * Self.drainShare) })
  }
}

extension FilesConfiguration {
  /// The time for which an interrupted upload can be resumed.
  private static let uploadsKept = Duration.seconds(86_400)
  static let uploadExpiryInterval = Duration.seconds(600)

  var uploads: FilesHTTPHandler.Configuration {
    FilesHTTPHandler.Configuration(fileBytesMaximum: UInt64(fileBytesMaximum), uploadsKept: Self.uploadsKept)
  }
}
