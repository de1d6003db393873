public import Core
public import Disk

/// The store that has a partition's older records when the local segments are only a cache. The **local
/// start** is the first offset of those segments.
public protocol RemoteRecords: AnyObject, Sendable {
  /// Returns the first batches of a range, none of which ends after the range. The result is empty only if
  /// the range has no records.
  func batches(in range: RemoteRange) async throws(LogError) -> [RecordBatch]
  /// The blocking form of `batches(in:)`.
  func batchesBlocking(in range: RemoteRange) throws(LogError) -> [RecordBatch]
  /// An offset before which all records of a range are older than a time. It blocks.
  func offset(before timestamp: Int64, in range: RemoteRange) throws(LogError) -> Int64
  /// All offsets that the store has of the partition of a range, which may go on after the range. It blocks.
  func allOffsets(around range: RemoteRange) throws(LogError) -> Range<Int64>
}

/// Offsets of a partition that are not on the node's disk.
public struct RemoteRange: Sendable {
  let directory: SegmentDirectory
  public let offsets: Range<Int64>

  public var partition: PartitionID { directory.partition }

  /// Reads the ID that distinguishes the topic from other topics of the same name. It blocks.
  public func topicID() throws -> UUID {
    let bytes = try directory.files.contents(
      of: directory.path / SegmentDirectory.metadataName, bytesMaximum: 4096)
    return try PartitionMetadata.parse(bytes.readable).topicID
  }
}

/// The file `remote-start` with the first offset of a partition whose segments begin later. The file is stored before a segment
/// leaves the cache, so that no reader takes the missing records for deleted ones.
enum RemoteStart {
  static let fileName = "remote-start"
  private static let magic: UInt32 = 0x5652_5331

  /// Reads the stored offset; nil if the file is missing. A damaged file counts as offset 0, which hides no
  /// record.
  static func load(_ directory: SegmentDirectory) throws(FileError) -> Int64? {
    switch try ChecksummedOffset.load(directory.path / fileName, magic: magic, from: directory.files) {
    case .missing: nil
    case .malformed: 0
    case .offset(let offset): offset
    }
  }

  static func replace(with offset: Int64?, in directory: SegmentDirectory) throws(FileError) {
    let files = directory.files
    let path = directory.path / fileName
    if let offset {
      try files.replace(atomically: path, with: ChecksummedOffset.encode(offset, magic: magic))
    } else if try files.exists(path) {
      try files.removeDurably(path)
    }
  }

  static func offsets(from start: Int64?, deletedBefore: Int64, localStart: Int64) -> Range<Int64> {
    min(max(start ?? .max, deletedBefore), localStart)..<localStart
  }
}

extension BatchSource {
  /// The records from an offset up to the local start; nil if that offset is on the disk, or is deleted.
  func remoteRange(from offset: LogOffset) throws(LogError) -> (store: any RemoteRecords, range: RemoteRange)?
  {
    let offsets = remoteOffsets
    guard offsets.contains(offset.value) else { return nil }
    guard let remote else {
      throw .remote(
        "the records of \(directory.partition) before offset \(offsets.upperBound) are only in the Kafka cluster; "
          + "name the node's configuration with --config, or the running node with --node")
    }
    return (remote, RemoteRange(directory: directory, offsets: offset.value..<offsets.upperBound))
  }
}

extension LogDirectory {
  /// The partitions of a log that have records which are not on the disk. This works without the topic list.
  public static func partialPartitions(at path: FilePath, files: any FileSystem) throws -> [PartitionID] {
    guard try files.exists(path) else { return [] }
    return try partitionDirectories(at: path, files).filter { id in
      let directory = SegmentDirectory(files: files, path: path / id.directoryName, partition: id)
      return try !SegmentListing(directory).remoteOffsets.isEmpty
    }
  }
}
