public import Disk
public import Runtime

/// An error of the event log. Each case carries what a caller needs to act on it.
public enum LogError: FileErrorWrapper, Equatable, Sendable {
  // MARK: Names and settings
  case invalidTopicName(String, reason: String)
  /// A setting is out of range or contradicts another.
  case invalidSetting(topic: String, key: String, reason: String)
  case topicExists(TopicName)
  case unknownTopic(TopicName)
  /// The topic has no partition with this index.
  case unknownPartition(PartitionID)
  /// An internal topic cannot be changed.
  case internalTopic(TopicName)

  // MARK: Appending
  case noRecords
  /// A compacted topic requires a key on every record.
  case keyRequired(PartitionID)
  case recordTooLarge(bytes: Int, bytesMaximum: Int)
  case tooManyHeaders(count: Int)
  /// The records of one append share a batch, which exceeds the topic's maximum.
  case batchTooLarge(bytes: Int, bytesMaximum: Int)
  /// The partition's queue is full, and the caller chose `OverflowPolicy.refuse`.
  case overloaded(PartitionID, queuedBytesMaximum: Int)
  /// The task was cancelled; nothing was appended.
  case cancelled
  /// The next offset is not `AppendOptions.expectedNext`.
  case conflict(PartitionID, expectedNext: LogOffset, next: LogOffset)
  /// A newer epoch of the producer has appended.
  case producerFenced(id: Int64, epoch: Int16, currentEpoch: Int16)
  /// The sequence does not follow the producer's last one.
  case sequenceGap(producer: Int64, expected: Int32, got: Int32)
  /// A duplicate append whose offsets are no longer known.
  case sequenceTooOld(producer: Int64, sequence: Int32)

  // MARK: Partition state
  /// A write, a sync or the recovery failed. The partition accepts no appends until it is reopened.
  case stopped(PartitionID, cause: FileError)
  /// The partition is corrupt and can only be read.
  case damaged(Corruption)
  /// The log was opened read-only.
  case readOnly(PartitionID)
  /// The node is part of a cluster, and not its active leader. Nothing was appended.
  case notLeader
  /// The log is closed or closing.
  case closed

  // MARK: Reading
  /// The offset is before the first retained record or past the end.
  case offsetOutOfRange(PartitionID, requested: LogOffset, first: LogOffset, end: LogOffset)
  /// A record cannot be decoded.
  case record(PartitionID, LogOffset, RecordError)

  // MARK: Consumers
  case unknownConsumer(String)
  case invalidConsumerName(String, reason: String)

  // MARK: Remote logs
  /// The remote log could not be reached, or returned an error that has no case here.
  case remote(String)
  /// The remote log denied access.
  case notAllowed(String)

  // MARK: System
  /// A file operation failed outside a partition's writer.
  case file(FileError)
  case malformedFile(path: FilePath, reason: String)
  /// The blocking pool did not run the operation.
  case notRun(PoolError)
  case thread(ThreadError)

  /// True if a reader has met stored records that are corrupt, missing or unreadable.
  public var isDamage: Bool {
    switch self {
    case .damaged: true
    case .file(let cause): cause.number == .inputOutput || cause.isNotFound
    default: false
    }
  }
}

/// A corrupt batch in a segment.
public struct Corruption: Hashable, Sendable {
  public let partition: PartitionID
  public let segment: FilePath
  /// Byte offset in the file at which the corrupt batch begins.
  public let position: Int
  public let expected: String
  public let found: String
  /// True if other nodes have copies of the partition.
  var isReplicated = false
  /// The offsets of which healing has found no intact copy.
  public internal(set) var missing: Range<Int64>?

  public init(partition: PartitionID, segment: FilePath, position: Int, expected: String, found: String) {
    self.partition = partition
    self.segment = segment
    self.position = position
    self.expected = expected
    self.found = found
  }

  var repairCommand: String { "varve log repair \(partition.topic) --partition \(partition.index)" }
}

extension Corruption: CustomStringConvertible {
  public var description: String {
    let finding = "\(partition) is damaged: \(segment) at \(position): expected \(expected), found \(found)"
    let repair = "with the node stopped, `\(repairCommand)` shows what is lost and keeps all other records"
    guard let missing else {
      return "\(finding); " + (isReplicated ? "the node fetches these records from another copy" : repair)
    }
    let offsets = "the offsets \(missing.lowerBound) to \(missing.upperBound - 1)"
    return isReplicated
      ? "\(finding); no node that responds has an intact copy of \(offsets). "
        + "Start the other nodes, or see \"A damaged log\" in docs/operating/cluster.md"
      : "\(finding); the backup has not supplied \(offsets). Check that the backup can be read. "
        + "`varve recover --from-backup` restores the whole log; otherwise, \(repair)"
  }
}

extension LogError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .invalidTopicName, .invalidSetting, .topicExists, .unknownTopic, .unknownPartition, .internalTopic,
      .unknownConsumer, .invalidConsumerName:
      nameDescription
    case .noRecords, .keyRequired, .recordTooLarge, .tooManyHeaders, .batchTooLarge, .overloaded, .cancelled,
      .conflict, .producerFenced, .sequenceGap, .sequenceTooOld:
      appendDescription
    case .stopped(let partition, let cause) where cause.number == .quotaExceeded:
      "\(partition) takes no records, because its quota of disk space is used up; \(TopicQuota.remedy)"
    case .stopped(let partition, let cause):
      "\(partition) is stopped because a file operation failed: \(cause)"
    case .damaged(let damage): damage.description
    case .readOnly(let partition): "\(partition) is opened read-only"
    case .closed: "the log is closed"
    case .notLeader: "this node is not the leader of its cluster; `varve cluster status` shows which node is"
    case .remote(let reason), .notAllowed(let reason): reason
    case .offsetOutOfRange(let partition, let requested, let first, let end):
      "offset \(requested) is out of range for \(partition): first offset \(first), end offset \(end)"
    case .record(let partition, let offset, let error): "\(partition) at offset \(offset): \(error)"
    case .file(let error): error.description
    case .malformedFile(let path, let reason): "\(path) \(reason)"
    case .notRun(let error): "not started: \(error)"
    case .thread(let error): error.description
    }
  }

  private var nameDescription: String {
    switch self {
    case .invalidTopicName(let text, let reason): "invalid topic name \"\(text)\": \(reason)"
    case .invalidSetting(let topic, let key, let reason):
      "invalid setting \(key) of topic \(topic): \(reason)"
    case .topicExists(let name): "topic \(name) already exists"
    case .unknownTopic(let name): "topic \(name) does not exist"
    case .unknownPartition(let partition):
      "topic \(partition.topic) has no partition \(partition.index)"
    case .internalTopic(let name): "\(name) is an internal topic and cannot be changed"
    case .unknownConsumer(let name): "consumer \(name) does not exist"
    case .invalidConsumerName(let text, let reason): "invalid consumer name \"\(text)\": \(reason)"
    default: ""
    }
  }

  private var appendDescription: String {
    switch self {
    case .noRecords: "an append needs at least one record"
    case .keyRequired(let partition):
      "\(partition) is compacted, so every record needs a key"
    case .recordTooLarge(let bytes, let maximum):
      "a record of \(bytes) bytes exceeds the topic's maximum of \(maximum)"
    case .tooManyHeaders(let count):
      "a record has \(count) headers, and the maximum is \(AdmittedBatch.headersMaximum)"
    case .batchTooLarge(let bytes, let maximum):
      "an append of \(bytes) bytes exceeds the topic's maximum batch size of \(maximum)"
    case .overloaded(let partition, let maximum):
      "\(partition) is overloaded: its queue of \(maximum) bytes is full"
    case .cancelled: "cancelled; nothing was appended"
    case .conflict(let partition, let expected, let next):
      "append conflict on \(partition): expected offset \(expected), next is \(next)"
    case .producerFenced(let id, let epoch, let current):
      "producer \(id) with epoch \(epoch) was fenced by epoch \(current)"
    case .sequenceGap(let id, let expected, let got):
      "producer \(id) is out of sequence: expected \(expected), got \(got)"
    case .sequenceTooOld(let id, let sequence):
      "producer \(id) repeated sequence \(sequence), whose offsets are no longer known"
    default: ""
    }
  }
}

extension BlockingPool {
  /// Runs a blocking operation of the log, after waiting for a free thread.
  public func perform<Output: Sendable>(
    _ work: @escaping @Sendable () throws(LogError) -> Output
  ) async throws(LogError) -> Output {
    try await perform(whenFull: .wait, refusal: { LogError.notRun($0) }, work)
  }
}
