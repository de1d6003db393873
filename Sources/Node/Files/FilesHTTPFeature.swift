import AccessService
import CommandLine
import Core
import FileService
import FilesHTTP
import FilesProtocol
import HTTP
import HTTPServer
import Lifecycle
import Log
import Observability
import Runtime

/// The file system over HTTP and WebDAV.
struct FilesHTTPFeature: NodeFeature {
  static let name = "files-http"
  static let listener: ListenerStatus? = ListenerStatus("webdav")

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.files.http.addresses.isEmpty ? "files.http.listen" : nil
  }

  private let configuration: FilesConfiguration
  private let http: HTTPServer.Configuration

  init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    guard node.files.isEnabled else {
      throw CommandFailure(
        .configuration, "files.http.listen is set, but the node has no file system: set files.disks")
    }
    configuration = node.files
    http = try context.server(
      of: .webdav, in: node, reportsHealth: true, relayedAs: Self.listener)
  }

  func start(_ scope: FeatureScope) async throws {
    let service = try await scope.need(FilesFeature.self).service
    let principals = try await scope.need(AccessFeature.self).rules.principals
    var random = SystemRandomNumberGenerator()
    let client = service.connect(as: UUID(version4: &random))
    scope.onStop { _ in await client.disconnect() }
    let handler = FilesHTTPHandler(
      configuration.uploads, files: client, time: scope.time, logger: scope.logger
    ) {
      principals.user($0)
    }
    scope.every(FilesConfiguration.uploadExpiryInterval, "upload-expiry", after: .zero) {
      await handler.removeExpiredUploads()
    }
    // The file system needs the rest of the time to store what was written.
    try await scope.listen(http, as: Self.listener, share: 0.45, handler: handler)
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
