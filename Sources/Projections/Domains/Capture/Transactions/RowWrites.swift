public import Core

/// The changes of a transaction to rows, each at most once.
public struct RowWrites: Sendable {
  public enum Value: Sendable, Hashable, ExpressibleByIntegerLiteral, ExpressibleByStringLiteral {
    case number(Int64)
    case text(String)
    /// The id of a row that the same transaction inserts, by what `insert` returned.
    case id(of: Int)

    public init(integerLiteral value: Int64) { self = .number(value) }
    public init(stringLiteral value: String) { self = .text(value) }

    /// The value as a number, once the rows are inserted; 0 for a text.
    public func number(_ ids: [Int64]) -> Int64 {
      switch self {
      case .number(let number): number
      case .id(let index): ids[index]
      case .text: 0
      }
    }
  }

  /// Values by the names of their columns.
  public typealias Values = [String: Value]

  public enum Change: Sendable {
    /// - Parameter id: the column that gets the next number; empty if the table has none.
    case insert(table: String, id: String, Values)
    case update(table: String, where: Values, Values)
    case delete(table: String, where: Values)
  }

  /// A message for a topic that others read.
  public struct QueuedMessage: Sendable {
    public let topic: String
    public let key: ByteBuffer
    public let value: ByteBuffer

    public init(topic: String, key: ByteBuffer, value: ByteBuffer) {
      self.topic = topic
      self.key = key
      self.value = value
    }
  }

  public private(set) var changes: [Change] = []
  private var insertions = 0

  public init() {}

  /// Inserts a row. Columns without a value get zero or an empty text.
  ///
  /// - Parameter id: the column that gets the next number.
  /// - Returns: the index of that number among the ids of the transaction.
  @discardableResult
  public mutating func insert(_ table: String, id: String = "", _ values: Values) -> Int {
    changes.append(.insert(table: table, id: id, values))
    defer { insertions += 1 }
    return insertions
  }

  /// Updates the rows that have certain values.
  public mutating func update(_ table: String, where condition: Values, _ values: Values) {
    if !values.isEmpty { changes.append(.update(table: table, where: condition, values)) }
  }

  /// Deletes the rows that have certain values.
  public mutating func delete(_ table: String, where condition: Values) {
    changes.append(.delete(table: table, where: condition))
  }
}
