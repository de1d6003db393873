public import Database

/// A compiled projection whose views other services may query and follow.
public protocol PublishedProjection: Projection {
  var queries: [ViewQuery] { get }

  /// Returns the rule that finds the changed rows of a view.
  func changeRule(of view: Relation) -> ChangeRule<Event>

  /// Returns the reason why a view is missing although its rows were not deleted; nil if the view has not
  /// failed.
  func failure(ofView name: String) -> String?
}

extension PublishedProjection {
  public var queries: [ViewQuery] { [] }

  /// Compares the whole view after every event, which suits only small views.
  public func changeRule(of view: Relation) -> ChangeRule<Event> { ChangeRule(group: []) { _, _, _ in nil } }

  public func failure(ofView name: String) -> String? { nil }
}

/// A query that readers call by its name, with a value for each parameter of the statement.
public struct ViewQuery: Sendable {
  public let name: String
  public let statement: CheckedStatement

  public init(_ name: String, _ statement: CheckedStatement) {
    self.name = name
    self.statement = statement
  }
}

/// A rule that finds the rows of a view that an event may have changed.
///
/// Events name groups of rows, such as all names of an inode. The groups are read from the view and compared
/// with what was published, so a rule may name more than has changed, and need not know the former rows.
public struct ChangeRule<Event>: Sendable {
  public typealias Groups =
    @Sendable (Event, EventPosition, TableReader) async throws(DatabaseError) -> [[SQLValue]]?

  /// The maximum number of changed groups. Beyond this number, the whole view is compared.
  public static var groupsMaximum: Int { 100_000 }

  /// The columns that the rows of a group have in common.
  public let group: [String]
  /// The columns besides the key by which readers may select changes.
  public let filters: [String]
  /// Returns the values of `group` for each group; nil for the whole view. The tables may contain later events too.
  public let groups: Groups
  /// A query for the rows of one group, if the view has no index for them.
  public var query: DialectSQL?
  /// Converts a value of a group to a parameter of the query.
  public var parameter: @Sendable (SQLValue) -> SQLValue = { $0 }

  public init(group: [String], filters: [String] = [], _ groups: @escaping Groups) {
    self.group = group
    self.filters = filters
    self.groups = groups
  }
}
