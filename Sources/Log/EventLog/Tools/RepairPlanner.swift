import Disk

/// Decides which segments of a corrupt partition are kept, rewritten or removed. It is free of I/O.
///
/// Invalid bytes are dropped. If offsets are missing after them, a salvage continues after a known gap, and
/// otherwise the partition is truncated.
struct RepairPlanner {
  private let analysis: PartitionAnalysis
  private let salvages: Bool

  private(set) var segmentActions: [SegmentAction] = []
  private(set) var newGaps: [Range<LogOffset>] = []
  private var lostStart: Range<LogOffset>?
  private var lostEnd: Range<LogOffset>?
  private var end: Int64?
  /// The offset at which the partition is truncated.
  private(set) var cut: Int64?
  /// True if there were invalid bytes since the last batch kept.
  private var followsInvalidData = false
  /// A sentence for each segment with kept batches that may be bytes of a record.
  private(set) var doubts: [String] = []

  init(_ analysis: PartitionAnalysis, salvages: Bool) {
    self.analysis = analysis
    self.salvages = salvages
    for segment in analysis.segments { plan(segment) }
    if salvages { keepEnd() }
    keepFirstSegment()
    recordLostStart()
    recordLostEnd()
  }

  /// The offset of the next record after the repair.
  var nextOffset: Int64 { end ?? analysis.segments.first?.base ?? analysis.durableEnd ?? 0 }

  /// The offsets that are missing after the repair.
  var lost: [OffsetRange] {
    KnownGaps(newGaps + [lostStart, lostEnd].compactMap { $0 }).ranges.map {
      OffsetRange(first: $0.lowerBound, end: $0.upperBound)
    }
  }

  /// The highest end of the segments and the high watermark.
  var endBefore: Int64 {
    var end = analysis.segments.map(\.end).max() ?? 0
    // Without a high watermark, invalid bytes at the end that are not an unfinished tail stand for at least
    // one record.
    if analysis.durableEnd == nil, case .bad? = analysis.segments.last?.regions.last { end += 1 }
    return max(end, analysis.durableEnd ?? 0)
  }

  private mutating func plan(_ segment: SegmentAnalysis) {
    var action = SegmentAction(base: segment.base, path: segment.path, action: .keep)
    action.rebuildsIndex = !segment.indexIssues.isEmpty
    action.misplaced = segment.misplaced
    defer { segmentActions.append(action) }
    // The invalid bytes cannot hide records, because no offset is missing.
    if end == segment.base { followsInvalidData = false }
    if cut == nil, let end {
      handleGap(from: end, to: segment.base, isContiguous: analysis.hasAdjacentSegments)
    }
    if cut != nil {
      action.action = .moveAside
      action.reason = "it comes after the cut at offset \(nextOffset)"
      return
    }
    let (kept, isWhole) = keep(segment)
    noteDoubt(in: segment)
    if isWhole {
      end = max(end ?? segment.base, segment.end)
      return
    }
    action.action = kept.isEmpty ? .moveAside : .rewrite(kept)
    action.reason =
      kept.isEmpty
      ? "it has no batch to keep"
      : "\(kept.reduce(0) { $0 + $1.batches }) of its batches are kept"
    action.rebuildsIndex = !kept.isEmpty
  }

  private mutating func noteDoubt(in segment: SegmentAnalysis) {
    for case .bad(let range, let offset, _) in segment.regions
    where segment.uncertain.contains(range.lowerBound) && offset < cut ?? .max {
      doubts.append(
        "the end of the damage at \(range.lowerBound) of \(segment.path) is uncertain: the batches that are kept around "
          + "offset \(offset) may be bytes that a client has put into a record")
      return
    }
  }

  /// The runs of a segment to keep. `isWhole` is true if the segment needs no change.
  private mutating func keep(_ segment: SegmentAnalysis) -> (runs: [SegmentAnalysis.Run], isWhole: Bool) {
    var kept: [SegmentAnalysis.Run] = []
    var isWhole = segment.misplaced.isEmpty
    var expected = max(end ?? segment.base, segment.base)
    for region in segment.regions {
      switch region {
      case .run(let run):
        handleGap(from: expected, to: run.offsets.lowerBound, isContiguous: analysis.isContiguous(segment))
        if cut != nil { return (kept, false) }
        kept.append(run)
        expected = run.offsets.upperBound
        end = expected
        followsInvalidData = false
      case .bad:
        isWhole = false
        followsInvalidData = true
      case .zeros: if !segment.isActive { isWhole = false }
      }
    }
    return (kept, isWhole)
  }

  /// Truncates the partition, or accepts the gap.
  private mutating func handleGap(from expected: Int64, to offset: Int64, isContiguous: Bool) {
    if offset <= expected { return }
    let isMissing = isContiguous ? analysis.isMissing(from: expected, to: offset) : followsInvalidData
    if !isMissing { return }
    if !salvages {
      cut = expected
      return
    }
    newGaps.append(LogOffset(expected)..<LogOffset(offset))
  }

  /// Ends the partition with an empty batch if its last records are lost. Otherwise new records would get
  /// their offsets, and consumers and tables that have seen the lost records would skip the new records.
  private mutating func keepEnd() {
    guard let last = analysis.segments.last, nextOffset < endBefore, last.base < endBefore,
      endBefore - last.base <= Int64(Int32.max)
    else { return }
    newGaps.append(LogOffset(nextOffset)..<LogOffset(endBefore))
    end = endBefore
    segmentActions[segmentActions.count - 1] = SegmentAction(
      base: last.base, path: last.path, action: .rewrite(last.runs),
      reason:
        "\(last.runs.reduce(0) { $0 + $1.batches }) of its batches are kept, and the next offset stays \(endBefore)",
      rebuildsIndex: true, misplaced: last.misplaced, emptyBatchBefore: endBefore)
  }

  /// Keeps an empty first segment, without which the partition would restart at offset 0.
  private mutating func keepFirstSegment() {
    guard !segmentActions.isEmpty, segmentActions.allSatisfy({ $0.action == .moveAside }) else { return }
    segmentActions[0].action = .rewrite([])
    segmentActions[0].reason = "it has no batch to keep, and the next offset is \(nextOffset)"
    segmentActions[0].rebuildsIndex = true
  }

  /// Records the offsets that are lost because the first segments are missing, or have no batch to keep.
  private mutating func recordLostStart() {
    guard let kept = segmentActions.first(where: { $0.action != .moveAside }) else { return }
    let first = analysis.lostStart?.lowerBound ?? analysis.extent.first.value
    if first < kept.base { lostStart = LogOffset(first)..<LogOffset(kept.base) }
  }

  /// Puts end markers into the gaps. Without its marker, consumers would treat a transaction and the
  /// producer's next transaction as one.
  mutating func insert(_ markers: [TransactionReplay.Marker]) {
    for marker in markers.sorted(by: { $0.offset < $1.offset }) {
      guard
        let index = segmentActions.lastIndex(where: { $0.action != .moveAside && $0.base <= marker.offset })
      else { preconditionFailure("a marker follows a batch that is kept") }
      var action = segmentActions[index]
      if action.action == .keep {
        action.action = .rewrite(analysis.segments[index].runs)
        action.reason = "all its batches are kept"
      }
      action.reason +=
        ", and offset \(marker.offset) \(marker.kind == .abort ? "aborts" : "commits") the transaction of "
        + "producer \(marker.last.producerID)"
      action.rebuildsIndex = true
      action.markers.append(marker)
      if action.emptyBatchBefore == marker.offset + 1 { action.emptyBatchBefore = nil }
      segmentActions[index] = action
    }
  }

  private mutating func recordLostEnd() {
    if segmentActions.isEmpty && endBefore > 0 {
      lostEnd = .zero..<LogOffset(endBefore)
    } else if nextOffset < endBefore {
      lostEnd = LogOffset(nextOffset)..<LogOffset(endBefore)
    }
  }
}

/// Lists the steps of a repair from the planner's decisions and the verification's issues.
struct RepairPlanBuilder {
  private let analysis: PartitionAnalysis
  private let sideFileIssues: [VerificationIssue]
  private var planner: RepairPlanner
  /// The transactions as they were read from the segments; nil if the repair does not concern transactions.
  private var transactions: TransactionReplay?

  init(_ analysis: PartitionAnalysis, _ sideFileIssues: [VerificationIssue], salvages: Bool) throws(LogError)
  {
    self.analysis = analysis
    self.sideFileIssues = sideFileIssues
    planner = RepairPlanner(analysis, salvages: salvages)
    do throws(FileError) { try replayTransactions() } catch { throw .file(error) }
  }

  private mutating func replayTransactions() throws(FileError) {
    // An earlier repair may have left a gap without its marker.
    guard rebuildsTransactionIndexes || !gaps.ranges.isEmpty else { return }
    var replay = try TransactionReplay(directory, gaps: gaps, newGaps: KnownGaps(planner.newGaps))
    if analysis.hasTransactions { try replay.run(analysis.segments.map { ($0.base, $0.path) }, end: end) }
    if end < planner.endBefore { replay.noteTruncation() }
    planner.insert(replay.markers)
    transactions = replay
  }

  private var rebuildsTransactionIndexes: Bool {
    isCutting || sideFileIssues.contains { SegmentFileName.parse($0.file.name)?.kind == .txnindex }
  }

  private var directory: SegmentDirectory { analysis.directory }
  private var end: Int64 { planner.nextOffset }

  /// True if a segment changes, or the log is shorter than it should be.
  private var isCutting: Bool {
    planner.segmentActions.contains { $0.action != .keep } || planner.cut != nil || !planner.newGaps.isEmpty
      || end < planner.endBefore || (analysis.segments.isEmpty && planner.endBefore > 0)
      || analysis.lostStart != nil
  }

  private var gaps: KnownGaps { analysis.gaps.before(LogOffset(end)).union(planner.newGaps) }

  func plan() throws(LogError) -> RepairPlan {
    try checkLimits()
    var steps: [RepairStep] = []
    if isCutting { steps += cuttingSteps }
    steps += planner.segmentActions.filter(\.rebuildsIndex).flatMap { action in
      [directory.index(action.base), directory.timeIndex(action.base)].map {
        RepairStep(.rebuild, $0, "it does not match the segment")
      }
    }
    steps += sideSteps
    let first = analysis.segments.isEmpty ? end : analysis.extent.first.value
    return RepairPlan(
      partition: analysis.partition.id, issues: analysis.issues + sideFileIssues, steps: unique(steps),
      aside: nil, lost: planner.lost, doubts: planner.doubts + (transactions?.doubts ?? []),
      isUncertain: !planner.doubts.isEmpty,
      extent: OffsetRange(first: LogOffset(min(first, end)), end: LogOffset(end)),
      segmentActions: planner.segmentActions,
      gaps: gaps, endBefore: planner.endBefore, isCutting: isCutting,
      aborted: rebuildsTransactionIndexes ? transactions?.aborted : nil)
  }

  private func checkLimits() throws(LogError) {
    let segment = analysis.segments.first { $0.regionsOmitted > 0 }
    if let segment {
      throw .malformedFile(
        path: segment.path,
        reason:
          "has more than \(SegmentAnalysis.regionsMaximum) corrupt regions: replace it by a backup")
    }
    if gaps.ranges.count > KnownGaps.rangesMaximum {
      throw .malformedFile(
        path: directory.acceptedGaps,
        reason: "would exceed \(KnownGaps.rangesMaximum) gaps: replace the partition by a backup")
    }
  }

  private var cuttingSteps: [RepairStep] {
    var steps = planner.segmentActions.compactMap { (action) -> RepairStep? in
      switch action.action {
      case .keep: nil
      case .rewrite: RepairStep(.rewrite, action.path, action.reason)
      case .moveAside: RepairStep(.moveAside, action.path, action.reason)
      }
    }
    if analysis.segments.isEmpty {
      steps.append(
        RepairStep(.begin, directory.log(end), "there is no segment, and the next offset is \(end)"))
    }
    if gaps != analysis.gaps || analysis.loadedGaps == .malformed {
      steps.append(RepairStep(.update, directory.acceptedGaps, acceptance(ofGaps: gaps.ranges.count)))
    }
    if let lostStart = analysis.lostStart {
      steps.append(
        RepairStep(.update, directory.manifest, "the records begin with offset \(lostStart.upperBound)"))
    }
    steps.append(RepairStep(.update, directory.highWatermark, "the records end with offset \(end)"))
    return steps
  }

  private var sideSteps: [RepairStep] {
    sideFileIssues.compactMap { issue in
      let file = issue.file
      switch file.name {
      case SegmentDirectory.cleanShutdownName:
        return RepairStep(.remove, file, "it does not match the segments")
      case SegmentDirectory.durableEndName:
        return RepairStep(.update, file, "the records end with offset \(end)")
      case SegmentDirectory.acceptedGapsName:
        return RepairStep(.update, file, acceptance(ofGaps: gaps.ranges.count))
      case SegmentDirectory.manifestName:
        return RepairStep(.remove, file, "it is malformed, and the next start writes it again")
      case LeaderEpochCheckpoint.fileName: return RepairStep(.remove, file, "it is malformed")
      // Opening the log writes these files again, or explains why it does not.
      case SegmentDirectory.metadataName, SegmentDirectory.purgedEndName: return nil
      default: break
      }
      if file.name.hasSuffix(InterruptedCompactions.swapSuffix) {
        return RepairStep(.finishSwap, file, "a compaction was interrupted")
      }
      if SegmentFileName.parse(file.name)?.kind == .txnindex {
        return RepairStep(.rebuild, file, "it does not match the ends of transactions")
      }
      if issue.severity == .leftover { return RepairStep(.remove, file, issue.found) }
      return RepairStep(.moveAside, file, issue.found)
    }
  }

  /// Keeps only the first step for each file, because a file may have several issues.
  private func unique(_ steps: [RepairStep]) -> [RepairStep] {
    var seen: Set<FilePath> = []
    return steps.filter { seen.insert($0.file).inserted }
  }
}

private func acceptance(ofGaps count: Int) -> String {
  count == 1 ? "1 gap is accepted" : "\(count) gaps are accepted"
}
