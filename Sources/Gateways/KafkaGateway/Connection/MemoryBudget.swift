import Core
import Runtime

/// The memory for the large requests and responses of all connections.
///
/// Connections wait for memory before they read a request. They cannot wait like that for the memory of a response, because its
/// size is only known once it exists: fetches become smaller as responses pile up, and other large responses are dropped when
/// nothing is left. Each direction has the whole limit, so that slow consumers never stop producers.
final class MemoryBudget: Sendable {
  /// Requests and responses up to this size are not counted, so that heartbeats never wait.
  static let uncountedBytes = 64 << 10

  private let bytesMaximum: Int
  private let requests: AsyncSemaphore
  private let responseBytes = LockedValue(0)

  init(bytesMaximum: Int) {
    self.bytesMaximum = bytesMaximum
    requests = AsyncSemaphore(permits: bytesMaximum)
  }

  /// The memory of a request. It is returned with the last reference, however the connection ends.
  final class RequestReservation: Sendable {
    private let permits: AsyncSemaphore
    private let count: Int

    fileprivate init(_ permits: AsyncSemaphore, count: Int) {
      self.permits = permits
      self.count = count
    }

    deinit { permits.release(count) }
  }

  /// Waits until there is memory for a request; nil if it is too small to count.
  func reserveRequest(bytes: Int) async throws(CancellationError) -> RequestReservation? {
    if bytes <= Self.uncountedBytes { return nil }
    let count = min(bytes, bytesMaximum)
    try await requests.acquire(count)
    return RequestReservation(requests, count: count)
  }

  /// The memory of the response that a connection is preparing or sending. Confined to the connection's event loop.
  final class ResponseReservation {
    private let budget: MemoryBudget
    private var bytes = 0

    init(_ budget: MemoryBudget) { self.budget = budget }

    deinit { resize(to: 0) }

    func resize(to size: Int) {
      let change = (size > MemoryBudget.uncountedBytes ? size : 0) - bytes
      if change == 0 { return }
      budget.responseBytes.withLock { $0 += change }
      bytes += change
    }

    /// Reserves the memory of a finished response; false if others have used up the budget.
    func admit(bytes size: Int) -> Bool {
      // A fetch has reserved its memory while it read.
      if size > MemoryBudget.uncountedBytes && bytes == 0 && bytesOfOthers >= budget.bytesMaximum {
        return false
      }
      resize(to: size)
      return true
    }

    /// The size up to which a fetch may grow. It is a fraction of the free memory, so that a few clients that do not read their
    /// responses cannot take all of it. A quarter of the budget is left to the other calls.
    var fetchBytesMaximum: Int { max(0, budget.bytesMaximum / 4 * 3 - bytesOfOthers) / 8 }

    private var bytesOfOthers: Int { budget.responseBytes.withLock { $0 } - bytes }
  }
}
