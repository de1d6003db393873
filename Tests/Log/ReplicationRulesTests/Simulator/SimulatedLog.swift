import EventLog
import LogReplication

/// A record that a leader has written. Its identity stands for its bytes.
final class SimulatedRecord {
  /// The state outside the partition that the record changes. No truncation takes that back.
  enum Effect: CaseIterable {
    case tableRow, topicDeletion, transactionEnd
  }

  let partition: Int
  let offset: Int
  let epoch: Int32
  let key: Int
  let isTombstone: Bool
  let effect: Effect
  /// True once a leader of a later epoch has become active without it.
  var isDiscarded = false

  init(partition: Int, offset: Int, epoch: Int32, key: Int, isTombstone: Bool, effect: Effect) {
    self.partition = partition
    self.offset = offset
    self.epoch = epoch
    self.key = key
    self.isTombstone = isTombstone
    self.effect = effect
  }
}

/// One node's copy of a partition.
final class SimulatedPartition {
  /// Retention deletes from the first partition, compaction from the second, and the third is mostly idle.
  static let retained = 0
  static let compacted = 1
  static let idle = 2
  static let count = 3

  let index: Int
  /// By offset; nil where retention or compaction has removed the record.
  var records: [SimulatedRecord?] = []
  /// The offsets of damaged batches, which stop the partition.
  var holes: Set<Int> = []
  var first = 0
  var synced = 0
  var highWatermark = 0
  /// The offset up to which the high watermark may rise, as far as the records are synced.
  var commitLimit = 0
  var purgedEnd = 0
  /// Stored before the records that they describe, so a power failure leaves entries beyond the end.
  var epochs = LeaderEpochCheckpoint()
  /// The records that a power failure brings back, if a truncation was not synced.
  var beforeTruncation: [SimulatedRecord?]?
  /// The records whose effects the node has applied, until `History` has compared them with the committed ones.
  var applied: [SimulatedRecord] = []
  /// The end of the segments that maintenance has worked on, which recovery knows to be committed.
  private var sealed = 0

  init(_ index: Int) { self.index = index }

  var end: Int { records.count }

  var progress: ReplicaProgress {
    ReplicaProgress(
      first: Int64(first), end: Int64(end), highWatermark: Int64(highWatermark), purgedEnd: Int64(purgedEnd),
      epochs: epochs)
  }

  func has(_ record: SimulatedRecord) -> Bool { record.offset < end && records[record.offset] === record }

  func sync() {
    if synced < end {
      synced = end
      beforeTruncation = nil
    }
  }

  /// Applies the records from the high watermark on; only those with one kind of effect, if that is given.
  func applyEffects(before limit: Int, only effect: SimulatedRecord.Effect? = nil) {
    applied += records[highWatermark..<limit].compactMap(\.self).filter { $0.effect == effect ?? $0.effect }
  }

  func truncate(to offset: Int) {
    records.removeLast(end - offset)
    synced = min(synced, offset)
    commitLimit = highWatermark
  }

  /// Loses synced records of the last segment.
  func lose(from offset: Int) {
    let offset = min(end, max(offset, sealed, purgedEnd))
    highWatermark = min(highWatermark, offset)
    holes = holes.filter { $0 < offset }
    truncate(to: offset)
  }

  func reset(_ reset: PartitionReset) {
    let start = Int(reset.start)
    records = Array(repeating: nil, count: start)
    first = start
    synced = start
    highWatermark = start
    commitLimit = start
    sealed = start
    purgedEnd = Int(reset.purgedEnd)
    epochs = reset.epochs
    beforeTruncation = nil
  }

  /// - Parameter surviving: chooses an offset in a range, for the records and the high watermark that were not synced.
  func losePower(surviving: (ClosedRange<Int>) -> Int) {
    records = beforeTruncation.take() ?? Array(records[..<surviving(synced...end)])
    highWatermark = surviving(min(sealed, highWatermark)...highWatermark)
  }

  /// Runs retention or compaction on the committed records before an offset.
  func maintain(before limit: Int, sparesUncommitted: Bool) {
    let limit = min(limit, sparesUncommitted ? highWatermark : end)
    guard limit > first, holes.isEmpty else { return }
    sealed = max(sealed, limit)
    var newerKeys = Set<Int>()
    for offset in (first..<limit).reversed() {
      guard let record = records[offset] else { continue }
      if index != Self.compacted || !newerKeys.insert(record.key).inserted {
        records[offset] = nil
      } else if record.isTombstone {
        records[offset] = nil
        purgedEnd = max(purgedEnd, offset + 1)
      }
    }
    if index != Self.compacted { first = limit }
  }
}

/// A broken promise of the replicated log.
struct Violation: Equatable {
  enum Invariant {
    /// All nodes show the same record at a committed offset, forever. Compaction loses no key, and no deleted key returns.
    case agreement
    /// Every member of the in-sync set has synced every committed record, and every later leader has them.
    case durability
    /// A record that an active leader lacked is never committed.
    case finality
    /// A read after the barrier sees all that was committed before it began.
    case freshness
    /// Tables, topics and the outcomes of transactions are those of a replay of the committed records.
    case replay
    /// When the faults end, writes resume, and all nodes become equal and in sync.
    case liveness
  }

  let invariant: Invariant
  let text: String
}

/// The records that clients were shown, against which the invariants are checked.
final class History {
  private(set) var committed = [[SimulatedRecord]](repeating: [], count: SimulatedPartition.count)
  /// The first one.
  private(set) var violation: Violation?
  private var uncommitted: [SimulatedRecord] = []
  private var newestActiveEpoch: Int32 = 0

  func require(_ holds: Bool, _ invariant: Violation.Invariant, _ text: @autoclosure () -> String) {
    if !holds && violation == nil { violation = Violation(invariant: invariant, text: text()) }
  }

  func noteWritten(_ record: SimulatedRecord) { uncommitted.append(record) }

  /// Notes that clients of a node can see the records at some offsets.
  func show(_ offsets: Range<Int>, of log: SimulatedPartition, on node: SimulatedNode) {
    for offset in offsets where violation == nil {
      var place: String { "offset \(offset) of partition \(log.index) on \(node.name)" }
      if offset < committed[log.index].count {
        let expected = committed[log.index][offset]
        require(
          log.records[offset] ?? expected === expected, .agreement,
          "another record than the committed one is at \(place)")
      } else if let record = log.records[offset] {
        require(!record.isDiscarded, .finality, "a record that an active leader lacked is back at \(place)")
        committed[log.index].append(record)
      } else {
        require(false, .agreement, "a record was removed before its commit at \(place)")
      }
    }
    if log.index == SimulatedPartition.compacted && offsets.upperBound == committed[log.index].count {
      checkKeys(of: log, on: node)
    }
  }

  /// Compares the value of each key on a node that shows all committed records. A node that is behind may lack a tombstone,
  /// because compaction has kept only a later record of that key.
  private func checkKeys(of log: SimulatedPartition, on node: SimulatedNode) {
    func values(_ records: [SimulatedRecord]) -> [Int: Int] {
      records.reduce(into: [:]) { $0[$1.key] = $1.isTombstone ? nil : $1.offset }
    }
    let expected = values(committed[log.index])
    let found = values(log.records[..<committed[log.index].count].compactMap(\.self))
    require(
      found.keys.allSatisfy { expected[$0] != nil }, .agreement, "a deleted key returns on \(node.name)")
    require(found == expected, .agreement, "the last value of a key is lost on \(node.name)")
  }

  /// Compares the effects that a node has applied with the records that are committed at their offsets.
  func checkEffects(of log: SimulatedPartition, on node: SimulatedNode) {
    log.applied.removeAll { record in
      guard record.offset < committed[log.index].count else { return false }
      require(
        committed[log.index][record.offset] === record, .replay,
        "\(node.name) keeps the \(record.effect) of a record that was taken back")
      return true
    }
  }

  /// True if a node has synced all committed records.
  func isComplete(_ node: SimulatedNode) -> Bool {
    node.partitions.allSatisfy { log in
      // The records before the last one are compared when the node's high watermark passes them.
      guard let last = committed[log.index].last else { return true }
      return log.synced > last.offset && log.records[last.offset] ?? last === last
    }
  }

  func noteActivation(of node: SimulatedNode, epoch: Int32) {
    require(
      epoch < newestActiveEpoch || isComplete(node), .durability,
      "the new leader \(node.name) lacks a committed record")
    newestActiveEpoch = max(newestActiveEpoch, epoch)
    uncommitted.removeAll {
      $0.offset < committed[$0.partition].count && committed[$0.partition][$0.offset] === $0
    }
    for record in uncommitted where record.epoch < epoch && !node.partitions[record.partition].has(record) {
      record.isDiscarded = true
    }
  }

  /// Begins a read on a node, and returns the function that ends it.
  func beginRead(on node: SimulatedNode) -> () -> Void {
    let ends = committed.map(\.count)
    return { [unowned self, unowned node] in
      require(
        node.partitions.allSatisfy { $0.highWatermark >= ends[$0.index] }, .freshness,
        "a read on \(node.name) lacks a record that was committed before it began")
    }
  }
}
