import Backup
import Chunks
import Core
import EventLog
import FileService
import Namespace
import Runtime

/// Finds the content of stripes in a backup. An entry counts only if it has the stripe's version, or a version that the log shows to have
/// the same bytes.
final class StripeRestore: Sendable {
  private let repository: BackupRepository
  private let partition: Partition
  let entries: [String: [BackupEntry]]
  private let reading = AsyncMutex()
  private let lineage = LockedValue<StripeLineage?>(nil)
  private let damaged = LockedValue(false)

  init(from source: RestoreSource, for log: EventLog) throws {
    repository = source.repository
    partition = try log.partition(PartitionID(try NamespaceDomain().topic, 0))
    entries = source.entries(of: .stripe)
  }

  /// True if the backup had some content, but could not give it back.
  var hasMetDamage: Bool { damaged.withLock { $0 } }

  func has(_ stripe: StoredStripe) async throws -> Bool {
    if !copies(of: FileStripe(stripe), in: stripe.fileID).isEmpty { return true }
    return try await content(of: stripe) != nil
  }

  /// Returns nil if the backup lacks the stripe, or has it damaged.
  func content(of stripe: StoredStripe) async throws -> ByteBuffer? {
    let wanted = FileStripe(stripe)
    if !copies(of: wanted, in: stripe.fileID).isEmpty { return try await stored(stripe.fileID, wanted) }
    return try await readLineage().content(of: wanted, in: stripe.fileID, stored: stored)
  }

  private func copies(of stripe: FileStripe, in file: UUID) -> [BackupEntry] {
    entries[stripe.backupKey(in: file).name]?.filter { $0.version == stripe.backupVersion } ?? []
  }

  private func stored(_ file: UUID, _ stripe: FileStripe) async throws -> ByteBuffer? {
    for entry in copies(of: stripe, in: file) {
      do { return try await repository.content(of: entry) } catch let damage as BackupDamage {
        repository.observer.warn(damage.description)
        damaged.withLock { $0 = true }
      }
    }
    return nil
  }

  /// Most restores find every version, and never read the events.
  private func readLineage() async throws -> StripeLineage {
    await reading.lock()
    defer { reading.unlock() }
    if let known = lineage.withLock({ $0 }) { return known }
    let read = try await StripeLineage(reading: partition)
    lineage.withLock { $0 = read }
    return read
  }
}
