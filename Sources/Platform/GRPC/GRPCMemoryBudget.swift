import Runtime

/// The memory that calls hold for as long as their clients like: requests that have partly arrived, or responses that are not read.
///
/// Calls are refused instead of waiting, because those that hold the memory may belong to a client that waits for them.
public final class GRPCMemoryBudget: Sendable {
  /// Calls that hold at most this much are neither counted nor refused.
  public static let uncountedBytes = 64 << 10

  private let bytesMaximum: Int
  private let bytes = LockedValue(0)

  public init(bytesMaximum: Int) { self.bytesMaximum = bytesMaximum }

  /// The memory of one call. It is returned with the last reference, however the call ends. One task at a time may use it.
  public final class Reservation {
    private let budget: GRPCMemoryBudget
    private var bytes = 0

    public init(_ budget: GRPCMemoryBudget) { self.budget = budget }

    deinit { resize(to: 0) }

    /// False while other calls have used up the budget. A single call may exceed it, so that any valid message can pass.
    public var hasRoom: Bool { budget.bytes.withLock { $0 } - bytes < budget.bytesMaximum }

    public func resize(to size: Int) {
      let change = (size > GRPCMemoryBudget.uncountedBytes ? size : 0) - bytes
      if change == 0 { return }
      budget.bytes.withLock { $0 += change }
      bytes += change
    }
  }
}
