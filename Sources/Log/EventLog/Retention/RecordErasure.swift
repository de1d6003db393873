import Core
public import Disk
import Runtime

/// The removal of records from this node's copy of a partition. All other records keep their offsets.
public struct RecordErasure: Sendable {
  public typealias Predicate = @Sendable (borrowing RecordView) -> Bool

  public enum Selection: Sendable {
    /// The records that match a predicate. Every batch stays, if necessary without records, so the partition
    /// gets no gap, and producers and transactions keep their state.
    case records(Predicate)
    /// The tombstones of a compacted topic, and the records that later records have replaced.
    case outdated
  }

  static let fileName = "erased"
  static let magic: UInt32 = 0x564c_5831

  let selection: Selection
  let end: Int64
  let mark: Int64
  let previousMark: Int64?

  /// - Parameters:
  ///   - mark: the partition's `erasureMark` afterwards.
  ///   - previousMark: the mark that the partition must still have, because the selection leaves out the earlier erasures.
  public init(_ selection: Selection, before end: Int64, mark: Int64, previousMark: Int64?) {
    self.selection = selection
    self.end = end
    self.mark = mark
    self.previousMark = previousMark
  }
}

extension RecordBatch {
  /// Returns the batch as an erasure would leave it.
  public func erasing(where isErased: @escaping RecordErasure.Predicate) throws(RecordError) -> RecordBatch {
    var filter = BatchFilter(erasing: isErased)
    guard case .changed(let batch) = try filter.evaluate(self, mustStay: true, bytesMaximum: .max) else {
      return self
    }
    return batch
  }
}

extension SegmentDirectory {
  private var erased: FilePath { path / RecordErasure.fileName }

  /// The mark of the last erasure that these segments have been through; nil if all erasures have to be repeated. It blocks.
  public func erasureMark() throws(FileError) -> Int64? {
    guard case .offset(let mark) = try ChecksummedOffset.load(erased, magic: RecordErasure.magic, from: files)
    else { return nil }
    return mark
  }

  func storeErasureMark(_ mark: Int64) throws(FileError) {
    try files.replace(atomically: erased, with: ChecksummedOffset.encode(mark, magic: RecordErasure.magic))
  }

  /// Removes the erasure mark. Call this before old batches come from another node, which may not have erased
  /// their records yet.
  func removeErasureMark() throws(FileError) {
    if try files.exists(erased) { try files.removeDurably(erased) }
  }
}

extension EventLog {
  /// True while a backup copies the log, which keeps erasures waiting.
  public var isBeingCopied: Bool { shared.maintenanceHold.isHeld }

  /// Erases records in a partition. Returns false if the erasure has to be tried again, for example when its
  /// records have yet to arrive or to be sealed.
  public func erase(_ erasure: RecordErasure, in partition: Partition) async throws(LogError) -> Bool {
    if let error = partition.status.error { throw error }
    guard partition.extent().end.value >= erasure.end else { return false }
    guard partition.table.segments.contains(where: { $0.base >= erasure.end }) else {
      partition.updateWriterRequests { $0.seal = true }
      return false
    }
    let outcomes = try await onScheduler(partition.id.topic) { log, candidate in
      candidate === partition ? Result { () throws(LogError) in try log.run(erasure, in: partition) } : nil
    }
    return outcomes == [true]
  }

  private func run(_ erasure: RecordErasure, in partition: Partition) throws(LogError) -> Bool {
    if isBeingCopied { return false }
    // The write-ahead log may have a copy of the records.
    do throws(FileError) { try shared.writeAhead.release(partition.id) } catch { throw .file(error) }
    defer { shared.readers.removeAll(of: partition.table) }
    return try partition.maintenance.perform { history throws(LogError) in
      try compaction(of: partition, partition.settings, now: shared.time.earliest.milliseconds).erase(
        erasure, &history)
    } ?? false
  }

  /// The directories and files in which repairs and recoveries have kept records of a topic. It blocks.
  public func copiesSetAside(of topic: Topic) throws(FileError) -> [FilePath] {
    var found = try shared.files.list(path).map(\.name).filter {
      $0.hasPrefix("\(topic.id)-") || $0.hasSuffix(WriteAheadFile.asideSuffix)
    }.map { path / $0 }
    for partition in topic.partitions where try shared.files.exists(partition.directory.aside) {
      found.append(partition.directory.aside)
    }
    // A recovery moves the former log and tables into such a folder of the data directory.
    for entry in try shared.files.list(path.parent)
    where entry.name.hasPrefix("\(SegmentDirectory.asideName)-") { found.append(path.parent / entry.name) }
    return found
  }
}
