import Core
import Disk
package import EventLog
import Runtime

extension BackupWriter {
  private static let remoteSegmentBytes = 16 << 20

  /// Adds the segments of a log. Its other files are derived from them when it is restored.
  package func add(_ cuts: [PartitionCut]) async throws {
    begin("copying the log", bytes: cuts.lazy.flatMap(\.segments).reduce(0) { $0 + $1.bytes })
    for cut in cuts {
      if let failure = cut.partition.openingFailure {
        manifest.omit("\(cut.partition.id) is not open: \(failure)")
        continue
      }
      let outcome = await Result<PartitionCut.Extent, any Error> { try await add(cut) }
      if cut.isDeleted {
        repository.observer.warn("\(cut.partition.id) was deleted during the backup, which lacks its records")
        manifest.topicNames[cut.key.topicID] = nil
      } else {
        manifest.partitions.append(try outcome.get())
      }
    }
  }

  private func add(_ cut: PartitionCut) async throws -> PartitionCut.Extent {
    let extent = try await repository.pool.blocking { try cut.extent() }
    if let damage = cut.partition.damage { manifest.omit("\(damage)") }
    if !cut.remoteOffsets.isEmpty { try await addRemoteRecords(of: cut, extent) }
    for segment in cut.segments {
      let (file, status) = try await repository.pool.blocking {
        let file = try cut.partition.directory.files.open(segment.path, .read)
        var status = try file.status()
        status.bytes = min(status.bytes, segment.bytes)
        return (file, status)
      }
      let check = LockedValue((splitter: BatchSplitter(), failure: String?.none))
      try await add(extent.segment(at: segment.base), file: file, status) {
        piece in
        check.withLock { check in
          if check.failure != nil { return }
          do { try check.splitter.add(piece) } catch { check.failure = "\(error)" }
        }
      }
      let isShort = status.bytes < segment.bytes || check.withLock { $0.splitter.isWithinBatch }
      if let failure = check.withLock({ $0.failure }) ?? (isShort ? "it ends too early" : nil) {
        manifest.omit("\(segment.path) is damaged: \(failure)")
        distrustLastEntry()
      }
    }
    return extent
  }

  /// Adds the records before the local start as segments. The version of such a segment names its end, so that the next backup
  /// need not read the records again.
  private func addRemoteRecords(of cut: PartitionCut, _ extent: PartitionCut.Extent) async throws {
    let offsets = cut.remoteOffsets
    let label = "remote \(manifest.timeline) \(manifest.timelines[extent.topicID] ?? 0) "
    var ends: [Int64: Int64] = [:]
    for entry in knownEntries("\(extent.folder)/") where entry.version.hasPrefix(label) {
      if let base = Int64(FilePath(entry.key.name).name) {
        ends[base] = Int64(entry.version.dropFirst(label.count))
      }
    }
    var next = offsets.lowerBound
    while next < offsets.upperBound {
      let base = next
      let key = extent.segment(at: next)
      if let end = ends[base], end > base, end <= offsets.upperBound, reuse(key, version: "\(label)\(end)") {
        next = end
        continue
      }
      let limit = ends.keys.filter { $0 > base }.reduce(offsets.upperBound, min)
      var content = ByteBuffer()
      while next < limit && content.count < Self.remoteSegmentBytes {
        let read = try await cut.partition.batches(
          from: LogOffset(next), before: LogOffset(limit), bytesMaximum: 1 << 20)
        // Behind the gap of a repair, the next batch may be that of a segment.
        guard let read, read.next.value <= offsets.upperBound else {
          next = offsets.upperBound
          break
        }
        content.append(read.bytes)
        next = read.next.value
      }
      try await add(key, version: "\(label)\(next)", content: content)
    }
  }
}
