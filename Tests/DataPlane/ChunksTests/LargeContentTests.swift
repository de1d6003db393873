import Core
import Runtime
import TestKit
import Testing

@testable import Chunks

/// Stripes that other nodes than the leader write and read.
struct LargeContentTests {
  private let cluster: ClusterFixture
  private let transports: StripeLocation.Transports
  private let bytes = content(300_001)

  init() async throws {
    cluster = try await ClusterFixture(disks: [2, 2, 2])
    transports = { [holders = cluster.holders] id in try #require(holders.first { $0.site.node == id }) }
  }

  private func write(before: (StripeLocation) async throws -> Void = { _ in }) async throws -> StoredStripe {
    let file = UUID(high: 5, low: 6)
    let new = NewStripe(
      fileID: file, folder: FolderHash.prefix(for: file), index: 1, version: 9, offset: UInt64(bytes.count),
      coding: try StripeCoding(dataChunks: 4, parityChunks: 2, stripeBytes: bytes.count))
    let written = try await cluster.store.write(new) { location in
      try await before(location)
      return try await location.write(bytes, on: StoreFixture.pool, through: transports)
    }
    return try await cluster.store.sync([written])[0]
  }

  @Test func `a stripe that another node has written survives a power cut and the loss of a node`()
    async throws
  {
    let stripe = try await write()
    for holder in cluster.holders { try holder.cutPower() }
    cluster.holders[0].set(.down)
    #expect(try await cluster.store.read(stripe).content == bytes)
  }

  @Test func `a write that the leader has given up leaves no chunks, even if it arrives later`() async throws
  {
    var planned = StripeLocation()
    await #expect(throws: NetworkError.timedOut) {
      try await write { location in
        planned = location
        _ = try await location.write(bytes, on: StoreFixture.pool, through: transports)
        throw NetworkError.timedOut
      }
    }
    await #expect(throws: ChunkError.fenced) {
      try await planned.write(bytes, on: StoreFixture.pool, through: transports)
    }
    for var chunk in planned.chunks {
      chunk.request.operation = .length
      let reply = try await transports(chunk.holder).send(chunk.request, content: [], within: .zero)
      #expect(reply.response.failure == .systemCall)
    }
  }

  @Test func `a write for a deposed leader is fenced`() async {
    await #expect(throws: ChunkError.fenced) {
      try await write { _ in _ = try await ClusterFixture(cluster.holders, epoch: 2).write(4, 2) }
    }
  }

  @Test func `a ticket holds for one chunk, one user, one leader and a short time`() async throws {
    let stripe = try await write()
    var location = try #require(StripeLocation(stripe, on: cluster.store.routes))
    let time = ManualTime()
    time.advance(by: .seconds(1000))
    let leader = ChunkTickets(time: cluster.time)
    let holder = ChunkTickets(time: time)
    func follow(_ issuer: ChunkTickets) {
      var heartbeat = ChunkRequest()
      issuer.announce(in: &heartbeat)
      holder.follow(heartbeat)
    }
    func read(_ ticket: ByteBuffer, _ range: Range<Int> = 0..<1, as user: String = "ann") async -> ByteBuffer?
    {
      try? await holder.redeem(ticket, as: user).read(range, ofChunkAt: 0, through: transports)
    }
    let ticket = try leader.ticket(forChunk: 1, of: location, user: "ann")
    #expect(await read(ticket) == nil)
    follow(ChunkTickets(time: cluster.time))
    #expect(await read(ticket) == nil)
    follow(leader)
    for range in [0..<1, 9000..<20_000, 0..<stripe.shardBytes] {
      #expect(
        await read(ticket, range)
          == bytes.slice(from: stripe.shardBytes + range.lowerBound, count: range.count))
    }
    #expect(await read(ticket, 1..<stripe.shardBytes + 1) == nil)
    #expect(await read(ticket, as: "bob") == nil)
    for position in 0..<ticket.count {
      var forged = [UInt8](ticket)
      forged[position] ^= 1
      #expect(await read(ByteBuffer(forged)) == nil)
      #expect(await read(ticket.slice(from: 0, count: position)) == nil)
    }
    location.checksum ^= 1
    #expect(await read(try leader.ticket(forChunk: 1, of: location, user: "ann")) == nil)
    time.advance(by: ChunkTickets.lifetime)
    #expect(await read(ticket) == nil)
  }
}
