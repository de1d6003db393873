package import Chunks
import CommandLine
import Core
import Database
import Disk
package import EventLog
import FileInterface
import Glibc
package import Namespace
package import Observability
package import Projections
package import Runtime
package import Topology

/// Opens `ClusterDisks` on a single node, as a cluster of one.
///
/// In a cluster, the replication decides who the members are and whose log is current. A single node has only
/// its disks to tell whether its data directory is the right directory, so it examines the disks before it
/// records anything.
package struct SingleNodeStart {
  private let configuration: DiskSettings
  private let cluster: DomainService<TopologyDomain>
  private let namespace: DomainService<NamespaceDomain>
  private let log: EventLog
  private let time: any TimeSource
  private let logger: Logger

  package init(
    _ configuration: DiskSettings, cluster: DomainService<TopologyDomain>,
    namespace: DomainService<NamespaceDomain>,
    log: EventLog, time: any TimeSource, logger: Logger
  ) {
    self.configuration = configuration
    self.cluster = cluster
    self.namespace = namespace
    self.log = log
    self.time = time
    self.logger = logger
  }

  /// Opens the chunk store, and returns when the store has checked all disks of the node, including disks
  /// added by a command.
  package func openDisks(in openStore: (ChunkStoreConfiguration) throws -> ChunkStore) async throws
    -> ClusterDisks
  {
    let holder = LocalHolder(configuration, ignoring: try await examineDisks(), time: time)
    if try await cluster.clusterID() == nil {
      try await cluster.submit(.create(name: configuration.cluster, policy: configuration.policy))
    }
    guard let id = try await cluster.clusterID() else { throw TopologyError.noCluster }
    let node = try await node()
    let chunks = try openStore(
      ChunkStoreConfiguration(nodeID: "\(node.uuid)", clusterID: "\(id.uuid)", disks: []))
    let disks = try await ClusterDisks(
      leader: node, cluster: cluster, namespace: namespace, chunks: chunks, logger: logger
    ) { _ in
      ClusterDisks.Membership(holders: [node: holder])
    }
    if let (name, error) = try await disks.addConfiguredDisks(untilRefusal: true).first {
      throw Self.refusal(of: name, error)
    }
    // A recovery also takes over the disks that its log knows.
    for disk in holder.configured where configuration.adoptsDisks {
      guard try LocalFileSystem().exists(FilePath(disk.path) / DiskMarker.fileName) else { continue }
      do { try await disks.prepare(disk, isRestricted: false) } catch {
        throw Self.refusal(of: disk.name, error)
      }
    }
    try await disks.updateStore()
    if chunks.disks.isEmpty {
      throw CommandFailure(
        .configuration, "all disks of files.disks are retired",
        hint:
          "list a disk with a new name in files.disks; `varve files disk add NAME PATH` can then bring a retired disk back"
      )
    }
    return disks
  }

  private static func refusal(of disk: String, _ error: FileOperationError) -> CommandFailure {
    CommandFailure(
      .configuration, "files.disks.\(disk): \(error.reason ?? "\(error)")",
      hint: error.number == .exists ? foreignDiskHint : nil)
  }

  /// Takes the nodes and disks of a restored log out of service, and adds this node in their place. Call it before `openDisks`.
  package func replaceLostNodes() async throws {
    let name = configuration.node ?? Self.hostName
    let reason = "restored from a backup"
    let members = try await cluster.query { queries throws(DatabaseError) in try await queries.nodes() }
    let disks = try await allDisks()
    // The last member cannot be removed, and may have the name that the new node needs, so the new node joins
    // first under a temporary name.
    let own = NodeID(UUID.random())
    try await cluster.change(.join(own, name: "restored-\(own.uuid)"))
    for node in members
    where node.id.isDerived || node.name == name || disks.contains(where: { $0.node == node.id }) {
      for disk in disks where disk.node == node.id {
        try await cluster.change(.retireDisk(node.id, disk.id, reason: DiskLineage.drainedReason))
      }
      try await cluster.change(.remove(node.id, reason: reason, isForced: true))
    }
    try await cluster.change(.updateNode(own, name: name))
  }

  /// Refuses disks that belong to another data directory, before any disk is taken over and before any event
  /// is appended.
  ///
  /// - Returns: the names for which the configuration has the directory of a retired disk.
  private func examineDisks() async throws -> Set<String> {
    let nodes = try await owners().map(\.id)
    let known = try await allDisks().filter { nodes.contains($0.node) }
    var listed = configuration.paths
    for disk in configuration.disks where known.filter({ $0.name == disk.name }).areRetired {
      listed[disk.name] = nil
      warnOfRetired(
        disk.name,
        hint: "`varve files disk add \(disk.name) \(disk.path)` brings it back, with the chunks that it has")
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
    try await DiskSettings.checkUnused(paths)
    try await DiskSettings.checkOutsideCluster(paths)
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
    if let journal = namespace.journal {
      let all = configuration.adoptsDisks ? try FileLogCopies(on: paths, time: time, logger: logger) : copies
      try await JournalCopies.restore(from: all.copies, to: journal, logger)
    }
    return Set(configuration.paths.keys).subtracting(listed.keys)
  }

  /// Refuses a retired disk where the log expects chunks. It has no copy of the log that would show an outdated data directory.
  private func requireInService(_ name: String, at path: FilePath, among known: [ClusterDisk]) async throws {
    guard let label = try await DiskLabel.read(on: path), label.isRetired else { return }
    let lastResort = "to use the disk as it is, run `varve recover --disregard \(name)`"
    guard let record = known.first(where: { $0.id == label.record && $0.state == .retired }) else {
      throw CommandFailure(
        .configuration, "the disk \(name) was retired after the last change that the data directory has",
        hint:
          "list the disks that were added since in files.disks, and run `varve recover`; \(lastResort)")
    }
    // A disk that was given up may have come back read-only, in which case its label could not be removed.
    guard record.error == DiskLineage.drainedReason else { return }
    throw CommandFailure(
      .configuration, "\(path) is a retired disk, and not the present disk \(name)",
      hint: "mount that one in its place; \(lastResort)")
  }

  private func warnOfRetired(_ name: String, hint: String) {
    logger.warning("retired disk ignored", ["key": .string("files.disks.\(name)"), "hint": .string(hint)])
  }

  /// Refuses all new disks if any of them is not mounted or belongs to another cluster. The remaining
  /// directories may be the empty mount points of that cluster's disks.
  private func requireOwnMarkers(_ paths: [String: FilePath]) async throws {
    let cluster = try await cluster.clusterID().map { "\($0.uuid)" }
    for (name, path) in paths.sorted(by: { $0.key < $1.key }) {
      do { try await DiskPlaces.requireMounted(path) } catch { throw Self.refusal(of: name, error) }
      guard let found = try await DiskMarker.read(on: path)?.clusterID, found != cluster else { continue }
      throw CommandFailure(
        .configuration,
        "files.disks.\(name): \(path) belongs to another configuration, with the cluster \(found)",
        hint: Self.foreignDiskHint)
    }
  }

  private static let foreignDiskHint =
    "is --data the directory that belongs to these disks? Only if that directory is lost, run: varve recover"

  private func allDisks() async throws -> [ClusterDisk] {
    try await cluster.query { queries throws(DatabaseError) in try await queries.disks(includingRetired: true)
    }
  }

  /// Returns the members that the markers of the disks name, or else the members whose disks the file system
  /// has used.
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
    let name = configuration.node ?? Self.hostName
    let isNamed = configuration.node != nil
    let owners = try await owners()
    if let owner = owners.first(where: { $0.name == name }) { return owner.id }
    if let owner = owners.first {
      if !isNamed && owners.count == 1 { return owner.id }
      // A second node would get new disks, while the stripes refer to the disks of the first node.
      throw CommandFailure(
        .configuration, "the disks belong to the node \(owner.name), but this node is named \(name)",
        hint: "a node cannot be renamed: set files.node to \(owner.name), and run this again")
    }
    let known = try await cluster.read { tables throws(DatabaseError) -> NodeID? in
      let queries = TopologyQueries(tables)
      if let member = try await queries.member(named: name) { return member }
      // The only node with disks keeps its identity when its host is renamed, as happens with containers.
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
