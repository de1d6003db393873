package import Chunks
import Core
package import Disk
import FileInterface
import Namespace

/// The directories with which a new disk must not overlap, under whatever names they are reached.
package struct DiskPlaces: Sendable {
  /// The directories in which the node mounts its own file system.
  let mounts: [FilePath]
  /// The data directory.
  let data: FilePath
  /// The parts of the data directory that may be symbolic links to other places.
  let reserved: [FilePath]
  /// The directory of `files.disk_root`.
  let root: FilePath?

  /// All paths must be absolute.
  package init(mounts: [FilePath], data: FilePath, reserved: [FilePath], root: FilePath?) {
    self.mounts = mounts
    self.data = data
    self.reserved = reserved
    self.root = root
  }

  package func admit(_ disk: ChunkHolder.Candidate) async throws {
    try await admit(
      disk.path, beside: disk.otherDisks.map { ($0.id, $0.path) }, isRestricted: disk.isRestricted)
  }

  /// Refuses a directory that must not become a disk of this node, alone or in a cluster.
  ///
  /// - Parameters:
  ///   - others: the node's other disks; nil in a recovery, which takes a disk wherever it is.
  ///   - isRestricted: true if the path comes from a caller on the network.
  func admit(_ path: FilePath, beside others: [(name: String, path: FilePath)]?, isRestricted: Bool)
    async throws(FileOperationError)
  {
    if isRestricted { try await requireOffered(path) }
    try await requireOutsideMounts(path)
    try await Self.requireMounted(path)
    try await Self.requireNoChunksOfWormFS(path)
    guard let others else { return }
    try await Self.requireOutsideRemoteMounts(path)
    let place = try await Place(path)
    try await requireApart(place, from: others)
    try await requireApartFromData(place)
    try await requireLasting(place)
  }

  /// Throws unless the path is an empty directory in `files.disk_root`. The node writes and deletes files in
  /// a disk, so a remote caller must not choose any other directory.
  private func requireOffered(_ path: FilePath) async throws(FileOperationError) {
    let hint = "on the node's machine, `varve files disk add` takes any path"
    guard let root else {
      throw FileOperationError(.accessDenied, "adding a disk over the network needs files.disk_root; \(hint)")
    }
    let isOffered: Bool?
    do {
      isOffered = try await readUnlessStalled { Result { try Self.isEmptyDirectory(path, in: root) } }?.get()
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
    guard let isOffered else {
      throw FileOperationError(.inputOutput, "\(root) or the disk in it does not respond")
    }
    if !isOffered {
      throw FileOperationError(
        .accessDenied, "the path is not that of an empty directory in \(root); \(hint)")
    }
  }

  /// True if `path` is an empty directory directly in `root`. Comparing with the entries of `root` rules out
  /// `..` and symbolic links. This call blocks.
  private static func isEmptyDirectory(_ path: FilePath, in root: FilePath) throws -> Bool {
    let files = LocalFileSystem()
    return try files.list(root).contains { $0.kind == .directory && root / $0.name == path }
      && files.list(path).allSatisfy { $0.name == "lost+found" }
  }

  /// Refuses a disk whose chunks would be files of the file system itself.
  private func requireOutsideMounts(_ path: FilePath) async throws(FileOperationError) {
    if mounts.isEmpty { return }
    let place = try await Place(path)
    for mount in mounts where try await Place(mount).contains(place) {
      throw FileOperationError(
        .invalid,
        "\(path) is inside \(mount), where the node mounts the file system: choose another directory")
    }
  }

  /// Refuses a disk in a mount of `varve mount`. The kernel does not show which node serves the mount, and it
  /// may be this node.
  private static func requireOutsideRemoteMounts(_ path: FilePath) async throws(FileOperationError) {
    let devices: [UInt64]?
    do { devices = try await readUnlessStalled { devicesOfMounts() } } catch {
      throw FileOperationError(error)
    }
    guard let devices, !devices.isEmpty, let device = try await Place(path).device, devices.contains(device)
    else { return }
    throw FileOperationError(.invalid, "\(path) is inside a mount of Varve: choose another directory")
  }

  private static let mountTableBytesMaximum = 4 << 20

  /// Returns the device numbers of all Varve mounts, or an empty list if /proc cannot be read. This call
  /// blocks.
  private static func devicesOfMounts() -> [UInt64] {
    var table = ByteBuffer()
    do {
      let file = try LocalFileSystem().open("/proc/self/mountinfo", .read)
      try file.read(into: &table, count: mountTableBytesMaximum, at: 0)
      try file.close()
    } catch {
      return []
    }
    return String(decoding: [UInt8](table), as: UTF8.self).split(separator: "\n").compactMap {
      line -> UInt64? in
      let fields = line.split(separator: " ")
      // The third field is the device, whose major number is 0 for FUSE.
      guard fields.dropFirst(3).contains("fuse.varve"), let minor = UInt64(fields[2].dropFirst(2)) else {
        return nil
      }
      // This is the encoding of makedev(3).
      return (minor >> 8) << 20 | minor & 0xff
    }
  }

  /// Refuses a disk below a mount point of /etc/fstab that is empty, because nothing is mounted there. Its chunks would go to
  /// the file system beneath, and the next mount would hide them.
  static func requireMounted(_ path: FilePath) async throws(FileOperationError) {
    let point: FilePath??
    do { point = try await readUnlessStalled { emptyMountPoint(above: path) } } catch {
      throw FileOperationError(error)
    }
    guard let point = point ?? nil else { return }
    throw FileOperationError(
      .invalid, "\(point) is a mount point in /etc/fstab, and is not mounted: mount it, or remove that entry")
  }

  /// Returns a mount point of /etc/fstab above `path` that is empty and unmounted. Errors yield nil. This
  /// call blocks.
  private static func emptyMountPoint(above path: FilePath) -> FilePath? {
    let files = LocalFileSystem()
    guard let table = try? files.contents(of: "/etc/fstab", bytesMaximum: 1 << 20) else { return nil }
    let points = String(decoding: [UInt8](table), as: UTF8.self).split(separator: "\n").compactMap {
      line -> FilePath? in
      let fields = line.split(whereSeparator: \.isWhitespace)
      guard fields.count > 1, !fields[0].hasPrefix("#"), fields[1].utf8.starts(with: "/".utf8) else {
        return nil
      }
      return FilePath(String(fields[1]))
    }
    return points.first { point in
      path.components.starts(with: point.components) && (try? files.list(point).isEmpty) == true
        && (try? files.status(of: point).device == files.status(of: FilePath("\(point)/..")).device) == true
    }
  }

  /// Refuses a directory with chunks of WormFS, which the node would remove as orphans.
  private static func requireNoChunksOfWormFS(_ path: FilePath) async throws(FileOperationError) {
    let isInUse: Bool?
    // This lists up to a thousand directories, so it gets the long deadline of a write.
    do {
      isInUse = try await writeUnlessStalled { Result { try WormFSDirectory(path).isInUse() } }?.get()
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
    guard let isInUse else {
      throw FileOperationError(.inputOutput, "\(path) does not respond, and was not added")
    }
    if isInUse {
      throw FileOperationError(
        .notEmpty, "\(path) has chunks of WormFS: choose another directory, and import them")
    }
  }

  /// Refuses a disk that overlaps another disk, since each would treat the other's files as its own.
  private func requireApart(_ place: Place, from disks: [(name: String, path: FilePath)])
    async throws(FileOperationError)
  {
    for disk in disks {
      let other = try await Place(disk.path)
      let isInside = other.contains(place)
      let isAround = place.contains(other)
      guard isInside || isAround else { continue }
      let relation = isInside && isAround ? "is" : isInside ? "is inside" : "contains"
      throw FileOperationError(
        .invalid,
        "\(place.path) \(relation) \(other.path), the directory of disk \(disk.name): choose another one")
    }
    if place.isInsideDisk {
      throw FileOperationError(
        .invalid, "\(place.path) is inside a retired disk or a disk of another node: choose another directory"
      )
    }
  }

  /// Refuses a disk that overlaps the data directory. The node creates, moves and deletes files anywhere in
  /// that directory, except in `disks` and `chunks`.
  private func requireApartFromData(_ place: Place) async throws(FileOperationError) {
    let hint = "choose another directory, or one in \(data / "disks")"
    if place.contains(try await Place(data)) {
      throw FileOperationError(.invalid, "\(place.path) is or contains the data directory: \(hint)")
    }
    var forbidden = reserved + [data]
    for name in ["disks", "chunks"] where try await Place(data / name).contains(place) {
      forbidden = reserved
    }
    for directory in forbidden where try await Place(directory).contains(place) {
      throw FileOperationError(
        .invalid, "\(place.path) is inside \(directory), where the node has other data: \(hint)")
    }
  }

  /// Refuses the file systems that Linux keeps in memory, unless the data directory is in the same file
  /// system. A file system that the operator has mounted is the operator's choice.
  private func requireLasting(_ place: Place) async throws(FileOperationError) {
    for path: FilePath in ["/dev", "/dev/shm", "/run"] {
      let memory = try await Place(path)
      guard memory.isMountPoint, memory.device == place.device, !memory.contains(try await Place(data)) else {
        continue
      }
      throw FileOperationError(
        .invalid, "\(place.path) is in memory, since a reboot empties \(path): choose a directory on a disk")
    }
  }
}

/// A directory, which need not exist.
private struct Place: Sendable {
  private struct Identity: Equatable {
    let device, inode: UInt64
  }

  let path: FilePath
  /// The device and inode of the directory, or nil if it is missing or does not respond.
  private var identity: Identity?
  /// The existing directories on the way from this directory up to the root.
  private var lineage: [Identity] = []
  /// True if a directory above this directory has the marker of a disk.
  private(set) var isInsideDisk = false

  init(_ path: FilePath) async throws(FileOperationError) {
    do {
      self = try await readUnlessStalled { Place(examining: path) } ?? Place(named: path)
    } catch {
      throw FileOperationError(error)
    }
  }

  private init(named path: FilePath) { self.path = path }

  /// Examines a path and its ancestors. This call blocks.
  private init(examining path: FilePath) {
    func identify(_ path: FilePath) -> Identity? {
      (try? LocalFileSystem().status(of: path)).map {
        Identity(device: UInt64($0.device), inode: UInt64($0.inode))
      }
    }
    self.path = path
    identity = identify(path)
    var directory = path
    while identify(directory) == nil && directory.parent != directory { directory = directory.parent }
    // Unlike the path, `..` leads to the real parent of a symbolic link's target.
    while let found = identify(directory), found != lineage.last {
      lineage.append(found)
      if found != identity && identify(directory / DiskMarker.fileName) != nil { isInsideDisk = true }
      directory = FilePath("\(directory)/..")
    }
  }

  /// The device of the file system in which the directory is, or would be created.
  var device: UInt64? { lineage.first?.device }

  var isMountPoint: Bool { identity != nil && lineage.dropFirst().first?.device != device }

  /// True if `other` is this directory or is below it.
  func contains(_ other: Place) -> Bool {
    other.path.components.starts(with: path.components) || identity.map(other.lineage.contains) ?? false
  }
}
