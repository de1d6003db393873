package import Chunks
import CommandLine
package import Core
import Database
import Disk
import EventLog
import FileInterface
public import Namespace
import Observability
import Projections
import Runtime
import Topology

/// The parts of the service that other nodes of a cluster use.
extension FileService {
  /// A file with writes that only the leader's memory has.
  package struct WrittenFile: Codable, Sendable {
    package let inode: UInt64
    package let size: UInt64
    package let modifiedNanoseconds: Int64
  }

  private static let writtenFilesMaximum = 256

  /// Returns the files with uncommitted writes. Returns nil if there are too many, or if a WebDAV lock is
  /// above, on or below `path`.
  package func writtenFiles(unlessLocked path: [ByteBuffer]?) -> [WrittenFile]? {
    if let path, !locks.paths.protecting(path, changesName: true, at: time.monotonic).isEmpty { return nil }
    let written = openFiles.all.filter(\.isModified).map(\.attributes)
    guard written.count <= Self.writtenFilesMaximum else { return nil }
    return written.map {
      WrittenFile(inode: $0.inode.rawValue, size: $0.size, modifiedNanoseconds: $0.modified.nanoseconds)
    }
  }

  /// Flushes the journal, so that all acknowledged changes reach the followers' tables.
  package func flushJournal() async throws(FileOperationError) { try await checkpointer.syncLog() }

  package var routes: [DiskRoute] { chunks.routes }

  /// The name in the root directory that a cluster keeps for the blobs of its sync server.
  public static let blobDirectory = ".sync"

  /// Keeps the users who may write to the root directory from taking or moving `blobDirectory`.
  func checkReservedName(in command: NamespaceCommand) throws(FileOperationError) {
    func check(_ name: ByteBuffer, in directory: InodeNumber, _ user: UInt32) throws(FileOperationError) {
      guard directory == .root, name == ByteBuffer(Self.blobDirectory),
        ![0, configuration.owner.user].contains(user)
      else { return }
      throw FileOperationError(.notPermitted, "/\(Self.blobDirectory) is reserved for the sync server")
    }
    switch command {
    case .create(_, let name, let directory, let caller), .link(_, let name, let directory, let caller):
      try check(name, in: directory, caller.user)
    case .rename(let rename, let caller):
      try check(rename.name, in: rename.directory, caller.user)
      try check(rename.newName, in: rename.newDirectory, caller.user)
    case .storeFile(let file, _, _):
      try check(file.rename.newName, in: file.rename.newDirectory, file.access.user)
    case .write(let change):
      if let file = change.request.creation { try check(file.name, in: file.directory, file.caller.user) }
    case .createFiles(let files):
      for file in files.compactMap(\.request.creation) {
        try check(file.name, in: file.directory, file.caller.user)
      }
    default: break
    }
  }

  /// True if the chunk was written in the log's current generation, so that the log must refer to the chunk
  /// if it is in use. The log may have lost the events of an earlier generation.
  func isOfOwnGeneration(_ chunk: FoundChunk) -> Bool {
    guard let generation = chunks.generation, logCopies?.standing != .contradicted else { return false }
    // A chunk with a torn header is of no use to a recovery either.
    guard case .success(let header) = chunk.header else {
      return chunk.name.version >= runStart.withLock { $0.lowestVersion }
    }
    return header.description.generation == generation
  }
}

extension LocalFileOperations {
  package func flushJournal() async throws(FileOperationError) { try await service.flushJournal() }
}

extension FileAdministrator {
  /// Applies changed policies and nodes at once, and not within the next second.
  public func followCluster() async throws(FileOperationError) {
    try await service.updatePolicies()
    try await disks.refresh()
    try await RedundancyMonitor(service).refresh(isExact: false)
  }

  /// Counts the stripes for which a node with empty disks has to wait. A count of 0 includes the latest writes and failures.
  public func stripesAwaited(by node: String) async throws(FileOperationError) -> Int {
    let monitor = RedundancyMonitor(service)
    func count(isExact: Bool) async throws(FileOperationError) -> Int {
      try await monitor.refresh(isExact: isExact)
      let rules = monitor.rules
      return monitor.groups.reduce(0) { $0 + (rules.isAwaited($1.layout, by: node) ? $1.stripes : 0) }
    }
    let known = try await count(isExact: false)
    if known > 0 { return known }
    // The former node may have ended a moment ago.
    try await disks.refresh()
    await service.chunks.checkDisks()
    service.chunks.followHolders()
    return try await count(isExact: true)
  }

  /// The removal of a node reads chunks for at most this long, since its caller is waiting.
  private static let removalCheckTime = Duration.seconds(8)

  /// The reason why a node cannot be removed without harm to the files.
  public enum Dependence: Sendable {
    /// The number of stripes that could not be read without the node.
    case lost(Int)
    /// The number of stripes that would have no spare chunk, although the node is running.
    case exposed(Int)
    /// The node is running, and has more stripes than could be read in time.
    case unchecked
  }

  /// Reads the stripes that have chunks on a node, and returns nil if the node can be removed safely.
  public func dependence(on node: String) async throws(FileOperationError) -> Dependence? {
    let deadline = service.time.monotonic.advanced(by: Self.removalCheckTime)
    // Another node may just have been removed, and open files may have chunks that the tables do not know yet.
    try await disks.refresh()
    await service.writeBackAll()
    await service.chunks.checkDisks()
    let own = service.chunks.disks.filter { $0.node == node }
    let numbers = Set<DiskNumber?>(own.map(\.number))
    let isPresent = own.contains { $0.state == .online }
    if let known = try await knownDependence(on: node, isPresent: isPresent) { return known }
    if RedundancyMonitor(service).groups.allSatisfy({ numbers.isDisjoint(with: $0.layout.disks) }) {
      return nil
    }
    var batch = try await service.batch(after: .start)
    while let last = batch.last {
      let affected = batch.filter { !numbers.isDisjoint(with: StripeLayout($0.stripe).disks) }
      _ = try await service.issues(of: affected, .shallow, repairs: false, replacesOffline: false)
      batch = try await service.batch(after: last.id)
      if service.time.monotonic >= deadline { break }
    }
    // An unreachable node cannot be drained, and refusing its removal would only delay the rebuild.
    return try await knownDependence(on: node, isPresent: isPresent)
      ?? (isPresent && !batch.isEmpty ? .unchecked : nil)
  }

  private func knownDependence(on node: String, isPresent: Bool) async throws(FileOperationError)
    -> Dependence?
  {
    let monitor = RedundancyMonitor(service)
    try await monitor.refresh(isExact: true)
    let rules = monitor.rules
    let groups = monitor.intactGroups
    func count(spareChunks: Int) -> Int {
      groups.reduce(0) {
        $0 + (rules.depends($1.layout, on: node, spareChunks: spareChunks) ? $1.stripes : 0)
      }
    }
    let lost = count(spareChunks: 0)
    let exposed = isPresent ? count(spareChunks: 1) : 0
    return lost > 0 ? .lost(lost) : exposed > 0 ? .exposed(exposed) : nil
  }
}

/// The losses that the files of a cluster would survive.
struct NodeRedundancy: Sendable {
  private var stripes = 0
  /// Stripes that the loss of one node may make unreadable.
  private(set) var exposedStripes = 0
  private var drainingStripes = 0
  private var spareNodes = Int.max
  /// The number of failure domains that may be lost, or nil if no node has a failure domain label.
  private var spareDomains: Int?

  init() {}

  init(of groups: [RedundancyMonitor.Group], _ rules: RedundancyRules) {
    if rules.hasLabels { spareDomains = groups.map { rules.spareDomains(of: $0.layout) }.min() }
    for group in groups {
      let spare = rules.spareNodes(of: group.layout)
      stripes = stripes + group.stripes
      spareNodes = min(spareNodes, spare)
      if spare == 0 { exposedStripes += group.stripes }
      if rules.isOnDrainingNode(group.layout) { drainingStripes += group.stripes }
    }
  }

  func summary(_ redundancy: FileRedundancy, _ progress: RepairProgress?) -> String {
    if stripes == 0 { return "have no content yet" }
    let spareDisks = redundancy.bySpareDisks.keys.min() ?? 0
    let domains = spareDomains.map {
      $0 == 0 ? ", but not of every failure domain" : ", or of any \($0.counted("failure domain"))"
    }
    var parts =
      if redundancy.lostStripes > 0 {
        ["\(redundancy.lostStripes) of \(stripes.counted("stripe")) cannot be read"]
      } else if exposedStripes > 0 {
        ["\(exposedStripes) of \(stripes.counted("stripe")) may not survive the loss of a node"]
      } else {
        [
          "survive the loss of any \(spareNodes.counted("node")) or any \(spareDisks.counted("disk"))\(domains ?? "")"
        ]
      }
    if drainingStripes > 0 { parts.append("\(drainingStripes.counted("stripe")) left on draining nodes") }
    if let progress {
      parts.append(
        "\(progress.activity.rawValue), at stripe \(progress.examinedStripes) of \(progress.totalStripes)")
    }
    return parts.joined(separator: "; ")
  }
}
