import Chunks
package import ClusterCalls
package import Core
import Disk
package import Features
package import FileInterface
import FileService
import LibP2P
import LogReplication
package import Namespace
import Observability
import Protobuf
import Runtime

/// Implements tickets and deposits, both on the leader and on the node that exchanges content with the
/// client.
package final class ClusterContent: ContentNode {
  package typealias Calls = PeerMethod<Request, Response>

  /// A call of the leader to the node that has a deposit.
  package enum Request: Codable, Sendable {
    case store(deposit: ByteBuffer, start: UInt32, location: ByteBuffer)
    case fetch(deposit: ByteBuffer, start: UInt32, count: UInt32)
    case remove(deposit: ByteBuffer)
  }

  package struct Response: Codable, Sendable {
    var checksum: UInt32 = 0
    var content = ByteBuffer()
  }

  /// The limit on extents in a response, which keeps the response well below the maximum size of a message.
  private static let extentsMaximum = 1024

  package let deposits: DepositTable
  private let calls: Calls
  private let network: ChunkNetwork
  private let pool: BlockingPool
  private let readBytes: Counter
  private let writtenBytes: Counter

  package init(_ calls: Calls, _ network: ChunkNetwork, _ reads: ClusterReads, _ scope: FeatureScope) {
    self.calls = calls
    self.network = network
    pool = scope.loops.pool
    readBytes = reads.directBytes
    deposits = DepositTable(of: "\(network.peers.replicator.id)")
    writtenBytes = scope.metrics.counter(
      "varve_files_direct_written_bytes_total",
      help: "Content that the node has received in deposits and stored itself.")
    calls.serve { [weak self] request, _ in try await self?.execute(request) }
    scope.onStop { await calls.close(by: $0) }
  }

  // MARK: Tickets

  package func locate(
    _ handle: FileHandle, of files: any FileOperations, at offset: UInt64, count: Int, for user: String
  )
    async throws(FileOperationError) -> (size: UInt64, extents: [FileExtent])
  {
    guard let files = files as? LocalFileOperations else { throw FileOperationError(.notSupported) }
    let (size, stripes) = try await files.locateStripes(handle, at: offset, count: count)
    var extents: [FileExtent] = []
    for stripe in stripes where extents.count < Self.extentsMaximum {
      let content = stripe.offset..<min(size, stripe.offset + UInt64(stripe.contentBytes))
      for (index, chunk) in stripe.chunks.enumerated() {
        let start = stripe.offset + UInt64(index) * UInt64(stripe.shardBytes)
        let range = (start..<start + UInt64(stripe.shardBytes)).clamped(to: content)
        guard range.overlaps(offset..<offset + UInt64(count)) else { continue }
        do {
          let ticket = try network.tickets.ticket(forChunk: index, of: stripe, user: user)
          extents.append(FileExtent(offset: start, count: range.count, node: chunk.holder, ticket: ticket))
        } catch {
          throw FileOperationError(.inputOutput, "\(error)")
        }
      }
    }
    return (size, extents)
  }

  package func read(_ range: Range<Int>, with ticket: ByteBuffer, as user: String) async throws -> ByteBuffer
  {
    let content = try await network.tickets.redeem(ticket, as: user).read(
      range, ofChunkAt: 0, through: network.transports)
    readBytes.increment(by: UInt64(content.count))
    return content
  }

  // MARK: Deposits

  package func write(
    _ deposit: Deposit, to handle: FileHandle, of files: any FileOperations, at offset: UInt64
  )
    async throws(FileOperationError)
  {
    guard let files = files as? LocalFileOperations else { throw FileOperationError(.notSupported) }
    let content = RemoteDeposit(deposit: deposit, calls: calls)
    try await files.write(deposited: content, to: handle, at: offset)
    _ = try await content.call(.remove(deposit: deposit.name))
  }

  private func execute(_ request: Request) async throws -> Response {
    func part(of name: ByteBuffer, _ start: UInt32, _ count: UInt32) throws -> ByteBuffer {
      guard let content = deposits[try Deposit(name: name)], Int(start) + Int(count) <= content.count else {
        throw FileOperationError(.stale, "the deposit has ended")
      }
      return content.slice(from: Int(start), count: Int(count))
    }
    switch request {
    case .store(let name, let start, let encoded):
      let location = try StripeLocation(serializedBytes: encoded)
      let checksum = try await location.write(
        try part(of: name, start, location.contentBytes), on: pool, through: network.transports)
      writtenBytes.increment(by: UInt64(location.contentBytes))
      return Response(checksum: checksum)
    case .fetch(let name, let start, let count): return Response(content: try part(of: name, start, count))
    case .remove(let name):
      deposits.remove(try Deposit(name: name))
      return Response()
    }
  }
}

private struct RemoteDeposit: DepositedContent {
  let deposit: Deposit
  let calls: ClusterContent.Calls

  var count: Int { deposit.count }

  func store(from start: Int, at location: StripeLocation) async throws -> UInt32 {
    try await call(
      .store(deposit: deposit.name, start: UInt32(start), location: try location.serializedBytes())
    ).checksum
  }

  func fetch(_ range: Range<Int>) async throws(FileOperationError) -> ByteBuffer {
    let content = try await call(
      .fetch(deposit: deposit.name, start: UInt32(range.lowerBound), count: UInt32(range.count))
    ).content
    guard content.count == range.count else {
      throw FileOperationError(.inputOutput, "a deposit has another length")
    }
    return content
  }

  func call(_ request: ClusterContent.Request) async throws(FileOperationError) -> ClusterContent.Response {
    do {
      return try await calls.call(
        request, on: try PeerID(parsing: deposit.node), within: StripeLocation.writeTimeout * 2)
    } catch {
      throw FileOperationError(.wouldBlock, "the node that has received the content failed: \(error)")
    }
  }
}
