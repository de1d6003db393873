/// The description of a table or a view.
public struct Relation: Hashable, Sendable {
  public struct Column: Hashable, Sendable {
    public var name: String
    public var type: ColumnType
    public var isNullable: Bool
    /// A sentence for readers of the table; may be empty.
    public var summary: String

    public init(_ name: String, _ type: ColumnType, isNullable: Bool = false, summary: String = "") {
      self.name = name
      self.type = type
      self.isNullable = isNullable
      self.summary = summary
    }
  }

  public var name: String
  public var columns: [Column]
  /// The columns that identify a row, in key order. A view may have none.
  public var key: [String]
  /// The query of a view; nil for a table.
  public var query: DialectSQL?
  /// True for a view whose readers must not learn about the rows that it leaves out.
  public var hidesRows = false
  /// True for a declared view with expressions that can fail, as by an overflow.
  public var canFail = false
  public var summary: String

  public init(
    _ name: String, columns: [Column], key: [String], query: DialectSQL? = nil, summary: String = ""
  ) {
    self.name = name
    self.columns = columns
    self.key = key
    self.query = query
    self.summary = summary
  }

  public func column(_ name: String) -> Column? { columns.first { $0.name == name } }
}

/// One statement in the dialect of each database. It is run as it is, without translation.
public struct DialectSQL: Hashable, Sendable {
  public var sqlite: String
  public var postgres: String

  public init(sqlite: String, postgres: String) {
    self.sqlite = sqlite
    self.postgres = postgres
  }
}

/// A user's statement that has been checked, with the tables and views that it may access.
public struct CheckedStatement: Hashable, Sendable {
  public struct Write: Hashable, Sendable {
    public enum Kind: Sendable { case insert, update, delete }

    public var kind: Kind
    public var table: String
    /// The columns that `update` or `on conflict do update` assigns.
    public var updatedColumns: Set<String>
    /// Expressions to compute for each written row, only because an overflow in them has to fail the statement.
    public var overflowTests: [DialectSQL] = []

    public init(_ kind: Kind, _ table: String, updatedColumns: Set<String> = []) {
      self.kind = kind
      self.table = table
      self.updatedColumns = updatedColumns
    }
  }

  /// The rows of a table on which the result of a query can depend.
  public struct Input: Hashable, Sendable {
    public var table: String
    /// The columns that equal a parameter in all these rows, each with the index of its parameter.
    public var parameters: [String: Int]

    public init(_ table: String, parameters: [String: Int] = [:]) {
      self.table = table
      self.parameters = parameters
    }
  }

  public var sql: DialectSQL
  /// The parameters `?1` or `$1` and so on, in order. The statement uses each of them.
  public var parameters: [Relation.Column]
  /// The columns of a query's result.
  public var columns: [Relation.Column]
  /// The tables and views that the statement names.
  public var reads: Set<String>
  /// For a query, an entry for each use of a table, also through a view that the same checker has defined.
  public var inputs: [Input] = []
  /// The write that the statement performs; nil for a query.
  public var write: Write?
  /// True for a query that rejects its event unless it returns a row whose first value is true.
  public var isRequirement = false
  /// Additional functions that the statement may call. Only Varve's own statements have any, since users may
  /// not call these functions.
  public var trustedFunctions: Set<String> = []

  public init(
    _ sql: DialectSQL, parameters: [Relation.Column] = [], columns: [Relation.Column] = [],
    reads: Set<String> = [], write: Write? = nil
  ) {
    self.sql = sql
    self.parameters = parameters
    self.columns = columns
    self.reads = reads
    self.write = write
  }
}

/// A row that was inserted, updated or deleted.
public struct RowChange: Hashable, Sendable {
  public var table: String
  /// All columns of the new row, or of the deleted row.
  public var row: [SQLValue]
  public var isDeletion: Bool

  public init(table: String, row: [SQLValue], isDeletion: Bool = false) {
    self.table = table
    self.row = row
    self.isDeletion = isDeletion
  }
}

/// A mistake in SQL or in a directive that a user wrote.
public struct SourceError: Error, Hashable, Sendable {
  /// The place of the mistake, in UTF-8 bytes from the start of the text that was parsed.
  public var offset: Int
  public var message: String
  /// A suggestion of what to write instead.
  public var hint: String?

  public init(at offset: Int, _ message: String, hint: String? = nil) {
    self.offset = offset
    self.message = message
    self.hint = hint
  }
}
