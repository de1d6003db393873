import CommandLine
import Configuration
import Core
import Crypto
import Disk
import FilesProtocol
import GRPC
import HTTP
import Log
import Namespace
import Node
import Observability
import Runtime
import TLS

/// The options of all commands of the file system.
struct FilesOptions: ArgumentGroup {
  var configuration = ConfigurationOptions()
  var node: HostPort?
  var user = FileIdentities.localUser
  var keyFile: String?
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.configuration)
    arguments.option(
      "node", \.node, .hostPort, "Node whose files to use; default: that of the data directory.")
    arguments.option("user", \.user, .string(bytes: 1...255), "User of the API.")
    arguments.option(
      "key-file", \.keyFile, .path,
      "File with the user's key; default: USER.psk in the data directory's identities.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per line.")
  }

  /// Connects to the API, runs `body`, and closes the connection.
  func connect<Result: Sendable>(
    _ console: Console, _ body: (Wormfs_WormFSServiceClient) async throws -> Result
  ) async throws -> Result {
    var node = try configuration.load(console).value
    if let address = self.node { return try await call(address, try key(node), body) }
    if try hasRunningNode(node) {
      guard case .tcp(let address)? = node.files.addresses.first else {
        throw CommandFailure(
          .configuration, "the node has no API", hint: "set files.listen, or name a node with --node")
      }
      return try await call(address, try key(node), body)
    }
    if !node.files.isEnabled {
      throw CommandFailure(
        .configuration, "there is no file system", hint: "set files.disks, or name a node with --node")
    }
    node.files.addresses = [.tcp(HostPort(host: "127.0.0.1", port: 0))]
    let configuration = node
    return try await Features.with(configuration) { features in
      let port = try await features.running(FilesAPIFeature.self).first?.port ?? 0
      return try await call(HostPort(host: "127.0.0.1", port: port), try key(configuration), body)
    }
  }

  private func hasRunningNode(_ node: NodeConfiguration) throws -> Bool {
    let directories = LogDirectories(anyEngineIn: FilePath(node.data))
    return try LocalFileSystem().exists(directories.log) && directories.openForReading().holder() != nil
  }

  /// Reads the user's key.
  func key(_ node: NodeConfiguration) throws -> SecretBytes {
    let identities =
      node.files.identities.map { FilePath($0) } ?? FileIdentities.directory(data: FilePath(node.data))
    let path = keyFile.map { FilePath($0) } ?? FileIdentities.file(of: user, in: identities)
    let content: ByteBuffer
    do throws(FileError) {
      content = try LocalFileSystem().contents(of: path, bytesMaximum: FileUser.Limit.fileBytes)
    } catch {
      throw CommandFailure(
        error.isNotFound ? .unavailable : .permission, "the key of \(user) cannot be read: \(error)",
        hint: "name a file with the user's key with --key-file")
    }
    do throws(FileUser.ParsingError) { return try FileUser(name: user, parsing: content).key } catch {
      throw CommandFailure(.data, "\(path) is no key file: \(error)")
    }
  }

  private func call<Result: Sendable>(
    _ node: HostPort, _ key: SecretBytes, _ body: (Wormfs_WormFSServiceClient) async throws -> Result
  ) async throws -> Result {
    var tls = TLSClientConfiguration(trust: .preSharedKeyOnly)
    tls.preSharedKey = try TLSPreSharedKey(identity: user, key: key)
    tls.minimumVersion = .v1_3
    tls.resumesSessions = false
    let context = try TLSClientContext(tls)
    return try await TemporaryEventLoop.with { loop in
      var configuration = GRPCChannel.Configuration(host: node.host, port: node.port)
      configuration.tls = context
      configuration.http2.streamWindowBytes = 4 << 20
      configuration.http2.connectionWindowBytes = 16 << 20
      let channel = GRPCChannel(configuration, on: loop, logger: .disabled)
      do {
        let result = try await body(Wormfs_WormFSServiceClient(channel))
        await channel.close(within: .zero)
        return result
      } catch {
        await channel.close(within: .zero)
        if let status = error as? GRPCStatus { throw CommandFailure(status, node) }
        throw error
      }
    }
  }
}

extension GRPCStatus {
  /// EFBIG, which shares its code with errors that pass, such as a full disk.
  var isFileTooBig: Bool { message == FileOperationError(.fileTooBig).status.message }
}

extension CommandFailure {
  /// The failure of a call to the API.
  init(_ status: GRPCStatus, _ node: HostPort) {
    let code: ExitCode =
      switch status.code {
      case .notFound, .alreadyExists, .invalidArgument, .failedPrecondition, .outOfRange: .data
      case .permissionDenied, .unauthenticated: .permission
      case .unavailable, .deadlineExceeded: .unavailable
      case .aborted, .resourceExhausted: status.isFileTooBig ? .data : .temporary
      default: .inputOutput
      }
    let hint = code == .unavailable ? "is a node running at \(node)? See files.listen" : nil
    self.init(code, status.message.isEmpty ? "\(status)" : status.message, hint: hint)
  }
}
