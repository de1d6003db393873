import Core
import Disk
import Runtime

/// Executes a repair plan, in an order in which a crash at any point loses nothing:
///
/// 1. Remove the marker of a clean shutdown, so that the partition is checked when it is opened.
/// 2. Set `durable-end` to the original end, so that the partition is recognized as corrupt.
/// 3. Link data to be removed into `aside`, and sync it.
/// 4. Update gaps and snapshots.
/// 5. Remove segments, the newest first, and replace rewritten segments.
/// 6. Rebuild indexes, update the manifest, set `durable-end` to the new end, and remove leftovers.
///
/// The caller holds the log's lock.
struct RepairExecution {
  private let plan: RepairPlan
  private let directory: SegmentDirectory
  private let timestamp: Timestamp

  private var files: any FileSystem { directory.files }

  init(_ plan: RepairPlan, _ directory: SegmentDirectory, at timestamp: Timestamp) {
    self.plan = plan
    self.directory = directory
    self.timestamp = timestamp
  }

  /// Returns the directory with the removed data; nil if nothing was removed.
  func run() throws(LogError) -> FilePath? {
    var insertions: [Int64: [Insertion]] = [:]
    for action in plan.segmentActions {
      for marker in action.markers {
        insertions[action.base, default: []].append((marker.offset, try marker.encoded()))
      }
      if let end = action.emptyBatchBefore {
        insertions[action.base, default: []].append((end - 1, try RecordBatch(read: [], before: end).bytes))
      }
    }
    do throws(FileError) { return try run(insertions) } catch { throw .file(error) }
  }

  /// A batch that the repair adds to a segment.
  private typealias Insertion = (offset: Int64, bytes: ByteBuffer)

  private func run(_ insertions: [Int64: [Insertion]]) throws(FileError) -> FilePath? {
    try removeMarker()
    try Fingerprints.remove(from: directory)
    let end = plan.extent.end.value
    var limit = Int64.max
    if try files.exists(directory.path.parent / ReplicaRecord.fileName) {
      // Uncommitted records must stay uncommitted, unless a gap leads to them, which recovery would treat as
      // damage.
      let committed = try HighWatermark.examine(directory).offset ?? 0
      if !plan.isCutting || plan.gaps.ranges.allSatisfy({ $0.upperBound.value < committed }) {
        limit = committed
      }
    }
    // The file is replaced even if it has this value already, because the partition's writer never syncs the
    // file.
    if plan.isCutting { try HighWatermark.replace(with: min(plan.endBefore, limit), in: directory) }
    let aside = try quarantineFiles()
    if plan.isCutting || isUpdated(directory.acceptedGaps) { try plan.gaps.store(in: directory) }
    try removeOriginals()
    try rewriteSegments(adding: insertions)
    try rebuildIndexes()
    if let aborted = plan.aborted { try store(aborted) }
    if plan.isCutting || isUpdated(directory.highWatermark) {
      try HighWatermark.replace(with: min(end, limit), in: directory)
    }
    try removeLeftovers()
    return aside
  }

  private func isUpdated(_ path: FilePath) -> Bool {
    plan.steps.contains { $0.file == path && $0.action == .update }
  }

  private func removeMarker() throws(FileError) {
    if try files.exists(directory.cleanShutdown) { try files.removeDurably(directory.cleanShutdown) }
  }

  // MARK: Quarantine

  /// Files that are removed from the partition's directory.
  private func moved() throws(FileError) -> [FilePath] {
    var moved = plan.steps.filter { $0.action == .moveAside }.map(\.file)
    if !plan.isCutting { return moved }
    let gone = Set(plan.segmentActions.filter { $0.action == .moveAside }.map(\.base))
    let end = plan.extent.end.value
    for entry in try files.list(directory.path) where entry.kind == .file {
      guard let (base, kind) = SegmentFileName.parse(entry.name) else { continue }
      let isStale =
        switch kind {
        case .log: false
        case .index, .timeindex: gone.contains(base)
        case .keys: gone.contains(base) || base > end
        // A snapshot beyond the end would be used once the partition reaches its offset again.
        case .snapshot: base > end
        // The records of a transaction may be in earlier segments than its lost end.
        case .txnindex: base >= end
        }
      let path = directory.path / entry.name
      if isStale && !moved.contains(path) { moved.append(path) }
    }
    return moved
  }

  /// Links all removed data into a new directory, with a file that gives the reason.
  private func quarantineFiles() throws(FileError) -> FilePath? {
    let preserved = try moved() + plan.segmentActions.filter(\.isRewritten).map(\.path)
    if preserved.isEmpty { return nil }
    let quarantine = try makeQuarantineDirectory()
    for path in preserved { try preserve(path, in: quarantine) }
    try files.replace(atomically: quarantine / Self.reasonName, with: ByteBuffer(reason(preserved)))
    return quarantine
  }

  static let reasonName = "reason.txt"
  private static let directoriesMaximum = 1000

  private func makeQuarantineDirectory() throws(FileError) -> FilePath {
    let name = timestamp.description.filter { $0 != "-" && $0 != ":" }
    var quarantine = directory.aside / name
    var number = 1
    while try files.exists(quarantine), number < Self.directoriesMaximum {
      number += 1
      quarantine = directory.aside / "\(name)-\(number)"
    }
    try files.createDirectories(quarantine)
    return quarantine
  }

  private func preserve(_ path: FilePath, in quarantine: FilePath) throws(FileError) {
    let file = try files.open(path, .read)
    try file.sync()
    let target = quarantine / path.name
    do throws(FileError) {
      try files.link(path, to: target)
    } catch {
      // Not every file system supports hard links.
      guard let number = error.number, [.notPermitted, .notSupported, .notImplemented].contains(number)
      else { throw error }
      let copy = try files.open(target, [.read, .write, .create, .truncate])
      try file.copy(at: 0, length: try file.status().bytes, to: copy, at: 0)
      try copy.sync()
      try copy.close()
    }
    try file.close()
    try files.syncDirectory(quarantine)
  }

  private func reason(_ preserved: [FilePath]) -> String {
    var text = "Removed from \(plan.partition) by a repair at \(timestamp).\n"
    text += "Offsets after the repair: \(plan.extent.first) up to, not including, \(plan.extent.end).\n"
    for lost in plan.lost {
      text += "Lost or removed: offsets \(lost.first) up to, not including, \(lost.end).\n"
    }
    text += "\nIssues:\n"
    for issue in plan.issues { text += "  \(issue)\n" }
    text += "\nSteps:\n"
    for step in plan.steps { text += "  \(step)\n" }
    text += "\nOriginal files in this directory:\n"
    for path in preserved { text += "  \(path.name)\n" }
    return text
  }

  /// Removes the files that were set aside, the newest segment first, so that a crash never leaves a gap.
  private func removeOriginals() throws(FileError) {
    for path in try moved().sorted(by: >) { try files.removeDurably(path) }
  }

  // MARK: Segments

  private func rewriteSegments(adding insertions: [Int64: [Insertion]]) throws(FileError) {
    for action in plan.segmentActions.reversed() {
      guard case .rewrite(let runs) = action.action else { continue }
      let source = try files.open(action.path, .read)
      let (file, temporary) = try files.createTemporaryFile(
        in: directory.path, for: action.path.name)
      var end = 0
      var pending = (insertions[action.base] ?? [])[...]
      func insert(before offset: Int64) throws(FileError) {
        while let next = pending.first, next.offset < offset {
          try file.write(next.bytes, at: end)
          end += next.bytes.count
          pending.removeFirst()
        }
      }
      for run in runs {
        try insert(before: run.offsets.lowerBound)
        try source.copy(at: run.positions.lowerBound, length: run.positions.count, to: file, at: end)
        for batch in action.misplaced where run.positions.contains(batch.position) {
          var offset = ByteBuffer()
          offset.append(bigEndian: batch.offset)
          try file.write(offset, at: end + batch.position - run.positions.lowerBound)
        }
        end += run.positions.count
      }
      try insert(before: .max)
      try file.sync()
      try file.close()
      try source.close()
      try files.renameDurably(temporary, to: action.path)
    }
    if plan.segmentActions.isEmpty && plan.isCutting {
      let file = try files.open(directory.log(plan.extent.end.value), [.write, .create, .exclusive])
      try file.sync()
      try file.close()
      try files.syncDirectory(directory.path)
    }
  }

  private func rebuildIndexes() throws(FileError) {
    for action in plan.segmentActions where action.rebuildsIndex && action.action != .moveAside {
      var index = IndexBuilder(base: action.base)
      let file = try files.open(directory.log(action.base), .read)
      let scope = SegmentIterator.Scope(base: action.base, isContiguous: false, records: false)
      var iterator = SegmentIterator(file, fileBytes: try file.status().bytes, scope)
      while let step = try iterator.next() {
        if case .batch(let batch, let position) = step { index.note(batch.header, at: position) }
      }
      index.seal()
      try index.store(in: directory)
      try file.close()
    }
  }

  /// Replaces the `.txnindex` files, and makes the manifest describe the repaired partition.
  private func store(_ aborted: AbortedTransactions) throws(FileError) {
    let bases = plan.segmentActions.filter { $0.action != .moveAside }.map(\.base)
    try AbortedTransactionFiles(directory: directory).replaceAll(aborted, bases: bases)
    guard var manifest = try PartitionManifest.read(directory) else { return }
    manifest.firstSegment = bases.first ?? plan.extent.end.value
    manifest.compactedEnd = min(manifest.compactedEnd, plan.extent.end.value)
    manifest.abortedChecksum = aborted.checksum(from: manifest.firstSegment)
    try manifest.store(in: directory)
  }

  // MARK: Side files

  private func removeLeftovers() throws(FileError) {
    for step in plan.steps where step.action == .remove && step.file != directory.cleanShutdown {
      try files.remove(step.file)
    }
    try files.syncDirectory(directory.path)
  }
}

extension SegmentAction {
  fileprivate var isRewritten: Bool { if case .rewrite = action { true } else { false } }
}
