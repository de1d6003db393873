import AdminGateway
import CommandLine
import Core
import Disk
import EventLog
import Features
import Node
import Observability
import Operations
import Runtime

/// The admin API on the metrics port of a volume server: the operations of its map, for those who have its one token.
final class VolumeMapAPI: Sendable {
  private static let tokenBytes = 16...4096

  private let tokenFile: FilePath
  private let access = LogAccess()
  private let logger: Logger
  /// Stands in while the map is not open. It is never opened itself, so it responds that the server is starting.
  private let closed: APIResponder
  private let open = LockedValue<APIResponder?>(nil)

  init(tokenFile: FilePath, _ context: NodeContext) throws {
    self.tokenFile = tokenFile
    logger = context.logger("admin")
    let node = OperatedNode(NodeConfiguration(), on: context.loops.next())
    closed = APIResponder(
      ofMapIn: node, AdminAPI(for: node, logger: logger), Self.authentication(by: access), logger)
    try loadToken()
  }

  private static func authentication(by access: LogAccess) -> APIResponder.Authentication {
    .tokens(source: "the volume server takes the one from its -adminTokenFile") {
      access.onAdminPort.rights(ofToken: $0)
    }
  }

  var responder: APIResponder { open.withLock { $0 } ?? closed }

  func serve(_ api: AdminAPI, of node: OperatedNode) {
    open.withLock { $0 = APIResponder(ofMapIn: node, api, Self.authentication(by: access), logger) }
  }

  func suspend() { open.withLock { $0 = nil } }

  /// After an error the previous token stays valid.
  func loadToken() throws {
    let token = try Self.token(in: tokenFile, of: "-adminTokenFile")
    access.principals.replace(.configuration, with: [Principal(.manage, name: "admin", token: token)])
  }

  /// Reads the file that a flag names.
  static func token(in file: FilePath, of flag: String) throws -> String {
    let content: ByteBuffer
    do {
      content = try LocalFileSystem().contents(of: file, bytesMaximum: tokenBytes.upperBound + 2)
    } catch {
      throw CommandFailure(.configuration, "\(flag): \(error)")
    }
    let lines = String(validating: content)?.split(whereSeparator: \.isNewline) ?? []
    guard lines.count == 1, tokenBytes.contains(lines[0].utf8.count) else {
      throw CommandFailure(
        .configuration,
        "\(flag): \(file) must have one line of \(tokenBytes.lowerBound) to \(tokenBytes.upperBound) bytes",
        hint: "`openssl rand -hex 32` generates a token")
    }
    return String(lines[0])
  }
}

extension APIResponder {
  convenience init(
    ofMapIn node: OperatedNode, _ api: AdminAPI, _ authentication: Authentication, _ logger: Logger
  ) {
    self.init(api, authentication, time: SystemTime(), logger: logger) {
      (VolumeOperations.all + [NodeOperations.audit, NodeOperations.showJob, NodeOperations.stopJob]).map {
        $0.bound(to: node)
      }
    }
  }
}
