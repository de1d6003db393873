public import Core
public import Disk
import Runtime

/// The directory of a log that is being written from a backup. All calls block, and the caller syncs the file system at the end.
public struct RestoredLog: Sendable {
  public static let topicListID = EventLogOpener.metadataID
  private static let epochName = "epoch"
  private static let epochMagic: UInt32 = 0x564c_4531

  private let directories: TopicDirectories
  private let epochFile: EpochFile

  /// - Parameter epoch: the highest leader epoch that clients may have seen.
  public init(creating path: FilePath, epoch: Int32, files: any FileSystem) throws {
    directories = TopicDirectories(path: path, files: files)
    epochFile = EpochFile(in: path, files: files)
    try files.createDirectories(path)
    try Self.store(epoch, in: path, files: files)
    try TopicTimelineMarks(in: path, files: files).place()
  }

  static func store(_ epoch: Int32, in log: FilePath, files: any FileSystem) throws(FileError) {
    try files.replace(
      atomically: log / epochName, with: ChecksummedOffset.encode(Int64(epoch), magic: epochMagic))
  }

  /// The leader epoch of a log outside a cluster, which is 0 unless the log has lost records. A damaged file is written again.
  public static func epoch(of log: FilePath, files: any FileSystem) throws(LogError) -> Int32 {
    let content = try LogError.wrapFileErrors { () throws(FileError) in
      try ChecksummedOffset.load(log / epochName, magic: epochMagic, from: files)
    }
    if case .missing = content { return 0 }
    if case .offset(let number) = content, let epoch = Int32(exactly: number) { return epoch }
    // The change of timeline was written to the topic list, so the list ends with a batch of the wanted
    // epoch.
    var reader = try LogDirectory(path: log, files: files).partition(PartitionID(.metadata, 0))
      .reader(from: .beginning)
    var epoch: Int32 = 0
    while let batch = try reader.next() { epoch = max(epoch, batch.header.leaderEpoch) }
    try LogError.wrapFileErrors { () throws(FileError) in try store(epoch, in: log, files: files) }
    return epoch
  }

  /// Reads the topics from the topic list, which is restored first.
  public func topics() throws(LogError) -> [TopicDescription] {
    try LogDirectory(path: directories.path, files: directories.files).topics()
  }

  /// Suspends retention for user topics that have an age limit, since their records have gone on aging in the
  /// backup.
  public func holdExpiring(_ topics: [TopicDescription]) throws(FileError) {
    let expiring = topics.filter { $0.settings.cleanup.deletes && $0.settings.retentionAge != nil }
    try directories.placeHolds(on: expiring.map(\.name).filter { !$0.text.hasPrefix("varve.") })
  }

  /// Begins an empty partition, and removes the files of any earlier attempt.
  ///
  /// - Parameter moment: the offset at which the partition ended at the moment of the restore.
  public func begin(_ id: PartitionID, of topicID: UUID, at start: Int64, until moment: Int64) throws
    -> RestoredPartition
  {
    let directory = directories.directory(of: id)
    if try directory.files.exists(directory.path) { try directory.files.removeTree(directory.path) }
    try directory.files.createDirectory(directory.path)
    try directories.storeID(topicID, of: id)
    return try RestoredPartition(directory, epochFile, start: start, moment: moment)
  }
}

/// Writes batches to the segments of a partition, and derives its other files from them. All calls block.
public struct RestoredPartition: Sendable {
  public let start: Int64
  public private(set) var end: Int64
  public var hasReachedMoment: Bool { max(end, sparseEnd) >= moment }
  /// The end of the last batch in or before which records are missing, as after a compaction.
  public private(set) var sparseEnd: Int64 = 0
  private let directory: SegmentDirectory
  private let epochFile: EpochFile
  private let moment: Int64
  private var segment: (file: File, base: Int64, bytes: Int, index: IndexBuilder)
  private var splitter = BatchSplitter()
  private var epochs = LeaderEpochCheckpoint()
  private var hasProducers = false

  fileprivate init(_ directory: SegmentDirectory, _ epochFile: EpochFile, start: Int64, moment: Int64)
    throws(FileError)
  {
    self.epochFile = epochFile
    self.directory = directory
    self.start = start
    end = start
    self.moment = moment
    segment = (
      try directory.files.open(directory.log(start), [.write, .create]), start, 0, IndexBuilder(base: start)
    )
  }

  /// Appends the next bytes of a segment. Batches that are restored already are skipped, so a later backup
  /// can continue an earlier backup.
  public mutating func append(_ piece: ByteBuffer, before limit: Int64) throws {
    var (bytes, headers) = try splitter.add(piece)
    // On Kafka, each node forms batches of its own, so the first batch of a new leader may repeat records.
    if let index = headers.firstIndex(where: { $0.baseOffset < end && end < $0.nextOffset }),
      headers[index].producerID < 0
    {
      bytes.consume(headers[..<index].reduce(0) { $0 + $1.totalBytes })
      let whole = try RecordBatch(validating: bytes.split(headers[index].totalBytes))
      let rest = try RecordBatch(
        read: whole.records().filter { $0.offset >= end }, covering: end..<whole.header.nextOffset,
        leaderEpoch: whole.header.leaderEpoch)
      var joined = rest.bytes
      joined.append(bytes)
      bytes = joined
      headers = [rest.header] + headers[(index + 1)...]
    }
    var length = 0
    for header in headers where header.nextOffset <= limit && !hasReachedMoment {
      if header.nextOffset <= end && length == 0 {
        bytes.consume(header.totalBytes)
        continue
      }
      if header.lacksRecords(from: end) { sparseEnd = header.nextOffset }
      if header.nextOffset > moment {
        sparseEnd = moment
      } else {
        try note(header, at: segment.bytes + length)
        length += header.totalBytes
      }
    }
    if length == 0 { return }
    try segment.file.write(bytes.split(length), at: segment.bytes)
    try segment.file.startWriteBack(at: segment.bytes, length: length)
    segment.bytes += length
  }

  private mutating func note(_ header: RecordBatchHeader, at position: Int) throws(RecordError) {
    // The checksum of a batch does not cover its offset.
    guard header.baseOffset >= end, header.lastOffset - segment.base <= IndexBuilder.relativeOffsetMaximum,
      position < Int32.max
    else { throw .malformedHeader("base offset \(header.baseOffset) where \(end) should be") }
    segment.index.note(header, at: position)
    if header.leaderEpoch > epochs.entries.last?.epoch ?? -1 {
      epochs = epochs.adding(header.leaderEpoch, at: header.baseOffset)
    }
    hasProducers = hasProducers || header.producerID >= 0
    end = header.nextOffset
  }

  /// Seals the segment, unless it is empty.
  public mutating func endSegment() throws(FileError) {
    splitter = BatchSplitter()
    if segment.bytes == 0 { return }
    segment.index.seal()
    try IndexFiles.replace(directory, with: segment.index)
    try segment.file.close()
    segment = (
      try directory.files.open(directory.log(end), [.write, .create]), end, 0, IndexBuilder(base: end)
    )
  }

  /// - Parameter first: the partition's first offset; a request has deleted the records before it.
  public mutating func finish(first: Int64, gaps: KnownGaps) throws(FileError) {
    try endSegment()
    try segment.file.close()
    try HighWatermark.replace(with: end, in: directory)
    try epochFile.store([directory.partition: epochs])
    if min(first, end) > start { try LogStart.replace(with: min(first, end), in: directory) }
    if gaps != .none { try gaps.before(LogOffset(end)).store(in: directory) }
    // Without this file, the start reads all segments for their producers and transactions.
    if !hasProducers {
      try ProducerSnapshots(directory: directory).write(ProducerTable(entriesMaximum: 1), at: end)
    }
  }
}
