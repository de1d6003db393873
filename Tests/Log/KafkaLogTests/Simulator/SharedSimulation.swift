import Core
import Crypto
import EventLog
import LibP2P
import TestKit

@testable import KafkaLog

/// A departure from the rules of shared partitions, each of which the simulation must find.
enum PlantedSharedBug: CaseIterable {
  case takeOverWithoutSearchingTail
  case lateEndReplacesNewer
  case storeBeyondBounds
  case repeatWithoutComparingEnds
  /// A node checks that it owns a partition, and only then fences the former owner.
  case ownerChecksBeforeFencing
}

/// Nodes that write two shared partitions, campaign and crash, with steps in random order. Any node may write the first partition. The
/// second one has an owner, and a node that takes it back must be its only writer from then on.
///
/// `PartitionExport`, `PartitionImport` and the rules for bounds are the real code. The steps stand for `SharedWriters`, `KafkaWriter`,
/// `KafkaFollower` and `TablesOwner`.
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
    var owner: Int?
    var hasReadLeaderTopic = false
    var bounds: [Int: PartitionBounds] = [:]
    var readers: [Int: PartitionImport] = [:]
    /// The writers that are idle.
    var writers: [Int: (epoch: Int, bounds: PartitionBounds)] = [:]
    /// The offset behind the record of its election.
    var leadsSince: Int64?
    var leaderEpoch: Int?
    var steps: [Step] = []
    /// The number of turns for which the process neither reads nor goes on with its steps.
    var stall = 0
    var busyUntil = [0, 0]
  }

  private static let ownedPartition = 1
  private static let leaderTopic = 2

  private(set) var violation: String?
  private(set) var committed: [[Record]] = [[], []]
  /// The records whose writers have reported success.
  private var acknowledged: [[Record]] = [[], []]
  /// The owner that the leader has named last, and whether that owner has fenced the others since.
  private var assignment = (owner: 0, number: 0, isExclusive: false)
  private let kafka = SimulatedKafka(partitions: 3)
  private var processes = [Memory(), Memory(), Memory()]
  private var disks = [[[Record]]](repeating: [[], []], count: 3)
  private let anyNode: PeerID
  private let ids: [PartitionID]
  private let bug: PlantedSharedBug?
  private var random: SeededGenerator
  private var clock = 0

  init(seed: UInt64, steps: Int, bug: PlantedSharedBug? = nil) throws {
    self.bug = bug
    anyNode = PeerID(try Ed25519.PrivateKey().publicKey)
    random = SeededGenerator(seed: seed)
    ids = try (0..<2).map { PartitionID(try TopicName("shared"), $0) }
    for id in ids { _ = try commit(.bounds(id, PartitionBounds(topicID: .zero)), kafka.producerEpoch) }
    try campaign(0)
    do { for _ in 0..<steps { try step(number(below: 3)) } } catch {
      violation = (error as? Violation)?.text ?? "\(error)"
    }
    for process in processes { process.steps = [] }
  }

  private func number(below limit: Int) -> Int { Int.random(in: 0..<limit, using: &random) }

  private func step(_ node: Int) throws {
    do {
      clock += 1
      switch number(below: 1000) {
      case 0: processes[node] = Memory()
      case 1: try campaign(node)
      case 2...4: try assign(to: number(below: 3))
      case 5...7: try storeBounds(of: number(below: 2), on: node)
      case 8...13: processes[node].stall = [20, 100, 300][number(below: 3)]
      case 14...23: try beginAppend(to: number(below: 2), on: node)
      case 24...89: try beginAppend(to: number(below: 2), on: assignment.owner)
      case 90...99:
        try passBarrier(node) { [self, earlier = acknowledged] in
          guard zip(disks[node], earlier).allSatisfy({ disk, records in records.allSatisfy(disk.contains) })
          else {
            throw Violation(text: "a read misses records")
          }
        }
      case 100...249: kafka.writeMarker(in: number(below: 3))
      case _ where processes[node].stall > 0: processes[node].stall -= 1
      case 250...499: try resume(node)
      default: try follow(node)
      }
    } catch is SimulatedKafka.Fenced {
      processes[node] = Memory()
    }
  }

  /// A node has one append for a partition at a time, and gives it up after a while.
  private func beginAppend(to index: Int, on node: Int) throws {
    guard clock >= processes[node].busyUntil[index] else { return }
    processes[node].busyUntil[index] = clock + 200
    try append(Record(key: nil, value: ByteBuffer("\(clock)"), timestamp: 1), to: index, on: node)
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
        try take(LeaderRecord(stored.record), in: process)
      }
      if end != nil { process.hasReadLeaderTopic = true }
    }
    guard process.hasReadLeaderTopic, let bounds = process.bounds[index] else { return }
    let end = Int64(disks[node][index].count)
    if end > bounds.end && process.position >= kafka.stableEnd(of: Self.leaderTopic) {
      throw Violation(text: "a node is ahead of the bounds")
    }
    if end > bounds.end { return }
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

  private func take(_ record: LeaderRecord?, in process: Memory) {
    switch record {
    case .bounds(let id, let new)?: process.bounds[id.index] = new?.extended(to: process.bounds[id.index])
    case .end(let id, let new)?:
      process.bounds[id.index] =
        bug == .lateEndReplacesNewer ? new : process.bounds[id.index]?.extended(to: new)
    case .heartbeat?: process.heartbeatEnd = process.position
    // An announcement stands for the assignment, with the owner as its port.
    case .announcement(_, let address)?: process.owner = address.map { Int($0.port) - 1 }
    default: break
    }
  }

  /// The writers go on during an election.
  private func campaign(_ node: Int) throws {
    let process = processes[node]
    let epoch = kafka.fence()
    let heartbeat = LeaderRecord.heartbeat(successor: nil)
    func lead() throws {
      process.leadsSince = try commit(heartbeat, epoch)
      process.leaderEpoch = epoch
    }
    process.steps.append((try commit(heartbeat, epoch), lead))
  }

  private func storeBounds(of index: Int, on node: Int) throws {
    guard let epoch = processes[node].leaderEpoch else { return }
    _ = try commit(.bounds(ids[index], processes[node].bounds[index]), epoch)
  }

  private func assign(to owner: Int) throws {
    let epoch = kafka.producerEpoch
    guard processes.contains(where: { $0.leaderEpoch == epoch }) else { return try campaign(owner) }
    _ = try commit(.announcement(anyNode, HostPort(host: "owner", port: UInt16(owner + 1))), epoch)
    assignment = (owner, assignment.number + 1, false)
  }

  /// Asks any node that believes that it leads. If that node does not, the request is dropped.
  private func passBarrier(_ node: Int, then run: @escaping () throws -> Void) throws {
    guard let leader = processes.filter({ $0.leadsSince != nil }).randomElement(using: &random),
      let since = leader.leadsSince
    else { return }
    let process = processes[node]
    let end = kafka.producePlain(try LeaderRecord.barrier.encoded(), to: Self.leaderTopic) + 1
    func respond() {
      guard leader.heartbeatEnd <= since else { return leader.leadsSince = nil }
      process.steps.append((end, run))
    }
    leader.steps.append((end, respond))
  }

  /// Publishes an end in a later step, which a crash prevents and a freeze delays.
  private func publish(
    _ bounds: PartitionBounds, of index: Int, on node: Int, then run: @escaping () throws -> Void
  ) {
    let process = processes[node]
    func send() throws {
      let offset = kafka.producePlain(
        try LeaderRecord.end(ids[index], bounds).encoded(), to: Self.leaderTopic)
      process.steps.append((offset + 1, run))
    }
    process.steps.append((0, send))
  }

  private func takeOver(_ index: Int, on node: Int, then run: @escaping (Int, PartitionBounds) throws -> Void)
    throws
  {
    let process = processes[node]
    if index == Self.ownedPartition && process.owner != node { return }
    // The node may be frozen between its decision and its fence.
    if index == Self.ownedPartition && number(below: 4) == 0 { process.stall = 300 }
    process.steps.append((0, { try self.fence(index, on: node, then: run) }))
  }

  private func fence(_ index: Int, on node: Int, then run: @escaping (Int, PartitionBounds) throws -> Void)
    throws
  {
    let process = processes[node]
    let id = 1 + index
    let epoch = kafka.fence(id: id)
    let fenced = assignment
    try passBarrier(node) { [self] in
      guard var bounds = process.bounds[index],
        let end = try? kafka.produceAborted(to: index, epoch: epoch, id: id)
      else { return }
      for stored in kafka.committed(in: index)
      where stored.offset >= bounds.kafkaEnd && bug != .takeOverWithoutSearchingTail {
        bounds.include(stored.record)
      }
      bounds.kafkaEnd = end + 1
      publish(bounds, of: index, on: node) { [self, bounds] in
        if index == Self.ownedPartition {
          guard process.owner == node || bug == .ownerChecksBeforeFencing else { return }
          if fenced.owner == node && fenced.number == assignment.number { assignment.isExclusive = true }
        }
        try run(epoch, bounds)
      }
    }
  }

  private func append(_ record: Record, to index: Int, on node: Int, sentAt: Int64? = nil) throws {
    let process = processes[node]
    let id = 1 + index
    func send(_ epoch: Int, _ before: PartitionBounds) throws {
      guard sentAt ?? before.end == before.end || bug == .repeatWithoutComparingEnds else { return }
      var export = PartitionExport(before, of: ids[index])
      let batch = try RecordBatch(
        read: [StoredRecord(offset: before.end, timestamp: 1, record: record)], before: before.end + 1)
      try export.add(batch, epoch: 1, startsSegment: false, isHidden: false, now: 1)
      var after = export.bounds
      func repeatIfFailed(_ work: () throws -> Void) throws {
        do { try work() } catch is SimulatedKafka.Fenced {
          guard sentAt == nil && index != Self.ownedPartition else { return }
          try append(record, to: index, on: node, sentAt: before.end)
        }
      }
      func finish() throws {
        try kafka.commit(epoch: epoch, id: id)
        try check(record, committedAt: before.end, of: index, by: node)
        // The response is lost.
        if number(below: 10) == 0 { throw SimulatedKafka.Fenced() }
        publish(after, of: index, on: node) { [self] in
          acknowledged[index].append(record)
          process.writers[index] = (epoch, after)
          process.busyUntil[index] = 0
        }
      }
      try repeatIfFailed {
        after.kafkaEnd = try kafka.produce(export.records[0], to: index, epoch: epoch, id: id) + 1
        process.steps.append((0, { try repeatIfFailed(finish) }))
      }
    }
    guard let writer = process.writers.removeValue(forKey: index) else {
      return try takeOver(index, on: node, then: send)
    }
    try send(writer.epoch, writer.bounds)
  }

  private func check(_ record: Record, committedAt offset: Int64, of index: Int, by node: Int) throws {
    guard committed[index].count == offset else { throw Violation(text: "an offset is committed twice") }
    guard !committed[index].contains(record) else { throw Violation(text: "a record is committed twice") }
    if index == Self.ownedPartition && assignment.isExclusive && assignment.owner != node {
      throw Violation(text: "a former owner commits after its successor has taken over")
    }
    committed[index].append(record)
  }
}
