import Core
import Disk

/// Checks the files beside the segments: whether their content is valid and matches the records.
struct SideFileCheck {
  private let analysis: PartitionAnalysis
  private var directory: SegmentDirectory { analysis.directory }
  private var files: any FileSystem { directory.files }

  /// A read limit above the size of any valid file.
  private static let bytesMaximum = 64 << 20

  init(_ analysis: PartitionAnalysis) { self.analysis = analysis }

  func run() throws(LogError) -> [VerificationIssue] {
    try LogError.wrapFileErrors { () throws(FileError) in
      var issues = try checkOwnFiles()
      let bases = Set(analysis.segments.map(\.base))
      for entry in try files.list(directory.path) where entry.kind == .file {
        if let issue = try check(entry.name, bases) { issues.append(issue) }
      }
      return issues + [analysis.transactionIssue].compactMap { $0 }
    }
  }

  // MARK: Files with fixed names

  private func checkOwnFiles() throws(FileError) -> [VerificationIssue] {
    var issues: [VerificationIssue] = []
    if analysis.loadedGaps == .malformed {
      issues.append(
        VerificationIssue(
          .damage, directory.acceptedGaps, expected: "the accepted gaps of a repair",
          found: "invalid content, so gaps are reported as corruption"))
    }
    if analysis.logStart == .malformed {
      issues.append(
        VerificationIssue(
          .rebuildable, directory.logStart, expected: "the first readable offset",
          found: "invalid content, so deleted records are readable"))
    }
    if analysis.manifest == nil, try files.exists(directory.manifest) {
      issues.append(
        VerificationIssue(
          .rebuildable, directory.manifest, expected: "the manifest",
          found: "invalid content, so lost first segments would not be noticed"))
    }
    // A writer may be updating the other files.
    if analysis.isLive { return issues }
    if try HighWatermark.load(directory) == .malformed {
      issues.append(
        VerificationIssue(
          .rebuildable, directory.highWatermark, expected: "the high watermark",
          found: "invalid content or an incomplete write"))
    }
    if let found = try markerMismatch() {
      issues.append(
        VerificationIssue(
          .rebuildable, directory.cleanShutdown, expected: "the state at the clean shutdown",
          found: found))
    }
    return issues
  }

  private func markerMismatch() throws(FileError) -> String? {
    guard try files.exists(directory.cleanShutdown) else { return nil }
    guard let marker = try CleanShutdown.read(directory) else {
      return "invalid content or an incomplete write"
    }
    guard analysis.closed != nil, let last = analysis.segments.last else {
      return "\(marker.segments) segments, the last at \(marker.activeBase) with \(marker.activeBytes) bytes"
    }
    if last.endPosition != marker.activeBytes || analysis.end != marker.nextOffset {
      return "offset \(marker.nextOffset) at \(marker.activeBytes), but the records end with "
        + "\(analysis.end) at \(last.endPosition)"
    }
    return nil
  }

  // MARK: Files by extension

  private func check(_ name: String, _ bases: Set<Int64>) throws(FileError) -> VerificationIssue? {
    let path = directory.path / name
    if let reason = leftoverReason(name) {
      // A writer may be using the file.
      if analysis.isLive { return nil }
      return VerificationIssue(.leftover, path, expected: "nothing", found: reason)
    }
    switch name {
    case LeaderEpochCheckpoint.fileName:
      return try check(path, "the epochs of leaders") { bytes throws(RecordError) in
        _ = try LeaderEpochCheckpoint.parse(bytes.readable)
      }
    case SegmentDirectory.purgedEndName:
      return try check(path, "the end of the removed tombstones") { bytes throws(RecordError) in
        if ChecksummedOffset.parse(bytes, magic: PurgedEnd.magic) == nil {
          throw .malformedSideFile(file: name, reason: "it is not an offset with its checksum")
        }
      }
    case SegmentDirectory.metadataName: return try checkMetadata(path)
    case SegmentDirectory.topicName:
      return try check(path, "a copy of the topic's settings") { bytes throws(RecordError) in
        _ = try RecordBatch(validating: bytes)
      }
    default: break
    }
    guard let (base, kind) = SegmentFileName.parse(name) else { return nil }
    switch kind {
    case .log: return nil
    case .snapshot: return try checkSnapshot(path, at: base)
    case .txnindex:
      return try check(path, "aborted transactions") { bytes throws(RecordError) in
        if AbortedTransactionFiles.parse(bytes) == nil {
          throw .malformedSideFile(file: name, reason: "it does not consist of aborted transactions")
        }
      }
    case .index, .timeindex, .keys:
      if bases.contains(base) || analysis.isLive { return nil }
      return VerificationIssue(.leftover, path, expected: "a segment at \(base)", found: "none")
    }
  }

  private func leftoverReason(_ name: String) -> String? {
    if isTemporaryName(name) { return "an incomplete temporary file" }
    if name.hasSuffix(InterruptedCompactions.cleanedSuffix) { return "an incomplete compaction" }
    if name.hasSuffix(InterruptedCompactions.deletedSuffix) { return "an incomplete deletion" }
    if name.hasSuffix(InterruptedCompactions.swapSuffix) {
      return "an interrupted compaction"
    }
    return nil
  }

  private func checkSnapshot(_ path: FilePath, at offset: Int64) throws(FileError) -> VerificationIssue? {
    if !analysis.isLive, let last = analysis.segments.last, offset > last.end {
      return VerificationIssue(
        .rebuildable, path, expected: "a snapshot at an offset up to \(last.end)",
        found: "offset \(offset), after the last record")
    }
    return try check(path, "a snapshot of producers") { bytes throws(RecordError) in
      _ = try ProducerSnapshot.parse(bytes.readable, before: offset)
    }
  }

  private func checkMetadata(_ path: FilePath) throws(FileError) -> VerificationIssue? {
    var id: String?
    let malformed = try check(path, "the topic's id") { bytes throws(RecordError) in
      id = try PartitionMetadata.parse(bytes.readable).topicID.description
    }
    if let malformed { return malformed }
    guard let expected = analysis.partition.topicID?.description, let id, id != expected else { return nil }
    return VerificationIssue(.rebuildable, path, expected: "topic \(expected)", found: "topic \(id)")
  }

  private func check(
    _ path: FilePath, _ expected: String, _ parse: (ByteBuffer) throws(RecordError) -> Void
  ) throws(FileError) -> VerificationIssue? {
    let bytes: ByteBuffer
    do {
      bytes = try files.contents(of: path, bytesMaximum: Self.bytesMaximum)
    } catch .fileTooLarge(_, let count, _) {
      return VerificationIssue(.rebuildable, path, expected: expected, found: "\(count) bytes")
    } catch {
      // The writer has removed the file meanwhile.
      if error.isNotFound { return nil }
      throw error
    }
    do throws(RecordError) {
      try parse(bytes)
      return nil
    } catch {
      return VerificationIssue(.rebuildable, path, expected: expected, found: error.description)
    }
  }
}
