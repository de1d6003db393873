import Backup
import Core
import Disk
import EventLog
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// A store that counts its requests, as a bucket's provider would.
final class CountingStore: BackupStore {
  private let store: DirectoryStore
  private let counts = LockedValue<[String: Int]>([:])

  init(_ files: any FileSystem, pool: BlockingPool) {
    store = DirectoryStore("/backups", files: files, pool: pool)
  }

  var location: String { store.location }

  /// Returns the numbers of requests since the last call, by their kind.
  @discardableResult
  func takeCounts() -> [String: Int] { counts.withLock { exchange(&$0, with: [:]) } }

  private func counted(_ kind: String) -> DirectoryStore {
    counts.withLock { $0[kind, default: 0] += 1 }
    return store
  }

  func list(_ folder: String) async throws -> [String: Int] { try await counted("list").list(folder) }

  func folders(in folder: String) async throws -> [String] { try await counted("list").folders(in: folder) }

  func read(_ path: String, _ range: Range<Int>) async throws -> ByteBuffer {
    try await counted("get").read(path, range)
  }

  func write(_ parts: [ByteBuffer], to path: String) async throws {
    try await counted("put").write(parts, to: path)
  }

  func create(_ parts: [ByteBuffer], at path: String, after predecessor: String) async throws -> Bool {
    try await counted("put").create(parts, at: path, after: predecessor)
  }

  func remove(_ path: String) async throws { try await counted("delete").remove(path) }

  func removeFolder(_ path: String) async throws { try await store.removeFolder(path) }
}

/// Each record of the topic `photos` names content, which is the record's value repeated.
final class Photos: ShippingSource {
  let isRunning = LockedValue(true)

  var removals: AsyncMutex? { nil }

  func namesContent(_ topic: TopicName) -> Bool { topic.text == "photos" }

  func content(in offsets: Range<Int64>, of partition: Partition) async throws -> (
    content: [NamedContent], next: Int64
  )? {
    guard isRunning.withLock({ $0 }) else { return nil }
    let content = offsets.map { offset in
      NamedContent(at: offset, BackupEntry.Key(.blob, "\(offset)"), version: "1", bytes: 600_000) {
        ByteBuffer(cycling: "\(offset)", count: 600_000)
      }
    }
    return (content, offsets.upperBound)
  }

  func describe(_ manifest: inout Manifest) {}

  func secrets(unless known: [String: ByteBuffer]?) async -> [String: ByteBuffer]? { nil }
}

/// A log and its backup, each on a simulated disk.
struct ShippedLog {
  /// The records of each partition, with their offsets.
  typealias Contents = [String: [String]]

  let log: EventLog
  let store: CountingStore
  let repository: BackupRepository
  let photos = Photos()

  /// - Parameter heals: true to let the log heal from the backup.
  static func with(
    _ disk: SimulatedFileSystem = SimulatedFileSystem(), backup: any FileSystem = SimulatedFileSystem(),
    heals: Bool = false, _ body: (ShippedLog) async throws -> Void
  ) async throws {
    try await withLoops { loops in
      let store = CountingStore(backup, pool: loops.pool)
      let repository = BackupRepository(
        store, BackupCodec(key: Secret("a key")), on: loops.next(), pool: loops.pool,
        observer: BackupObserver { _ in })
      var configuration = EventLog.Configuration(path: "/log")
      if heals { configuration.backup = BackupRecords(time: SystemTime()) { try await $0(repository) } }
      try await withLog(try await EventLog.open(configuration, files: disk, pool: loops.pool)) {
        try await body(ShippedLog(log: $0, store: store, repository: repository))
      }
    }
  }

  func create(
    _ name: String, partitions: Int = 1, cleanup: TopicSettings.Cleanup = .delete,
    tombstoneRetention: Duration = .seconds(86_400)
  ) async throws {
    var settings = TopicSettings()
    settings.partitions = partitions
    settings.cleanup = cleanup
    settings.tombstoneRetention = tombstoneRetention
    settings.preallocation = .none
    try await log.createTopic(try TopicName(name), settings)
  }

  func append(_ value: String, to topic: String, _ index: Int = 0) async throws {
    try await log.partition(PartitionID(try TopicName(topic), index)).append(
      Record(key: ByteBuffer("key"), value: ByteBuffer(value)))
  }

  func continuity() async throws -> Continuity {
    let head = try #require(try await repository.head()).manifest
    return try await Continuity(of: log, after: head)
  }

  @discardableResult
  func makePoint(meanwhile: () async throws -> Void = {}) async throws -> Manifest {
    var options = BackupWriter.Options()
    if let head = try await repository.head(), try await continuity() == .continues {
      options.lineage = head.manifest.lineage
    }
    try await log.recordMoment()
    return try await BackupWriter.write(
      .node, origins: log.topics.map { "\($0.id)" }, to: repository, options, time: SystemTime()
    ) { writer in
      try await meanwhile()
      try await log.withoutMaintenance {
        let cuts = try await log.cut()
        writer.manifest.time = SystemTime().wall.milliseconds
        try writer.manifest.describe(log, cuts)
        try await writer.add(cuts)
        writer.manifest.lastDigests = try await log.lastDigests(of: writer.manifest.partitions)
      }
    }
  }

  func connect(bytesPerSecond: Int = 64 << 20) async throws -> ShippingSession {
    #expect(try await continuity() == .continues)
    return ShippingSession(
      after: try #require(try await repository.head()), in: repository, log: log, source: photos,
      bytesPerSecond: bytesPerSecond)
  }

  /// Ships a round, and returns a time that is after that round and before all later changes.
  @discardableResult
  func ship(_ session: inout ShippingSession) async throws -> Int64 {
    try await session.runRound()
    let ended = SystemTime().wall.milliseconds
    try await waitUntil { SystemTime().wall.milliseconds > ended + 1 }
    return ended + 1
  }

  /// Expects that a new session ships nothing before a point, and goes on after that point.
  func expectNeedOfPoint() async throws {
    var session = try await connect()
    await #expect(throws: PointNeeded.self) { try await ship(&session) }
    try await makePoint()
    session = try await connect()
    try await append("after the point", to: "jobs")
    try await ship(&session)
    #expect(try await restored() == contents)
  }

  var contents: Contents { get throws { try Self.contents(of: LogDirectory(of: log)) } }

  func restored(asOf moment: Int64? = nil, acceptsLoss: Bool = false) async throws -> Contents {
    let files = SimulatedFileSystem()
    let source = try await RestoreSource(from: repository, moment: moment, acceptsLoss: acceptsLoss)
    try source.loseOmissions()
    _ = try await LogRestore(source, into: "/log", files: files).restore(domains: []) { _ in true }
    if !acceptsLoss { try source.requireNoLosses() }
    return try Self.contents(of: LogDirectory(path: "/log", files: files))
  }

  private static func contents(of log: LogDirectory) throws -> Contents {
    var contents = Contents()
    for topic in try log.topics() where topic.name != .moments {
      for id in topic.partitions {
        var reader = try log.partition(id).reader(from: .beginning)
        contents["\(id)"] = []
        while let batch = try reader.next() {
          contents["\(id)"]? += try batch.records().map {
            "\($0.offset) \($0.record.value.flatMap { String(validating: $0) }?.prefix(40) ?? "")"
          }
        }
      }
    }
    return contents
  }
}

extension SimulatedFileSystem {
  /// Flips one bit of the first place at which a file in a folder has some text.
  func flip(_ text: String, in folder: FilePath) throws {
    for name in try list(folder).map(\.name) where name.hasSuffix(".log") {
      let bytes = [UInt8](try contents(of: folder / name, bytesMaximum: 64 << 20))
      guard let position = bytes.firstRange(of: Array(text.utf8))?.lowerBound else { continue }
      return try flip(position, of: folder / name)
    }
    Issue.record("no segment in \(folder) has \(text)")
  }

  func flip(_ position: Int, of path: FilePath) throws {
    let byte = try contents(of: path, bytesMaximum: 64 << 20)[position]
    try open(path, .write).write(ByteBuffer([byte ^ 1]), at: position)
  }
}
