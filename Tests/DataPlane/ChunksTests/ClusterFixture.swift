import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit

@testable import Chunks

/// A holder on a simulated machine, behind a network that can fail and can hold changes back.
final class SimulatedHolder: ChunkTransport {
  enum Network { case working, down, delayingChanges }

  private struct State {
    var files: SimulatedFileSystem
    var holder: ChunkHolder
    var network = Network.working
    var reads = 0
    var delayed: [(ChunkRequest, [ByteBuffer])] = []
  }

  let site: DiskSite
  let disks: [DiskConfiguration]
  private let state: LockedValue<State>

  /// The disks of node 2 have the numbers 21, 22 and so on.
  init(_ number: Int, disks count: Int, label: String) throws {
    site = DiskSite(node: "n\(number)", label: label)
    disks = (1...count).map {
      DiskConfiguration(
        number: DiskNumber(UInt32(10 * number + $0)), id: "d\($0)", path: FilePath("/d\($0)"), minFreeBytes: 0
      )
    }
    let files = SimulatedFileSystem()
    state = LockedValue(State(files: files, holder: try Self.start(disks, files)))
  }

  private static func start(_ disks: [DiskConfiguration], _ files: SimulatedFileSystem) throws -> ChunkHolder
  {
    try ChunkHolder(
      disks, epochFile: "/epoch", threadsPerDisk: 2, files: files, pool: StoreFixture.pool, time: ManualTime()
    ) { _ in }
  }

  var files: SimulatedFileSystem { state.withLock { $0.files } }

  var reads: Int { state.withLock { $0.reads } }

  var problems: [String] { state.withLock { $0.holder }.problems }

  func set(_ network: Network) { state.withLock { $0.network = network } }

  func cutPower() throws {
    let files = files.afterCrash(.nothing)
    let holder = try Self.start(disks, files)
    state.withLock {
      $0.files = files
      $0.holder = holder
    }
  }

  /// Returns the failures of the requests that were held back.
  func deliverDelayed() async -> [ChunkResponse.Failure] {
    var failures: [ChunkResponse.Failure] = []
    for (request, content) in state.withLock({ exchange(&$0.delayed, with: []) }) {
      failures.append(
        await state.withLock({ $0.holder }).respond(to: request, content: content).response.failure)
    }
    return failures
  }

  func send(_ request: ChunkRequest, content: [ByteBuffer], within timeout: Duration) async throws
    -> ChunkReply
  {
    let (network, holder) = state.withLock { ($0.network, $0.holder) }
    if network == .down { throw NetworkError.closed }
    if network == .delayingChanges && [.write, .delete].contains(request.operation) {
      state.withLock { $0.delayed.append((request, content)) }
      throw NetworkError.timedOut
    }
    if request.operation == .read { state.withLock { $0.reads += 1 } }
    return await holder.respond(to: request, content: content)
  }
}

/// The chunk store of a cluster's leader.
struct ClusterFixture {
  let holders: [SimulatedHolder]
  let store: ChunkStore
  let time = ManualTime()
  private var clients: [HolderClient] = []

  /// - Parameter disks: the number of disks of each node.
  init(disks: [Int], labels: [String] = [], nodesMinimum: Int = 2) async throws {
    let holders = try disks.enumerated().map {
      try SimulatedHolder($0 + 1, disks: $1, label: labels.isEmpty ? "" : labels[$0])
    }
    try await self.init(holders, epoch: 1, nodesMinimum: nodesMinimum)
  }

  init(_ holders: [SimulatedHolder], epoch: UInt32, nodesMinimum: Int = 2) async throws {
    self.holders = holders
    var configuration = ChunkStoreConfiguration(generation: UUID(high: 3, low: 4))
    configuration.placement.parityChunksMinimum = 1
    store = try ChunkStore(configuration, pool: StoreFixture.pool, time: time)
    var held: [HeldDisk] = []
    for holder in holders {
      let client = HolderClient(of: holder.site.node, holder, epoch: epoch, time: time)
      clients.append(client)
      for var disk in holder.disks {
        let marker = DiskMarker(diskID: disk.id, nodeID: holder.site.node, clusterID: "cluster")
        if epoch == 1 { try await client.initialize(marker) }
        disk.site = holder.site
        held.append(HeldDisk(disk, marker: marker, holder: client))
      }
    }
    await store.setDisks(held, nodesMinimum: nodesMinimum)
  }

  var rules: RedundancyRules { RedundancyRules(store.placement, disks: store.disks) }

  func holder(of disk: DiskNumber) -> SimulatedHolder { holders[Int(disk.rawValue) / 10 - 1] }

  func sendHeartbeats() async {
    for client in clients { await client.sendHeartbeat() }
    store.followHolders()
    await store.checkDisks()
  }

  func write(_ dataChunks: Int, _ parityChunks: Int) async throws -> StoredStripe {
    let file = UUID(high: 1, low: 2)
    let coding = try StripeCoding(dataChunks: dataChunks, parityChunks: parityChunks, stripeBytes: 6000)
    return try await store.write(
      [content(6000)],
      of: NewStripe(fileID: file, folder: FolderHash.prefix(for: file), index: 0, offset: 0, coding: coding))
  }
}
