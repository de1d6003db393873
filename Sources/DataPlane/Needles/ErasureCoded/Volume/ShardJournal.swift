public import Core
import Disk

/// The deletion journal of an erasure-coded volume (`.ecj`): the IDs of needles that were deleted since the
/// encoding, eight bytes each. The index does not change until the journal is merged into it. One thread at a
/// time appends.
public struct ShardJournal: Sendable {
  private let files: any FileSystem
  private let path: FilePath
  private var file: File?
  private var bytes: Int
  /// After a failed sync the state of the disk is unknown, and the next sync would not report the error.
  private var failure: FileError?

  public static let entryBytes = 8
  /// Limit of the file's length: 16 million deletions.
  public static let fileBytesMaximum = 128 << 20

  /// Opens the journal at `path`, which may not exist, and reads its needles.
  static func open(
    _ files: any FileSystem, at path: FilePath
  ) throws(FileError) -> (ShardJournal, Set<NeedleID>) {
    var content = ByteBuffer()
    do {
      content = try files.contents(of: path, bytesMaximum: fileBytesMaximum)
    } catch {
      guard error.isNotFound else { throw error }
    }
    let ids = needles(in: content)
    return (ShardJournal(files: files, path: path, bytes: ids.count * entryBytes), Set(ids))
  }

  private init(files: any FileSystem, path: FilePath, bytes: Int) {
    self.files = files
    self.path = path
    self.bytes = bytes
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
