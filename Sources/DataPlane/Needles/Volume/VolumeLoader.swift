import Core
import Disk
import Runtime

extension NeedleVolume {
  /// Opens an existing volume. It is read-only if data and index do not match (`VolumeCheck`). When opening
  /// fails, the files are unchanged. Blocks.
  public static func open(
    _ paths: VolumePaths, _ parts: VolumeDependencies
  ) throws(NeedleError) -> NeedleVolume {
    var loading = VolumeLoader(paths: paths, parts: parts)
    return try loading.run()
  }
}

/// Loads a volume from its files.
struct VolumeLoader {
  private var paths: VolumePaths
  private let parts: VolumeDependencies
  private var readOnly: ReadOnlyReasons = []

  init(paths: VolumePaths, parts: VolumeDependencies) {
    self.paths = paths
    self.parts = parts
  }

  mutating func run() throws(NeedleError) -> NeedleVolume {
    let info = try loadInfo()
    let (data, isRemote) = try openData(info?.files.first)
    let status = try NeedleError.wrapFileErrors { () throws(FileError) in try data.status() }
    // Records begin at multiples of eight, even after an incomplete one.
    let dataBytes = (status.bytes + 7) / 8 * 8
    let superblock = try readSuperblock(data)
    let conflict = versionConflict(superblock, info)
    let index = try openIndex(data, dataBytes, superblock, conflict)
    let content = VolumeFiles(data: data, index: index, superblock: superblock, isRemote: isRemote, parts)
    let check = VolumeCheck(content, dataBytes: dataBytes, parts)
    var report = try NeedleError.wrapFileErrors { () throws(FileError) in try check.run() }
    if !report.isSound, parts.repairsTails, readOnly.isDisjoint(with: [.unwritable, .tiered]) {
      if let conflict { throw conflict }
      report = try NeedleError.wrapFileErrors { () throws(FileError) in try check.repair() }
    }
    if !report.isSound, !readOnly.contains(.tiered) { readOnly.insert(.damaged) }
    let modified = UInt64(max(0, status.modified.nanoseconds / 1_000_000_000))
    let description = info ?? VolumeInfo(superblock, parts)
    if info == nil, !readOnly.contains(.unwritable) {
      try description.store(parts.files, at: paths.path(.info))
    }
    let dataEnd = report.dataBytes
    let indexEnd = report.indexBytes
    let lastAppendedAt = report.lastAppendedAt
    let state = VolumeState(
      content: content, map: report.takeMap(), dataBytes: dataEnd, indexBytes: indexEnd,
      lastAppendedAt: lastAppendedAt, lastModified: modified, writtenAt: modified, readOnly: readOnly,
      info: description)
    let volume = NeedleVolume(paths: paths, parts: parts, state: state)
    volume.spillMapToDisk()
    return volume
  }

  // MARK: Steps

  private mutating func loadInfo() throws(NeedleError) -> VolumeInfo? {
    let path = paths.path(.info)
    let info: VolumeInfo?
    do {
      info = try VolumeInfo.load(parts.files, from: path)
    } catch {
      guard case .malformed = error else { throw error }
      // The invalid description may have said that the volume is read-only. The file remains as it is.
      readOnly.insert(.damaged)
      return VolumeInfo()
    }
    guard let info else { return nil }
    guard info.offsetBytes == 0 || info.offsetBytes == parts.offsetWidth.rawValue else {
      throw .offsetWidth(path: path, found: info.offsetBytes)
    }
    if !info.files.isEmpty {
      readOnly.insert(.tiered)
    } else if info.isReadOnly {
      readOnly.insert(info.canDelete ? .markedDeletable : .marked)
    }
    return info
  }

  /// - Parameter object: the remote copy of the data, if there is one.
  private mutating func openData(
    _ object: VolumeInfo.RemoteFile?
  ) throws(NeedleError) -> (File, isRemote: Bool) {
    guard let object else { return (try openFile(), false) }
    let storage = parts.remotes[object.storage]
    let local = try NeedleError.wrapFileErrors { () throws(FileError) in
      try openLocalCopy(object, hasStorage: storage != nil)
    }
    if let local { return (local, false) }
    guard let storage else { throw .tiered(paths.id) }
    return (RemoteData(object: object, storage: storage).file, true)
  }

  /// Opens the local data file if it equals the remote object. An incomplete download has another length, or
  /// is newer than the object.
  private func openLocalCopy(
    _ object: VolumeInfo.RemoteFile, hasStorage: Bool
  ) throws(FileError) -> File? {
    let path = paths.path(.data)
    guard try parts.files.sizeIfExists(path) == Int(clamping: object.fileBytes) else { return nil }
    let modified = try parts.files.status(of: path).modified.nanoseconds / 1_000_000_000
    guard UInt64(max(0, modified)) <= object.modifiedAt || !hasStorage else { return nil }
    return try parts.files.open(path, .read)
  }

  private mutating func openFile() throws(NeedleError) -> File {
    let path = paths.path(.data)
    do {
      return try parts.files.open(path, [.read, .write])
    } catch {
      switch error.number {
      case .notFound: throw .volumeNotFound(paths.id)
      case .accessDenied, .readOnly, .notPermitted: readOnly.insert(.unwritable)
      default: throw .file(error)
      }
    }
    return try NeedleError.wrapFileErrors { () throws(FileError) in try parts.files.open(path, .read) }
  }

  private func readSuperblock(_ data: File) throws(NeedleError) -> Superblock {
    var bytes = ByteBuffer(capacity: Superblock.bytes)
    try NeedleError.wrapFileErrors { () throws(FileError) in
      _ = try data.read(into: &bytes, count: Superblock.bytes, at: 0)
    }
    return try Superblock(parsing: bytes.readable)
  }

  /// With the wrong version all records have the wrong length, so a repair or a rebuild would drop intact ones.
  private func versionConflict(_ superblock: Superblock, _ info: VolumeInfo?) -> NeedleError? {
    guard let described = info?.version, described != 0, described != UInt32(superblock.version.rawValue)
    else { return nil }
    return .malformed(
      "volume \(paths.id) has version \(superblock.version.rawValue) in the first byte of its .dat and "
        + "\(described) in its .vif; unmount it and correct the wrong one, or replace it by a replica")
  }

  private mutating func openIndex(
    _ data: File, _ dataBytes: Int, _ superblock: Superblock, _ versionConflict: NeedleError?
  ) throws(NeedleError) -> File {
    let files = parts.files
    let directory = paths.directory
    let beside = directory / (paths.name + VolumeFile.index.rawValue)
    let bytes = try NeedleError.wrapFileErrors { () throws(FileError) in
      // An existing index beside the data remains there, even if new ones have another directory.
      if paths.indexDirectory != directory, try files.exists(beside) { paths.indexDirectory = directory }
      return try files.sizeIfExists(paths.path(.index))
    }
    let path = paths.path(.index)
    // An empty index beside records is treated as missing.
    let exists = bytes ?? 0 > 0 || (bytes == 0 && dataBytes <= Superblock.bytes)
    if !exists, dataBytes > Superblock.bytes, let versionConflict { throw versionConflict }
    return try NeedleError.wrapFileErrors { () throws(FileError) in
      if readOnly.contains(.unwritable), exists { return try files.open(path, .read) }
      if !exists, dataBytes > Superblock.bytes {
        try IndexRebuilder(files, width: parts.offsetWidth).run(data, dataBytes, superblock, to: path)
      } else if exists {
        try IndexRebuilder(files, width: parts.offsetWidth).repairHead(of: path, data, dataBytes, superblock)
      }
      return try files.open(path, [.read, .write, .create])
    }
  }
}

extension VolumeInfo {
  /// The description of a volume without a `.vif` file.
  init(_ superblock: Superblock, _ parts: VolumeDependencies) {
    self.init()
    version = UInt32(superblock.version.rawValue)
    offsetBytes = UInt32(parts.offsetWidth.rawValue)
    setExpiry(superblock.ttl, parts)
  }

  /// Sets the expiry of a volume with a TTL, counted from now.
  mutating func setExpiry(_ ttl: TimeToLive, _ parts: VolumeDependencies) {
    let now = UInt64(max(0, parts.time.wall.seconds))
    expiresAt = ttl.isNone ? 0 : now + ttl.seconds
  }
}

extension NeedleVolume {
  /// Creates a volume and opens it. Its directory entries are durable on return, so that writes can be
  /// durable at once. Blocks.
  ///
  /// - Parameter preallocatedBytes: disk space to reserve.
  public static func create(
    _ paths: VolumePaths, _ parts: VolumeDependencies, _ superblock: Superblock, preallocatedBytes: Int = 0
  ) throws(NeedleError) -> NeedleVolume {
    do {
      try makeFiles(paths, parts, superblock, preallocatedBytes)
    } catch {
      if case .volumeExists = error { throw error }
      do {
        try paths.removeAll(parts.files, keepsInfo: false)
      } catch {
        // The files that are left have no needles; the original error matters more.
      }
      throw error
    }
    return try open(paths, parts)
  }

  private static func makeFiles(
    _ paths: VolumePaths, _ parts: VolumeDependencies, _ superblock: Superblock, _ preallocatedBytes: Int
  ) throws(NeedleError) {
    let files = parts.files
    let exists = try NeedleError.wrapFileErrors { () throws(FileError) in
      let data = try files.open(paths.path(.data), [.read, .write, .create])
      // A failed creation leaves a file without records. A longer one is an existing volume.
      if try data.status().bytes > Superblock.bytes { return true }
      try data.truncate(to: 0)
      try data.write(superblock.encoded, at: 0)
      if preallocatedBytes > 0 {
        try data.allocate(.reserveKeepingSize, at: 0, length: preallocatedBytes)
      }
      try data.sync()
      try files.open(paths.path(.index), [.write, .create, .truncate]).close()
      return false
    }
    if exists { throw .volumeExists(paths.id) }
    // Volumes are found by their description, so it comes last. Its directory is synced with it.
    try VolumeInfo(superblock, parts).store(files, at: paths.path(.info))
    if paths.indexDirectory != paths.directory {
      try NeedleError.wrapFileErrors { () throws(FileError) in try files.syncDirectory(paths.indexDirectory) }
    }
  }
}

/// Rebuilds an index, or its lost beginning, from the records of the data file.
struct IndexRebuilder {
  private let files: any FileSystem
  private let width: OffsetWidth

  init(_ files: any FileSystem, width: OffsetWidth) {
    self.files = files
    self.width = width
  }

  /// Writes the index of a data file to `path`.
  func run(
    _ data: File, _ dataBytes: Int, _ superblock: Superblock, to path: FilePath
  ) throws(FileError) {
    var index = try IndexFile(files, at: path, width: width)
    var scan = RecordScan(
      data, version: superblock.version, from: superblock.firstRecordOffset, to: dataBytes)
    while let found = try scan.next() { try index.append(found.row) }
    try index.finish()
  }

  /// Repairs the damage of an old SeaweedFS bug: in volumes that had been on remote storage, deletions
  /// without an offset overwrote the first rows of the index. The rows of needles that the index no longer
  /// has are inserted at the front.
  func repairHead(
    of path: FilePath, _ data: File, _ dataBytes: Int, _ superblock: Superblock
  ) throws(FileError) {
    let index = try files.open(path, .read)
    let bytes = try index.status().bytes
    let deletions = try countLeadingDeletions(index, bytes)
    if deletions == 0 { return }
    var lost: [NeedleID: IndexEntry] = [:]
    var scan = DataFileIterator(
      data, version: superblock.version, from: superblock.firstRecordOffset, to: dataBytes)
    for _ in 0..<deletions {
      guard let record = try scan.next() else { break }
      if record.header.size > 0 {
        lost[record.header.id] = IndexEntry(
          id: record.header.id, offset: record.offset, size: record.header.size)
      }
    }
    var rows = IndexIterator(index, bytes: bytes, width: width)
    while let row = try rows.next() { lost[row.id] = nil }
    if lost.isEmpty { return }
    var repaired = try IndexFile(files, at: path, width: width)
    for row in lost.values.sorted(by: { $0.offset < $1.offset }) { try repaired.append(row) }
    try repaired.append(copying: index, count: bytes)
    try repaired.finish()
  }

  private func countLeadingDeletions(_ index: File, _ bytes: Int) throws(FileError) -> Int {
    var deletions = 0
    var rows = IndexIterator(index, bytes: bytes, width: width)
    while let row = try rows.next(), row.offset == 0, row.size == IndexEntry.tombstoneSize { deletions += 1 }
    return deletions
  }
}
