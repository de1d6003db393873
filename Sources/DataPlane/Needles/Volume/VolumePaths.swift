public import Disk

/// A file of a volume. Raw values are extensions.
public enum VolumeFile: String, Hashable, Sendable, CaseIterable {
  /// Needle records.
  case data = ".dat"
  /// Rows of all writes and deletions, in order.
  case index = ".idx"
  /// The description (`VolumeInfo`).
  case info = ".vif"
  /// Rows of live needles sorted by ID, for read-only volumes.
  case sortedIndex = ".sdx"
  /// Data file of a vacuumed copy.
  case compactedData = ".cpd"
  /// Index of a vacuumed copy.
  case compactedIndex = ".cpx"
  /// Commit marker of a vacuum: the copy is complete and replaces the volume.
  case compactionCommit = ".cpc"
  /// Marks a volume whose copy from another server is incomplete.
  case incomplete = ".note"
  /// Remote objects that may be orphaned.
  case orphanedObjects = ".tier"
  /// Sorted index of an erasure-coded volume.
  case shardIndex = ".ecx"
  /// Deletion journal of an erasure-coded volume.
  case shardJournal = ".ecj"

  /// True for files in the index directory.
  public var isIndex: Bool {
    switch self {
    case .index, .sortedIndex, .compactedIndex, .shardIndex, .shardJournal: true
    case .data, .info, .compactedData, .compactionCommit, .incomplete, .orphanedObjects: false
    }
  }
}

/// Paths of a volume's files: `3.dat`, or `photos_3.dat` in a collection. Index files may have a directory of
/// their own.
public struct VolumePaths: Hashable, Sendable {
  public var id: VolumeID
  /// Empty for the default collection.
  public var collection: String
  public var directory: FilePath
  public var indexDirectory: FilePath

  public init(id: VolumeID, collection: String = "", directory: FilePath, indexDirectory: FilePath? = nil) {
    self.id = id
    self.collection = collection
    self.directory = directory
    self.indexDirectory = indexDirectory ?? directory
  }

  /// File name without extension.
  public var name: String { collection.isEmpty ? "\(id)" : "\(collection)_\(id)" }

  public func path(_ file: VolumeFile) -> FilePath { path(ending: file.rawValue, isIndex: file.isIndex) }

  /// A file by its extension.
  public func path(ending: String, isIndex: Bool) -> FilePath {
    (isIndex ? indexDirectory : directory) / (name + ending)
  }

  /// Splits a file name without extension into collection and ID, which follows the last `_`.
  public static func parse(name: Substring) -> (collection: String, id: VolumeID)? {
    guard let separator = name.utf8.lastIndex(of: UInt8(ascii: "_")), separator > name.startIndex else {
      return VolumeID(parsing: name).map { ("", $0) }
    }
    let number = name[name.utf8.index(after: separator)...]
    return VolumeID(parsing: number).map { (String(name[..<separator]), $0) }
  }

  /// The ID in the name of a file; nil unless the file is of this kind.
  static func id(ofFile name: String, _ kind: VolumeFile) -> VolumeID? {
    name.hasSuffix(kind.rawValue) ? parse(name: name.dropLast(kind.rawValue.count))?.id : nil
  }

  // MARK: Removal

  /// Extensions of needle map databases, such as SeaweedFS's LevelDB. Servers recreate them when they are
  /// missing.
  static let mapDatabaseExtensions = [".ldb", ".cpldb", ".rdb"]

  /// Removes all files of the volume.
  ///
  /// - Parameter keepsInfo: keeps the description, which an erasure-coded volume with the same ID needs.
  func removeAll(_ files: any FileSystem, keepsInfo: Bool) throws(FileError) {
    // A volume is found by its index or description. They are removed before the data, so that a crash leaves
    // no volume that looks complete.
    var kinds: [VolumeFile] = [.index, .sortedIndex, .compactedIndex]
    if !keepsInfo { kinds.append(.info) }
    kinds += [.data, .compactedData, .compactionCommit, .incomplete]
    for kind in kinds {
      try files.removeIfExists(path(kind))
      if kind.isIndex, directory != indexDirectory {
        try files.removeIfExists(path(ending: kind.rawValue, isIndex: false))
      }
    }
    try removeMapDatabases(files)
    try files.syncDirectory(directory)
    if directory != indexDirectory { try files.syncDirectory(indexDirectory) }
  }

  /// Moves the index from the directory that `old` has for it. After a failure it is still there.
  func moveIndex(from old: VolumePaths, _ files: any FileSystem) -> FileError? {
    do {
      let source = try files.open(old.path(.index), .read)
      let bytes = try source.status().bytes
      let (copy, temporary) = try files.createTemporaryFile(
        in: indexDirectory, for: path(.index).name)
      try source.copy(at: 0, length: bytes, to: copy, at: 0)
      try copy.sync()
      try files.renameDurably(temporary, to: path(.index))
      try files.removeIfExists(old.path(.sortedIndex))
      try files.removeDurably(old.path(.index))
      return nil
    } catch {
      return error
    }
  }

  /// Removes needle map databases that do not match the index any more.
  func removeMapDatabases(_ files: any FileSystem) throws(FileError) {
    for fileExtension in Self.mapDatabaseExtensions {
      let path = path(ending: fileExtension, isIndex: true)
      do {
        _ = try files.status(of: path)
      } catch {
        if error.isNotFound { continue }
        throw error
      }
      try files.removeTree(path)
    }
  }

  // MARK: Shards

  /// A shard, such as `3.ec00` or `3.ec13`.
  public func shardPath(_ shard: Int) -> FilePath {
    path(ending: shard < 10 ? ".ec0\(shard)" : ".ec\(shard)", isIndex: false)
  }

  public var shardChecksumsPath: FilePath { path(ending: ".ecsum", isIndex: false) }

  /// True when there is a shard index that is not empty.
  public func hasUsedShardIndex(_ files: any FileSystem) throws(FileError) -> Bool {
    guard let indexed = try withShardIndex(files) else { return false }
    return try files.sizeIfExists(indexed.path(.shardIndex)) ?? 0 > 0
  }

  /// The same paths, with the index directory that has the shard index. An index that is not empty takes
  /// precedence over an empty one, then one beside the shards.
  ///
  /// - Returns: nil without a shard index.
  public func withShardIndex(_ files: any FileSystem) throws(FileError) -> VolumePaths? {
    var beside = self
    beside.indexDirectory = directory
    let besideBytes = try files.sizeIfExists(beside.path(.shardIndex))
    if let besideBytes, besideBytes > 0 { return beside }
    if let indexedBytes = try files.sizeIfExists(path(.shardIndex)), indexedBytes > 0 || besideBytes == nil {
      return self
    }
    return besideBytes == nil ? nil : beside
  }

  /// Removes all files of the erasure-coded volume except the description, which the volume itself may need.
  /// The index goes first: shards without an index count as incomplete, but an index without shards is an
  /// unreadable volume.
  ///
  /// - Returns: true if there were any.
  @discardableResult
  public func removeShards(_ files: any FileSystem) throws(FileError) -> Bool {
    let hadIndex = try removeShardIndex(files)
    var hadShards = false
    for shard in 0..<ShardCounts.shardsMaximum where try files.removeIfExists(shardPath(shard)) {
      hadShards = true
    }
    let hadChecksums = try files.removeIfExists(shardChecksumsPath)
    if hadShards || hadChecksums { try files.syncDirectory(directory) }
    return hadIndex || hadShards || hadChecksums
  }

  /// Removes some shards, and with the last one the checksums.
  ///
  /// - Returns: true if other shards remain.
  public func removeShards(_ shards: [Int], _ files: any FileSystem) throws(FileError) -> Bool {
    for shard in shards { try files.removeIfExists(shardPath(shard)) }
    for shard in 0..<ShardCounts.shardsMaximum where try files.exists(shardPath(shard)) {
      try files.syncDirectory(directory)
      return true
    }
    try files.removeIfExists(shardChecksumsPath)
    try files.syncDirectory(directory)
    return false
  }

  /// Removes the shard index and the deletion journal from both directories.
  ///
  /// - Returns: true if there were any.
  @discardableResult
  public func removeShardIndex(_ files: any FileSystem) throws(FileError) -> Bool {
    var isRemoved = false
    // The journal goes last, so that a crash in between does not restore deleted needles.
    for kind in [VolumeFile.shardIndex, .shardJournal] {
      for directory in Set([directory, indexDirectory]) {
        let path = directory / (name + kind.rawValue)
        guard try kind == .shardJournal ? ShardJournal.remove(files, at: path) : files.removeIfExists(path)
        else { continue }
        try files.syncDirectory(directory)
        isRemoved = true
      }
    }
    return isRemoved
  }
}

extension FileSystem {
  /// Length of a file; nil when it does not exist.
  public func sizeIfExists(_ path: FilePath) throws(FileError) -> Int? {
    try FileError.nilIfNotFound { () throws(FileError) in try status(of: path).bytes }
  }

  /// Removes a file if it exists.
  ///
  /// - Returns: true if it existed.
  @discardableResult
  public func removeIfExists(_ path: FilePath) throws(FileError) -> Bool {
    try FileError.nilIfNotFound { () throws(FileError) in try remove(path) } != nil
  }
}
