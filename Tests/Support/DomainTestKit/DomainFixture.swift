import Core
import Database
import Disk
public import EventLog
import Foundation
public import Projections
public import Runtime
public import TestKit

/// The database of a test's tables.
public enum StoreKind: Sendable {
  case sqlite, postgres

  public static let tested: [StoreKind] = TestLength.hasPeers ? [.sqlite, .postgres] : [.sqlite]
}

/// A log and the tables of one domain in a temporary folder, which tests close and reopen.
public final class DomainFixture<Decider: Domain> {
  /// The temporary folder.
  public let folder: TemporaryFolder
  /// The threads for blocking calls.
  public let pool: BlockingPool
  public let domain: Decider
  private let time: any TimeSource
  private let kind: StoreKind
  /// The prefix of this test's schemas.
  private let prefix = "t\(UInt32.random(in: 0 ... .max))"

  /// A domain without events.
  public init(_ domain: Decider, _ kind: StoreKind = .sqlite, time: any TimeSource = SystemTime()) throws {
    folder = try TemporaryFolder()
    pool = try BlockingPool(name: "test", threads: 2, queueLimit: 64)
    self.domain = domain
    self.time = time
    self.kind = kind
  }

  /// Read models in files.
  public func directory(_ name: String = "projections") -> ReadModelDirectory {
    ReadModelDirectory(FilePath(folder.path(name)), files: LocalFileSystem())
  }

  private func withReadModels<Result>(_ body: (any ReadModels) async throws -> Result) async throws -> Result
  {
    guard kind == .postgres else { return try await body(directory()) }
    var settings = try PostgresSettings(try PostgresServer.shared.get().address())
    settings.schema = prefix
    return try await withLoop(pool: pool) { loop in
      let schemas = try await ReadModelSchemas(settings, on: loop)
      do {
        let result = try await body(schemas)
        try await schemas.close()
        return result
      } catch {
        try await schemas.close()
        throw error
      }
    }
  }

  private func withLog<Result>(_ body: (EventLog) async throws -> Result) async throws -> Result {
    let log = try await EventLog.open(
      EventLog.Configuration(path: FilePath(folder.path("log"))), files: LocalFileSystem(), pool: pool,
      time: time)
    return try await TestKit.withLog(log) { log in
      try await log.prepareTopic(of: domain)
      return try await body(log)
    }
  }

  /// Opens log and domain, runs `body`, and closes them.
  @discardableResult
  public func withDomain<Result>(_ body: (DomainService<Decider>, EventLog) async throws -> Result)
    async throws -> Result
  {
    try await withLog { log in
      try await withReadModels { models in
        let engine = ProjectionEngine(
          ProjectionEngine.Configuration(readModels: models), log: log, pool: pool, time: time)
        do {
          let result = try await body(try await engine.open(domain), log)
          try await engine.close()
          return result
        } catch {
          try await engine.close()
          throw error
        }
      }
    }
  }

  /// Rebuilds the tables from the log, and compares every row with the live ones. Log and domain must be
  /// closed.
  public func verify() async throws -> Verification {
    try await withLog { log in
      try await withReadModels { models in
        try await withLoop(pool: pool) { loop in
          try await models.verify(domain, from: LocalEventSource(log), on: loop)
        }
      }
    }
  }

  /// Compares the tables in two directories, row by row. They must be closed.
  public func compare(_ first: ReadModelDirectory, _ second: ReadModelDirectory) async throws -> Verification
  {
    try await withLoop(pool: pool) { loop in
      var stores: [Store] = []
      for directory in [first, second] {
        guard let current = try directory.current(of: domain.name) else {
          throw EngineError.unknown(kind: "table of the projection", name: domain.name.text)
        }
        stores.append(try await directory.open(current, on: loop))
      }
      let verification = try await Verification(of: domain, live: stores[0], replayed: stores[1])
      for store in stores { try await store.close() }
      return verification
    }
  }

  /// Deletes the tables, rebuilds them from the log, and compares every row with the deleted ones. Only for
  /// SQLite; log and domain must be closed.
  public func rebuildTables() async throws -> Verification {
    try FileManager.default.moveItem(atPath: folder.path("projections"), toPath: folder.path("before"))
    try await withDomain { _, _ in }
    return try await compare(directory("before"), directory())
  }
}

extension EventLog {
  /// The types of a topic's events, in order: `varve.cluster.NodeJoined.v1`.
  public func eventTypes(of topic: TopicName) throws -> [String] {
    var found: [String] = []
    for partition in try self.topic(topic).partitions {
      var reader = try partition.reader(from: .beginning)
      while let batch = try reader.next() {
        for stored in try batch.records() {
          let type = stored.record.headers.first { $0.key == "ce_type" }?.value
          found.append(type?.withReadableBytes { String(decoding: $0, as: UTF8.self) } ?? "")
        }
      }
    }
    return found
  }
}
