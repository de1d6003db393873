import Core
import Disk
import EventLog
import Foundation
import KafkaBridge
import KafkaClient
import Observability
import Runtime
import TestKit
import Testing

/// An event log and a broker of another project.
struct BridgeFixture: Sendable {
  let log: EventLog
  let broker: KafkaPeer
  let client: KafkaClientSettings
  let administrator: KafkaAdministrator

  static func with<Result>(
    _ maker: KafkaPeer.Maker = .noida, _ body: (BridgeFixture) async throws -> Result
  ) async throws -> Result {
    let folder = try TemporaryFolder()
    let pool = try BlockingPool(name: "test", threads: 4, queueLimit: 100)
    let log = try await EventLog.open(
      EventLog.Configuration(path: FilePath(folder.path("log"))), files: LocalFileSystem(), pool: pool)
    let broker = try KafkaPeer(maker)
    let client = KafkaClientSettings(brokers: broker.address, client: "test", logger: .disabled)
    let administrator = try KafkaAdministrator(client)
    let outcome = await Swift.Result<Result, any Error> { () async throws in
      try await body(
        BridgeFixture(log: log, broker: broker, client: client, administrator: administrator))
    }
    await administrator.close()
    try await log.close()
    await pool.shutdown()
    return try outcome.get()
  }

  // MARK: Bridges

  func bridge(
    _ direction: KafkaBridge.Direction, _ topics: [String], prefix: String = "", name: String? = nil
  ) -> KafkaBridge {
    var configuration = KafkaBridge.Configuration(
      name: name ?? direction.rawValue, direction: direction, client: client,
      topics: TopicSelection(topics, prefix: prefix))
    configuration.refreshInterval = .milliseconds(100)
    configuration.retryDelay = .milliseconds(100)
    return KafkaBridge(configuration, log: log, logger: .disabled, time: SystemTime())
  }

  /// Runs a bridge until a condition holds.
  func run(
    _ bridge: KafkaBridge,
    until condition: @escaping @Sendable (KafkaBridge) async throws -> Bool = { $0.progress.isFinished },
    file: String = #filePath, line: Int = #line
  ) async throws {
    let task = Task { await bridge.run() }
    let outcome = await Swift.Result<Void, any Error> { () async throws in
      try await waitUntil(file: file, line: line) { try await condition(bridge) }
    }
    task.cancel()
    await task.value
    if case .failure(let error) = outcome { throw TestFailure("\(error); \(bridge.progress.partitions)") }
  }

  /// True if a topic has at least `count` records on both sides.
  func both(_ localTopic: String, _ remoteTopic: String, have count: Int) async throws -> Bool {
    let local = try await localRecords(localTopic).count
    let remote = try await remoteRecords(remoteTopic).count
    return local >= count && remote >= count
  }

  func inspect<Result: Sendable>(
    _ bridge: KafkaBridge, _ body: (BridgeInspection) async throws -> Result
  ) async throws -> Result {
    let topics = log.topics.map { TopicDescription(name: $0.name, id: $0.id, settings: $0.settings) }
    return try await BridgeInspection.with(bridge.configuration, topics: topics, body)
  }

  // MARK: Records

  func create(_ name: String, _ change: (inout TopicSettings) -> Void = { _ in }) async throws -> Topic {
    var settings = TopicSettings()
    change(&settings)
    return try await log.createTopic(TopicName(name), settings)
  }

  func localRecords(_ topic: String, _ partition: Int = 0) async throws -> [StoredRecord] {
    let partition = try log.partition(PartitionID(TopicName(topic), partition))
    var subscription = try await partition.subscribe(from: .beginning)
    var records: [StoredRecord] = []
    while let batch = try await subscription.nextIfAny() { records += try batch.records() }
    return records
  }

  /// The committed records of a partition in the cluster.
  func remoteRecords(_ topic: String, _ partition: Int = 0) async throws -> [StoredRecord] {
    try await KafkaContents.records(of: topic, partition, client)
  }

  func produce(_ messages: [KafkaMessage]) async throws {
    let producer = try KafkaProducer(client, transactionalID: "test", messageBytesMaximum: 1_000_000)
    let outcome = await Swift.Result<Void, any Error> { () async throws in
      try await producer.fence(within: .seconds(Patience.seconds))
      _ = try await producer.transact(messages)
    }
    await producer.close()
    try outcome.get()
  }
}

enum KafkaContents {
  static func records(
    of topic: String, _ partition: Int, _ client: KafkaClientSettings
  ) async throws -> [StoredRecord] {
    let consumer = try KafkaConsumer(client, group: "test")
    let outcome = await Swift.Result<[StoredRecord], any Error> { () async throws in
      try await consumer.assign([KafkaPosition(topic: topic, partition: partition, offset: 0)])
      var records: [StoredRecord] = []
      var patience = Patience()
      while true {
        try patience.check()
        for event in try await consumer.poll(maximum: 10_000, within: .seconds(1)) {
          switch event {
          case .record(let record): records.append(record.stored)
          case .end: return records
          case .failed(_, _, let error): throw error
          }
        }
      }
    }
    await consumer.close()
    return try outcome.get()
  }
}

extension Record {
  init(_ key: String?, _ value: String?) {
    self.init(key: key.map { ByteBuffer($0) }, value: value.map { ByteBuffer($0) })
  }

  func header(_ name: String) -> String? {
    headers.last { $0.key == name }?.value.flatMap { String(validating: $0) }
  }

  var text: String { value.flatMap { String(validating: $0) } ?? "null" }

  /// The record without the headers that bridges add.
  var original: Record {
    var copy = self
    copy.headers.removeAll { [BridgeNames.origin, BridgeNames.position].contains($0.key) }
    return copy
  }
}
