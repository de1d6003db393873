/// The tables of a source that a read model has for certain queries, with the indexes that these need.
public struct IndexedTables: Sendable {
  public struct Index: Sendable, ExpressibleByArrayLiteral {
    let columns: [Column]

    public init(arrayLiteral columns: Column...) { self.columns = columns }
  }

  public struct Column: Equatable, Sendable, ExpressibleByStringLiteral {
    let name: String
    /// True for an index on `lower(name)`.
    let ignoresCase: Bool

    public init(stringLiteral name: String) { self.init(name: name, ignoresCase: false) }

    private init(name: String, ignoresCase: Bool) {
      self.name = name
      self.ignoresCase = ignoresCase
    }

    public static func ignoringCase(_ name: String) -> Column { Column(name: name, ignoresCase: true) }
  }

  /// The indexes of each table, besides its primary key.
  let indexes: [String: [Index]]

  public init(_ indexes: [String: [Index]]) { self.indexes = indexes }
}
