/// A limit of the memory that clients can make a server hold, such as for responses that they do not read.
///
/// A user gets more only while it holds less than is free. One user therefore stops at half of the budget, and the next at half of the
/// rest. Memory without a user, on a server that does not distinguish any, may fill the whole budget.
public final class MemoryBudget: Sendable {
  /// Messages up to this size are neither counted nor refused, so that heartbeats and health checks always pass.
  public static let smallMessageBytes = 64 << 10

  private struct Usage {
    var total = 0
    var users: [String: Int] = [:]

    /// The bytes of a user count twice against that user, which leaves as many to the others.
    func load(for user: String?) -> Int { total + (user.flatMap { users[$0] } ?? 0) }

    mutating func add(_ bytes: Int, for user: String?) {
      total += bytes
      guard let user else { return }
      let held = users[user, default: 0] + bytes
      users[user] = held == 0 ? nil : held
    }
  }

  public let bytesMaximum: Int
  private let uncountedBytes: Int
  private let usage = LockedValue(Usage())

  /// - Parameter uncountedBytes: reservations up to this size are not counted.
  public init(bytesMaximum: Int, uncountedBytes: Int = MemoryBudget.smallMessageBytes) {
    self.bytesMaximum = bytesMaximum
    self.uncountedBytes = uncountedBytes
  }

  /// The memory of one holder. It is returned with the last reference, however the holder ends.
  ///
  /// `@unchecked Sendable`: one task at a time may use it.
  public final class Reservation: @unchecked Sendable {
    public let budget: MemoryBudget
    public let user: String?
    /// The counted size.
    public private(set) var bytes = 0

    public init(_ budget: MemoryBudget, user: String?) {
      self.budget = budget
      self.user = user
    }

    deinit { resize(to: 0) }

    /// The part of the budget that other reservations leave to this one.
    public var availableBytes: Int {
      budget.bytesMaximum - budget.usage.withLock { $0.load(for: user) } + bytes * weight
    }

    /// False while others have used up the budget. The last reservation may exceed it, so that any valid message can pass.
    public var hasCapacity: Bool { availableBytes > 0 }

    /// Sets the size of memory that is in use already.
    public func resize(to size: Int) {
      let change = change(to: size)
      if change == 0 { return }
      budget.usage.withLock { $0.add(change, for: user) }
      bytes += change
    }

    /// Sets the size, unless it grows beyond the budget or the user's share.
    public func tryResize(to size: Int) -> Bool {
      let change = change(to: size)
      let fits = budget.usage.withLock { (usage: inout Usage) -> Bool in
        if change > 0 && usage.load(for: user) + change * weight > budget.bytesMaximum { return false }
        usage.add(change, for: user)
        return true
      }
      if fits { bytes += change }
      return fits
    }

    private var weight: Int { user == nil ? 1 : 2 }

    private func change(to size: Int) -> Int { (size > budget.uncountedBytes ? size : 0) - bytes }
  }
}
