import Disk

/// The isolation level of a reader.
public enum ReadIsolation: Hashable, Sendable {
  /// Only durable records, which are never truncated.
  case durable
  /// Durable records, and also written records that a crash may lose. This level works only in the process
  /// that writes the partition.
  case written
}

/// The segments of a partition for its readers. Implemented for partitions that this process writes, and for
/// directories that it only reads.
protocol BatchSource: Sendable {
  var directory: SegmentDirectory { get }
  func extent(_ isolation: ReadIsolation) throws(LogError) -> OffsetRange
  /// The segment that covers `offset`; nil if it was removed.
  func segment(of offset: Int64) throws(LogError) -> ReadableSegment?
  /// The segment after the segment with base offset `base`; nil if `base` is the last segment.
  func segment(after base: Int64) throws(LogError) -> ReadableSegment?
  /// A sealed segment with this base offset, if the source knows it without a search. Its file may have been
  /// removed since.
  func knownSegment(at base: Int64) throws(LogError) -> ReadableSegment?
  /// The first segment with a record at or after a time.
  func segment(notBefore timestamp: Int64) throws(LogError) -> ReadableSegment?
  /// The reason why the partition cannot be read at all.
  var failure: LogError? { get }
  /// Reports corruption that a reader found.
  func note(_ damage: Corruption)
  /// The number of times that records were truncated before they became durable.
  var truncations: Int { get }
  /// Corruption that was found in the segment at `base` when the partition was opened.
  func damage(inSegment base: Int64) -> Corruption?
  /// The limit on the files that readers keep open; nil if there is no limit.
  var readerFiles: ReaderFiles? { get }
  /// The size of the batches in the active segment; nil unless that segment begins at `base` and this process
  /// writes it.
  func activeBytes(of base: Int64) -> Int?
  /// True once the topic is deleted. The directory may then belong to a new topic of the same name.
  var isRetired: Bool { get }
  /// True if other nodes have copies of the partition.
  var isReplicated: Bool { get }
  /// True if damage can be healed from other nodes or from a backup.
  var heals: Bool { get }
  /// True if each segment is known to end where the next one begins, apart from accepted gaps.
  var hasAdjacentSegments: Bool { get }
  /// Returns the damage if the file of a sealed segment is not the file that was written.
  func verify(sealed base: Int64, _ status: FileStatus) throws(FileError) -> Corruption?
  /// The epoch in which a record was appended; nil if only the header of its batch has the epoch.
  func leaderEpoch(at offset: Int64) -> Int32?
  /// The offsets before the first local segment, which only `remote` has.
  var remoteOffsets: Range<Int64> { get }
  var remote: (any RemoteRecords)? { get }
}

extension BatchSource {
  var truncations: Int { 0 }
  var readerFiles: ReaderFiles? { nil }
  var isRetired: Bool { false }
  var isReplicated: Bool { false }
  var heals: Bool { false }

  func leaderEpoch(at offset: Int64) -> Int32? { nil }

  func verify(sealed base: Int64, _ status: FileStatus) throws(FileError) -> Corruption? { nil }

  func activeBytes(of base: Int64) -> Int? { nil }

  func knownSegment(at base: Int64) throws(LogError) -> ReadableSegment? { nil }

  var failure: LogError? { nil }

  func damage(inSegment base: Int64) -> Corruption? { nil }
}

/// A segment for readers.
struct ReadableSegment: Sendable {
  let base: Int64
  /// The size of the segment's batches; nil for the active segment.
  let bytes: Int?
  /// The in-memory index if this process writes the segment.
  let activeIndex: ActiveIndex?
  /// A number that changes when the segment's file is replaced.
  var version = 0
  /// True while the file has its `.swap` name.
  var isSwap = false

  func path(in directory: SegmentDirectory) -> FilePath {
    isSwap ? directory.swap(base) : directory.log(base)
  }

  /// True for the same segment in the same file, even if it has grown.
  func isSameFile(as other: ReadableSegment) -> Bool { base == other.base && version == other.version }
}
