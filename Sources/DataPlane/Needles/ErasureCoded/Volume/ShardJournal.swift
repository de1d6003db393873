public import Core
public import Disk

/// The deletion journal of an erasure-coded volume (`.ecj`): the IDs of needles that were deleted since the
/// encoding, eight bytes each. The index does not change until the journal is merged into it. One thread at a
/// time appends.
///
/// SeaweedFS's format has no checksums, so a flipped bit would delete another needle. They are in a second file.
public struct ShardJournal: Sendable {
  private let files: any FileSystem
  private let path: FilePath
  private var file: File?
  private var bytes: Int
  /// The last entries, whose checksums may not be in their file yet.
  private var unprotected: [NeedleID]
  /// After a failed sync the state of the disk is unknown, and the next sync would not report the error.
  private var failure: FileError?

  public static let entryBytes = 8
  private static let checksumBytes = 4
  /// Limit of the file's length: 16 million deletions.
  public static let fileBytesMaximum = 128 << 20

  /// Opens the journal at `path`, which may not exist, and reads its needles.
  static func open(
    _ files: any FileSystem, at path: FilePath
  ) throws(FileError) -> (ShardJournal, Set<NeedleID>) {
    let ids = try repair(files, at: path)
    return (ShardJournal(files: files, path: path, ids: ids), Set(ids))
  }

  private init(files: any FileSystem, path: FilePath, ids: [NeedleID]) {
    self.files = files
    self.path = path
    bytes = ids.count * Self.entryBytes
    unprotected = ids
  }

  /// Corrects a flipped bit in the journal at `path`, which may not exist, and returns its entries.
  public static func repair(_ files: any FileSystem, at path: FilePath) throws(FileError) -> [NeedleID] {
    func read(_ path: FilePath) throws(FileError) -> ByteBuffer {
      try FileError.nilIfNotFound { () throws(FileError) in
        try files.contents(of: path, bytesMaximum: fileBytesMaximum)
      } ?? ByteBuffer()
    }
    var ids = needles(in: try read(path))
    guard !ids.isEmpty, let (index, id) = correction(of: ids, by: try read(checksumPath(of: path))) else {
      return ids
    }
    try files.open(path, .write).write(entries(for: [id]), at: index * entryBytes)
    ids[index] = id
    return ids
  }

  /// Finds the entry with a flipped bit. Any other difference means that the checksums are damaged, or that SeaweedFS has replaced
  /// the journal since they were written.
  private static func correction(of ids: [NeedleID], by checksums: ByteBuffer) -> (index: Int, id: NeedleID)?
  {
    checksums.withReadableBytes { stored in
      func matches(_ id: NeedleID, _ index: Int) -> Bool {
        checksum(of: id)
          == UInt32(bigEndian: stored.loadUnaligned(fromByteOffset: index * checksumBytes, as: UInt32.self))
      }
      let differing = (0..<min(ids.count, stored.count / checksumBytes)).filter { !matches(ids[$0], $0) }
      guard differing.count == 1, let index = differing.first else { return nil }
      let candidates = (0..<UInt64(64)).map { NeedleID(rawValue: ids[index].rawValue ^ (1 << $0)) }
      return candidates.first { matches($0, index) }.map { (index, $0) }
    }
  }

  private static func checksum(of id: NeedleID) -> UInt32 {
    withUnsafeBytes(of: id.rawValue.bigEndian) { CRC32C.checksum(of: $0) }
  }

  private static func checksumPath(of journal: FilePath) -> FilePath {
    journal.parent / "\(journal.name).crc"
  }

  /// Removes a journal with its checksums, and returns true if it existed.
  @discardableResult
  static func remove(_ files: any FileSystem, at path: FilePath) throws(FileError) -> Bool {
    try removeChecksums(files, of: path)
    return try files.removeIfExists(path)
  }

  /// Call this before a journal is replaced.
  public static func removeChecksums(_ files: any FileSystem, of path: FilePath) throws(FileError) {
    if try files.removeIfExists(checksumPath(of: path)) { try files.syncDirectory(path.parent) }
  }

  /// Decodes a journal. A crash may leave an incomplete entry at the end, of a deletion that was not
  /// confirmed.
  public static func needles(in content: ByteBuffer) -> [NeedleID] {
    content.withReadableBytes { content in
      stride(from: 0, through: content.count - entryBytes, by: entryBytes).map {
        NeedleID(rawValue: UInt64(bigEndian: content.loadUnaligned(fromByteOffset: $0, as: UInt64.self)))
      }
    }
  }

  /// Encodes a journal.
  static func entries(for ids: [NeedleID]) -> ByteBuffer {
    var entries = ByteBuffer(capacity: entryBytes * ids.count)
    for id in ids { entries.append(bigEndian: id.rawValue) }
    return entries
  }

  /// Appends all deletions durably, or none of them.
  mutating func append(_ ids: [NeedleID]) throws(FileError) {
    if let failure { throw failure }
    let file: File
    if let open = self.file {
      file = open
    } else {
      file = try files.open(path, [.read, .write, .create])
      try files.syncDirectory(path.parent)
      self.file = file
    }
    let entries = Self.entries(for: ids)
    do {
      try file.write(entries, at: bytes)
    } catch {
      rollBack(file)
      throw error
    }
    do {
      try file.sync()
    } catch {
      failure = error
      rollBack(file)
      throw error
    }
    bytes += entries.count
    unprotected += ids
    // The deletions are durable, so they do not fail for their checksums. The next append tries again.
    if (try? writeChecksums()) != nil { unprotected = [] }
  }

  private func writeChecksums() throws(FileError) {
    var checksums = ByteBuffer(capacity: unprotected.count * Self.checksumBytes)
    for id in unprotected { checksums.append(bigEndian: Self.checksum(of: id)) }
    let end = bytes / Self.entryBytes * Self.checksumBytes
    let file = try files.open(Self.checksumPath(of: path), [.write, .create])
    if checksums.count == end { try file.truncate(to: 0) }
    try file.write(checksums, at: end - checksums.count)
  }

  private mutating func rollBack(_ file: File) {
    do {
      try file.truncate(to: bytes)
    } catch {
      // The entries may remain although the caller gets an error, so nothing may follow them.
      failure = error
    }
  }
}
