public import Core
public import Disk
import Runtime

/// Read-only access to a partition of a log, or to any directory with the segments of one partition.
///
/// Only durable records are visible. While segments are appended, deleted or compacted by the writer, a
/// reader continues with their replacements, or throws that its offset is out of range.
public struct PartitionInspector: Sendable {
  /// The partition, according to the directory's name. It is partition 0 of `unnamed` if the name is not a
  /// partition's name.
  public let id: PartitionID
  /// The topic's settings; nil for a directory outside of a log.
  public let settings: TopicSettings?
  /// The topic's ID; nil for a directory outside of a log.
  public let topicID: UUID?
  public let lockPath: FilePath

  let source: DirectorySource

  /// Opens the directory of a partition, either of a Varve log or of a Kafka broker.
  public init(path: FilePath, files: any FileSystem) throws(LogError) {
    let id: PartitionID
    if let named = PartitionID(directoryName: path.name) {
      id = named
    } else {
      id = PartitionID(try TopicName("unnamed"), 0)
    }
    do throws(FileError) {
      _ = try files.list(path)
      var shared = path.parent / LogDirectory.lockName
      // The path may be "." or a link.
      if try !files.exists(shared) { shared = path / ".." / LogDirectory.lockName }
      let lock = try files.exists(shared) ? shared : path / LogDirectory.lockName
      self.init(id, path: path, files: files, settings: nil, topicID: nil, lockPath: lock, isOwn: false)
    } catch {
      throw .file(error)
    }
    try WriteAheadRepair(in: lockPath.parent, files: files).completeSegments()
    try refresh()
  }

  init(_ id: PartitionID, in log: LogDirectory, topic: TopicDescription?) throws(LogError) {
    self.init(
      id, path: log.path / id.directoryName, files: log.files, settings: topic?.settings,
      topicID: topic?.id, lockPath: log.lockPath, isOwn: log.isOwn, remote: log.remote)
    try refresh()
  }

  private init(
    _ id: PartitionID, path: FilePath, files: any FileSystem, settings: TopicSettings?, topicID: UUID?,
    lockPath: FilePath, isOwn: Bool, remote: (any RemoteRecords)? = nil
  ) {
    self.id = id
    self.settings = settings
    self.topicID = topicID
    self.lockPath = lockPath
    source = DirectorySource(
      SegmentDirectory(files: files, path: path, partition: id), lockPath: isOwn ? nil : lockPath,
      hasAdjacentSegments: settings != nil, remote: remote)
  }

  public var directory: SegmentDirectory { source.directory }

  // MARK: Reading

  /// The range of durable offsets.
  public func extent() throws(LogError) -> OffsetRange {
    try refresh()
    return try source.extent(.durable)
  }

  /// A blocking reader. It returns nil at the end and continues when there are more records; `waitForMore`
  /// waits for them. Only durable records are visible, whatever the isolation level.
  public func reader(
    from start: ReadStart, options: BatchReader.Options = BatchReader.Options()
  ) throws(LogError) -> BatchReader {
    try requireNoReset()
    // The segments are listed first, because retention changes the manifest before it deletes them.
    let listing = try refresh()
    let manifest = try LogError.wrapFileErrors { () throws(FileError) in try PartitionManifest.read(directory)
    }
    guard let manifest, let base = listing.first?.base,
      let lost = manifest.missing(before: base, logStart: .offset(listing.logStart))
    else { return try BatchReader(source, from: start, options: options) }
    // A reader that may want records of the lost segments must not mistake their loss for retention.
    switch start {
    case .beginning: break
    case .offset(let offset) where lost.contains(offset.value): break
    case .offset, .end: return try BatchReader(source, from: start, options: options)
    case .time:
      let reader = try BatchReader(source, from: start, options: options)
      if reader.nextOffset.value > base { return reader }
    }
    throw .damaged(
      Corruption(
        partition: id, segment: directory.log(manifest.firstSegment), position: 0,
        expected: "records from offset \(lost.lowerBound) on, which retention has not deleted",
        found: "no segment before offset \(base)"))
  }

  /// Throws while a follower's partition is emptied, because any of its files may be gone.
  func requireNoReset() throws(LogError) {
    if try LogError.wrapFileErrors({ () throws(FileError) in try directory.files.exists(directory.reset) }) {
      throw .malformedFile(
        path: directory.path,
        reason: "is being emptied and copied from the leader again, which the running node completes")
    }
  }

  /// Blocks until there is a record at or after `offset`.
  ///
  /// File notifications report progress of the writer. The file is also polled once a second, for file
  /// systems that are shared with other machines.
  ///
  /// - Returns: false after `timeout`.
  public func waitForMore(from offset: LogOffset, timeout: Duration) throws(LogError) -> Bool {
    try source.waitForMore(from: offset, timeout: timeout)
  }

  // MARK: Describing

  /// Describes the segments, oldest first.
  public func segments() throws(LogError) -> [SegmentDescription] {
    do throws(FileError) { return try source.describeSegments() } catch { throw .file(error) }
  }

  /// Lists the segments' files, oldest first, without reading them.
  public func segmentFiles() throws(LogError) -> [SegmentFile] {
    let listing = try refresh()
    return listing.entries.map { entry in
      SegmentFile(
        base: entry.base, path: entry.swap ?? directory.log(entry.base),
        isActive: entry.base == listing.last?.base)
    }
  }

  @discardableResult
  private func refresh() throws(LogError) -> SegmentListing {
    do throws(FileError) { return try source.refresh() } catch { throw .file(error) }
  }

  /// The process that has the log open; nil if no process has, as far as this machine can tell.
  public func holder() throws(LogError) -> LockHolder? {
    do throws(FileError) { return try FileLock.holder(directory.files, of: lockPath) } catch {
      throw .file(error)
    }
  }
}

/// The file of a segment.
public struct SegmentFile: Hashable, Sendable {
  /// The base offset.
  public let base: Int64
  /// The path of the file, which has a `.swap` name while compaction installs the segment.
  public let path: FilePath
  /// True for the last segment.
  public let isActive: Bool
}

extension DirectorySource {
  /// Describes all segments except segments that are removed meanwhile.
  func describeSegments() throws(FileError) -> [SegmentDescription] {
    let listing = try refresh()
    let end = try durableExtent().end
    var descriptions: [SegmentDescription] = []
    for entry in listing.entries {
      do throws(FileError) {
        let isActive = entry.base == listing.last?.base
        descriptions.append(try describe(entry, isActive: isActive, highWatermark: end.value))
      } catch {
        guard error.isNotFound else { throw error }
      }
    }
    return descriptions
  }

  private func describe(
    _ entry: SegmentListing.Entry, isActive: Bool, highWatermark: Int64
  ) throws(FileError) -> SegmentDescription {
    let path = entry.swap ?? directory.log(entry.base)
    let file = try directory.files.open(path, .read)
    let fileBytes = try file.status().bytes
    let end = try durableEndOfBatches(
      in: file, entry, isActive: isActive, before: isActive ? highWatermark : .max)
    return SegmentDescription(
      base: entry.base, path: path, bytes: isActive ? end.bytes : fileBytes, fileBytes: fileBytes,
      indexEntries: try entries(in: directory.index(entry.base), of: OffsetIndexEntry.byteCount),
      timeEntries: try entries(in: directory.timeIndex(entry.base), of: TimeIndexEntry.byteCount),
      firstTimestamp: try firstTimestamp(file), lastTimestamp: end.latest, isActive: isActive)
  }

  /// Size and latest timestamp of the durable batches, by the time index where available and by scanning the
  /// rest.
  private func durableEndOfBatches(
    in file: File, _ entry: SegmentListing.Entry, isActive: Bool, before highWatermark: Int64
  ) throws(FileError) -> (bytes: Int, latest: Int64?) {
    let index = SegmentIndexReader(directory: directory, base: entry.base)
    var latest: Int64?
    var start = 0
    if entry.swap == nil, let last = try index.latest() {
      latest = last.timestamp
      if !isActive { return (0, latest) }
      start = try index.position(of: entry.base + Int64(last.relativeOffset), in: file)
    }
    var bytes = start
    let scanner = SegmentScanner(checksums: false, isContiguous: false)
    _ = try scanner.run(file, from: start, offset: entry.base) { header, position in
      if header.nextOffset > highWatermark { return }
      bytes = position + header.totalBytes
      latest = max(latest ?? .min, header.maxTimestamp)
    }
    return (bytes, latest)
  }

  private func entries(in path: FilePath, of byteCount: Int) throws(FileError) -> Int? {
    do throws(FileError) {
      return try directory.files.status(of: path).bytes / byteCount
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
  }

  private func firstTimestamp(_ file: File) throws(FileError) -> Int64? {
    var bytes = ByteBuffer()
    try file.read(into: &bytes, count: RecordBatchHeader.byteCount, at: 0)
    return BatchDetector.header(bytes)?.baseTimestamp
  }
}

/// Metadata of a segment, without reading all of it.
public struct SegmentDescription: Hashable, Sendable {
  /// The base offset.
  public let base: Int64
  public let path: FilePath
  /// The size of the valid batches. In the active segment, only durable batches count.
  public let bytes: Int
  /// The size of the file, including preallocated space.
  public let fileBytes: Int
  /// The number of entries in the offset index; nil if the index file is missing.
  public let indexEntries: Int?
  /// The number of entries in the time index; nil if the index file is missing.
  public let timeEntries: Int?
  /// The first timestamp of the first batch, in milliseconds since 1970; nil without batches.
  public let firstTimestamp: Int64?
  /// The latest timestamp, in milliseconds since 1970; nil without batches.
  public let lastTimestamp: Int64?
  /// True for the last segment.
  public let isActive: Bool
}
