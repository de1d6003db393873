import CommandLine
import Core
import Runtime

/// Memory that an unfinished request holds, as part of its caller's share. That of the owner is not counted.
public struct RequestMemory: Sendable {
  private let reservation: MemoryBudget.Reservation?

  init(_ budget: MemoryBudget, for caller: Caller) {
    reservation = caller.rights == nil ? nil : MemoryBudget.Reservation(budget, user: caller.name)
  }

  /// Sets the size, and throws if it grows beyond the share.
  public func resize(to bytes: Int) throws {
    guard let reservation, !reservation.tryResize(to: bytes) else { return }
    throw CommandFailure(
      .temporary, "the unfinished requests of \(reservation.user ?? "") have used up their share of memory",
      hint: "send fewer or smaller requests at a time", reason: "too_many_requests")
  }

  public func release() { reservation?.resize(to: 0) }
}

/// The places for reads of records. A read holds a whole decoded batch for as long as its client is slow, and the size of that is not
/// known beforehand, so reads are limited by their number. Those of the owner are not counted.
final class ReadPlaces: Sendable {
  private let holders = LockedValue<[Caller]>([])

  /// Returns false if the caller has used up its share.
  func take(for caller: Caller) -> Bool {
    if caller.rights == nil { return true }
    return holders.withLock { holders in
      guard caller.hasShare(of: AdminAPI.readsMaximum, heldBy: holders) else { return false }
      holders.append(caller)
      return true
    }
  }

  func release(for caller: Caller) {
    if caller.rights == nil { return }
    holders.withLock { holders in
      if let index = holders.firstIndex(where: { $0.name == caller.name }) { holders.remove(at: index) }
    }
  }
}

/// Allows each client a number of failures a minute.
struct FailureLimit<Client: Hashable> {
  private let maximum: Int
  private var failures = BoundedCache<Client, (since: MonotonicInstant, count: Int)>(capacity: 20_000)

  init(perMinute maximum: Int) { self.maximum = maximum }

  mutating func isBlocked(_ client: Client, at now: MonotonicInstant) -> Bool {
    (recent(client, at: now)?.count ?? 0) >= maximum
  }

  mutating func recordFailure(_ client: Client, at now: MonotonicInstant) {
    let recent = recent(client, at: now) ?? (now, 0)
    failures[client] = (recent.since, recent.count + 1)
  }

  private mutating func recent(_ client: Client, at now: MonotonicInstant) -> (
    since: MonotonicInstant, count: Int
  )? {
    failures[client].flatMap { now.since($0.since) < .seconds(60) ? $0 : nil }
  }
}
