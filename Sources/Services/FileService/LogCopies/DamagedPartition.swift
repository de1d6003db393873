import Chunks
import CommandLine
import Disk
import EventLog
import Projections
import Runtime

/// The procedure that replaces a damaged partition of a copied topic.
///
/// A log cannot fill a gap. So the partition is moved away, and an empty partition receives its intact
/// batches, with the lost batches taken from the copies. Each step can be repeated, and nothing is deleted.
struct DamagedPartition {
  let id: PartitionID
  private let log: FilePath
  private let time: any TimeSource
  private let files = LocalFileSystem()

  init(_ topic: CopiedTopic, in log: FilePath, time: any TimeSource) throws {
    id = PartitionID(try TopicName(topic.rawValue), 0)
    self.log = log
    self.time = time
  }

  /// The place of the partition until its replacement is complete.
  private var moved: FilePath { log / "damaged" / id.directoryName }

  var isBeingReplaced: Bool { get throws { try files.exists(moved) } }

  /// Returns the offsets that a repair would lose. If the partition can be repaired without loss, it is
  /// repaired.
  func lostOffsets() throws -> [OffsetRange] {
    guard try files.exists(log / id.directoryName), try !isBeingReplaced else { return [] }
    var options = PartitionRepair.Options()
    options.allowsLoss = false
    let partition = try LogDirectory(path: log, files: files).partition(id)
    let repair = PartitionRepair(partition, options: options, time: time)
    guard try repair.plan().issues.contains(where: { $0.severity == .damage }) else { return [] }
    return try repair.run().lost
  }

  /// The events in the topic's journal, which the copies get only at the next checkpoint.
  func journaledBatches() throws -> [RecordBatch] {
    let journal = PartitionID(try id.topic.journal, 0)
    guard try files.exists(log / journal.directoryName) else { return [] }
    var reader = try LogDirectory(path: log, files: files).partition(journal).reader(from: .beginning)
    var batches: [RecordBatch] = []
    // The caller reports the events that damage in the journal leaves missing.
    while let batch = try? reader.next() {
      for (_, entry) in try JournalEntry.all(in: batch) {
        while let last = batches.last, last.header.nextOffset > entry.first { batches.removeLast() }
        batches.append(entry.batch)
      }
    }
    return batches
  }

  /// Gives up the damaged entries of the topic's journal. The start that follows takes the synced entries from their copies.
  func repairJournal() throws {
    let journal = PartitionID(try id.topic.journal, 0)
    guard try files.exists(log / journal.directoryName) else { return }
    let repair = PartitionRepair(
      try LogDirectory(path: log, files: files).partition(journal), options: PartitionRepair.Options(),
      time: time)
    if try repair.plan().issues.contains(where: { $0.severity == .damage }) { _ = try repair.run() }
  }

  /// True if the partition ends before `start` and so cannot be continued from there, as in a backup that is
  /// older than the history limit.
  func ends(before start: Int64) throws -> Bool {
    guard start > 0, try files.exists(log / id.directoryName), try !isBeingReplaced else { return false }
    let extent = try LogDirectory(path: log, files: files).partition(id).extent()
    return extent.first < extent.end && extent.end.value < start
  }

  /// The time of the partition's last event, in milliseconds since 1970.
  func lastTime() throws -> Int64? {
    let partition = try LogDirectory(path: log, files: files).partition(id)
    var reader = try partition.reader(from: .offset(LogOffset(try partition.extent().end.value - 1)))
    return try reader.next().flatMap { TopicReader.isFillers($0) ? nil : $0.header.maxTimestamp }
  }

  func moveAway() throws {
    let lock = try FileLock(files, at: log / LogDirectory.lockName, as: .current(time: time))
    try files.createDirectories(moved.parent)
    try files.renameDurably(log / id.directoryName, to: moved)
    try lock.release()
  }

  func createReplacement() throws {
    if try isBeingReplaced { try LogDirectory(path: log, files: files).createMissing([id]) }
  }

  /// Makes the intact batches of the moved partition readable. Returns nil if no partition was moved.
  func salvage() throws -> PartitionInspector? {
    guard try isBeingReplaced else { return nil }
    var options = PartitionRepair.Options()
    options.contiguous = true
    _ = try PartitionRepair(PartitionInspector(path: moved, files: files), options: options, time: time).run()
    return try PartitionInspector(path: moved, files: files)
  }

  /// Renames the moved partition, so that no later recovery reads it, and returns its new path. Returns nil
  /// if no partition was moved.
  func finish(replacedIn open: EventLog) throws -> FilePath? {
    guard try isBeingReplaced else { return nil }
    let end = try PartitionInspector(path: moved, files: files).extent().end
    guard try open.partition(id).extent().end >= end else {
      throw CommandFailure(
        .data, "the disks have no copy from which \(moved) can be completed",
        hint: "mount all disks, list them in files.disks, and run this again")
    }
    let kept = moved.parent / "\(id.directoryName).\(time.wall.milliseconds)"
    try files.renameDurably(moved, to: kept)
    return kept
  }
}
