import Core
import FileInterface
import FilesProtocol
import Protobuf

@testable import Chunks

/// The requests to the holders of chunks, their responses, and the messages for large content. Each input is read as all of them.
let chunkMessageFuzz = FuzzTarget(name: "chunk-message") { bytes in
  let message = ByteBuffer(copying: bytes)
  // A refusal is a valid outcome.
  let request = (try? ChunkRequest(serializedBytes: message)) ?? ChunkRequest()
  law(ChunkProtocol.cost(of: request) <= ChunkProtocol.bytesInFlightMaximum, "a request would wait forever")
  for case let name? in request.names.map({ try? ChunkFileName($0) }) {
    let parts = name.path.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
    law(
      parts.count <= 3 && parts.allSatisfy { $0.first.map { $0 != UInt8(ascii: ".") } ?? false },
      "a chunk is stored as \(name.path)")
  }
  _ = try? Wormfs_ContentRequest(serializedBytes: message)
  _ = try? Varve_Chunk_V1_Ticket(serializedBytes: message).location.stripe(for: .read)
  if let deposit = try? Deposit(name: message) {
    law(1...Deposit.bytesMaximum ~= deposit.count, "a deposit has an impossible length")
  }
  guard let response = try? ChunkResponse(serializedBytes: message) else { return }
  _ = response.error(of: request, on: DiskNumber(1))?.description
  for header in response.headers { _ = try? FoundChunk(header, on: DiskNumber(1)) }
}
