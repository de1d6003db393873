import AdminGateway
import CommandLine
import Configuration
import Core
import Crypto
import Disk
import EventLog
import Features
import FilesProtocol
import GRPC
import HTTP
import Namespace
import Node
import Observability
import Operations
import Runtime
import TLS

/// The options that name a user of the files' gRPC API.
struct FileUserOptions: ArgumentGroup {
  var name: String?
  var keyFile: String?

  var user: String { name ?? FileIdentities.localUser }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option(
      "user", \.name, .string(bytes: 1...255), "User at files.listen; default: \(FileIdentities.localUser).")
    arguments.option(
      "key-file", \.keyFile, .path,
      "File with the user's key; default: USER.psk in the data directory's identities.")
  }

  /// Reads the user's key.
  func key(_ node: NodeConfiguration) throws -> SecretBytes {
    try key(in: node.files.identities, data: FilePath(node.data))
  }

  fileprivate func key(in identities: String?, data: FilePath) throws -> SecretBytes {
    let directory = identities.map { FilePath($0) } ?? FileIdentities.directory(data: data)
    let path = keyFile.map { FilePath($0) } ?? FileIdentities.file(of: user, in: directory)
    let content: ByteBuffer
    do {
      content = try LocalFileSystem().contents(of: path, bytesMaximum: FileUser.Limit.fileBytes)
    } catch {
      throw CommandFailure(
        error.isNotFound ? .unavailable : .permission, "the key of \(user) cannot be read: \(error)",
        hint: "name a file with the user's key with --key-file")
    }
    do { return try FileUser(name: user, parsing: content).key } catch {
      throw CommandFailure(.data, "\(path) is not a key file: \(error)")
    }
  }
}

/// The options of the commands that store, read, list and delete files.
///
/// The contents and names of files go through the gRPC API at `files.listen`, where they have the owner of a key, unless the command
/// has the URL of an admin port.
struct FilesOptions: ArgumentGroup {
  typealias Client = Wormfs_WormFSServiceClient

  var node = NodeOptions()
  var identity = FileUserOptions()
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.node)
    arguments.group(\.identity)
    arguments.flag("json", \.isJSON, "Print JSON, one object per line.")
    arguments.rule("--user and --key-file are for --node HOST:PORT, not for a URL") {
      !$0.node.hasURL || $0.identity.name == nil && $0.identity.keyFile == nil
    }
  }

  /// Runs `body` with the way to the contents of files.
  func transfer<Result: Sendable>(
    _ console: Console, about subject: String? = nil, _ body: (FileTransfer) async throws -> Result
  ) async throws -> Result {
    if node.hasURL { return try await node.with(console) { try await body(.operations($0)) } }
    return try await connect(console, about: subject) { try await body(.grpc($0)) }
  }

  /// Connects to the gRPC API, runs `body`, and closes the connection. Without a running node it opens the file system itself.
  ///
  /// - Parameter subject: the file that errors are about.
  func connect<Result: Sendable>(
    _ console: Console, about subject: String? = nil, _ body: (Client) async throws -> Result
  ) async throws -> Result {
    if let text = node.url {
      guard let address = try? HostPort(parsing: text) else {
        throw CommandFailure(
          .usage, "--node \(Quoting.quoted(text)) is neither a URL nor the HOST:PORT of files.listen",
          hint: "for example --node https://lake.example:7070")
      }
      return try await call(address, try identity.key(node.configuration.load(console).value), subject, body)
    }
    let (endpoint, data) = try await node.with(console) { session in
      let endpoint = try await session.callIfRunning(FilesOperations.endpoint, Nothing())
      return (endpoint, endpoint == nil ? nil : try session.dataPath())
    }
    if let endpoint, let data {
      let key = try identity.key(in: endpoint.identities, data: data)
      return try await call(try HostPort(parsing: endpoint.address), key, subject, body)
    }
    var own = try node.configuration.load(console).value
    try own.files.requireEnabled()
    own.files.addresses = [.tcp(HostPort(host: "127.0.0.1", port: 0))]
    return try await Features.with(own) { [own] features in
      let port = try await features.running(FilesAPIFeature.self).first?.port ?? 0
      return try await call(HostPort(host: "127.0.0.1", port: port), try identity.key(own), subject, body)
    }
  }

  private func call<Result: Sendable>(
    _ node: HostPort, _ key: SecretBytes, _ subject: String?, _ body: (Client) async throws -> Result
  ) async throws -> Result {
    var tls = TLSClientConfiguration(trust: .preSharedKeyOnly)
    tls.preSharedKey = try TLSPreSharedKey(identity: identity.user, key: key)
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
        guard let status = error as? GRPCStatus else { throw error }
        throw CommandFailure(
          status, about: subject, unavailableHint: "is a node running at \(node)? See files.listen")
      }
    }
  }
}
