package import Chunks
import CommandLine
import Core
import Database
package import Disk
import FileInterface
import Glibc
package import Log
package import Namespace
package import Observability
package import Projections
package import Runtime
package import Topology

/// Makes this node and the disks of its configuration known to the cluster.
package struct FileDisks {
  package struct Configuration: Sendable {
    /// The name and the policy with which the first start creates the cluster.
    let cluster: String
    let policy: ErasureCoding
    /// The name of this node; nil for the host name.
    let node: String?
    /// With absolute paths.
    package let disks: [NewDisk]
    /// The absolute paths at which the node mounts the file system.
    let mounts: [FilePath]
    /// The absolute paths of the log and the tables.
    package var reserved: [FilePath] = []
    /// The absolute path of `files.disk_root`.
    package var root: FilePath?
    /// Takes over the disks of a lost data directory.
    let adoptsDisks: Bool

    package init(
      cluster: String, policy: ErasureCoding, node: String?, disks: [NewDisk], mounts: [FilePath],
      adoptsDisks: Bool
    ) {
      (self.cluster, self.policy, self.node, self.mounts) = (cluster, policy, node, mounts)
      (self.disks, self.adoptsDisks) = (disks.sorted { $0.name < $1.name }, adoptsDisks)
    }

    /// The directories of the disks, by their names.
    package var paths: [String: FilePath] {
      Dictionary(uniqueKeysWithValues: disks.map { ($0.name, FilePath($0.path)) })
    }

    fileprivate var places: DiskPlaces { DiskPlaces(mounts: mounts, reserved: reserved, root: root) }

    /// Refuses a directory that the node's holder must not prepare.
    package func checkPlace(of disk: ChunkHolder.Candidate) async throws {
      try await places.admit(
        disk.path, beside: disk.otherDisks.map { ($0.id, $0.path) }, isRestricted: disk.isRestricted)
      try await readUnlessStalled { Result { try DiskPlaces.requireNoChunksOfWormFS(disk.path) } }?.get()
    }
  }

  private let configuration: Configuration
  private let cluster: DomainService<TopologyDomain>
  private let namespace: DomainService<NamespaceDomain>
  private let log: EventLog
  private let time: any TimeSource
  private let logger: Logger

  package init(
    _ configuration: Configuration, cluster: DomainService<TopologyDomain>,
    namespace: DomainService<NamespaceDomain>,
    log: EventLog, time: any TimeSource, logger: Logger
  ) {
    (self.configuration, self.cluster, self.namespace) = (configuration, cluster, namespace)
    (self.log, self.time, self.logger) = (log, time, logger)
  }

  /// Returns all disks of the node, also those that were added by a command.
  package func register() async throws -> (registry: DiskRegistry, disks: [DiskConfiguration]) {
    let configured = try await examineDisks()
    if try await summary() == nil {
      if configuration.adoptsDisks { try await requireSomethingToRecover() }
      try await cluster.submit(.create(name: configuration.cluster, policy: configuration.policy))
    }
    guard let summary = try await summary() else {
      throw CommandFailure(.internalError, "the cluster was not created")
    }
    let registry = DiskRegistry(
      cluster: cluster, namespace: namespace, node: try await node(), clusterID: summary.id,
      configured: configuration.disks, places: configuration.places, time: time)
    await cluster.record(
      configured.reduce(into: [:]) { $0[$1.name] = $1.path }, of: try await registry.disks(), logger: logger)
    let known = try await registry.disks(includingRetired: true)
    for disk in configured {
      try await register(disk, known.filter { $0.name == disk.name }, in: registry)
    }
    var disks: [DiskConfiguration] = []
    for disk in try await registry.disks() {
      disks.append(try await registry.configuration(of: disk))
      // A disk may be mounted in another directory now. Its marker shows whether it is the same.
      if let configured = configured.first(where: { $0.name == disk.name }) {
        disks[disks.count - 1].path = FilePath(configured.path)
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

  /// Takes the nodes and disks of a restored log out of service, and adds this node in their place. Call it before `register`.
  package func replaceLostNodes() async throws {
    let (name, reason) = (configuration.node ?? Self.hostName, "restored from a backup")
    let members = try await cluster.query { queries throws(DatabaseError) in try await queries.nodes() }
    let disks = try await allDisks()
    // The last member cannot be removed, and may have the name that the new one needs.
    var random = SystemRandomNumberGenerator()
    let own = NodeID(UUID(version4: &random))
    try await cluster.change(.join(own, name: "restored-\(own.uuid)"))
    for node in members
    where node.id.isDerived || node.name == name || disks.contains(where: { $0.node == node.id }) {
      for disk in disks where disk.node == node.id {
        try await cluster.change(.retireDisk(node.id, disk.id, reason: DiskLineage.drainedReason))
      }
      try await cluster.change(.remove(node.id, reason: reason, isForced: true))
    }
    try await cluster.change(.updateNode(own, name: name))
    // The start would otherwise find no chunks of the latest writes, and roll them back as torn.
    let end = try log.partition(PartitionID(namespace.domain.topic, 0)).extent().end
    _ = try await namespace.submit(.recordSync(DiskSync(offset: end.value)))
  }

  /// Gives the chunk store of a cluster's leader the disks of all nodes.
  package func register(
    asLeader node: NodeID, in chunks: ChunkStore, membership: @escaping ClusterDisks.MembershipSource
  ) async throws -> DiskRegistry {
    guard let id = try await summary()?.id else { throw TopologyError.noCluster }
    let disks = ClusterDisks(
      id, cluster: cluster, namespace: namespace, chunks: chunks, logger: logger, membership: membership)
    try await disks.refresh()
    return DiskRegistry(
      cluster: cluster, namespace: namespace, node: node, clusterID: id, places: configuration.places,
      clusterDisks: disks, time: time)
  }

  /// Refuses disks that belong to another data directory, before one is taken over and before any event is appended.
  ///
  /// - Returns: the disks of the configuration, without those that were retired and have a successor at another path.
  private func examineDisks() async throws -> [NewDisk] {
    let nodes = try await owners().map(\.id)
    let known = try await allDisks().filter { nodes.contains($0.node) }
    var listed = configuration.paths.filter { name, _ in
      !Self.areRetired(known.filter { $0.name == name })
    }
    var unlisted: [String: FilePath] = [:]
    for disk in known where disk.state != .retired {
      if let path = listed[disk.name] {
        let retired = known.filter { $0.name == disk.name && $0.state == .retired }
        if try await DiskLabel.isDisk(disk, at: path, ratherThan: retired) { continue }
        listed[disk.name] = nil
        warnOfRetired(disk.name, hint: "set its path to \(disk.path), where the disk with this name is now")
      }
      unlisted[disk.name] = FilePath(disk.path)
    }
    let paths = listed.merging(unlisted) { path, _ in path }
    try await Self.checkUnused(paths)
    try await Self.checkOutsideCluster(paths)
    let copies = try FileLogCopies(
      on: configuration.adoptsDisks ? unlisted : paths, time: time, logger: logger)
    if configuration.adoptsDisks {
      // A recovery has taken all that it can from the copies on the other disks.
      try await copies.requireRecovered(log)
    } else {
      try await copies.requireCurrent(log)
      try await requireOwnMarkers(paths.filter { name, _ in !known.contains { $0.name == name } })
    }
    for disk in known where disk.state != .retired {
      if let path = paths[disk.name] { try await requireInService(disk.name, at: path, among: known) }
    }
    if !configuration.adoptsDisks { try await copies.requireLatest(log) }
    return configuration.disks.filter { unlisted[$0.name] == nil }
  }

  /// Keeps a recovery from creating an empty file system, which would look healthy and take the disks away from the real one.
  private func requireSomethingToRecover() async throws {
    if try await !namespace.numberedDisks().isEmpty { return }
    if configuration.paths.values.contains(where: Self.hasChunks) { return }
    throw CommandFailure(
      .lost, "nothing was recovered: the disks have neither a copy of the log nor chunks of files",
      hint:
        "mount all disks and list them in files.disks, also those that `varve files disk add` has added, and run this again"
    )
  }

  /// Blocks.
  private static func hasChunks(_ root: FilePath) -> Bool {
    func hasChunks(in directory: FilePath, depth: Int) -> Bool {
      // Nothing can be recovered from a directory that cannot be read.
      let entries = (try? LocalFileSystem().list(directory)) ?? []
      return entries.contains { entry in
        if entry.kind != .directory { return entry.name.hasSuffix(".dat") || entry.name.hasSuffix(".pack") }
        return depth > 0 && hasChunks(in: directory / entry.name, depth: depth - 1)
      }
    }
    return hasChunks(in: root, depth: 2)
  }

  /// Refuses a retired disk where the log expects chunks. It has no copy of the log that would show an outdated data directory.
  private func requireInService(_ name: String, at path: FilePath, among known: [ClusterDisk]) async throws {
    guard let label = try await DiskLabel.read(on: path), label.isRetired else { return }
    let lastResort = "to use the disk as it is, run `varve files recover --disregard \(name)`"
    guard let record = known.first(where: { $0.id == label.record && $0.state == .retired }) else {
      throw CommandFailure(
        .configuration, "the disk \(name) was retired after the last change that the data directory has",
        hint:
          "list the disks that were added since in files.disks, and run `varve files recover`; \(lastResort)")
    }
    // A disk that was given up may have come back read-only, and so with its label.
    guard record.error == DiskLineage.drainedReason else { return }
    throw CommandFailure(
      .configuration, "\(path) is a retired disk, and not the present disk \(name)",
      hint: "mount that one in its place; \(lastResort)")
  }

  private func warnOfRetired(_ name: String, hint: String) {
    logger.warning("retired disk ignored", ["key": .string("files.disks.\(name)"), "hint": .string(hint)])
  }

  /// Refuses new disks of which one is not mounted, or belongs to another cluster. The others may be the empty mount points of
  /// its disks.
  private func requireOwnMarkers(_ paths: [String: FilePath]) async throws {
    let cluster = try await summary().map { "\($0.id.uuid)" }
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) {
      do { try await DiskPlaces.requireMounted(path) } catch {
        throw CommandFailure(.configuration, "files.disks.\(name): \(error.reason ?? "\(error)")")
      }
      guard let found = try await DiskMarker.read(on: path)?.clusterID, found != cluster else { continue }
      throw CommandFailure(
        .configuration,
        "files.disks.\(name): \(path) belongs to another configuration, with the cluster \(found)",
        hint: Self.foreignDiskHint)
    }
  }

  private static let foreignDiskHint =
    "is --data the directory that belongs to these disks? Only if that is lost, run: varve files recover"

  private func summary() async throws -> ClusterSummary? {
    try await cluster.read { tables throws(DatabaseError) in try await TopologyQueries(tables).summary() }
  }

  private func allDisks() async throws -> [ClusterDisk] {
    try await cluster.query { queries throws(DatabaseError) in try await queries.disks(includingRetired: true)
    }
  }

  /// The members that the markers of the disks name. Without such a marker, those whose disks the file system has used.
  private func owners() async throws -> [ClusterNode] {
    let members = try await cluster.query { queries throws(DatabaseError) in try await queries.nodes() }
    let disks = try await allDisks()
    let lineage = DiskLineage(disks, numbered: try await namespace.numberedDisks())
    let used = Set(disks.filter { lineage.number(of: $0) != nil }.map(\.node))
    let users = members.filter { used.contains($0.id) }
    // With one member there is no need to wait for a disk that hangs.
    if members.count == 1 && !users.isEmpty { return users }
    var marked: Set<String> = []
    for path in configuration.paths.values {
      if let id = try await DiskMarker.read(on: path)?.nodeID { marked.insert(id) }
    }
    let named = members.filter { marked.contains("\($0.id.uuid)") }
    return named.isEmpty ? users : named
  }

  private func node() async throws -> NodeID {
    let (name, isNamed) = (configuration.node ?? Self.hostName, configuration.node != nil)
    let owners = try await owners()
    if let owner = owners.first(where: { $0.name == name }) { return owner.id }
    if let owner = owners.first {
      if !isNamed && owners.count == 1 { return owner.id }
      // A second node would get new disks, while the stripes refer to those of the first.
      throw CommandFailure(
        .configuration, "the disks belong to the node \(owner.name), but this node is named \(name)",
        hint: "a node cannot be renamed: set files.node to \(owner.name), and run this again")
    }
    let known = try await cluster.read { tables throws(DatabaseError) -> NodeID? in
      let queries = TopologyQueries(tables)
      if let member = try await queries.member(named: name) { return member }
      // The only node with disks stays the same when its host is renamed, as containers are.
      let nodes = Set(try await queries.disks().map(\.node))
      return !isNamed && nodes.count == 1 ? nodes.first : nil
    }
    if let known { return known }
    let joined = try await cluster.submit(.join(nil, name: name)).reply
    guard let id = NodeID(bytes: joined.nodeID) else {
      throw CommandFailure(.internalError, "the node has no id")
    }
    return id
  }

  static func areRetired(_ disks: [ClusterDisk]) -> Bool {
    !disks.isEmpty && disks.allSatisfy { $0.state == .retired }
  }

  /// Refuses disks whose directory the chunk store of another process has locked.
  package static func checkUnused(_ paths: [String: FilePath]) async throws {
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) { try await checkUnused(name, at: path) }
  }

  /// Refuses disks with only a part of a cluster's chunks. A single node would take them away from that cluster.
  package static func checkOutsideCluster(_ paths: [String: FilePath]) async throws {
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) {
      // The chunk store reports a disk that fails or hangs.
      let found = try await readUnlessStalled {
        (try? LocalFileSystem().exists(path / DiskMarker.clusterFileName)) == true
      }
      guard found == true else { continue }
      throw CommandFailure(
        .configuration, "files.disks.\(name): \(path) belongs to a cluster, and this data directory does not",
        hint:
          "if the node has lost its data directory, run `varve cluster join --replace` with an empty one; "
          + "its disks then come back with their chunks")
    }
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
    _ disk: NewDisk, _ known: [ClusterDisk], in registry: DiskRegistry
  ) async throws {
    let name = disk.name
    if Self.areRetired(known) {
      return warnOfRetired(
        name, hint: "`varve files disk add \(name) \(disk.path)` brings it back, with the chunks that it has")
    }
    // A known disk without a marker is not mounted, and must not become an empty one.
    let path = FilePath(disk.path)
    let isAdopted = try configuration.adoptsDisks && LocalFileSystem().exists(path / DiskMarker.fileName)
    guard known.isEmpty || isAdopted else { return }
    do throws(FileOperationError) {
      if configuration.adoptsDisks && !isAdopted && !Self.hasChunks(path) {
        // The lost log may have known it. Without a record, the next start would initialize it as a new disk.
        try await cluster.change(.addDisk(registry.node, disk))
      } else {
        try await registry.add(disk, adopts: configuration.adoptsDisks)
      }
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
