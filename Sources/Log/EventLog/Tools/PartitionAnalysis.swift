import Disk

/// The content of a partition, on which verification and repair are based. While a writer is running, the
/// analysis covers the records that were durable at the start, and segments that are replaced meanwhile are
/// read again.
struct PartitionAnalysis {
  struct Options {
    /// True to treat all missing offsets as corruption, and false to accept all. With nil, only gaps that
    /// compaction does not explain are corruption.
    var contiguous: Bool?
    /// True to validate records, and not only batches.
    var records = true
    /// True if the caller holds the log's lock, so that no writer can exist.
    var ownsLock = false
  }

  let partition: PartitionInspector
  let options: Options
  private(set) var segments: [SegmentAnalysis] = []
  let gaps: KnownGaps
  let loadedGaps: KnownGaps.ReadResult
  let highWatermark: HighWatermark.Evidence
  private(set) var manifest: PartitionManifest?
  /// The content of the `.txnindex` files.
  let aborted: AbortedTransactions
  private(set) var hasTransactions = false
  let logStart: OffsetFileContent
  /// The clean-shutdown marker; nil if it is missing or does not match the last segment.
  private(set) var closed: CleanShutdown?
  /// True if a process has the log open.
  let isLive: Bool

  /// The offset up to which the active segment is read while a writer is running.
  private let liveEnd: Int64?
  private let progress: (WorkProgress) -> Void
  private var transactions: TransactionCheck
  /// The base offsets of the segments whose predecessor a writer has removed during the scan.
  private var followRemoved: Set<Int64> = []
  private var bytesDone = 0
  private var bytesTotal = 0
  private var bytesReported = 0

  /// The limit of attempts to read a segment that is replaced meanwhile.
  private static let attemptsMaximum = 16

  init(
    _ partition: PartitionInspector, _ options: Options, progress: @escaping (WorkProgress) -> Void
  ) throws(LogError) {
    self.partition = partition
    self.options = options
    self.progress = progress
    let holder = options.ownsLock ? nil : try partition.holder()
    isLive = holder != nil
    liveEnd = holder == nil ? nil : try partition.extent().end.value
    let directory = partition.directory
    highWatermark = try LogError.wrapFileErrors { () throws(FileError) in try HighWatermark.examine(directory)
    }
    logStart = try LogError.wrapFileErrors { () throws(FileError) in try LogStart.load(directory) }
    loadedGaps = try LogError.wrapFileErrors { () throws(FileError) in try KnownGaps.load(directory) }
    gaps = loadedGaps.gaps
    aborted = try LogError.wrapFileErrors { () throws(FileError) in
      try AbortedTransactionFiles(directory: directory).readAll()
    }
    transactions = TransactionCheck(directory, stored: aborted)
    try readManifest()
    // Outside of a log, the name of the directory says nothing.
    if partition.settings != nil { try manifest?.requirePlace(directory) }
    if !isLive {
      closed = try LogError.wrapFileErrors { () throws(FileError) in try CleanShutdown.read(directory) }
    }
    try scanSegments()
    // Retention may have deleted segments meanwhile.
    if isLive { try readManifest() }
    do throws(FileError) { try findTail() } catch { throw .file(error) }
  }

  var directory: SegmentDirectory { partition.directory }

  private mutating func readManifest() throws(LogError) {
    let directory = directory
    manifest = try LogError.wrapFileErrors { () throws(FileError) in try PartitionManifest.read(directory) }
  }

  /// The first mismatch of the `.txnindex` files. Always nil while a writer is running, because the writer
  /// may add files meanwhile.
  var transactionIssue: VerificationIssue? {
    if isLive { return nil }
    if let issue = transactions.issue { return issue }
    guard let manifest, !manifest.confirms(aborted) else { return nil }
    return VerificationIssue(
      .rebuildable, directory.transactionIndex(manifest.firstSegment),
      expected: "the aborted transactions of the manifest's checksum, in this file and the following ones",
      found: "others")
  }

  /// True if each segment must end where the next begins. Varve's compaction preserves this property, and
  /// Kafka's does not.
  var hasAdjacentSegments: Bool { options.contiguous ?? (partition.settings != nil) }

  /// True if missing offsets inside a segment are corruption.
  func isContiguous(_ segment: SegmentAnalysis) -> Bool {
    if let contiguous = options.contiguous { return contiguous }
    guard let settings = partition.settings, !settings.cleanup.compacts else { return false }
    // Without a manifest, any sealed segment may have been compacted under earlier settings.
    return manifest.map { segment.base >= $0.compactedEnd } ?? segment.isActive
  }

  /// The offsets that are lost with the first segments.
  var lostStart: Range<Int64>? {
    segments.first.flatMap { manifest?.missing(before: $0.base, logStart: logStart) }
  }

  /// The offset before which all records are known to have been durable; nil if unknown.
  var durableEnd: Int64? {
    var ends: [Int64] = []
    if let end = highWatermark.offset { ends.append(end) }
    if let closed { ends.append(closed.nextOffset) }
    return ends.max()
  }

  /// The offset after the last valid batch.
  var end: Int64 { segments.last?.end ?? 0 }

  /// The readable offsets.
  var extent: OffsetRange {
    var first = segments.first?.base ?? 0
    let end = max(first, self.end)
    if case .offset(let start) = logStart { first = max(first, min(start, end)) }
    return OffsetRange(first: LogOffset(first), end: LogOffset(end))
  }

  // MARK: Scanning

  private mutating func scanSegments() throws(LogError) {
    var files = try partition.segmentFiles()
    try begin(files)
    var current = files.first
    var attempts = 0
    while let file = current {
      let next = files.first { $0.base > file.base }
      let analysis = try analyze(file, bound: next?.base)
      // Listing the directory after each segment would take quadratic time.
      var isAsListed = false
      if let analysis, let next, analysis.end == next.base, try inode(of: file) == analysis.inode {
        isAsListed = try inode(of: next) != nil
      }
      if !isAsListed { files = try partition.segmentFiles() }
      let latest = files.first { $0.base == file.base }
      let hasLostNext = next != nil && !files.contains { $0.base == next?.base }
      attempts += 1
      if let latest, try inode(of: latest) != analysis?.inode || hasLostNext, attempts < Self.attemptsMaximum
      {
        // Compaction has replaced the segment.
        current = latest
        continue
      }
      // A segment that was deleted meanwhile does not matter.
      if let analysis, latest != nil { segments.append(analysis) }
      attempts = 0
      // Segments that were created after the start are skipped, as are the later records of the segment
      // before them.
      current = files.first { $0.base > file.base && $0.base <= liveEnd ?? .max }
      if analysis == nil || latest == nil, let current { followRemoved.insert(current.base) }
    }
  }

  private mutating func begin(_ files: [SegmentFile]) throws(LogError) {
    var lastBytes = 0
    for file in files {
      lastBytes = try status(of: file)?.bytes ?? 0
      bytesTotal += lastBytes
    }
    // A marker that does not match the segments is ignored.
    if let marker = closed, let last = files.last, marker.segments == files.count,
      marker.activeBase == last.base, marker.activeBytes == lastBytes
    {
      return
    }
    closed = nil
  }

  private func status(of file: SegmentFile) throws(LogError) -> FileStatus? {
    try LogError.wrapFileErrors { () throws(FileError) in
      try FileError.nilIfNotFound { () throws(FileError) in try directory.files.status(of: file.path) }
    }
  }

  private func inode(of file: SegmentFile) throws(LogError) -> UInt64? { try status(of: file)?.inode }

  private mutating func analyze(_ segment: SegmentFile, bound: Int64?) throws(LogError) -> SegmentAnalysis? {
    do throws(FileError) {
      let files = directory.files
      guard
        let file = try FileError.nilIfNotFound({ () throws(FileError) in
          try files.open(segment.path, .read)
        })
      else { return nil }
      let status = try file.status()
      var analysis = SegmentAnalysis(segment, fileBytes: status.bytes, inode: status.inode)
      try scan(&analysis, file, bound: bound)
      bytesDone += status.bytes
      report(segment.path, at: 0)
      return analysis
    } catch {
      throw .file(error)
    }
  }

  private mutating func scan(
    _ analysis: inout SegmentAnalysis, _ file: File, bound: Int64?
  ) throws(FileError) {
    let isContiguous = isContiguous(analysis)
    let scope = SegmentIterator.Scope(
      base: analysis.base, bound: bound ?? .max, isContiguous: isContiguous, acceptedGaps: gaps,
      durableEnd: analysis.isActive ? durableEnd ?? 0 : 0, records: options.records, restoresOffsets: true)
    let end = analysis.isActive ? liveEnd ?? .max : .max
    var iterator = SegmentIterator(file, fileBytes: analysis.fileBytes, scope)
    var index: IndexCheck?
    // A `.swap` file has no index yet: the existing index belongs to the segment that it replaces.
    if analysis.path == directory.log(analysis.base) {
      index = try IndexCheck(
        directory, base: analysis.base, isFinal: !analysis.isActive || closed != nil,
        isEmpty: analysis.fileBytes == 0)
    }
    var previousEnd = self.end
    var start: Int64 = 0
    if case .offset(let offset) = logStart { start = offset }
    while iterator.expected < end, let step = try iterator.next() {
      switch step {
      case .batch(let batch, let position):
        let header = batch.header
        let followsGap = !gaps.parts(from: previousEnd, to: header.baseOffset).isEmpty
        if followsGap { transactions.noteGap() }
        if header.attributes.isTransactional { hasTransactions = true }
        // The `.txnindex` file of the active segment is written when the log is closed, and deleted records
        // need no entries.
        if (!analysis.isActive || closed != nil) && header.nextOffset > start {
          transactions.note(batch, inSegment: analysis.base)
        }
        previousEnd = header.nextOffset
        // A repair may put a marker into the gap, between two runs.
        analysis.note(header, at: position, isContiguous: isContiguous || followsGap)
        index?.note(batch.header, at: position)
      case .unreadable(let batch, let position, let error):
        analysis.note(batch.header, at: position, isContiguous: isContiguous)
        analysis.recordUnreadable(error, at: position)
        index?.note(batch.header, at: position)
      case .bad(let range, let expected, let error):
        analysis.note(.bad(range, expected: expected, error))
        transactions.noteGap()
      case .zeros(let range): analysis.note(.zeros(range))
      }
      report(analysis.path, at: iterator.position)
    }
    analysis.misplaced = iterator.misplaced
    analysis.uncertain = iterator.uncertain
    index?.finish()
    analysis.indexIssues = index?.issues ?? []
  }

  private mutating func report(_ path: FilePath, at position: Int) {
    let done = bytesDone + position
    guard done >= bytesReported + WorkProgress.intervalBytes || position == 0 else { return }
    bytesReported = done
    progress(WorkProgress(bytesDone: done, bytesTotal: max(bytesTotal, done), file: path))
  }

  // MARK: The tail

  /// Finds the unfinished tail of the last segment. Data after the durable end is not corruption if no valid
  /// batch follows it, or if an interrupted write explains it: see `SegmentTail`.
  private mutating func findTail() throws(FileError) {
    guard !isLive, closed == nil, var last = segments.last, last.isActive else { return }
    if highWatermark == .damaged { return }
    let durableEnd = durableEnd
    let lastRun = last.regions.lastIndex { if case .run = $0 { true } else { false } } ?? -1
    var expected = last.base
    for (index, region) in last.regions.enumerated() {
      if isInvalid(region, expected, in: last) && durableEnd.map({ expected >= $0 }) ?? (index > lastRun),
        try index >= lastRun ? true : isTorn(region, in: last)
      {
        last.cutTail(from: index)
        segments[segments.count - 1] = last
        return
      }
      if case .run(let run) = region { expected = run.offsets.upperBound }
    }
  }

  private func isTorn(_ region: SegmentAnalysis.Region, in segment: SegmentAnalysis) throws(FileError) -> Bool
  {
    guard case .bad(let range, let offset, _) = region else { return false }
    return try SegmentTail.isTorn(range, offset: offset, in: try directory.files.open(segment.path, .read))
  }

  private func isInvalid(_ region: SegmentAnalysis.Region, _ expected: Int64, in segment: SegmentAnalysis)
    -> Bool
  {
    switch region {
    case .run(let run): isContiguous(segment) && isMissing(from: expected, to: run.offsets.lowerBound)
    case .bad: true
    case .zeros: false
    }
  }

  /// True if offsets between `expected` and `offset` are missing without an accepted gap.
  func isMissing(from expected: Int64, to offset: Int64) -> Bool {
    offset != expected && !gaps.allow(LogOffset(offset), after: LogOffset(expected))
  }
}

extension PartitionAnalysis {
  /// All issues in the segments and their indexes, in the order of the log.
  var issues: [VerificationIssue] {
    var issues: [VerificationIssue] = []
    if let lostStart, let manifest {
      issues.append(
        VerificationIssue(
          .damage, directory.log(manifest.firstSegment),
          expected: "records from offset \(lostStart.lowerBound) on, which retention has not deleted",
          found: "no segment before offset \(lostStart.upperBound)"))
    }
    var expected: Int64?
    for segment in segments {
      if let end = expected, end != segment.base, hasAdjacentSegments, !followRemoved.contains(segment.base) {
        issues += gap(segment.path, at: 0, from: end, to: segment.base)
      }
      issues += regionIssues(segment)
      issues += segment.unreadable.map {
        VerificationIssue(
          .unsupported, segment.path, at: $0.position, expected: "records that can be read",
          found: $0.error.description)
      }
      let doubt =
        isContiguous(segment)
        ? "" : "; beside gaps of compaction, only its order among its neighbours is certain"
      issues += segment.misplaced.map {
        VerificationIssue(
          .damage, segment.path, at: $0.position, expected: "base offset \($0.offset)",
          found: "\($0.stored) in a batch that is otherwise intact\(doubt)")
      }
      issues += segment.indexIssues
      expected = max(segment.end, segment.base)
    }
    return issues + endIssues
  }

  private func regionIssues(_ segment: SegmentAnalysis) -> [VerificationIssue] {
    var issues: [VerificationIssue] = []
    var expected = segment.base
    for region in segment.regions {
      switch region {
      case .run(let run):
        if run.offsets.lowerBound != expected && isContiguous(segment) {
          issues += gap(
            segment.path, at: run.positions.lowerBound, from: expected, to: run.offsets.lowerBound)
        }
        expected = run.offsets.upperBound
      case .bad(let range, let offset, let error):
        let doubt = segment.uncertain.contains(range.lowerBound) ? ", and their end is uncertain" : ""
        issues.append(
          VerificationIssue(
            .damage, segment.path, at: range.lowerBound, expected: "a batch with offset \(offset) or after",
            found:
              "\(error.description); \(range.count) bytes up to \(range.upperBound) are not a valid batch\(doubt)"
          ))
      case .zeros(let range):
        if !segment.isActive {
          issues.append(
            VerificationIssue(
              .damage, segment.path, at: range.lowerBound, expected: "the end of the sealed segment",
              found: "\(range.count) zeros"))
        }
      }
    }
    if let tail = segment.tail {
      issues.append(
        VerificationIssue(
          .unfinishedTail, segment.path, at: tail.lowerBound,
          expected: "the end or preallocated space after the last durable batch",
          found: "\(tail.count) bytes of an interrupted write"))
    }
    return issues
  }

  private func gap(_ path: FilePath, at position: Int, from expected: Int64, to offset: Int64)
    -> [VerificationIssue]
  {
    let isAccepted = !isMissing(from: expected, to: offset)
    return [
      VerificationIssue(
        isAccepted ? .acceptedGap : .damage, path, at: position, expected: "offset \(expected)",
        found: "offset \(offset)")
    ]
  }

  /// Reports records that are missing at the end.
  private var endIssues: [VerificationIssue] {
    guard !isLive, let durableEnd else { return [] }
    guard let last = segments.last else {
      if durableEnd == 0 { return [] }
      return [
        VerificationIssue(
          .damage, directory.log(0), expected: "segments with all records before offset \(durableEnd)",
          found: "no segment")
      ]
    }
    // Invalid bytes at the end are reported already.
    if case .bad? = last.regions.last { return [] }
    if end >= durableEnd { return [] }
    return [
      VerificationIssue(
        .damage, last.path, at: last.endPosition,
        expected: "records up to offset \(durableEnd), which were durable",
        found: "none from offset \(end) on")
    ]
  }
}
