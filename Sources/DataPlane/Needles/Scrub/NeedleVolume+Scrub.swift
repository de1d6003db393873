import Core
public import Disk
public import Runtime

/// Scope of a scrub.
public enum ScrubDepth: Hashable, Sendable {
  /// The consistency of the index.
  case index
  /// Also every record.
  case records
}

/// Result of a scrub.
public struct VolumeScrub: Sendable {
  /// Number of rows in the index.
  public var rowCount = 0
  public var faults = IssueSummary<VolumeIssue>()
}

extension NeedleVolume {
  /// Checks the volume's files for corruption while it remains in use, and changes nothing. The files are
  /// opened again, to check what the next start would find. Records that are written meanwhile are not
  /// checked.
  public func scrub(
    _ depth: ScrubDepth, _ limiter: inout BackgroundRateLimiter
  ) async throws(NeedleError) -> VolumeScrub {
    let superblock = superblock
    let scrub = try await checkFiles(depth, &limiter)
    // A vacuum has replaced the files if the superblock changed.
    if depth == .records, superblock == self.superblock { state.withLock { $0.faults = scrub.faults.count } }
    return scrub
  }

  private func checkFiles(
    _ depth: ScrubDepth, _ limiter: inout BackgroundRateLimiter
  ) async throws(NeedleError) -> VolumeScrub {
    var scrub = VolumeScrub()
    // Between two changes, both files end with a complete entry.
    let (superblock, data, index) = try await exclusively { [self] () throws(NeedleError) in
      let content = try openContent()
      return (content.superblock, content.isRemote ? withLength(content.data) : reopen(.data), reopen(.index))
    }
    let isRemote = isRemote
    if case .failure(let error) = data { scrub.faults.add(.file(id, error)) }
    if case .failure(let error) = index { scrub.faults.add(.file(id, error)) }
    guard case .success(let index) = index else { return scrub }
    let width = parts.offsetWidth
    let check = try await limiter.perform(on: parts.pool) { () throws(NeedleError) in
      try NeedleError.wrapFileErrors { () throws(FileError) in
        try IndexCheck(
          index.file, bytes: index.bytes, version: superblock.version, width: width,
          firstOffset: superblock.firstRecordOffset)
      }
    }
    scrub.rowCount = check.rowCount
    scrub.faults.add(check.faults) { .index($0) }
    guard case .success(let data) = data else { return scrub }
    if index.bytes == 0, data.bytes > superblock.firstRecordOffset {
      scrub.faults.add(.emptyIndex(id, dataBytes: data.bytes))
    } else if depth == .records {
      let content = VolumeFiles(
        data: data.file, index: index.file, superblock: superblock, isRemote: isRemote, parts)
      if try await !hasSuperblock(content, limiter) { scrub.faults.add(.superblock(id)) }
      scrub.faults.add(try await faults(in: content, indexBytes: index.bytes, &limiter)) { $0 }
      if let fault = fault(in: data.bytes, superblock, check) { scrub.faults.add(fault) }
    }
    return scrub
  }

  private typealias OpenedFile = (file: File, bytes: Int)

  private func reopen(_ kind: VolumeFile) -> Result<OpenedFile, FileError> {
    do {
      return withLength(try parts.files.open(paths.path(kind), .read))
    } catch {
      return .failure(error)
    }
  }

  private func withLength(_ file: File) -> Result<OpenedFile, FileError> {
    do { return .success((file, try file.status().bytes)) } catch { return .failure(error) }
  }

  /// Compares the superblock on disk with the one that was read when the volume was opened.
  private func hasSuperblock(
    _ content: VolumeFiles, _ limiter: BackgroundRateLimiter
  ) async throws(NeedleError) -> Bool {
    try await limiter.perform(on: parts.pool) { () throws(NeedleError) in
      do throws(NeedleError) {
        var bytes = ByteBuffer(capacity: Superblock.bytes)
        try NeedleError.wrapFileErrors { () throws(FileError) in
          _ = try content.data.read(into: &bytes, count: Superblock.bytes, at: 0)
        }
        return try Superblock(parsing: bytes.readable) == content.superblock
      } catch {
        return false
      }
    }
  }

  private func faults(
    in content: VolumeFiles, indexBytes: Int, _ limiter: inout BackgroundRateLimiter
  ) async throws(NeedleError) -> IssueSummary<VolumeIssue> {
    var check = RecordCheck(self, content, indexBytes: indexBytes)
    while true {
      let start = check
      let (next, bytes) = try await limiter.perform(on: parts.pool) { () throws(NeedleError) in
        var check = start
        let bytes = try NeedleError.wrapFileErrors { () throws(FileError) in try check.checkNextSlice() }
        return (check, bytes)
      }
      check = next
      guard let bytes else { return check.faults }
      do {
        try await limiter.pause(after: bytes, on: parts.pool)
      } catch {
        throw .notRun(.cancelled)
      }
      if isClosed { throw .stopped(id) }
    }
  }

  /// Compares the length of the data file with the records of the index.
  private func fault(in dataBytes: Int, _ superblock: Superblock, _ check: IndexCheck) -> VolumeIssue? {
    let indexedBytes = superblock.firstRecordOffset + check.recordBytes
    if dataBytes < indexedBytes {
      return .dataTooShort(id, bytes: dataBytes, rows: check.rowCount, rowBytes: indexedBytes)
    }
    guard dataBytes > indexedBytes else { return nil }
    return .dataTooLong(
      id, bytes: dataBytes, rows: check.rowCount, rowBytes: indexedBytes,
      unknown: check.gap ?? indexedBytes..<dataBytes)
  }
}

/// An inconsistency in the files of a volume. The texts are SeaweedFS's for issues that it reports as well.
public enum VolumeIssue: Equatable, Sendable {
  /// A file is missing or unreadable.
  case file(VolumeID, FileError)
  /// The superblock differs from the one that was read when the volume was opened.
  case superblock(VolumeID)
  /// The index is empty although there are records.
  case emptyIndex(VolumeID, dataBytes: Int)
  case index(IndexIssue)
  /// A needle is unreadable.
  case needle(VolumeID, NeedleID, NeedleError)
  /// The row of one needle points to the record of another.
  case otherNeedle(VolumeID, NeedleID, found: NeedleID)
  /// The data file is shorter than the records of the index.
  case dataTooShort(VolumeID, bytes: Int, rows: Int, rowBytes: Int)
  /// The data file is longer than the records of the index. `unknown` is the first range without a row.
  case dataTooLong(VolumeID, bytes: Int, rows: Int, rowBytes: Int, unknown: Range<Int>)
}

extension VolumeIssue: CustomStringConvertible {
  public var description: String {
    switch self {
    case .file(let id, let error): "failed to open a file of volume \(id): \(error)"
    case .superblock(let id): "volume \(id): superblock on disk differs from the one loaded at open"
    case .emptyIndex(let id, let bytes): "zero-size IDX file for volume \(id) with store size \(bytes)"
    case .index(let fault): "\(fault)"
    case .needle(let id, let needle, let error): "failed to read needle \(needle) on volume \(id): \(error)"
    case .otherNeedle(let id, let needle, let found):
      "index key \(needle) does not match needle's Id \(String(found.rawValue, radix: 16)) on volume \(id)"
    case .dataTooShort(let id, let bytes, let rows, let rowBytes):
      "data file for volume \(id) is smaller (\(bytes)) than the \(rows) needles it contains (\(rowBytes))"
    case .dataTooLong(let id, let bytes, let rows, let rowBytes, let unknown):
      "data file size for volume \(id) (\(bytes)) doesn't match the size for \(rows) needles read (\(rowBytes)): "
        + "no index row covers the \(unknown.count) bytes at \(unknown.lowerBound)"
    }
  }
}

/// The issues found by a check. Only the first 100 are kept, because a volume that lost its data has
/// millions.
public struct IssueSummary<Issue: Sendable & CustomStringConvertible>: Sendable {
  public private(set) var listed: [Issue] = []
  /// Number of issues that are not listed.
  public private(set) var unlisted = 0

  public static var listedMaximum: Int { 100 }

  public init() {}

  public var count: Int { listed.count + unlisted }

  public var isEmpty: Bool { listed.isEmpty }

  public mutating func add(_ issue: Issue) {
    if listed.count < Self.listedMaximum { listed.append(issue) } else { unlisted += 1 }
  }

  /// Adds the issues of another check.
  public mutating func add<Other>(_ others: IssueSummary<Other>, as name: (Other) -> Issue) {
    for issue in others.listed { add(name(issue)) }
    unlisted += others.unlisted
  }

  /// A line for each listed issue, and one with the number of the others.
  public var texts: [String] {
    listed.map(\.description) + (unlisted == 0 ? [] : ["and \(unlisted) more faults of this kind"])
  }
}

/// Limits the rate of background work on disks, which yields to requests.
public struct BackgroundRateLimiter: Sendable {
  private let bytesPerSecond: Int?
  private let time: any TimeSource
  private let threads: BlockingPool?
  /// Begins with the current work item, so that a long pause earns no burst.
  private var throttle: Throttle

  /// - Parameters:
  ///   - bytesPerSecond: rate limit; nil for none.
  ///   - threads: low-priority threads for the work; nil for those of the volume.
  public init(bytesPerSecond: Int?, _ time: any TimeSource, on threads: BlockingPool? = nil) {
    self.bytesPerSecond = bytesPerSecond
    self.time = time
    self.threads = threads
    throttle = Throttle(perSecond: bytesPerSecond, time: time)
  }

  /// Runs a work item.
  ///
  /// - Parameter defaultPool: used when the limiter has no threads of its own.
  func perform<Output: Sendable>(
    on defaultPool: BlockingPool, _ work: @escaping @Sendable () throws(NeedleError) -> Output
  ) async throws(NeedleError) -> Output {
    try await (threads ?? defaultPool).perform(whenFull: .wait, refusal: { NeedleError.notRun($0) }, work)
  }

  /// Waits until the next work item may start.
  ///
  /// - Parameters:
  ///   - bytes: size of the last work item.
  ///   - pool: the threads of requests, which have priority.
  public mutating func pause(after bytes: Int, on pool: BlockingPool) async throws(CancellationError) {
    let requests = pool.statistics
    let due = due(after: bytes, now: time.monotonic, isBusy: requests.running + requests.queued > 0)
    if due > time.monotonic { try await time.sleep(until: due) }
    if Task.isCancelled { throw CancellationError() }
    throttle = Throttle(perSecond: bytesPerSecond, time: time)
  }

  /// Earliest start of the next work item. While requests use their pool, the pause is as long as the last
  /// item took.
  func due(after bytes: Int, now: MonotonicInstant, isBusy: Bool) -> MonotonicInstant {
    max(isBusy ? now.advanced(by: now.since(throttle.start)) : now, throttle.due(after: bytes))
  }
}
