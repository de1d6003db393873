import Chunks
import Cluster
package import CommandLine
import Core
import Database
package import Disk
import FileService
import Glibc
import Log
import Namespace
import Observability
import Projections
import Runtime

/// Makes this node and the disks of its configuration known to the cluster.
struct FileDisks {
  let configuration: FilesConfiguration
  let cluster: DomainService<ClusterDomain>
  let namespace: DomainService<NamespaceDomain>
  let log: EventLog
  let time: any TimeSource
  let logger: Logger

  /// Returns all disks of the node, also those that were added by a command.
  func register() async throws -> (registry: DiskRegistry, disks: [DiskConfiguration]) {
    try await examineDisks()
    if try await summary() == nil {
      let coding = try configuration.coding()
      let policy = ErasureCoding(
        dataShards: coding.dataChunks, parityShards: coding.parityChunks, stripeBytes: coding.stripeBytes)
      try await cluster.submit(.create(name: configuration.cluster, policy: policy))
    }
    guard let summary = try await summary() else {
      throw CommandFailure(.internalError, "the cluster was not created")
    }
    let registry = DiskRegistry(
      cluster: cluster, namespace: namespace, node: try await node(), clusterID: summary.id,
      mounts: try configuration.mounts.map { try FilePath(absolute: $0) })
    let known = try await registry.disks(includingRetired: true)
    for (name, disk) in configuration.disks.sorted(by: { $0.key < $1.key }) {
      try await register(name.text, disk, known.filter { $0.name == name.text }, in: registry)
    }
    var disks: [DiskConfiguration] = []
    for disk in try await registry.disks() {
      disks.append(try await registry.configuration(of: disk))
      // A disk may be mounted in another directory now. Its marker shows whether it is the same.
      if let configured = configuration.disks.first(where: { $0.key.text == disk.name })?.value {
        disks[disks.count - 1].path = try FilePath(absolute: configured.path)
        disks[disks.count - 1].minFreeBytes = UInt64(configured.minFreeBytes)
      }
    }
    if disks.isEmpty {
      throw CommandFailure(
        .configuration, "all disks of files.disks are retired",
        hint:
          "add one with another name there; then `varve files disk add NAME PATH` brings a retired one back")
    }
    return (registry, disks)
  }

  /// Refuses disks that belong to another data directory, before one is taken over and before any event is appended.
  private func examineDisks() async throws {
    let known = try await cluster.read { tables throws(DatabaseError) in
      try await ClusterQueries(tables).disks(includingRetired: true)
    }
    var paths = try configuration.diskPaths().filter { name, _ in
      !Self.areRetired(known.filter { $0.name == name })
    }
    try await Self.checkUnused(paths)
    // A recovery has taken all from the copies that it can.
    if configuration.adoptsDisks { return }
    for disk in known where disk.state != .retired && paths[disk.name] == nil {
      paths[disk.name] = FilePath(disk.path)
    }
    try await FileLogCopies(on: paths, time: time, logger: logger).requireCurrent(log)
    try await requireOwnMarkers(paths.filter { name, _ in !known.contains { $0.name == name } })
  }

  /// Refuses new disks of which one belongs to another cluster. The others may be the empty mount points of its disks.
  private func requireOwnMarkers(_ paths: [String: FilePath]) async throws {
    let cluster = try await summary().map { "\($0.id.uuid)" }
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) {
      // A marker that cannot be read is reported when its disk is added.
      let marker = try await readUnlessStalled { try? DiskMarker(at: path, in: LocalFileSystem()) }
      guard let found = marker??.clusterID, found != cluster else { continue }
      throw CommandFailure(
        .configuration,
        "files.disks.\(name): \(path) belongs to another configuration, with the cluster \(found)",
        hint: Self.foreignDiskHint)
    }
  }

  private static let foreignDiskHint =
    "is --data the directory that belongs to these disks? Only if that is lost, run: varve files recover"

  private func summary() async throws -> ClusterSummary? {
    try await cluster.read { tables throws(DatabaseError) in try await ClusterQueries(tables).summary() }
  }

  private func node() async throws -> NodeID {
    let (name, isNamed) = (configuration.node ?? Self.hostName, configuration.node != nil)
    let known = try await cluster.read { tables throws(DatabaseError) -> NodeID? in
      let queries = ClusterQueries(tables)
      if let member = try await queries.member(named: name) { return member }
      // The only node with disks stays the same when its host is renamed, as containers are.
      let nodes = Set(try await queries.disks().map(\.node))
      return !isNamed && nodes.count == 1 ? nodes.first : nil
    }
    if let known { return known }
    let joined = try await cluster.submit(.join(NewNode(name: name, addresses: ["/dns4/\(name)/tcp/4001"])))
      .reply
    guard let id = NodeID(bytes: joined.nodeID) else {
      throw CommandFailure(.internalError, "the node has no id")
    }
    return id
  }

  private static func areRetired(_ disks: [ClusterDisk]) -> Bool {
    !disks.isEmpty && disks.allSatisfy { $0.state == .retired }
  }

  /// Refuses disks whose directory the chunk store of another process has locked.
  static func checkUnused(_ paths: [String: FilePath]) async throws {
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) { try await checkUnused(name, at: path) }
  }

  private static func checkUnused(_ name: String, at path: FilePath) async throws {
    let isLocked = try await readUnlessStalled {
      do throws(FileError) {
        let root = try LocalFileSystem().open(path, [.read, .directory])
        try root.lock()
        try root.close()
        return false
      } catch {
        return error.number == .wouldBlock
      }
    }
    // A new disk has no directory yet, and the chunk store reports one that fails or hangs.
    guard isLocked == true else { return }
    throw CommandFailure(
      .configuration,
      "files.disks.\(name): \(path) is in use by a running node with another data directory",
      hint: "name the data directory of that node with --data, or give this node disks of its own")
  }

  /// - Parameter known: the cluster's disks of this name.
  private func register(
    _ name: String, _ disk: FileDiskConfiguration, _ known: [ClusterDisk], in registry: DiskRegistry
  ) async throws {
    if Self.areRetired(known) {
      return logger.warning(
        "retired disk ignored",
        [
          "key": .string("files.disks.\(name)"),
          "hint": .string(
            "`varve files disk add \(name) \(disk.path)` brings it back, with the chunks that it has"),
        ])
    }
    // A known disk without a marker is not mounted, and must not become an empty one.
    let path = try FilePath(absolute: disk.path)
    guard
      try known.isEmpty || configuration.adoptsDisks && LocalFileSystem().exists(path / DiskMarker.fileName)
    else { return }
    do throws(FileOperationError) {
      try await registry.add(
        NewDisk(name: name, path: path.string, minFreeBytes: disk.minFreeBytes),
        adopts: configuration.adoptsDisks)
    } catch {
      throw CommandFailure(
        .configuration, "files.disks.\(name): \(error.reason ?? "\(error)")",
        hint: error.number == .exists ? Self.foreignDiskHint : nil)
    }
  }

  /// The host name, with the characters that names of nodes may have.
  private static var hostName: String {
    var name = utsname()
    uname(&name)
    let text = withUnsafeBytes(of: &name.nodename) { bytes in
      String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
    }
    let valid = text.prefix(63).map {
      $0.isASCII && ($0.isLetter || $0.isNumber || "-_.".contains($0)) ? $0 : "-"
    }
    return valid.isEmpty ? "node" : String(valid)
  }
}

extension FilesConfiguration {
  /// Returns the absolute paths of the disks, by their names.
  func diskPaths() throws -> [String: FilePath] {
    Dictionary(uniqueKeysWithValues: try disks.map { ($0.key.text, try FilePath(absolute: $0.value.path)) })
  }
}

extension FilePath {
  /// A path from the root, without `.` and `..`.
  package init(absolute path: String) throws(CommandFailure) {
    var text = path
    if !path.hasPrefix("/") {
      guard let current = getcwd(nil, 0) else {
        throw CommandFailure(.inputOutput, "\(SystemError.last("getcwd"))")
      }
      defer { free(current) }
      text = "\(String(cString: current))/\(path)"
    }
    var names: [Substring] = []
    for name in text.split(separator: "/") where name != "." {
      if name == ".." { _ = names.popLast() } else { names.append(name) }
    }
    self.init("/" + names.joined(separator: "/"))
  }
}
