import Core
import Disk
import Runtime
import TestKit
import Testing

@testable import Chunks

struct HolderLimitTests {
  /// Responds to one request for each permit that the test releases.
  private final class GatedTransport: ChunkTransport {
    let received = LockedValue(0)
    let responses = AsyncSemaphore(permits: 0)

    func send(_ request: ChunkRequest, content: [ByteBuffer], within timeout: Duration) async throws
      -> ChunkReply
    {
      received.withLock { $0 += 1 }
      try await responses.acquire()
      return ChunkReply()
    }
  }

  private static let marker = DiskMarker(diskID: "d1", nodeID: "n1", clusterID: "cluster")
  private static let budget = ChunkProtocol.bytesInFlightMaximum
  private static let sizes: [(bytes: Int, admitted: Int)] = [
    (1, 512), (budget / 4, 4), (budget / 4 + 1, 3), (budget, 1), (budget + 1, 1),
  ]

  @Test(arguments: sizes, [ChunkRequest.Operation.read, .write])
  func `a request waits while the bytes in flight are at their limit`(
    _ size: (bytes: Int, admitted: Int), _ operation: ChunkRequest.Operation
  ) async throws {
    let transport = GatedTransport()
    let client = HolderClient(of: "n1", transport, epoch: 1, time: ManualTime())
    var request = ChunkRequest(operation, on: Self.marker)
    if operation == .read { request.fileBytesMaximum = UInt32(size.bytes) }
    let content = operation == .write ? [ShardBuffer.allocate(size.bytes)] : []
    try await withLoop(pool: StoreFixture.pool) { [request] loop in
      let calls = (0..<size.admitted + 2).map { _ in
        Task(executorPreference: loop) { try await client.call(request, content: content, on: DiskNumber(1)) }
      }
      for responses in 0...2 {
        try await waitUntil { transport.received.withLock { $0 } >= size.admitted + responses }
        try await settle([loop])
        #expect(transport.received.withLock { $0 } == size.admitted + responses)
        #expect(client.isBusy)
        transport.responses.release()
      }
      transport.responses.release(size.admitted)
      for call in calls { _ = try await call.value }
    }
    #expect(!client.isBusy)
  }

  @Test func `a request without a response gives its bytes back`() async throws {
    let holder = try await ClusterFixture(disks: [1]).holders[0]
    let client = HolderClient(of: "n1", holder, epoch: 1, time: ManualTime())
    var request = ChunkRequest(.check, on: Self.marker)
    request.fileBytesMaximum = UInt32(Self.budget)
    holder.set(.down)
    await #expect(throws: ChunkError.disk(.stalled(DiskNumber(1)))) {
      try await client.call(request, on: DiskNumber(1))
    }
    try #require(!client.isBusy)
    holder.set(.working)
    await client.sendHeartbeat()
    _ = try await client.call(request, on: DiskNumber(1))
  }

  @Test(arguments: [ChunkScan.batchMaximum, ChunkScan.batchMaximum + 1])
  func `a request with too many names is refused as a whole`(count: Int) async throws {
    let cluster = try await ClusterFixture(disks: [1, 1])
    let stripe = try await cluster.write(1, 1)
    let disk = try cluster.store.disk(try #require(stripe.disks[0]))
    let names = [ChunkFileName](repeating: stripe.fileName(ofChunk: 0), count: count)
    if count > ChunkScan.batchMaximum {
      let refusal = ChunkError.holder("\(ChunkError.invalid("a request has too many names"))")
      await #expect(throws: refusal) { try await disk.headers(of: names) }
      await #expect(throws: refusal) { try await disk.remove(names) }
      #expect(try await cluster.store.check(stripe, .quick) == [])
    } else {
      #expect(try await disk.headers(of: names).count == count)
      try await disk.remove(names)
      #expect(try await cluster.store.check(stripe, .quick).map(\.kind) == [.missing])
    }
  }
}
