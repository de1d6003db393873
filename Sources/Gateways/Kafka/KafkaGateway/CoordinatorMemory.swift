import EventLog
import Observability
import Runtime

/// The memory for consumer groups, their offsets and transactional IDs, which outlast the connections of their clients.
///
/// A coordinator reserves the growth before it accepts a request, and counts the result afterwards. Stored state is always loaded,
/// whatever the limit, and requests that need no more memory always pass.
final class CoordinatorMemory: Sendable {
  /// The size that a group or a transactional ID counts at least. It also limits their number, which timers and lists depend on.
  static let entryBytes = 2048

  private let budget: MemoryBudget
  private let logger: Logger
  private let throttle = LogThrottle(every: .seconds(10))

  init(bytesMaximum: Int, logger: Logger) {
    budget = MemoryBudget(bytesMaximum: bytesMaximum, uncountedBytes: 0)
    self.logger = logger
  }

  /// Counts memory that is in use.
  func count(_ bytes: Int, for user: String?) -> MemoryBudget.Reservation {
    let reservation = MemoryBudget.Reservation(budget, user: user)
    reservation.resize(to: bytes)
    return reservation
  }

  /// Reserves memory for the growth of a resource; nil if the budget or the user's share is used up.
  func reserve(_ bytes: Int, for user: String?, of resource: LogResource) -> MemoryBudget.Reservation? {
    let reservation = MemoryBudget.Reservation(budget, user: user)
    if reservation.tryResize(to: bytes) { return reservation }
    logRefusal(
      of: resource, user: user,
      "the memory for groups and transactions, or the user's share of it, is used up; delete unused groups or raise kafka.request_memory_maximum"
    )
    return nil
  }

  /// Most responses about groups and transactions have no field for the reason.
  func logRefusal(of resource: LogResource, user: String?, _ cause: String) {
    logger.limited(by: throttle)?.warning(
      "Kafka request exceeds the memory of the coordinators",
      ["resource": .string(resource.description), "user": .string(user ?? ""), "cause": .string(cause)])
  }
}
