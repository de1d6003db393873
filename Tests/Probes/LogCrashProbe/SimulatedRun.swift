import Core
import Disk
import EventLog
import Runtime
import SimulatedDisk
import TestKit

/// The crash test on a simulated disk: the power fails at a random call, the disk keeps a random part of the
/// unsynced writes, and the reopened log must keep the ledger's invariants. This repeats a few times.
///
/// The log's threads race with its callers, so a seed determines the workload and the crash, but not the
/// order of calls. The invariants hold in any order; a failure prints the calls.
struct SimulatedRun {
  let seed: UInt64
  private let random: SeededRandom
  private let model: CrashModel
  private let settings: TopicSettings
  private let ledger = LockedValue(Ledger())
  private let topic: TopicName
  private let pool: BlockingPool

  init(seed: UInt64, pool: BlockingPool) throws {
    self.seed = seed
    self.pool = pool
    random = SeededRandom(seed: seed)
    topic = try TopicName("events")
    model = [.hostile, .cutAnywhere, .journaled][Int(random.next(below: 3))]
    settings = Self.settings(random)
  }

  private static func settings(_ random: SeededRandom) -> TopicSettings {
    var settings = TopicSettings()
    settings.segmentBytes = 4096 << Int(random.next(below: 3))
    settings.recordBytesMaximum = 1024
    settings.batchBytesMaximum = 4096
    settings.queueBytesMaximum = 4096 << Int(random.next(below: 4))
    settings.flushBytes = 4096 << Int(random.next(below: 4))
    settings.compression = Compression.allCases[Int(random.next(below: 3))]
    settings.preallocation = TopicSettings.Preallocation.allCases[Int(random.next(below: 3))]
    return settings
  }

  /// Uses the log through one or more crashes.
  func run() async throws {
    var files = SimulatedFileSystem(seed: seed, model: model)
    var idempotent = IdempotentProducer(id: Int64(seed % 1000))
    var extras = ExtraTopics()
    var consumer = CommittedPosition()
    var deleted = DeletedRecords()
    let sessions = 1 + Int(random.next(below: 3))
    for session in 0..<sessions {
      files.faults.turnOff(afterChanges: changesUntilCut())
      let before = files
      do {
        try await useLog(session, on: files, &idempotent, &extras, &consumer, &deleted)
        files = crash(files)
        files = try await crashWhileOpening(files, times: Int(random.next(below: 4)) - 1)
        try await check(files, &idempotent, extras, &consumer, &deleted)
        files = crash(files)
      } catch {
        throw Violation(
          "seed \(seed), session \(session), \(model), \(settings.compression), \(settings.preallocation), "
            + "segments of \(settings.segmentBytes) bytes: \(error)\nthe calls before the crash:\n\(before.faults.transcript())\nand after it:\n"
            + files.faults.transcript())
      }
    }
  }

  private func changesUntilCut() -> Int {
    // Early crashes are as likely as late ones: opening takes a handful of calls, a workload some hundred.
    let scale = 4 << Int(random.next(below: 9))
    return Int(random.next(below: UInt64(scale)))
  }

  private func crash(_ files: SimulatedFileSystem) -> SimulatedFileSystem {
    switch random.next(below: 8) {
    case 0: files.afterCrash(.nothing)
    case 1: files.afterCrash(.everything)
    default: files.afterCrash(.random(seed: random.next()))
    }
  }

  /// Cuts the power during recovery, several times.
  private func crashWhileOpening(_ files: SimulatedFileSystem, times: Int) async throws -> SimulatedFileSystem
  {
    var files = files
    for _ in 0..<max(0, times) {
      files.faults.turnOff(afterChanges: Int(random.next(below: 24)))
      do throws(LogError) {
        let log = try await open(files)
        _ = await close(log)
      } catch {
        try expectCut(error, files)
      }
      files = crash(files)
    }
    return files
  }

  private func open(_ files: SimulatedFileSystem) async throws(LogError) -> EventLog {
    try await EventLog.open(EventLog.Configuration(path: "/data/log"), files: files, pool: pool)
  }

  private func close(_ log: EventLog) async -> LogError? {
    do throws(LogError) { try await log.close() } catch { return error }
    return nil
  }

  /// Only a power cut may cause an error.
  private func expectCut(_ error: (any Error)?, _ files: SimulatedFileSystem) throws {
    if let error, !files.faults.isOff { throw error }
  }

  // MARK: Workload

  private func useLog(
    _ session: Int, on files: SimulatedFileSystem, _ idempotent: inout IdempotentProducer,
    _ extras: inout ExtraTopics, _ consumer: inout CommittedPosition, _ deleted: inout DeletedRecords
  ) async throws {
    let log: EventLog
    do throws(LogError) { log = try await open(files) } catch { return try expectCut(error, files) }
    var failure: LogError?
    do throws(LogError) {
      let partition: Partition
      if log.topics.contains(where: { $0.name == topic }) {
        partition = try log.topic(topic).partitions[0]
      } else {
        partition = try await log.createTopic(topic, settings).partitions[0]
      }
      failure = await work(session, partition, &idempotent)
      if failure == nil { try await extras.change(log, random) }
      if failure == nil { try await consumer.commit(log, partition, random) }
      if failure == nil { try await deleted.change(log, settings, random) }
      if failure == nil { failure = await work(session + 100, partition, &idempotent) }
    } catch {
      failure = error
    }
    if failure == nil || files.faults.isOff, let error = await close(log) { failure = failure ?? error }
    try expectCut(failure, files)
  }

  /// Runs concurrent producers and a reader of durable records.
  private func work(
    _ session: Int, _ partition: Partition, _ idempotent: inout IdempotentProducer
  ) async -> LogError? {
    let workloads = (0...random.next(below: 4)).map { index in
      Workload(
        producer: "g\(session)p\(index)", random: SeededRandom(seed: random.next()), ledger: ledger,
        appends: Int(random.next(below: 40)), fillerMaximum: Int(random.next(below: 400)))
    }
    let reader = Task { await readDurable(partition) }
    let before = idempotent
    let appends = Int(random.next(below: 12))
    let own = SeededRandom(seed: random.next())
    let (failure, after) = await withTaskGroup(of: (LogError?, IdempotentProducer?).self) { group in
      for workload in workloads { group.addTask { (await workload.run(on: partition), nil) } }
      group.addTask {
        var producer = before
        let failure = await producer.run(on: partition, appends: appends, own, ledger)
        return (failure, producer)
      }
      var outcome: (LogError?, IdempotentProducer) = (nil, before)
      for await (failure, producer) in group {
        outcome = (outcome.0 ?? failure, producer ?? outcome.1)
      }
      return outcome
    }
    idempotent = after
    reader.cancel()
    await reader.value
    return failure
  }

  private func readDurable(_ partition: Partition) async {
    do throws(LogError) {
      var subscription = try await partition.subscribe(from: .beginning)
      while true {
        let end = try await subscription.next().header.nextOffset
        ledger.withLock { $0.recordDurable(end: end) }
      }
    } catch {
      // The power was cut or the task was cancelled. The ledger has the records read so far.
    }
  }

  // MARK: After a crash

  private func check(
    _ files: SimulatedFileSystem, _ idempotent: inout IdempotentProducer, _ extras: ExtraTopics,
    _ consumer: inout CommittedPosition, _ deleted: inout DeletedRecords
  ) async throws {
    let log = try await open(files)
    do {
      try extras.check(log)
      try deleted.check(log)
      if log.topics.contains(where: { $0.name == topic }) {
        let partition = try log.topic(topic).partitions[0]
        try reconcile(partition)
        try consumer.check(log, partition)
        try await idempotent.sendAgain(on: partition, ledger)
        let name = AppendName(producer: "after\(random.next())", number: 0)
        let records = Workload.records(name, count: 3, fillerMaximum: 20, random)
        let receipt = try await partition.append(records)
        ledger.withLock { $0.record(name, count: 3, .durable(receipt.first.value)) }
        try reconcile(partition)
      } else {
        try ledger.withLock { ledger throws(Violation) in try ledger.reconcile(with: []) }
      }
    } catch {
      _ = await close(log)
      throw error
    }
    try await log.close()
    // After a clean shutdown the log opens without a scan.
    let again = try await open(files)
    do {
      if again.topics.contains(where: { $0.name == topic }) {
        try reconcile(try again.topic(topic).partitions[0])
      }
    } catch {
      _ = await close(again)
      throw error
    }
    try await again.close()
  }

  private func reconcile(_ partition: Partition) throws {
    if partition.status != .open { throw Violation("it opened as \(partition.status)") }
    var found: [StoredRecord] = []
    var reader = try partition.reader(from: .beginning)
    while let batch = try reader.next() { found += try batch.records() }
    let end = partition.extent().end.value
    if end != Int64(found.count) { throw Violation("\(found.count) records up to the end \(end)") }
    try ledger.withLock { ledger throws(Violation) in try ledger.reconcile(with: found) }
  }
}

/// Topics that are created and deleted beside the one with the records.
struct ExtraTopics {
  /// The expected existence of each topic; nil after an unacknowledged change.
  private var known: [TopicName: Bool?] = [:]

  mutating func change(_ log: EventLog, _ random: SeededRandom) async throws(LogError) {
    for _ in 0..<random.next(below: 4) {
      let name = try TopicName("extra-\(random.next(below: 3))")
      if log.topics.contains(where: { $0.name == name }) {
        known[name] = .some(nil)
        try await log.deleteTopic(name)
        known[name] = false
      } else {
        known[name] = .some(nil)
        try await log.createTopic(name)
        known[name] = true
      }
    }
  }

  func check(_ log: EventLog) throws {
    for case (let name, let exists?) in known {
      let isFound = log.topics.contains { $0.name == name }
      if isFound != exists {
        throw Violation("topic \(name) was \(exists ? "made and is gone" : "deleted and is there")")
      }
    }
  }
}

/// A topic whose first records are deleted by requests.
struct DeletedRecords {
  private var acknowledged: Int64 = 0
  private var attempted: Int64 = 0

  private static let id = PartitionID(directoryName: "shortened-0")

  mutating func change(
    _ log: EventLog, _ settings: TopicSettings, _ random: SeededRandom
  ) async throws(LogError) {
    guard let id = Self.id else { preconditionFailure("the name is valid") }
    if !log.topics.contains(where: { $0.name == id.topic }) { try await log.createTopic(id.topic, settings) }
    let partition = try log.partition(id)
    for _ in 0..<random.next(below: 4) {
      let records = (0...random.next(below: 3)).map { _ in
        Record(value: ByteBuffer(String(repeating: "v", count: Int(random.next(below: 900)))))
      }
      try await partition.append(records)
      let start = Int64(random.next(below: UInt64(partition.extent().end.value + 1)))
      if start <= acknowledged { continue }
      attempted = start
      try await log.deleteRecords(in: id, before: LogOffset(start))
      acknowledged = start
    }
  }

  mutating func check(_ log: EventLog) throws {
    guard let id = Self.id, log.topics.contains(where: { $0.name == id.topic }) else { return }
    let partition = try log.partition(id)
    let first = partition.extent().first.value
    let end = partition.extent().end.value
    if first != acknowledged && first != attempted {
      throw Violation("the log start was \(acknowledged), then perhaps \(attempted), and is \(first)")
    }
    var reader = try partition.reader(from: .beginning)
    var found: [Int64] = []
    while let batch = try reader.next() { found += try batch.records().map(\.offset) }
    if found.filter({ $0 >= first }) != Array(first..<end) {
      throw Violation("offsets \(first) to \(end) have the records \(found)")
    }
    acknowledged = first
    attempted = first
  }
}

/// A consumer's committed position.
struct CommittedPosition {
  private var acknowledged: LogOffset?
  private var attempted: LogOffset?

  mutating func commit(
    _ log: EventLog, _ partition: Partition, _ random: SeededRandom
  ) async throws(LogError) {
    let name = try ConsumerName("reader")
    for _ in 0..<random.next(below: 3) {
      let position = LogOffset(Int64(random.next(below: UInt64(partition.extent().end.value + 1))))
      attempted = position
      try await log.commit(name, partition.id, position: position)
      acknowledged = position
    }
  }

  mutating func check(_ log: EventLog, _ partition: Partition) throws {
    let found = log.position(of: try ConsumerName("reader"), in: partition.id)?.position
    if found != acknowledged && found != attempted {
      func text(_ position: LogOffset?) -> String { position?.description ?? "no position" }
      throw Violation("a consumer was at \(text(acknowledged)), and is at \(text(found))")
    }
    acknowledged = found
    attempted = found
  }
}
