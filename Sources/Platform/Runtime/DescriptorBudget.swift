import Glibc

/// The division of a process's limit of open files between its users, so that clients cannot take the
/// descriptors that storage and health checks need.
public struct DescriptorBudget: Hashable, Sendable {
  public let limit: Int
  /// Files that the event log keeps open.
  public let log: Int
  /// Connections of the admin port.
  public let admin: Int
  /// Connections of all other ports together.
  public let clients: Int
  /// The reserve for everything that is not counted: event loops, listening sockets, tables, chunks, volumes
  /// and connections to other servers.
  public var other: Int { max(0, limit - log - admin - clients) }

  /// A server with a lower limit warns about it.
  public static let recommendedLimit = 4096
  /// Linux's usual maximum. Some containers allow a billion, and child processes would close each of them.
  public static let limitMaximum = 1 << 20

  /// More open files would not make the log faster.
  private static let logMaximum = 4096
  /// A loop has two descriptors of its own, and a listening socket for each port.
  private static let descriptorsPerLoop = 8
  /// A server accepts some connections however low the limit is.
  private static let connectionsMinimum = 8

  public init(limit: Int, loops: Int) {
    self.limit = limit
    log = min(limit / 4, Self.logMaximum)
    admin = max(limit / 32, Self.connectionsMinimum)
    let reserve = limit / 4 + loops * Self.descriptorsPerLoop
    clients = max(limit - log - admin - reserve, Self.connectionsMinimum)
  }

  // MARK: The limit of the process

  private static let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)

  /// The soft limit of this process.
  public static var processLimit: Int { min(Int(clamping: processLimits.rlim_cur), limitMaximum) }

  /// Raises the soft limit to the hard one. The usual soft limit of 1,024 only protects programs that call
  /// select(2).
  public static func raiseProcessLimit() {
    var limits = processLimits
    limits.rlim_cur = max(limits.rlim_cur, min(limits.rlim_max, rlim_t(limitMaximum)))
    // If a sandbox refuses this, the old limit stays. Servers log the one that is in effect.
    _ = setrlimit(resource, &limits)
  }

  private static var processLimits: rlimit {
    var limits = rlimit()
    let result = getrlimit(resource, &limits)
    precondition(result == 0, "getrlimit fails only for invalid arguments")
    return limits
  }
}
