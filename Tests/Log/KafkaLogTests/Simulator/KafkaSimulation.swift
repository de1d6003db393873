import Core
import EventLog
import TestKit

@testable import KafkaLog

/// A departure from the protocol, each of which the simulation must find.
enum PlantedKafkaBug: CaseIterable {
  /// A candidate uses the former leader's producer.
  case leadWithoutFencing
  /// A candidate asks a broker for the end of `varve.leader`, instead of writing there.
  case trustReportedEnd
  case acknowledgeBeforeCommit
  case keepUncommittedRecords
  case barrierWithoutProbe
  /// A follower takes the end of what it can read for the leader's, although markers may be late.
  case barrierAtStableEnd
  case deleteBeforeBounds
  case ignorePurgedTombstones
  /// The next record of a key leaves the parts of the one before it in Kafka.
  case forgetParts
}

/// Nodes that keep a log in `SimulatedKafka`, with steps in random order. Any node may campaign at any time.
///
/// `PartitionExport`, `PartitionImport` and the records of `varve.leader` are the real code. The steps stand for `KafkaFollower`,
/// `KafkaWriter` and `KafkaTerm`.
final class KafkaSimulation {
  private struct Violation: Error {
    let text: String
  }

  /// A node's copy of a partition.
  private struct Copy {
    var records: [StoredRecord] = []
    var progress = ReplicaProgress(end: 0, highWatermark: 0, epochs: LeaderEpochCheckpoint())
    /// The high watermark that is left after a power failure.
    var storedHighWatermark: Int64 = 0
    var unsent: [RecordBatch] = []
  }

  /// A reader that has to see the records that were acknowledged when it began.
  private typealias Read = [Int64]

  private enum Role {
    case follower
    case candidate(producer: Int, end: Int64)
    case leader(producer: Int, epoch: Int32)
  }

  /// The state of a process, which ends with it.
  private struct Memory {
    var role = Role.follower
    var position: Int64 = 0
    var hasReadLeaderTopic = false
    var bounds: [Int: PartitionBounds] = [:]
    var readers: [Int: PartitionImport] = [:]
    /// The offset in `varve.leader` behind the leader's last change.
    var changesEnd: Int64 = 0
    var reads: [(end: Int64, read: Read)] = []
    /// The bounds and records of a transaction that is not committed yet, and the offset behind it.
    var sending: (bounds: [Int: PartitionBounds], records: [(Int, StoredRecord)], end: Int64)?
  }

  private final class Node {
    var copies = [Copy(), Copy()]
    var isOutdated = false
    var process = Memory()
  }

  private static let plain = 0
  private static let compacted = 1
  private static let leaderTopic = 2
  private static let partBytes = 100

  private(set) var violation: String?
  /// The offsets behind the acknowledged records.
  private(set) var acknowledged: [Int64] = [0, 0]
  private let kafka = SimulatedKafka(partitions: 3)
  private let nodes = [Node(), Node(), Node()]
  private let ids: [PartitionID]
  private let bug: PlantedKafkaBug?
  private var random: SeededGenerator
  private var committed: [[Int64: Record]] = [[:], [:]]
  private var lastEpoch: Int32 = 0
  private var lastValue: Int = 0

  init(seed: UInt64, steps: Int, bug: PlantedKafkaBug? = nil) throws {
    self.bug = bug
    random = SeededGenerator(seed: seed)
    ids = try ["plain", "compacted"].map { PartitionID(try TopicName($0), 0) }
    let producer = kafka.fence()
    let empty = [PartitionBounds(topicID: .zero), PartitionBounds(topicID: .zero, sparseEnd: .max)]
    _ = try write([Self.plain: empty[0], Self.compacted: empty[1]], producer)
    try kafka.commit(epoch: producer)
    do {
      for _ in 0..<steps { try step() }
      try finish()
    } catch {
      violation = (error as? Violation)?.text ?? "\(error)"
    }
  }

  private func number(below limit: Int) -> Int { Int.random(in: 0..<limit, using: &random) }

  private func step() throws {
    let node = nodes[number(below: nodes.count)]
    do {
      switch number(below: 200) {
      case 0: restart(node, losesPower: true)
      case 1:
        if number(below: 4) == 0 {
          node.copies = [Copy(), Copy()]
          node.process = Memory()
        }
      case 2...3: try campaign(node)
      case 4: compact()
      case 5...8: try deleteRecords(node)
      case 9...20: try read(node)
      case 21...50: kafka.writeMarker(in: number(below: 3))
      default: try work(node)
      }
    } catch is SimulatedKafka.Fenced {
      restart(node, losesPower: false)
    } catch is PartitionImport.Overtaken {
      node.process = Memory()
    }
  }

  private func work(_ node: Node) throws {
    guard case .leader(let producer, let epoch) = node.process.role else { return try follow(node) }
    if number(below: 3) == 0 { return try append(node, epoch) }
    if try commit(node, producer) == nil { try send(node, producer, epoch) }
  }

  /// When the faults end, any node can lead, and has everything.
  private func finish() throws {
    for node in nodes {
      restart(node, losesPower: false)
      try campaign(node)
      kafka.writeMarkers()
      for _ in 0..<10_000 where !isLeader(node) { try follow(node) }
      guard isLeader(node) else { throw Violation(text: "a node cannot lead") }
      if let bounds = node.process.bounds[Self.plain], bounds.first < bounds.end { try readUncached(bounds) }
    }
    kafka.compact(Self.compacted, removesTombstones: true)
    let stamps = kafka.committed(in: Self.compacted).compactMap { RecordStamp(of: $0.record) }
    let closed = Set(stamps.filter { $0.part?.number ?? 0 == 0 }.map(\.offset))
    guard stamps.allSatisfy({ closed.contains($0.offset) }) else {
      throw Violation(text: "compaction leaves parts of a replaced record")
    }
  }

  /// Any range can be read without a copy, whatever aborted transactions and deletions have left in Kafka.
  private func readUncached(_ bounds: PartitionBounds) throws {
    let start = Int64.random(in: bounds.first..<bounds.end, using: &random)
    let end = Int64.random(in: start + 1...bounds.end, using: &random)
    let stored = kafka.committed(in: Self.plain)
    var search = StampSearch(bounds) { $0.offset < start }
    while let next = search.next {
      guard let found = stored.first(where: { $0.offset >= next }), let stamp = RecordStamp(of: found.record)
      else { throw Violation(text: "Kafka ends before the bounds") }
      search.take(StampSearch.Probe(kafka: next...found.offset, offset: stamp.offset, totals: stamp.totals))
    }
    var reader = PartitionImport.reading(ids[Self.plain], from: start, at: search.place.kafka, bounds)
    for record in stored { try reader.take(record, bounds) }
    let records = try reader.takeBatches(before: end).flatMap { try $0.records() }.map(\.record)
    guard search.place.offset == start, records == (start..<end).compactMap({ committed[Self.plain][$0] })
    else {
      throw Violation(text: "a read from Kafka returns other records than the log has")
    }
  }

  private func isLeader(_ node: Node) -> Bool { if case .leader = node.process.role { true } else { false } }

  // MARK: Faults

  private func restart(_ node: Node, losesPower: Bool) {
    node.process = Memory()
    for index in ids.indices {
      node.copies[index].unsent = []
      if losesPower { node.copies[index].progress.highWatermark = node.copies[index].storedHighWatermark }
      node.copies[index].storedHighWatermark = node.copies[index].progress.highWatermark
    }
  }

  /// Tombstones go only after hours, which the nodes notice. By then the markers and the high watermarks are stored.
  private func compact() {
    let removesTombstones = number(below: 2) == 0
    if removesTombstones { kafka.writeMarkers() }
    kafka.compact(Self.compacted, removesTombstones: removesTombstones)
    for node in nodes where removesTombstones {
      node.isOutdated = bug != .ignorePurgedTombstones
      node.copies[Self.compacted].storedHighWatermark = node.copies[Self.compacted].progress.highWatermark
      if !isLeader(node) { node.process = Memory() }
    }
  }

  // MARK: A follower

  private func follow(_ node: Node) throws {
    let index = number(below: 3)
    if index == Self.leaderTopic {
      guard let (records, end) = kafka.fetch(index, from: node.process.position, count: 1 + number(below: 60))
      else { return }
      for stored in records {
        node.process.position = stored.offset + 1
        if case .bounds(let id, let bounds) = try LeaderRecord(stored.record),
          let index = ids.firstIndex(of: id)
        {
          node.process.bounds[index] = bounds
        }
      }
      if let end {
        node.process.position = end
        node.process.hasReadLeaderTopic = true
      }
    } else if node.process.hasReadLeaderTopic, let bounds = node.process.bounds[index] {
      try copy(index, to: node, bounds)
    }
    let process = node.process
    guard ids.indices.allSatisfy({ process.readers[$0]?.end ?? -1 >= process.bounds[$0]?.end ?? .max }) else {
      return
    }
    node.isOutdated = false
    for (end, read) in process.reads where end <= process.position { try check(read, on: node) }
    node.process.reads.removeAll { $0.end <= process.position }
    guard case .candidate(let producer, let end) = process.role, end <= process.position else { return }
    // The record of its election.
    node.process.changesEnd = try write([:], producer)
    try kafka.commit(epoch: producer)
    lastEpoch += 1
    node.process.role = .leader(producer: producer, epoch: lastEpoch)
    try check(committed.map { ($0.keys.max() ?? -1) + 1 }, on: node)
  }

  private func copy(_ index: Int, to node: Node, _ bounds: PartitionBounds) throws {
    guard var reader = node.process.readers[index] else { return try open(index, of: node, bounds) }
    reader.needsSeek = false
    if let (records, end) = kafka.fetch(index, from: reader.position, count: 1 + number(below: 20)) {
      for stored in records { try reader.take(stored, bounds) }
      if let end { reader.noteEnd(end) }
    } else if !reader.guessAgain(bounds) {
      node.process = Memory()
      return
    }
    try reader.complete(bounds)
    for entry in exchange(&reader.batches, with: []) {
      guard entry.batch.header.baseOffset == node.copies[index].progress.end else {
        throw Violation(text: "a batch does not continue the partition")
      }
      try store(entry.batch, in: &node.copies[index])
      node.copies[index].progress.highWatermark = entry.batch.header.nextOffset
    }
    node.process.readers[index] = reader
  }

  private func open(_ index: Int, of node: Node, _ bounds: PartitionBounds) throws {
    var copy = node.copies[index]
    defer { node.copies[index] = copy }
    if bug == .keepUncommittedRecords { copy.progress.highWatermark = copy.progress.end }
    let end = copy.progress.highWatermark
    copy.records.removeAll { $0.offset >= end }
    copy.progress.end = end
    switch try PartitionImport.start(ids[index], from: copy.progress, to: bounds, isOutdated: node.isOutdated)
    {
    case .read(let reader): node.process.readers[index] = reader
    case .wait: break
    case .reset(let start):
      copy = Copy(storedHighWatermark: start)
      copy.progress.first = start
      copy.progress.end = start
      copy.progress.highWatermark = start
    }
  }

  private func store(_ batch: RecordBatch, in copy: inout Copy) throws {
    if !batch.header.attributes.isControl { copy.records += try batch.records() }
    copy.progress.epochs = copy.progress.epochs.adding(batch.header.leaderEpoch, at: batch.header.baseOffset)
    copy.progress.end = batch.header.nextOffset
  }

  private func campaign(_ node: Node) throws {
    guard case .follower = node.process.role else { return }
    let producer = bug == .leadWithoutFencing ? kafka.producerEpoch : kafka.fence()
    var end = try write([:], producer)
    try kafka.commit(epoch: producer)
    if bug == .trustReportedEnd { end -= Int64(number(below: 10)) }
    node.process.role = .candidate(producer: producer, end: end)
  }

  // MARK: A leader

  private func append(_ node: Node, _ epoch: Int32) throws {
    let index = number(below: 2)
    let base = node.copies[index].progress.end
    let records = (base...base + Int64(number(below: 3))).map { offset in
      lastValue += 1
      let text = String(
        repeating: "\(lastValue)", count: number(below: 8) == 0 ? number(below: Self.partBytes) : 1)
      let value = index == Self.compacted && number(below: 3) == 0 ? nil : ByteBuffer(text)
      let record = Record(key: ByteBuffer("\(number(below: 4))"), value: value, timestamp: 1)
      return StoredRecord(offset: offset, timestamp: 1, record: record)
    }
    let batch = try RecordBatch(
      read: records, covering: base..<base + Int64(records.count), leaderEpoch: epoch)
    try store(batch, in: &node.copies[index])
    node.copies[index].unsent.append(batch)
  }

  /// Sends a heartbeat and bounds, and returns the offset behind them.
  private func write(_ bounds: [Int: PartitionBounds], _ producer: Int) throws -> Int64 {
    let records =
      [.heartbeat(successor: nil)]
      + bounds.sorted { $0.key < $1.key }.map { LeaderRecord.bounds(ids[$0], $1) }
    return try records.reduce(0) {
      try kafka.produce($1.encoded(), to: Self.leaderTopic, epoch: producer) + 1
    }
  }

  private func send(_ node: Node, _ producer: Int, _ epoch: Int32) throws {
    var changed: [Int: PartitionBounds] = [:]
    var stored: [(Int, StoredRecord)] = []
    for index in ids.indices where !node.copies[index].unsent.isEmpty {
      guard let before = node.process.bounds[index] else { continue }
      var export = PartitionExport(before, of: ids[index])
      export.splitter.partBytes = Self.partBytes
      for batch in exchange(&node.copies[index].unsent, with: []) {
        try export.add(batch, epoch: epoch, startsSegment: false, isHidden: false, now: 1)
        stored += try batch.records().map { (index, $0) }
      }
      var after = export.bounds
      if bug == .forgetParts { after.partCounts = [] }
      for record in export.records {
        after.kafkaEnd = try kafka.produce(record, to: index, epoch: producer) + 1
      }
      changed[index] = after
    }
    if changed.isEmpty { return }
    node.process.sending = (changed, stored, try write(changed, producer))
    if bug == .acknowledgeBeforeCommit { acknowledge(changed, on: node) }
  }

  /// Returns the offset in `varve.leader` behind the transaction.
  @discardableResult
  private func commit(_ node: Node, _ producer: Int) throws -> Int64? {
    guard let (bounds, records, end) = node.process.sending.take() else { return nil }
    try kafka.commit(epoch: producer)
    for (index, stored) in records
    where committed[index].updateValue(stored.record, forKey: stored.offset) != nil {
      throw Violation(text: "two records are committed at offset \(stored.offset)")
    }
    // The response is lost.
    if number(below: 30) == 0 { throw SimulatedKafka.Fenced() }
    node.process.bounds.merge(bounds) { $1 }
    node.process.changesEnd = end
    acknowledge(bounds, on: node)
    return end
  }

  private func acknowledge(_ bounds: [Int: PartitionBounds], on node: Node) {
    for (index, bounds) in bounds {
      node.copies[index].progress.highWatermark = bounds.end
      acknowledged[index] = max(acknowledged[index], bounds.end)
    }
  }

  private func deleteRecords(_ node: Node) throws {
    guard case .leader(let producer, _) = node.process.role, node.process.sending == nil,
      var bounds = node.process.bounds[Self.plain]
    else { return }
    kafka.writeMarkers()
    let stored = kafka.committed(in: Self.plain).filter {
      (bounds.kafkaFirst..<bounds.kafkaEnd).contains($0.offset)
    }
    guard let stamp = stored.randomElement(using: &random).flatMap({ RecordStamp(of: $0.record) }),
      let first = stored.first(where: { RecordStamp(of: $0.record)?.offset == stamp.offset })
    else { return }
    bounds.first = stamp.offset
    bounds.kafkaFirst = first.offset
    if bug == .deleteBeforeBounds { kafka.deleteRecords(in: Self.plain, before: first.offset) }
    _ = try write([Self.plain: bounds], producer)
    try kafka.commit(epoch: producer)
    node.process.bounds[Self.plain] = bounds
    kafka.deleteRecords(in: Self.plain, before: first.offset)
  }

  // MARK: Reads

  /// The node passes the barrier with the help of one that believes that it leads.
  private func read(_ node: Node) throws {
    guard let leader = isLeader(node) ? node : nodes.filter(isLeader).randomElement(using: &random),
      case .leader(let producer, _) = leader.process.role
    else { return }
    let read = acknowledged
    var end = kafka.stableEnd(of: Self.leaderTopic)
    do {
      if bug != .barrierWithoutProbe && bug != .barrierAtStableEnd
        || node === leader && bug == .barrierAtStableEnd
      {
        try commit(leader, producer)
        // The probe, which a later transaction commits.
        _ = try write([:], producer)
        if bug != .barrierAtStableEnd { end = leader.process.changesEnd }
      }
    } catch is SimulatedKafka.Fenced {
      return restart(leader, losesPower: false)
    }
    if node === leader { return try check(read, on: node) }
    if bug != .barrierWithoutProbe { node.process.reads.append((end, read)) }
  }

  /// The node shows only committed records, and all of them up to its high watermarks, as far as they are not deleted.
  private func check(_ read: Read, on node: Node) throws {
    for (index, copy) in node.copies.enumerated() {
      let first = copy.progress.first
      let end = copy.progress.highWatermark
      guard end >= read[index] else { throw Violation(text: "a read misses acknowledged records") }
      let shown = copy.records.filter { $0.offset < end }
      guard shown.allSatisfy({ committed[index][$0.offset] == $0.record }) else {
        throw Violation(text: "a node shows a record that is not committed")
      }
      if index == Self.plain {
        guard shown.map(\.offset) == Array(first..<end) else { throw Violation(text: "a node lacks records") }
      } else if Int(end) == committed[index].count {
        let all = committed[index].sorted { $0.key < $1.key }.map(\.value)
        let values = [all, shown.map(\.record)].map {
          Dictionary($0.map { ($0.key, $0.value) }) { $1 }.compactMapValues(\.self)
        }
        guard values[0] == values[1] else { throw Violation(text: "a key has another value than in the log") }
      }
    }
  }
}
