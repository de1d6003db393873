import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Runtime

/// Finds the chunks of unreadable stripes among the orphans of a recovered cluster.
///
/// Its log may lack the events by which chunks were moved or encoded again. It then names chunks that are gone, while the same content
/// is on the disks under other names. The headers of these chunks have the length and the checksum that the log knows.
struct OrphanAdoption {
  private let service: FileService

  init(_ service: FileService) { self.service = service }

  func run() async throws(FileOperationError) {
    var candidates: [StripeID: [UInt64: StoredStripe]] = [:]
    try await service.scanUnnamedChunks { chunk, _ throws(FileOperationError) in
      guard case .success(let header) = chunk.header, !service.isOfOwnGeneration(chunk),
        let listed = try await service.read({ queries throws(DatabaseError) in
          try await queries.stripe(of: chunk)
        }),
        header.stripeChecksum == listed.stripe.checksum,
        chunk.dataBytes > (listed.stripe.contentBytes - 1) / header.dataChunks,
        chunk.name.version >= listed.stripe.version
      else { return }
      var stripe =
        candidates[listed.id]?[chunk.name.version] ?? service.location(of: listed.stripe, in: listed.file)
      if stripe.version != chunk.name.version {
        (stripe.version, stripe.shardBytes, stripe.format) = (
          chunk.name.version, chunk.dataBytes, header.format
        )
        (stripe.dataChunks, stripe.parityChunks) = (header.dataChunks, header.parityChunks)
        stripe.policyDataChunks = Int(min(header.description.policyDataChunks ?? 0, 255))
        stripe.disks = [DiskNumber?](repeating: nil, count: stripe.chunks)
      }
      if stripe.disks.indices.contains(chunk.name.chunk) { stripe.disks[chunk.name.chunk] = chunk.disk }
      candidates[listed.id, default: [:]][chunk.name.version] = stripe
    }
    var adopted = 0
    for (id, versions) in candidates {
      for stripe in versions.values where try await adopt(stripe, as: id) { adopted += 1 }
    }
    if adopted > 0 { service.logger.info("stripes restored from orphans", ["stripes": .int(adopted)]) }
  }

  /// Returns false if the stripe needs no other chunks, or these do not give its content either.
  private func adopt(_ found: StoredStripe, as id: StripeID) async throws(FileOperationError) -> Bool {
    let name = StripeName(origin: found.fileID, index: found.index)
    await service.repairs.relocating.lock(name)
    defer { service.repairs.relocating.unlock(name) }
    guard let listed = try await service.stripe(id), listed.name == name,
      listed.stripe.version <= found.version,
      listed.stripe.checksum == found.checksum,
      try await !isReadable(service.location(of: listed.stripe, in: listed.file)),
      try await isReadable(found)
    else { return false }
    return try await Repairer(service).commit(FileStripe(found), replacing: listed)
  }

  private func isReadable(_ stripe: StoredStripe) async throws(FileOperationError) -> Bool {
    try await service.damage(of: stripe, .shallow).count <= stripe.parityChunks
  }
}
