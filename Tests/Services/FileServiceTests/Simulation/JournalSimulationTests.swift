import Chunks
import Core
import Disk
import EventLog
import FileInterface
import FilesTestKit
import Namespace
import Observability
import Projections
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import FileService

/// Runs the real log, journal, chunk store and file service on a simulated disk. It takes an image of a crash before some of the syncs,
/// starts a node on each image, and expects the files as they were after one of the steps, no earlier than was promised.
struct JournalSimulationTests {
  enum PlantedBug: CaseIterable { case trimBeforeStoring, removeBeforeCheckpoint, ignoreJournalCopies }

  private enum Crash: CaseIterable { case kill, powerCut, lossOfDataDirectoryAndDisk }

  private typealias Tree = [String: ByteBuffer]

  private struct Image {
    let crash: Crash
    let files: SimulatedFileSystem
    /// The steps after which the files may be.
    let steps: ClosedRange<Int>
  }

  private struct History {
    var trees: [Tree] = []
    var done = 0
    var synced = 0
    var images: [Image] = []
  }

  private static let beforeSyncs = FaultRule(.slow(.seconds(1)), on: [.syncData, .sync, .syncFileSystem])
  private static let names = ["a", "b", "c"]

  @Test func `a crash leaves the files of one moment, and all that was synced`() async throws {
    for seed: UInt64 in 0..<(TestLength.isLong ? 100 : 1) {
      #expect(try await violation(seed: seed, bug: nil) == nil, "seed \(seed)")
    }
  }

  @Test(arguments: PlantedBug.allCases)
  func `a planted bug is found`(_ bug: PlantedBug) async throws {
    for seed: UInt64 in 0..<50 where try await violation(seed: seed, bug: bug) != nil { return }
    Issue.record("no crash has lost a file")
  }

  @Test func `a small commit takes no sync, and fsync one on the data directory and on each of two disks`()
    async throws
  {
    let syncs = LockedValue(0)
    let files = FaultyFileSystem(wrapping: SimulatedFileSystem(), random: SystemRandom()) { _ in
      syncs.withLock { $0 += 1 }
    }
    try await withNode(on: files, after: nil, bug: nil) { service in
      let client = service.connect(as: UUID(high: 0, low: 1))
      files.faults.add(Self.beforeSyncs)
      // The first round creates the copies of the journal.
      for round in 0..<3 {
        try await client.write(ByteBuffer("content"), as: "file")
        let ofCommit = syncs.withLock { exchange(&$0, with: 0) }
        try await client.syncDirectory(.root)
        let ofSync = syncs.withLock { exchange(&$0, with: 0) }
        if round > 0 { #expect([ofCommit, ofSync] == [0, 3]) }
      }
    }
  }

  private func violation(seed: UInt64, bug: PlantedBug?) async throws -> String? {
    let history = try await record(seed: seed, bug: bug)
    for image in history.images
    where bug != .ignoreJournalCopies || image.crash == .lossOfDataDirectoryAndDisk {
      if image.crash == .lossOfDataDirectoryAndDisk {
        for path in ["/log", "/disk\(1 + image.steps.upperBound % 3)"] {
          try image.files.removeTree(FilePath(path))
        }
      }
      let found = try await withNode(on: image.files, after: image.crash, bug: bug) { service in
        var tree = Tree()
        for name in Self.names {
          do { tree[name] = try await service.connect(as: .zero).content(of: name) } catch {
            tree[name] = ByteBuffer("\(error)")
          }
        }
        return tree
      }
      if !history.trees[image.steps].contains(found) {
        return "\(image.crash) in the steps \(image.steps) has left \(found.mapValues(\.count))"
      }
    }
    return nil
  }

  private func record(seed: UInt64, bug: PlantedBug?) async throws -> History {
    let disk = SimulatedFileSystem(seed: seed)
    let random = SeededRandom(seed: seed)
    let history = LockedValue(History())
    @Sendable func crash() {
      history.withLock { history in
        let crash = Crash.allCases[Int(random.next(below: 3))]
        let first = crash == .kill ? history.done : history.synced
        let files = disk.afterCrash(crash == .kill ? .everything : .random(seed: random.next()))
        history.images.append(Image(crash: crash, files: files, steps: first...history.trees.count - 1))
      }
    }
    let files = FaultyFileSystem(wrapping: disk, random: random) { _ in
      if random.next(below: 10) == 0 { crash() }
    }
    try await withNode(on: files, after: nil, bug: bug) { service in
      let client = service.connect(as: UUID(high: 0, low: 1))
      var tree = Tree(uniqueKeysWithValues: Self.names.map { ($0, ByteBuffer($0)) })
      for (name, content) in tree { try await client.write(content, as: name) }
      await service.checkpoint()
      history.withLock { [tree] in $0.trees = [tree] }
      files.faults.add(Self.beforeSyncs)
      defer { files.faults.removeAll() }
      for step in 1...12 {
        let name = Self.names[Int(random.next(below: 3))]
        let length = [10, 5000, 5000, 70_000][Int(random.next(below: 4))]
        let journal = service.checkpointer.journal
        // A torn entry must not pass for damage because its content looks like the next batch.
        let offset = try journal.partition.nextOffset.value + 1
        let record = StoredRecord(offset: offset, timestamp: 0, record: .init(value: ByteBuffer()))
        var content = try RecordBatch(read: [record], before: offset + 1).bytes
        content.append(repeating: UInt8(step), count: length + step)
        tree[name] = content
        history.withLock { [tree] in $0.trees.append(tree) }
        try await client.write(content, as: name)
        history.withLock { $0.done = step }
        if bug == .trimBeforeStoring { try await journal.trim(before: journal.flush()) }
        if bug == .removeBeforeCheckpoint { await service.chunks.remove(service.garbage.takeAll()) }
        let action = random.next(below: 6)
        if action == 0 { await service.checkpoint() }
        if action == 1 || action == 2 { try await client.syncDirectory(.root) }
        if action == 3 { try await journal.flush() }
        if action <= 2 { history.withLock { $0.synced = step } }
        if random.next(below: 3) == 0 { crash() }
      }
    }
    return history.withLock { $0 }
  }

  /// The tables are new, as those of a follower lack all that is only in the journal.
  private func withNode<Output>(
    on files: any FileSystem, after crash: Crash?, bug: PlantedBug?,
    _ body: (FileService) async throws -> Output
  ) async throws -> Output {
    let folder = try TemporaryFolder()
    let group = try EventLoopGroup()
    let time = SystemTime()
    let pool = try BlockingPool(name: "test", threads: 2, queueLimit: 64)
    let disks = (1...3).map {
      DiskConfiguration(
        number: DiskNumber($0), id: "disk\($0)", path: FilePath("/disk\($0)"), minFreeBytes: 1)
    }
    let chunks = try ChunkStore(
      ChunkStoreConfiguration(nodeID: "node", clusterID: "cluster", disks: disks), files: files, pool: pool,
      time: ManualTime())
    for disk in disks where crash == nil {
      try files.createDirectories(disk.path)
      try await chunks.initialize(disk.number)
    }
    await chunks.checkDisks()
    let copies = try Dictionary(
      uniqueKeysWithValues: disks.map { ($0.id, try chunks.logCopy(on: $0.number)) })
    let log = try await EventLog.open(
      EventLog.Configuration(path: "/log"), files: files, pool: pool, time: time)
    let tables = ReadModelDirectory(FilePath(folder.path("tables")), files: LocalFileSystem())
    let engine = ProjectionEngine(ProjectionEngine.Configuration(readModels: tables), log: log, pool: pool)
    var untimed = TopicSettings()
    untimed.flushInterval = .seconds(3600)
    for topic in ["files", "cluster"] { try await log.addTopic(TopicName(topic), untimed) }
    if crash == .lossOfDataDirectoryAndDisk {
      _ = try await LogRecovery(from: copies, logger: .disabled).run(into: log, salvaged: [:])
    }
    let namespace = try await engine.open(NamespaceDomain())
    if bug != .ignoreJournalCopies {
      try await JournalCopies.restore(from: copies, to: #require(namespace.journal), .disabled)
    }
    try await namespace.submit(.createRoot(mode: 0o755, user: 0, group: 0))
    let logCopies = try LogCopies(of: log, data: "/", on: chunks, group: group, time: time, logger: .disabled)
    let coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 32 << 10)
    let service = FileService(
      FileService.Configuration(coding: coding), namespace: namespace, chunks: chunks,
      durability: LocalDurability(logCopies: logCopies),
      on: group,
      time: time, logger: .disabled)
    try await service.start()
    let output = try await body(service)
    try await engine.close()
    try await log.close()
    await group.shutdown()
    await pool.shutdown()
    withExtendedLifetime(folder) {}
    return output
  }
}
