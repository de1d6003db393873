public import Core
import Disk
import Observability
import Runtime

/// The content of the file `leader-epochs`: the history of the leaders of all partitions. The file is text,
/// and its last line is the checksum of the other lines.
public struct LogEpochs: Hashable, Sendable {
  /// The number of changes. The file `replica` repeats the number, so that an outdated `leader-epochs` file
  /// is noticed.
  var revision: Int64 = 0
  var partitions: [PartitionID: LeaderEpochCheckpoint] = [:]

  public static let fileName = "leader-epochs"

  public var text: String {
    var body = "varve leader epochs 1\nrevision \(revision)\n"
    for (id, epochs) in partitions.sorted(by: { $0.key < $1.key }) {
      body += "\(id)" + epochs.entries.map { " \($0.epoch):\($0.startOffset)" }.joined() + "\n"
    }
    return body + TextLines.checksumLine(of: body)
  }
}

extension LogEpochs {
  /// Parses the format of `text`; nil for anything else.
  public init?(parsing bytes: ByteBuffer) {
    guard let text = String(validating: bytes) else { return nil }
    let lines = text.split(separator: "\n").dropFirst().dropLast().map { $0.split(separator: " ") }
    guard let word = lines.first?.last, let revision: Int64 = TextLines.number(word), revision < 1 << 62
    else {
      return nil
    }
    self.init(revision: revision)
    for words in lines.dropFirst() {
      guard let name = words.first, let id = PartitionID(directoryName: String(name)) else { return nil }
      var epochs = LeaderEpochCheckpoint()
      for pair in words.dropFirst().map({ $0.split(separator: ":") }) {
        guard pair.count == 2, let epoch = Int32(pair[0]), let offset = Int64(pair[1]) else { return nil }
        epochs.entries.append(LeaderEpochCheckpoint.Entry(epoch: epoch, startOffset: offset))
      }
      guard epochs.isOrdered else { return nil }
      partitions[id] = epochs
    }
    // The epochs have only one encoding, so this comparison also verifies the checksum.
    if self.text != text { return nil }
  }
}

/// The file `leader-epochs` of an open log. An election changes it once, however many partitions there are. All calls block.
///
/// If the file lacks a partition, recovery reads that partition's history from the headers of its batches.
final class EpochFile: Sendable {
  private struct State {
    var content = LogEpochs()
    var isStored = true
  }

  private static let bytesMaximum = 1 << 30

  private let log: FilePath
  private let files: any FileSystem
  private let replica: ReplicaState?
  private let state = LockedValue(State())

  private var path: FilePath { log / LogEpochs.fileName }

  init(in log: FilePath, files: any FileSystem, replica: ReplicaState? = nil) {
    self.log = log
    self.files = files
    self.replica = replica
  }

  func load(logger: Logger) throws(FileError) {
    let bytes = try FileError.nilIfNotFound { () throws(FileError) in
      try files.contents(of: path, bytesMaximum: Self.bytesMaximum)
    }
    var content = LogEpochs(revision: replica?.record.withLock { $0.epochsRevision } ?? 0)
    if let stored = bytes.flatMap({ LogEpochs(parsing: $0) }), stored.revision >= content.revision {
      content = stored
    } else if bytes != nil || content.revision > 0 {
      logger.warning("rebuilding leader epochs", ["path": .string(path.string)])
    }
    state.withLock { $0.content = content }
  }

  /// Removes the file. A log that has left its cluster records no epochs, so the file would become outdated.
  func remove() throws(FileError) {
    if try files.exists(path) { try files.removeDurably(path) }
  }

  /// The epoch history of a partition. A change is durable after the next `store`.
  subscript(id: PartitionID) -> LeaderEpochCheckpoint? {
    get { state.withLock { $0.content.partitions[id] } }
    set {
      state.withLock {
        if exchange(&$0.content.partitions[id], with: newValue) != newValue { $0.isStored = false }
      }
    }
  }

  func store(_ changes: [PartitionID: LeaderEpochCheckpoint] = [:]) throws(FileError) {
    for (id, epochs) in changes { self[id] = epochs }
    try state.withLock { state throws(FileError) in
      if state.isStored { return }
      state.content.revision += 1
      try files.replace(atomically: path, with: ByteBuffer(state.content.text))
      try replica?.update(in: log, files: files) { $0.epochsRevision = state.content.revision }
      state.isStored = true
    }
  }
}

extension EventLog {
  /// Stores the histories of several partitions with one write. No records may be appended to these partitions meanwhile.
  public func record(_ histories: [(partition: Partition, epochs: LeaderEpochCheckpoint)])
    async throws(LogError)
  {
    let changed = histories.filter { $0.partition.progress.epochs != $0.epochs }
    if changed.isEmpty { return }
    try await changeDirectories { [shared] _ throws(FileError) in
      try shared.epochs.store(Dictionary(changed.map { ($0.partition.id, $0.epochs) }) { _, last in last })
    }
    for (partition, epochs) in changed {
      partition.table.record(epochs)
      shared.replica?.noteProgress(of: partition.id)
    }
  }

  /// Lets partitions take appends in an epoch.
  func begin(_ epoch: Int32, in partitions: [Partition]) async throws(LogError) {
    let partitions = partitions.filter { !$0.isWrittenByAllNodes }
    let open = partitions.filter { $0.status == .open && $0.leaderEpoch == nil }
    try await record(open.map { ($0, $0.progress.epochs.adding(epoch, at: $0.progress.end)) })
    for partition in partitions { partition.queue.withLock { $0.leaderEpoch = epoch } }
  }
}
