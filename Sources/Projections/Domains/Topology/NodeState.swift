public import Database

/// The combined state of a node: the operators' decision takes precedence over reachability.
public enum NodeState: String, CaseIterable, Sendable {
  case active, suspect, offline, draining, removed

  public init(_ standing: NodeAdministrativeState, _ liveness: Liveness) {
    switch (standing, liveness) {
    case (.removed, _): self = .removed
    case (.draining, _): self = .draining
    case (.active, .online): self = .active
    case (.active, .suspect): self = .suspect
    case (.active, .offline): self = .offline
    }
  }
}

/// The state of a node as set by operators. The raw values are stored in the tables.
public enum NodeAdministrativeState: Int, CaseIterable, Sendable {
  /// A member that accepts data.
  case active = 0
  /// A member whose data is being moved to other nodes.
  case draining = 1
  /// No longer a member.
  case removed = 2
}

extension NodeAdministrativeState: SQLConvertible {}

extension NodeAdministrativeState: CustomStringConvertible {
  public var description: String {
    switch self {
    case .active: "active"
    case .draining: "draining"
    case .removed: "removed"
    }
  }
}

/// The reachability of a node. The raw values are stored in the tables.
public enum Liveness: Int, CaseIterable, Sendable {
  case online = 0
  case suspect = 1
  case offline = 2

  init(stored liveness: Varve_Cluster_V1_Liveness) throws(DatabaseError) {
    switch liveness {
    case .online: self = .online
    case .suspect: self = .suspect
    case .offline: self = .offline
    case .UNRECOGNIZED(let number): throw .inconsistent(reason: "unknown liveness \(number)")
    }
  }

  var message: Varve_Cluster_V1_Liveness {
    switch self {
    case .online: .online
    case .suspect: .suspect
    case .offline: .offline
    }
  }
}

extension Liveness: SQLConvertible {}

extension Liveness: CustomStringConvertible {
  public var description: String {
    switch self {
    case .online: "online"
    case .suspect: "suspect"
    case .offline: "offline"
    }
  }
}

/// The state of a disk. The raw values are stored in the tables.
public enum DiskState: Int, CaseIterable, Sendable {
  case online = 0
  /// A call failed.
  case suspect = 1
  /// Several calls failed in a row.
  case offline = 2
  /// Removed from use.
  case retired = 3

  init(stored state: Varve_Cluster_V1_DiskState) throws(DatabaseError) {
    switch state {
    case .online: self = .online
    case .suspect: self = .suspect
    case .offline: self = .offline
    case .UNRECOGNIZED(let number): throw .inconsistent(reason: "unknown disk state \(number)")
    }
  }

  /// The state in event messages.
  var message: Varve_Cluster_V1_DiskState {
    switch self {
    case .online: .online
    case .suspect: .suspect
    case .offline: .offline
    case .retired: preconditionFailure("retiring a disk has its own event")
    }
  }
}

extension DiskState: SQLConvertible {}

extension DiskState: CustomStringConvertible {
  public var description: String {
    switch self {
    case .online: "online"
    case .suspect: "suspect"
    case .offline: "offline"
    case .retired: "retired"
    }
  }
}

/// Enumerations are stored as their raw values.
extension SQLConvertible where Self: RawRepresentable<Int> {
  public var sqlValue: SQLValue { rawValue.sqlValue }

  public init?(sqlValue: SQLValue) {
    guard let number = Int(sqlValue: sqlValue) else { return nil }
    self.init(rawValue: number)
  }
}
