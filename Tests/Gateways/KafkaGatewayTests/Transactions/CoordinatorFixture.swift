import Core
import Disk
import EventLog
import KafkaProtocol
import Observability
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import KafkaGateway

/// A broker without a port, on a simulated disk and a manual clock. Its log has the topic `t` with two partitions.
final class CoordinatorFixture {
  /// An instance of the producer with the transactional id `id`.
  struct Producer: Equatable {
    var id: Int64
    var epoch: Int16
    var version = TransactionCoordinator.Version.one(0)
  }

  let time: ManualTime
  let files = SimulatedFileSystem()
  private(set) var log: EventLog
  private(set) var broker: KafkaBroker
  private let loops: EventLoopGroup
  private let configuration: KafkaBroker.Configuration

  var transactions: TransactionCoordinator { broker.transactions }

  static func with(
    memory: Int = 256 << 20, _ body: (CoordinatorFixture) async throws -> Void
  ) async throws {
    let time = ManualTime()
    try await withLoops(time: time) { loops in
      let fixture = try await CoordinatorFixture(loops, time, memory: memory)
      let result = await Result { try await body(fixture) }
      try await fixture.stop()
      try result.get()
    }
  }

  private init(_ loops: EventLoopGroup, _ time: ManualTime, memory: Int) async throws {
    var configuration = KafkaBroker.Configuration()
    configuration.coordinatorMemoryMaximum = memory
    self.loops = loops
    self.time = time
    self.configuration = configuration
    (log, broker) = try await Self.open(files, configuration, loops, time)
    var settings = TopicSettings()
    settings.partitions = 2
    _ = try await log.createTopic(TopicName("t"), settings)
  }

  private static func open(
    _ files: SimulatedFileSystem, _ configuration: KafkaBroker.Configuration, _ loops: EventLoopGroup,
    _ time: ManualTime
  ) async throws -> (EventLog, KafkaBroker) {
    let log = try await EventLog.open(EventLog.Configuration(path: "/log"), files: files, pool: loops.pool)
    let broker = KafkaBroker(
      configuration, log: log, cluster: nil, authenticator: KafkaAuthenticator(LogAccess()), on: loops,
      time: time, logger: .disabled)
    try await broker.loadCoordinators()
    broker.start()
    return (log, broker)
  }

  private func stop() async throws {
    broker.stop()
    try await log.close()
  }

  /// Stops the broker after `last`, and starts another on the same log.
  func restart(after last: () async throws -> Void = {}) async throws {
    broker.stop()
    try await last()
    try await log.close()
    (log, broker) = try await Self.open(files, configuration, loops, time)
  }

  /// Lets the coordinators' timers run until `condition` holds.
  func wait(line: Int = #line, until condition: () async throws -> Bool) async throws {
    try await waitUntil(line: line) {
      time.advance(by: .seconds(1))
      return try await condition()
    }
  }

  // MARK: Calls of a producer

  static let timeoutMs: Int32 = 900_000

  func initProducer(_ id: String = "id", as former: Producer? = nil, timeoutMs: Int32 = timeoutMs) async
    -> Result<Producer, CallFailure>
  {
    let request = InitProducerIdRequest {
      $0.transactionTimeoutMs = timeoutMs
      $0.producerID = former?.id ?? -1
      $0.producerEpoch = former?.epoch ?? -1
    }
    return await transactions.initProducer(request, id: id, user: nil, on: 0).map {
      Producer(id: $0.producerID, epoch: $0.epoch)
    }
  }

  func add(_ index: Int32, of topic: String = "t", _ producer: Producer) async -> KafkaError? {
    await transactions.add(
      [TopicPartition(topic: topic, partition: index)], to: "id", producerID: producer.id,
      epoch: producer.epoch, producer.version)
  }

  func append(_ text: String, to index: Int, _ producer: Producer) async throws -> KafkaError? {
    let batch = try RecordBatch(
      transactional: [Record(value: ByteBuffer(text))], producerID: producer.id,
      producerEpoch: producer.epoch,
      timestamp: 1)
    return try await transactions.append(
      batch, to: partition(index), of: "id", producerID: producer.id, epoch: producer.epoch
    ).refusal
  }

  func end(committing: Bool, _ producer: Producer) async -> KafkaError? {
    await transactions.end(
      "id", producerID: producer.id, epoch: producer.epoch, committing: committing, producer.version
    ).refusal
  }

  /// Commits the offset of a group in a partition of `t`, at once or in a producer's transaction.
  func commit(_ offset: Int64, of group: String, in index: Int32 = 0, _ producer: Producer? = nil)
    async throws
  {
    let topic = try log.topic(TopicName("t"))
    let value = OffsetCommitValue {
      $0.offset = offset
      $0.commitTimestamp = time.wall.milliseconds
      $0.topicID = topic.id
    }
    let commits = [
      GroupCoordinator.Commit(partition: TopicPartition(topic: "t", partition: index), value: value)
    ]
    guard let producer else {
      return #expect(await broker.groups.commit(commits, of: group, user: nil) == .none)
    }
    #expect(await add(0, of: GroupStorage.topicName, producer) == nil)
    let error = await broker.groups.commit(
      commits, of: group, user: nil, producerID: producer.id, producerEpoch: producer.epoch
    ) { await transactions.append($1, to: $0, of: "id", producerID: producer.id, epoch: producer.epoch) }
    #expect(error == .none)
  }

  // MARK: Results

  func partition(_ index: Int) throws -> Partition { try log.partition(PartitionID(TopicName("t"), index)) }

  var state: ProducerTransaction? { transactions.descriptions().first }

  /// The values that a reader of committed records gets from both partitions.
  func committed() throws -> [String] {
    var values: [String] = []
    for partition in [try partition(0), try partition(1)] {
      var reader = try partition.reader(from: .beginning)
      while let batch = try reader.next(), batch.header.baseOffset < partition.lastStableOffset.value {
        if partition.isAborted(batch.header) { continue }
        values += try batch.records().compactMap { $0.record.value.flatMap { String(validating: $0) } }
      }
    }
    return values
  }

  /// True if no open transaction holds back the readers of committed records.
  func isStable() throws -> Bool {
    try [partition(0), partition(1)].allSatisfy { $0.lastStableOffset == $0.extent().end }
  }
}

extension Result where Failure == CallFailure {
  var refusal: KafkaError? { if case .failure(let failure) = self { failure.error } else { nil } }
}
