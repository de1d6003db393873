import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Projections
import Protobuf
import Runtime

/// Small content on its way from the journal to the disks. The journal keeps the content of a stripe until all its chunks are durable, or
/// until no file has the stripe any more.
struct JournaledContent {
  private let service: FileService
  private var chunks: ChunkStore { service.chunks }

  init(_ service: FileService) { self.service = service }

  /// Takes over the content that an earlier run or leader has left. Call it before the first checkpoint and
  /// the first read.
  func load() async throws(FileOperationError) {
    try await service.checkpointer.syncLog()
    do {
      try await service.checkpointer.journal.read { _, entry in
        for attachment in entry.attachments {
          let journaled = try JournaledStripe(serializedBytes: attachment)
          guard let file = UUID(journaled.fileID) else { continue }
          let index = journaled.stripe
          let version = journaled.version
          let holder = try await service.read { queries throws(DatabaseError) in
            try await queries.stripe(of: file, index: index, version: version)
          }
          guard let listed = holder else { continue }
          chunks.resume(journaled, as: service.location(of: listed.stripe, in: listed.file))
        }
      }
    } catch {
      throw FileOperationError(.inputOutput, "reading the journal failed: \(error)")
    }
  }

  /// Stores all deferred stripes. A stripe whose disk has failed since its commit is encoded again for the other disks.
  func store() async {
    if await chunks.storeDeferred() { return }
    do {
      _ = try await service.map(chunks.failedStripes) { stripe throws(FileOperationError) in
        try await replace(stripe)
      }
    } catch {
      // The health check reports these stripes, and the next checkpoint tries again.
      service.logger.warning("storing small files failed", ["cause": .error(error)])
    }
  }

  private func replace(_ stripe: StoredStripe) async throws(FileOperationError) {
    guard let listed = try await holderOrSupersede(stripe) else { return }
    let isReplaced = try await Repairer(service).replace(listed) { version throws(FileOperationError) in
      do throws(ChunkError) {
        return try await chunks.recode(stripe, version: version, stripeBytes: listed.file.stripeBytes)
      } catch {
        throw FileOperationError(error)
      }
    }
    if isReplaced { _ = try await holderOrSupersede(stripe) }
  }

  /// Returns a file that refers to the stripe. If there is none, the log copies stop waiting for the stripe,
  /// even while a backup holds back all garbage.
  private func holderOrSupersede(_ stripe: StoredStripe) async throws(FileOperationError) -> ListedStripe? {
    let isOpen = service.openFiles.contains(id: stripe.fileID)
    let isGarbage = service.garbage.find(stripe) != nil
    // After this sync, the tables reflect any command whose outcome was unknown.
    try await service.checkpointer.syncLog()
    if let listed = try await service.holder(of: stripe) { return listed }
    // An open file may be about to commit the stripe.
    if isOpen && !isGarbage { return nil }
    if !isGarbage { service.garbage.add([stripe]) }
    chunks.supersede(stripe)
    return nil
  }

  /// Makes all commits durable with a checkpoint. Throws if the disks refuse the content of any file, because
  /// the log copies then receive no events at all.
  func syncByCheckpoint() async throws(FileOperationError) {
    await store()
    await service.space.reclaimForJournal()
    guard try await service.checkpointer.sync() else { throw SpaceKeeper.tooFewDisks }
  }
}
