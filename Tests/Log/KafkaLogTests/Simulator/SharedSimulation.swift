import Core
import EventLog
import TestKit

@testable import KafkaLog

/// A departure from the rules of shared partitions, each of which the simulation must find.
enum PlantedSharedBug: CaseIterable {
  case takeOverWithoutBarrier
  case candidateSparesWriters
  /// A leader passes the barrier although a candidate's heartbeat precedes its plain record.
  case barrierIgnoresCandidates
  case storeBeyondBounds
  case repeatWithoutComparingEnds
}

/// Nodes that all write two shared partitions, campaign and crash, with steps in random order.
///
/// `PartitionExport` and `PartitionImport` are the real code. The steps stand for `SharedWriters`, `KafkaWriter` and `KafkaFollower`.
final class SharedSimulation {
  private struct Violation: Error {
    let text: String
  }

  /// A step that waits until a process has copied `varve.leader` up to an offset.
  private typealias Step = (end: Int64, run: () throws -> Void)

  /// The state of a process, which ends with it.
  private final class Memory {
    var position: Int64 = 0
    var heartbeatEnd: Int64 = 0
    var hasReadLeaderTopic = false
    var bounds: [Int: PartitionBounds] = [:]
    var readers: [Int: PartitionImport] = [:]
    /// The writers that are idle.
    var writers: [Int: (epoch: Int, bounds: PartitionBounds)] = [:]
    /// The offset behind the record of its election.
    var leadsSince: Int64?
    var steps: [Step] = []
  }

  private static let leaderTopic = 2

  private(set) var violation: String?
  private(set) var committed: [[Record]] = [[], []]
  private let kafka = SimulatedKafka(partitions: 3)
  private var processes = [Memory(), Memory(), Memory()]
  private var disks = [[[Record]]](repeating: [[], []], count: 3)
  private let ids: [PartitionID]
  private let bug: PlantedSharedBug?
  private var random: SeededGenerator
  private var lastValue = 0

  init(seed: UInt64, steps: Int, bug: PlantedSharedBug? = nil) throws {
    self.bug = bug
    random = SeededGenerator(seed: seed)
    ids = try (0..<2).map { PartitionID(try TopicName("shared"), $0) }
    for id in ids { _ = try commit(.bounds(id, PartitionBounds(topicID: .zero)), kafka.producerEpoch) }
    do { for _ in 0..<steps { try step(number(below: 3)) } } catch {
      violation = (error as? Violation)?.text ?? "\(error)"
    }
    for process in processes { process.steps = [] }
  }

  private func number(below limit: Int) -> Int { Int.random(in: 0..<limit, using: &random) }

  private func step(_ node: Int) throws {
    do {
      switch number(below: 400) {
      case 0: processes[node] = Memory()
      case 1...2: try campaign(node)
      // A leader suspects an open transaction.
      case 3...4: _ = kafka.fence(id: 1 + number(below: 2))
      case 5...9:
        lastValue += 1
        try append(
          Record(key: nil, value: ByteBuffer("\(lastValue)"), timestamp: 1), to: number(below: 2), on: node)
      case 10...15:
        try passBarrier(node) { [self, earlier = committed] in
          guard zip(disks[node], earlier).allSatisfy({ $0.starts(with: $1) }) else {
            throw Violation(text: "a read misses records")
          }
        }
      case 16...100: kafka.writeMarker(in: number(below: 3))
      case 101...200: try resume(node)
      default: try follow(node)
      }
    } catch is SimulatedKafka.Fenced {
      processes[node] = Memory()
    }
  }

  private func resume(_ node: Int) throws {
    let process = processes[node]
    guard ids.indices.allSatisfy({ disks[node][$0].count >= process.bounds[$0]?.end ?? .max }),
      let index = process.steps.indices.filter({ process.steps[$0].end <= process.position }).randomElement(
        using: &random)
    else { return }
    try process.steps.remove(at: index).run()
  }

  private func follow(_ node: Int) throws {
    let process = processes[node]
    let index = number(below: 3)
    if index == Self.leaderTopic, let (records, end) = kafka.fetch(index, from: process.position, count: 50) {
      for stored in records {
        process.position = stored.offset + 1
        let record = try LeaderRecord(stored.record)
        if case .bounds(let id, let bounds) = record { process.bounds[id.index] = bounds }
        if case .heartbeat = record { process.heartbeatEnd = process.position }
      }
      if end != nil { process.hasReadLeaderTopic = true }
    }
    guard process.hasReadLeaderTopic, let bounds = process.bounds[index] else { return }
    let end = Int64(disks[node][index].count)
    if process.readers[index] == nil && end > bounds.end {
      throw Violation(text: "a node starts ahead of the bounds")
    }
    var reader = process.readers[index] ?? .reading(ids[index], from: end, at: 0, bounds)
    for stored in kafka.fetch(index, from: reader.position, count: 20)?.records ?? [] {
      try reader.take(stored, bounds)
    }
    let limit = bug == .storeBeyondBounds ? .max : bounds.end
    disks[node][index] += try reader.takeWholeBatches(upTo: limit).flatMap {
      try $0.batch.records().map(\.record)
    }
    process.readers[index] = reader
  }

  private func commit(_ record: LeaderRecord, _ epoch: Int) throws -> Int64 {
    let offset = try kafka.produce(record.encoded(), to: Self.leaderTopic, epoch: epoch)
    try kafka.commit(epoch: epoch)
    return offset + 1
  }

  /// `varve log migrate from-kafka` takes the same steps, and relies on having everything.
  private func campaign(_ node: Int) throws {
    let process = processes[node]
    let epoch = kafka.fence()
    let heartbeat = LeaderRecord.heartbeat(successor: nil)
    _ = try commit(heartbeat, epoch)
    for id in ids where bug != .candidateSparesWriters { _ = kafka.fence(id: 1 + id.index) }
    func lead() throws {
      process.leadsSince = try commit(heartbeat, epoch)
      guard disks[node] == committed else {
        throw Violation(text: "a record is committed behind a candidate")
      }
    }
    process.steps.append((try commit(heartbeat, epoch), lead))
  }

  /// Asks any node that believes that it leads. If that node does not, the request is dropped.
  private func passBarrier(_ node: Int, then run: @escaping () throws -> Void) throws {
    guard let leader = processes.filter({ $0.leadsSince != nil }).randomElement(using: &random),
      let since = leader.leadsSince
    else { return }
    let process = processes[node]
    let end = kafka.producePlain(try LeaderRecord.barrier.encoded(), to: Self.leaderTopic) + 1
    func respond() {
      guard leader.heartbeatEnd <= since || bug == .barrierIgnoresCandidates else {
        return leader.leadsSince = nil
      }
      process.steps.append((end, run))
    }
    leader.steps.append((end, respond))
  }

  private func append(_ record: Record, to index: Int, on node: Int, sentAt: Int64? = nil) throws {
    let process = processes[node]
    let id = 1 + index
    func send(_ epoch: Int, _ before: PartitionBounds?) throws {
      guard let before, sentAt ?? before.end == before.end || bug == .repeatWithoutComparingEnds else {
        return
      }
      var export = PartitionExport(before, of: ids[index])
      let batch = try RecordBatch(
        read: [StoredRecord(offset: before.end, timestamp: 1, record: record)], before: before.end + 1)
      try export.add(batch, epoch: 1, startsSegment: false, isHidden: false, now: 1)
      var after = export.bounds
      func repeatIfFailed(_ work: () throws -> Void) throws {
        do { try work() } catch is SimulatedKafka.Fenced {
          if sentAt == nil { try append(record, to: index, on: node, sentAt: before.end) }
        }
      }
      func finish() throws {
        try kafka.commit(epoch: epoch, id: id)
        guard committed[index].count == before.end else {
          throw Violation(text: "an offset is committed twice")
        }
        guard !committed[index].contains(record) else { throw Violation(text: "a record is committed twice") }
        committed[index].append(record)
        // The response is lost.
        if number(below: 10) == 0 { throw SimulatedKafka.Fenced() }
        process.writers[index] = (epoch, after)
      }
      try repeatIfFailed {
        after.kafkaEnd = try kafka.produce(export.records[0], to: index, epoch: epoch, id: id) + 1
        _ = try kafka.produce(
          LeaderRecord.bounds(ids[index], after).encoded(), to: Self.leaderTopic, epoch: epoch, id: id)
        process.steps.append((0, { try repeatIfFailed(finish) }))
      }
    }
    if let writer = process.writers.removeValue(forKey: index) {
      return try send(writer.epoch, writer.bounds)
    }
    let epoch = kafka.fence(id: id)
    if bug == .takeOverWithoutBarrier { return try send(epoch, process.bounds[index]) }
    try passBarrier(node) { try send(epoch, process.bounds[index]) }
  }
}
