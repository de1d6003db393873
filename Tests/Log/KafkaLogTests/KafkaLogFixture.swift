import AccountsDomain
import Core
import Database
import Disk
import DomainLogs
import KafkaClient
import KafkaLog
import Log
import Observability
import Projections
import Runtime
import TestKit

/// A broker with the events of a domain, and nodes with tables of their own.
struct KafkaLogFixture: Sendable {
  let broker: KafkaPeer
  /// A temporary folder.
  let folder: FilePath
  let domain: Accounts
  let pool: BlockingPool
  /// The database that all nodes share; nil for tables of each node's own.
  var database: PostgresSettings?

  static func with<Result>(
    _ maker: KafkaPeer.Maker, advertising port: UInt16? = nil, sharesTables: Bool = false,
    _ body: (KafkaLogFixture) async throws -> Result
  ) async throws -> Result {
    let folder = try TemporaryFolder()
    var configuration = "access: {anonymous: manage}"
    if let port { configuration += "\nkafka: {advertise: \"127.0.0.1:\(port)\"}" }
    var fixture = KafkaLogFixture(
      broker: try KafkaPeer(maker, configuration: configuration),
      folder: FilePath(folder.path), domain: Accounts(topic: try TopicName("accounts")),
      pool: try BlockingPool(name: "test", threads: 4, queueLimit: 100))
    if sharesTables {
      fixture.database = try PostgresSettings(try PostgresServer.shared.get().address())
      fixture.database?.schema = "k\(UInt32.random(in: 0 ... .max))"
    }
    let outcome = await Swift.Result<Result, any Error> { [fixture] () async throws in
      try await body(fixture)
    }
    await fixture.pool.shutdown()
    withExtendedLifetime(folder) {}
    return try outcome.get()
  }

  func withEvents<Result>(
    at address: String? = nil, replacing ownLog: EventLog? = nil,
    _ body: (KafkaDomainLog) async throws -> Result
  ) async throws -> Result {
    let client = KafkaClientSettings(brokers: address ?? broker.address, client: "test", logger: .disabled)
    let log = try KafkaLog(KafkaLog.Configuration(client: client))
    let outcome = await Swift.Result<Result, any Error> { () async throws in
      try await body(KafkaDomainLog(log, replacing: ownLog, sharesTables: database != nil))
    }
    await log.close()
    return try outcome.get()
  }

  private func withModels<Result>(
    _ node: String, _ body: (any ReadModels, EventLoop) async throws -> Result
  ) async throws -> Result {
    let loop = try EventLoop.start(name: node, pool: pool)
    let outcome = await Swift.Result<Result, any Error> { () async throws in
      guard let database else {
        return try await body(ReadModelDirectory(folder / "\(node)-tables", files: LocalFileSystem()), loop)
      }
      let models = try await ReadModelSchemas(database, on: loop)
      let outcome = await Swift.Result<Result, any Error> { () async throws in try await body(models, loop) }
      try await models.close()
      return try outcome.get()
    }
    await loop.shutdown()
    return try outcome.get()
  }

  func withLog<Result>(_ name: String, _ body: (EventLog) async throws -> Result) async throws -> Result {
    let log = try await EventLog.open(
      EventLog.Configuration(path: folder / name), files: LocalFileSystem(), pool: pool)
    return try await TestKit.withLog(log, body)
  }

  /// Opens the domain as a node does.
  func withNode<Result>(
    _ node: String, at address: String? = nil,
    _ body: (DomainService<Accounts>, KafkaDomainLog) async throws -> Result
  ) async throws -> Result {
    try await withLog("\(node)-log") { log in
      try await withModels(node) { models, _ in
        try await withEvents(at: address, replacing: log) { events in
          let engine = ProjectionEngine(
            ProjectionEngine.Configuration(readModels: models), log: events, pool: pool)
          let outcome = await Swift.Result<Result, any Error> { () async throws in
            try await body(try await engine.open(domain), events)
          }
          try await engine.close()
          return try outcome.get()
        }
      }
    }
  }

  /// Compares the tables of a node with a replay of the events in the cluster.
  func verify(_ node: String) async throws -> Verification {
    try await withModels(node) { models, loop in
      try await withEvents { try await models.verify(domain, from: $0.events, on: loop) }
    }
  }
}

/// The outcomes that the callers of all nodes know.
final class Acknowledgements: Sendable {
  typealias Acknowledgement = AccountLedger.Acknowledgement

  private let all = LockedValue<[(id: String, outcome: Acknowledgement)]>([])

  var count: Int { all.withLock { $0.count } }

  func record(_ id: String, _ outcome: Acknowledgement) { all.withLock { $0.append((id, outcome)) } }

  /// Compares them with the events in the cluster. Every event has to be valid after those before it.
  ///
  /// - Returns: the number of accepted commands.
  func check(_ fixture: KafkaLogFixture, _ plan: AccountPlan) async throws -> Int {
    try await fixture.withEvents { events in
      try await fixture.withLog("copy") { copy in
        // The ledger knows logs without gaps only.
        let partition = try await copy.createTopic(fixture.domain.topic, TopicSettings()).partitions[0]
        var positions: [Int64: Int64] = [:]
        var subscription = try await events.events.subscribe(to: partition.id, from: 0)
        while let batch = try await subscription.nextIfAny() {
          let records = try batch.records()
          if records.isEmpty { continue }
          let receipt = try await partition.append(records.map(\.record))
          for (index, stored) in records.enumerated() {
            positions[stored.offset + 1] = receipt.first.value + Int64(index) + 1
          }
        }
        var ledger = AccountLedger()
        for (id, outcome) in all.withLock({ $0 }) {
          var outcome = outcome
          if case .accepted(let reply, let next) = outcome {
            outcome = .accepted(reply, next: positions[next] ?? -next)
          }
          try ledger.record(id, outcome)
        }
        _ = try ledger.reconcile(with: copy, fixture.domain.topic, plan: plan)
        return ledger.accepted.count
      }
    }
  }
}
