import Disk

/// The file `log-start` with the first offset that readers see, if it is after the first segment's: earlier
/// records were deleted by a request. It exists only in partitions with such requests, and is replaced durably
/// before one is acknowledged.
enum LogStart {
  private static let magic: UInt32 = 0x564c_5331

  static func load(_ directory: SegmentDirectory) throws(FileError) -> OffsetFileContent {
    try ChecksummedOffset.load(directory.logStart, magic: magic, from: directory.files)
  }

  static func replace(with offset: Int64, in directory: SegmentDirectory) throws(FileError) {
    try Fingerprints.add(to: directory) { Fingerprints.Entry(kind: .logStart, offset: offset) }
    try directory.files.replace(
      atomically: directory.logStart, with: ChecksummedOffset.encode(offset, magic: magic))
  }
}
