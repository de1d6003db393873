import Core
import Crypto
import Disk
import EventLog
import FileInterface
import FilesClient
import FilesGateway
import FilesTestKit
import Foundation
import GRPC
import Namespace
import Observability
import Runtime
import TLS
import TestKit
import Testing
import Topology

/// A served file system in memory, whose server can be lost and started again.
///
/// `@unchecked Sendable`: the folder never changes.
final class NodeFixture: @unchecked Sendable {
  /// Names with the lines after the key.
  static let users = [
    "admin": "role=admin", "alice": "uid=1\ngid=1", "bob": "uid=2\ngid=2", "guest": "uid=3\nrole=readonly",
  ]

  let group: EventLoopGroup
  /// For clients, so that their threads are not those of the server.
  let clients: EventLoopGroup
  let model: CrashingFileSystem
  let logs = MemorySink()
  private let pipeline: LoggingPipeline
  private let folder: TemporaryFolder
  private let settings: FilesServer.Configuration
  private let principals = PrincipalTable()
  private let server = LockedValue<FilesServer?>(nil)
  /// It is reserved, so that no other server takes it during a restart.
  private let port: UInt16

  var logger: Logger { pipeline.logger("files") }

  private init(_ configure: (inout FilesServer.Configuration) -> Void) throws {
    folder = try TemporaryFolder()
    port = try freePort()
    group = try Self.loops("server")
    clients = try Self.loops("client")
    pipeline = try LoggingPipeline(sink: logs, levels: try LogLevels(parsing: "debug"))
    model = CrashingFileSystem()
    for (name, lines) in Self.users { try Self.write(Self.content(name, lines), name, folder) }
    let identities = IdentityDirectory(
      FilePath(folder.path), into: principals, logger: pipeline.logger("files"))
    try identities.reload()
    var settings = FilesServer.Configuration(addresses: [.ip(.loopbackV4, port: port)])
    configure(&settings)
    self.settings = settings
  }

  static func loops(_ name: String) throws -> EventLoopGroup {
    var configuration = EventLoopGroup.Configuration(loops: 2)
    configuration.poolThreads = 2
    configuration.name = name
    return try EventLoopGroup(configuration)
  }

  /// Runs `body` with a running server.
  static func with(
    _ configure: (inout FilesServer.Configuration) -> Void = { _ in },
    _ body: (NodeFixture) async throws -> Void
  ) async throws {
    let fixture = try NodeFixture(configure)
    var failure: (any Error)?
    do {
      try await fixture.start()
      try await body(fixture)
    } catch {
      failure = error
    }
    await fixture.stop()
    await fixture.clients.shutdown()
    await fixture.group.shutdown()
    if let failure { throw failure }
  }

  // MARK: The server

  func start(bootID: String = "") async throws {
    var settings = settings
    settings.service.bootID = bootID
    let model = model
    let started = FilesServer(
      settings, principals: principals, on: group, administration: TestAdministration(model),
      metrics: MetricRegistry(),
      logger: logger
    ) { _ in model.anotherClient() }
    try await started.start()
    server.withLock { $0 = started }
  }

  func stop(deadline: MonotonicInstant = SystemTime().monotonic) async {
    await server.withLock { $0.take() }?.stop(deadline: deadline)
  }

  /// Ends the server as a crash would: open files are gone, and writes since the last flush.
  func crash() async throws { try await model.crash { await stop() } }

  var address: HostPort { HostPort(host: "127.0.0.1", port: port) }

  // MARK: Users

  static func key(_ name: String) -> SecretBytes { SecretBytes(utf8: keyText(name)) }

  /// 32 bytes.
  private static func keyText(_ name: String) -> String {
    name + String(repeating: ".", count: 32 - name.utf8.count)
  }

  static func hexKey(_ name: String) -> String { Hex.encode(ByteBuffer(keyText(name)).readable) }

  static func content(_ name: String, _ lines: String) -> String { "\(hexKey(name))\n\(lines)\n" }

  private static func write(_ content: String, _ user: String, _ folder: TemporaryFolder, mode: Int = 0o600)
    throws
  {
    let new = folder.url(".\(user).new")
    let file = folder.url("\(user).psk")
    try Data(content.utf8).write(to: new)
    try FileManager.default.setAttributes([.posixPermissions: mode], ofItemAtPath: new.path)
    guard rename(new.path, file.path) == 0 else { throw CocoaError(.fileWriteUnknown) }
  }

  // MARK: Clients

  func client(
    _ user: String = "admin", key: SecretBytes? = nil, to nodes: [HostPort]? = nil,
    on group: EventLoopGroup? = nil,
    _ configure: (inout RemoteFileSystem.Configuration) -> Void = { _ in }
  ) throws -> RemoteFileSystem {
    var configuration = RemoteFileSystem.Configuration(
      nodes: nodes ?? [address], user: user, key: key ?? Self.key(user))
    // Tests decide which writes a crash finds unflushed.
    configuration.keptTime = .seconds(3600)
    configure(&configuration)
    return try RemoteFileSystem(configuration, on: group ?? clients, logger: logger)
  }

  /// Runs `body` with a client.
  func withClient<Result>(
    _ user: String = "admin", _ configure: (inout RemoteFileSystem.Configuration) -> Void = { _ in },
    _ body: (RemoteFileSystem) async throws -> Result
  ) async throws -> Result {
    let client = try client(user, configure)
    do {
      let result = try await body(client)
      await client.close()
      return result
    } catch {
      await client.close()
      throw error
    }
  }

  /// A client of the service itself, without a session.
  func channel(_ user: String = "admin", to node: HostPort? = nil) throws -> GRPCChannel {
    var tls = TLSClientConfiguration(trust: .preSharedKeyOnly)
    tls.preSharedKey = try TLSPreSharedKey(identity: user, key: Self.key(user))
    let node = node ?? address
    var configuration = GRPCChannel.Configuration(host: node.host, port: node.port)
    configuration.tls = try TLSClientContext(tls)
    return GRPCChannel(configuration, on: clients.next(), logger: .disabled)
  }
}

/// The errno that `body` throws; nil if it succeeds.
func errorNumber<Output>(_ body: () async throws(FileOperationError) -> Output) async -> ErrorNumber? {
  do throws(FileOperationError) {
    _ = try await body()
    return nil
  } catch {
    return error.number
  }
}

/// Administration of the model.
struct TestAdministration: FileAdministration {
  let files: CrashingFileSystem
  let keepsEveryCommit = false

  init(_ files: CrashingFileSystem) { self.files = files }

  func inode(of fileID: Core.UUID) async throws(FileOperationError) -> InodeNumber {
    for file in try await all() where file.attributes.fileID == fileID { return file.attributes.inode }
    throw FileOperationError(.notFound)
  }

  /// The files in the root directory.
  private func all() async throws(FileOperationError) -> [FileInterface.DirectoryEntry] {
    try await files.entries(of: .root, after: 0, maximum: 1000, as: .root)
  }

  func files(withPrefix prefix: String, after path: ByteBuffer?, maximum: Int)
    async throws(FileOperationError) -> [FileSummary]
  {
    let summaries = try await all().map { entry in
      FileSummary(
        pathBytes: ByteBuffer(Array("/".utf8) + [UInt8](entry.name)), fileID: entry.attributes.fileID,
        size: entry.attributes.size, stripes: 1, chunks: 6, created: entry.attributes.created)
    }
    return Array(
      summaries.filter {
        $0.path.hasPrefix(prefix) && $0.path > path.flatMap { String(validating: $0) } ?? ""
      }.sorted { $0.path < $1.path }
        .prefix(maximum))
  }

  func remove(_ inode: InodeNumber, as caller: Caller) async throws(FileOperationError) {
    for entry in try await all() where entry.attributes.inode == inode {
      try await files.unlink(entry.name, in: .root, as: caller)
    }
  }

  func discard(_ inode: InodeNumber) async throws(FileOperationError) { try await remove(inode, as: .root) }

  func record<Output>(
    request id: Core.UUID, _ body: () async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> Output {
    try await body()
  }

  func outcome(ofRequest id: Core.UUID, sentAfter time: Timestamp) -> RequestOutcome { .unknown }

  func uploads() -> [InodeNumber] { [] }

  func isReachable(_ inode: InodeNumber, by caller: Caller) -> Bool { true }

  /// The model has no log, so clients go by the boot id.
  var mark: LogMark? { nil }

  func isDurable(_ mark: LogMark) -> Bool { false }

  func confirmLeadership() {}

  /// The model has no grace period.
  func addLockHolder(_ client: Core.UUID) async throws(FileOperationError) {}

  func update(_ change: LockHolderChange, ofLockHolder client: Core.UUID) async {}

  func stripe(_ index: UInt64, of fileID: Core.UUID) async throws(FileOperationError) -> FileStripeContent {
    let opened = try await files.open(try await inode(of: fileID), .read, as: .root)
    let content = try await files.read(opened.handle, at: index * (4 << 20), count: 4 << 20)
    try await files.close(opened.handle)
    return FileStripeContent(generation: opened.attributes.generation, content: content, stripeBytes: 4 << 20)
  }

  func writeStripe(
    _ index: UInt64, of fileID: Core.UUID, _ content: ByteBuffer, expecting generation: UInt64?
  )
    async throws(FileOperationError) -> FileStripeContent
  {
    let opened = try await files.open(try await inode(of: fileID), .write, as: .root)
    guard generation == nil || generation == opened.attributes.generation else {
      throw FileOperationError(.wouldBlock)
    }
    try await files.write(content, to: opened.handle, at: index * (4 << 20))
    try await files.close(opened.handle)
    return FileStripeContent(
      generation: try await files.attributes(of: opened.attributes.inode).generation, content: ByteBuffer(),
      stripeBytes: 4 << 20)
  }

  // MARK: The cluster

  func policy(of path: ScopePath) async throws(FileOperationError) -> EffectivePolicy {
    throw FileOperationError(.notSupported)
  }

  func setPolicy(_ coding: ErasureCoding?, of path: ScopePath) async throws(FileOperationError) {}

  func clusterStatus() async throws(FileOperationError) -> FileClusterStatus {
    FileClusterStatus(term: 3, leader: nil, nodes: [], redundancy: FileRedundancy(), repairBacklog: 2)
  }

  func problems() async -> [String] { [] }

  func nodes() async throws(FileOperationError) -> [FileServiceNode] { [] }
}
