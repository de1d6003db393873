import Core
import Disk
import EventLog
import FileInterface
import Namespace
import Observability
import Projections
import Protobuf
import Runtime
import TestKit

@testable import Chunks
@testable import FileService

/// The file service of one leader epoch, with a client that overwrites the only stripe of one file.
actor SimulatedLeader {
  /// The parts that all leaders share. One local log stands for the committed part of the replicated log.
  struct Environment {
    let log: EventLog
    let tables: ReadModelDirectory
    let holders: [UnreliableHolder]
    let pool: BlockingPool
    let loops: EventLoopGroup
  }

  private static let stripeBytes = 100

  let epoch: UInt32
  private let engine: ProjectionEngine
  private let service: FileService
  private let client: LocalFileOperations
  private let holders: [HolderClient]
  private let id: StripeID
  private let topDirectory: Int
  private var handle: FileHandle?

  init(epoch: UInt32, in environment: Environment) async throws {
    let pool = environment.pool
    let time = SkippingTime()
    let domain = try NamespaceDomain()
    try await environment.log.prepareTopic(of: domain)
    let engine = ProjectionEngine(
      ProjectionEngine.Configuration(readModels: environment.tables), log: environment.log, pool: pool,
      time: SystemTime())
    let namespace = try await engine.open(domain)
    try await namespace.submit(.createRoot(mode: 0o755, user: 0, group: 0))

    let chunks = try ChunkStore(
      ChunkStoreConfiguration(generation: UUID(high: 1, low: 1)), pool: pool, time: time)
    var disks: [HeldDisk] = []
    for holder in environment.holders {
      let clock = HeartbeatTime()
      let client = HolderClient(of: holder.marker.nodeID, holder, epoch: epoch, time: clock)
      clock.heartbeat.withLock { $0 = { [weak client] in await client?.sendHeartbeat() } }
      if epoch == 1 { try await client.initialize(holder.marker) }
      disks.append(HeldDisk(holder.disk, marker: holder.marker, holder: client))
    }
    await chunks.setDisks(disks, nodesMinimum: 2)

    let coding = try StripeCoding(dataChunks: 1, parityChunks: 1, stripeBytes: Self.stripeBytes)
    let service = FileService(
      FileService.Configuration(coding: coding), namespace: namespace, chunks: chunks,
      durability: ReplicatedDurability(epoch: epoch, mayLackEvents: false), on: environment.loops,
      time: time, logger: .disabled)
    try await service.start()
    let client = service.connect(as: UUID(high: 0, low: 1))
    if epoch == 1 { try await client.write(ByteBuffer(), as: "file") }
    let inode = try await client.lookUp(ByteBuffer("file"), in: .root, as: .root).inode
    let folder = service.folder(of: try await service.inode(inode))
    guard let top = Int(folder.prefix { $0 != "/" }) else { throw TestFailure("invalid folder \(folder)") }
    self.epoch = epoch
    self.engine = engine
    self.service = service
    self.client = client
    holders = disks.compactMap(\.holder)
    id = StripeID(inode: inode, index: 0)
    topDirectory = top
  }

  /// From now on its commands and queries fail, as they do without a quorum. It can still reach the holders.
  func depose() async throws { try await engine.close() }

  func committedStripe() async throws -> StoredStripe? {
    try await service.stripe(id).map { service.location(of: $0.stripe, in: $0.file) }
  }

  /// The stripe of the file, and the one that only the snapshot has.
  func stripes() async throws -> [(ListedStripe, StoredStripe)] {
    try await service.batch(after: .start).map { ($0, service.location(of: $0.stripe, in: $0.file)) }
  }

  /// Reads the journal itself, since a successor has nothing else.
  func journalHasContent(of stripe: StoredStripe) async throws -> Bool {
    var found = false
    try await service.checkpointer.journal.sync()
    try await service.checkpointer.journal.read { _, entry in
      for journaled in try entry.attachments.map({ try JournaledStripe(serializedBytes: $0) })
      where journaled.version == stripe.version {
        let content = journaled.content
        found = CRC32.checksum(of: content.readable) == stripe.checksum
      }
    }
    return found
  }

  func isDeferred(_ stripe: StoredStripe) -> Bool { service.chunks.isDeferred(stripe) }

  func sendHeartbeats() async {
    for holder in holders { await holder.sendHeartbeat() }
    service.chunks.followHolders()
    await service.chunks.checkDisks()
  }

  // MARK: Changes

  /// Writes the chunks of a new version, which stays uncommitted until `close`.
  func write(_ byte: UInt8, count: Int = SimulatedLeader.stripeBytes) async throws {
    let opened = if let handle { handle } else { try await client.open(id.inode, .write, as: .root).handle }
    handle = opened
    try await client.write(ByteBuffer([UInt8](repeating: byte, count: count)), to: opened, at: 0)
    await service.openFile(id.inode)?.awaitStoring()
  }

  /// Commits a part of the stripe, so that the journal carries the content.
  func writeSmall(_ byte: UInt8) async throws {
    try await write(byte, count: Self.stripeBytes / 2)
    try await close()
  }

  func checkpoint() async { await service.checkpoint() }

  func close() async throws {
    if let handle = handle.take() { try await client.close(handle) }
  }

  func takeOrDeleteSnapshot() async throws {
    if try await service.snapshots().isEmpty {
      try await service.createSnapshot("s")
    } else {
      try await service.deleteSnapshot("s")
    }
  }

  func move(chunk: Int, of listed: ListedStripe, to disk: DiskNumber) async throws {
    try await Repairer(service).move(chunk: chunk, of: listed, to: disk)
  }

  /// Replaces the chunks of holders that have not responded.
  func repair() async throws {
    guard let listed = try await service.stripe(id) else { return }
    _ = try await Repairer(service).restore([listed], replacesOffline: true, onlyIfMissing: false)[0].get()
  }

  func removeReplaced() async { await service.removeUnused() }

  // MARK: Orphans

  /// Lists only the directory of the file, since a whole disk takes a thousand requests.
  func list(_ disk: DiskNumber) async throws -> [FoundChunk] {
    var found: [FoundChunk] = []
    for try await batch in service.chunks.scan(disk, topDirectories: topDirectory...topDirectory) {
      found += batch
    }
    return found.sorted { $0.path > $1.path }
  }

  func collect(_ chunks: [FoundChunk]) async throws {
    for chunk in chunks { _ = try await service.examine(chunk, removing: .all) }
  }

  // MARK: Planted bugs

  func trimJournal() async throws {
    try await service.checkpointer.journal.trim(before: try await service.checkpointer.syncLog())
  }

  func forgetJournaledContent() async throws { service.chunks.forgetDeferred(try await stripes().map(\.1)) }

  func collectIgnoringWrites(_ chunks: [FoundChunk]) async throws {
    let stripe = try await committedStripe()
    for chunk in chunks
    where stripe?.version != chunk.name.version || stripe?.disks[chunk.name.chunk] != chunk.disk {
      try await service.chunks.remove(chunk)
    }
  }

  func remove(chunk: Int, of stripe: StoredStripe) async {
    await service.chunks.removeChunks([chunk], of: stripe)
  }
}

/// A clock that jumps to the end of each sleep, so that a write which waits for holders gives up at once.
private struct SkippingTime: TimeSource {
  private let time = ManualTime()

  var monotonic: MonotonicInstant { time.monotonic }
  var wall: Timestamp { time.wall }

  func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {
    if deadline > monotonic { time.advance(by: deadline.since(monotonic)) }
  }
}

/// A clock that stands still, so that no holder is away for long enough to count as offline. A call that waits for its holder gets
/// the next heartbeat at once.
private struct HeartbeatTime: TimeSource {
  let heartbeat = LockedValue<@Sendable () async -> Void>({})
  private let time = ManualTime()

  var monotonic: MonotonicInstant { time.monotonic }
  var wall: Timestamp { time.wall }

  func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {
    await heartbeat.withLock { $0 }()
  }
}
