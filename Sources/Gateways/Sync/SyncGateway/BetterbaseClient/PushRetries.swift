import Core
import Runtime
import Sync
import SyncProtocol

/// The delays after which clients are made to repeat refused pushes.
///
/// A client repeats a refused push only when its user writes again or when it has a new connection. So the server closes
/// the connection. Each refusal of a record doubles the delay, because some pushes can never succeed.
struct PushRetries {
  /// The first delay is enough for a client whose user goes on writing.
  static let backoff = Backoff(.seconds(3), upTo: .seconds(600))
  /// For keys of an old generation, which the user's next push would have as well.
  static let staleKeyDelay = Duration.seconds(1)
  static let recordsMaximum = 10_000

  /// Forgetting a count only changes delays.
  private var refusals = BoundedCache<UUID, Int>(capacity: recordsMaximum)

  /// The delay after a refusal; nil if the same push cannot succeed later.
  mutating func delay(after error: ErrorCode, of record: UUID) -> Duration? {
    guard error.isStaleKey || [.conflict, .rateLimited, .internal].contains(error) else { return nil }
    let count = (refusals[record] ?? 0) + 1
    refusals[record] = count
    return count == 1 && error.isStaleKey ? Self.staleKeyDelay : Self.backoff.delay(after: count)
  }

  mutating func accepted(_ record: UUID) { refusals[record] = nil }
}

extension ClientWorkarounds {
  private static let retriesMaximum = 16

  /// Has the client repeat a push if it was refused.
  func repeatIfRefused(_ call: PushCall, _ result: PushResult) {
    // A repeated push has the same records, so one of them is enough to recognize it.
    guard let record = call.changes.first.flatMap({ UUID($0.id) }) else { return }
    if let error = result.error { return repeatPush(of: record, after: error) }
    state.refusedRecords.remove(record)
    // The refusal was usually on the connection before this one.
    shared.retries.withLock { $0.accepted(record) }
  }

  private func repeatPush(of record: UUID, after error: ErrorCode) {
    guard shared.uses(.refusedPushes) else { return }
    // Other clients resolve conflicts themselves. Betterbase's current client tries only once more.
    guard state.isBetterbaseClient || error.isStaleKey,
      state.refusedRecords.count < Self.retriesMaximum, !state.refusedRecords.contains(record),
      let delay = shared.retries.withLock({ $0.delay(after: error, of: record) })
    else { return }
    state.refusedRecords.insert(record)
    loop.spawn { [self] in
      do throws(CancellationError) {
        try await loop.sleep(for: delay)
        while connection.machine.isWorking { try await loop.sleep(for: .milliseconds(100)) }
      } catch {
        return  // the server stops
      }
      if state.refusedRecords.contains(record) { connection.perform(connection.machine.end(.pushRefused)) }
    }
  }
}
