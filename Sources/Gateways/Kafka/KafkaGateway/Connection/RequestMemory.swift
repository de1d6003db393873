import Runtime

/// The memory for the large requests of all connections. A connection waits for it before it reads a request.
///
/// A request counts with its announced size, because requests that had each received a part could otherwise wait for each other. One
/// user gets at most half, so that announcing requests without sending them delays only that user.
final class RequestMemory: Sendable {
  private let bytesMaximum: Int
  private let total: AsyncSemaphore
  private let shares = LockedValue<[String: AsyncSemaphore]>([:])

  init(bytesMaximum: Int) {
    self.bytesMaximum = bytesMaximum
    total = AsyncSemaphore(permits: bytesMaximum)
  }

  /// The permits of a request. They are returned with the last reference, however the connection ends.
  final class Permits: Sendable {
    private let semaphore: AsyncSemaphore
    private let count: Int
    /// The same number from the user's share.
    private let share: Permits?

    fileprivate init(_ count: Int, of semaphore: AsyncSemaphore, share: Permits? = nil)
      async throws(CancellationError)
    {
      try await semaphore.acquire(count)
      self.semaphore = semaphore
      self.count = count
      self.share = share
    }

    deinit { semaphore.release(count) }
  }

  /// Waits until there is memory for a request; nil if it is too small to count.
  func reserve(bytes: Int, for user: String?) async throws(CancellationError) -> Permits? {
    if bytes <= MemoryBudget.smallMessageBytes { return nil }
    guard let user else { return try await Permits(min(bytes, bytesMaximum), of: total) }
    let half = bytesMaximum / 2
    let share = shares.withLock { (shares: inout [String: AsyncSemaphore]) -> AsyncSemaphore in
      let share = shares[user] ?? AsyncSemaphore(permits: half)
      shares[user] = share
      return share
    }
    let own = try await Permits(min(bytes, half), of: share)
    return try await Permits(min(bytes, half), of: total, share: own)
  }
}

/// The memory of the response that a connection is preparing or sending.
///
/// A connection cannot wait for it, because the size of a response is only known once it exists: fetches become smaller as responses
/// pile up, and other large responses are dropped when nothing is left.
extension MemoryBudget.Reservation {
  /// Reserves the memory of a finished response; false if others have used up the budget.
  func admitResponse(bytes size: Int) -> Bool {
    // A fetch has reserved its memory while it read.
    if size > MemoryBudget.smallMessageBytes && bytes == 0 && !hasCapacity { return false }
    resize(to: size)
    return true
  }

  /// The size up to which a fetch may grow. It is a fraction of the free memory, so that a few clients that do not read their
  /// responses cannot take all of it. A quarter of the budget is left to the other calls.
  var fetchBytesMaximum: Int { max(0, availableBytes - budget.bytesMaximum / 4) / 8 }
}
