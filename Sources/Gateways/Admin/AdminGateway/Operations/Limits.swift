public import CommandLine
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

/// A limit on the requests that do one kind of work at the same time.
public struct ConcurrencyLimit: Sendable {
  let name: String
  /// The number of places, which callers share and the owner does not need; nil for a single place that the owner needs too.
  let sharedPlaces: Int?
  let refusal: @Sendable (Caller) -> CommandFailure

  /// Admits one request at a time.
  public static func exclusive(_ name: String, refusal: CommandFailure) -> ConcurrencyLimit {
    ConcurrencyLimit(name: name, sharedPlaces: nil) { _ in refusal }
  }

  /// A slice of a search keeps a thread of the pool busy. It is short, so it need not wait behind the reads of slow clients.
  public static let searches = ConcurrencyLimit(name: "searches", sharedPlaces: 4, refusal: reads.refusal)

  /// A read holds a whole decompressed batch for as long as its client is slow, and the size of that is not known beforehand, so
  /// reads are limited by their number.
  static let reads = ConcurrencyLimit(name: "reads", sharedPlaces: AdminAPI.readsMaximum) { caller in
    CommandFailure(
      .temporary, "\(caller.name) may start no more reads of records until one has ended",
      hint: "read fewer topics at a time", reason: "too_many_requests")
  }

  fileprivate func counts(_ caller: Caller) -> Bool { sharedPlaces == nil || caller.rights != nil }
}

/// The callers that hold the places of each `ConcurrencyLimit`.
final class PlaceTable: Sendable {
  private let holders = LockedValue<[String: [Caller]]>([:])

  /// Returns false if there is no place for the caller.
  func take(_ limit: ConcurrencyLimit, for caller: Caller) -> Bool {
    guard limit.counts(caller) else { return true }
    return holders.withLock { holders in
      guard caller.hasShare(of: limit.sharedPlaces ?? 1, heldBy: holders[limit.name] ?? []) else {
        return false
      }
      holders[limit.name, default: []].append(caller)
      return true
    }
  }

  func release(_ limit: ConcurrencyLimit, for caller: Caller) {
    guard limit.counts(caller) else { return }
    holders.withLock { holders in
      guard let index = holders[limit.name]?.firstIndex(where: { $0.name == caller.name }) else { return }
      holders[limit.name]?.remove(at: index)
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
