import Disk

/// The file `log-start` with the first offset that readers see, if it is after the first segment's: earlier
/// records were deleted by a request. It exists only in partitions with such requests, and is replaced
/// durably before a request is acknowledged.
///
/// In a cluster the file deletes records on all nodes, so there its magic number identifies its partition,
/// and a misplaced file is rejected.
enum LogStart {
  private static let magic: UInt32 = 0x564c_5331

  static func load(_ directory: SegmentDirectory) throws(FileError) -> OffsetFileContent {
    let content = try ChecksummedOffset.load(directory.logStart, magic: magic, from: directory.files)
    guard content == .malformed else { return content }
    return try ChecksummedOffset.load(
      directory.logStart, magic: magic ^ Fingerprints.owner(of: directory), from: directory.files)
  }

  static func replace(with offset: Int64, in directory: SegmentDirectory) throws(FileError) {
    let isReplicated = try directory.files.exists(directory.path.parent / ReplicaRecord.fileName)
    let magic = isReplicated ? try magic ^ Fingerprints.owner(of: directory) : magic
    try directory.files.replace(
      atomically: directory.logStart, with: ChecksummedOffset.encode(offset, magic: magic))
  }
}
