/// A right on a projection.
public enum ProjectionRight: String, CaseIterable, Codable, Sendable {
  /// Call the declared queries.
  case queries
  /// Read rows and their changes.
  case tables
  /// Run arbitrary SQL queries.
  case sql
  /// Append events through the projection, without reading the events of other clients.
  case append

  public func includes(_ other: Self) -> Bool {
    self == other || other == .queries || self == .sql && other == .tables
  }

  /// The permission that implies this right if a client has it on all topics of a projection.
  var permission: LogAccess.Permission {
    switch self {
    case .queries, .tables: .read
    case .append: .append
    case .sql: .manage
    }
  }
}

/// The rights on projections that a principal was given by name.
public struct ProjectionGrants: Equatable, Sendable {
  public static let countMaximum = 256

  /// The granted rights, keyed by `*`, a projection, or `PROJECTION.MEMBER`. The member is a query if the
  /// right is `queries`, and otherwise a table.
  public var rights: [String: ProjectionRight]

  public init(_ rights: [String: ProjectionRight] = [:]) { self.rights = rights }

  public var isEmpty: Bool { rights.isEmpty }

  /// - Parameter member: a table or a query; nil for all tables and queries.
  public func allow(_ needed: ProjectionRight, on projection: String, member: String? = nil) -> Bool {
    if isEmpty { return false }
    // A right to append opens all queries, unless the grants name single queries.
    let opensAll =
      needed != .queries || !rights.contains { $0.value == .queries && $0.key.hasPrefix("\(projection).") }
    for case let right? in [rights[projection], rights["*"]] where right.includes(needed) {
      if opensAll || right != .append { return true }
    }
    guard let member, let right = rights["\(projection).\(member)"] else { return false }
    // A query may have the name of a table and still read other tables, so a right on the table must not
    // grant the query.
    return needed == .queries ? right == .queries : right.includes(needed)
  }

  /// True if a grant names the projection, or one of its tables or queries.
  func names(_ projection: String) -> Bool {
    rights.keys.contains { Self.parts(of: $0).projection == projection }
  }

  /// Splits a key of `rights`.
  public static func parts(of key: String) -> (projection: String, member: String?) {
    guard let dot = key.firstIndex(of: ".") else { return (key, nil) }
    return (String(key[..<dot]), String(key[dot...].dropFirst()))
  }

  /// The reason why these rights cannot be granted; nil if they are valid.
  public var invalidity: String? {
    if rights.count > Self.countMaximum {
      return "at most \(Self.countMaximum) projections and tables can be named"
    }
    if rights.contains(where: { $0.value == .append && Self.parts(of: $0.key).member != nil }) {
      return "the right append applies to a whole projection"
    }
    let isValid = rights.keys.allSatisfy { key in
      let (projection, member) = Self.parts(of: key)
      return key == "*"
        || !projection.isEmpty && member != "" && key.utf8.count <= 250
          && key.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7f && $0 != UInt8(ascii: "*") }
    }
    return isValid
      ? nil : "a right on projections must name *, a projection, or a table as in orders.payments"
  }
}

extension TopicName {
  /// The name prefix of a table's change topic, `changes.PROJECTION.TABLE`.
  public static let changesPrefix = "changes."
}

extension TopicSettings {
  private static let changeSourcesKey = "varve.change.sources"

  /// The topics from which the rows in a change topic have ever been computed; nil for any other topic.
  ///
  /// The sources are stored with the change topic because its records outlast the projection's declaration,
  /// and because a node that has no tables must authorize the topic's readers too.
  public var changeSources: [String]? {
    get { kafkaConfigs[Self.changeSourcesKey]?.split(separator: ",").map(String.init) }
    set { kafkaConfigs[Self.changeSourcesKey] = newValue?.joined(separator: ",") }
  }
}

extension EventLog {
  /// Returns the source topics of a change topic; nil if the log has no change topic of this name.
  public func changeSources(of topic: String) -> [String]? {
    guard topic.hasPrefix(TopicName.changesPrefix) else { return nil }
    return try? self.topic(TopicName(topic)).settings.changeSources
  }
}
