import CPostgres
import Core

/// A user's SQL as the key of a cache. It is hashed once, and compared by its bytes, since it may contain any string.
struct StatementText: Hashable {
  let sql: String
  private let hash: Int

  init(_ sql: String) {
    self.sql = sql
    hash = sql.hashValue
  }

  static func == (left: Self, right: Self) -> Bool { left.sql.hasSameBytes(as: right.sql) }
  func hash(into hasher: inout Hasher) { hasher.combine(hash) }
}

/// The SQL of a statement: a string literal or a string built at run time.
enum PostgresText: Sendable {
  case literal(StaticString)
  /// A literal in the common dialect, translated when it is prepared.
  case common(StaticString)
  case dynamic(String)
  case checked(StatementText)

  var isChecked: Bool { if case .checked = self { true } else { false } }

  /// The original SQL.
  var text: String {
    switch self {
    case .literal(let literal), .common(let literal): literal.description
    case .dynamic(let text): text
    case .checked(let text): text.sql
    }
  }

  /// The SQL in PostgreSQL's dialect.
  var translated: String {
    get throws(DatabaseError) {
      if text.utf8.contains(0) { throw .zeroInText(sql: "a statement") }
      guard case .common = self else { return text }
      do {
        return try SQLDialect.postgres(text)
      } catch {
        throw .statement(sql: PostgresErrorMapper.excerpt(text), reason: "\(error)")
      }
    }
  }
}

/// A cache of the statements prepared on one connection, with least-recently-used eviction. Literals are
/// identified by their address, other statements by their text.
struct PostgresStatementCache {
  struct Key: Hashable {
    private enum Text: Hashable {
      case literal(UInt)
      case dynamic(String)
      case checked(StatementText)
    }

    private let text: Text
    /// The same text may name other tables in another schema.
    private let schema: String?

    init(_ text: PostgresText, in schema: String? = nil) {
      self.schema = schema
      switch text {
      // A literal of a single character may have no address.
      case .literal(let literal) where literal.hasPointerRepresentation,
        .common(let literal) where literal.hasPointerRepresentation:
        self.text = .literal(UInt(bitPattern: literal.utf8Start))
      case .literal(let literal), .common(let literal): self.text = .dynamic(literal.description)
      case .dynamic(let text): self.text = .dynamic(text)
      case .checked(let text): self.text = .checked(text)
      }
    }
  }

  struct Entry {
    let key: Key
    /// The name on the server, unique per connection.
    let name: UInt32
    /// The declared parameter types. For a null value the server infers the type, which fits any later value.
    let types: [Oid]
    /// True once the server has replied that it is prepared.
    var isConfirmed = false
    var lastUse: UInt64
  }

  private let countMaximum: Int
  private var entries: [Entry] = []
  private var indices: [Key: Int] = [:]
  private var uses: UInt64 = 0
  private var nextName: UInt32 = 0
  /// Evicted statements that the server still has to deallocate.
  private(set) var deallocations: [UInt32] = []

  init(countMaximum: Int) {
    self.countMaximum = countMaximum
  }

  /// The number of cached statements.
  var count: Int { entries.count }

  /// Returns the name of the statement prepared for parameter types like those of `values`, or nil.
  mutating func name(of key: Key, for values: [SQLValue]) -> UInt32? {
    guard let index = indices[key] else { return nil }
    guard entries[index].types.count == values.count else { return nil }
    for position in values.indices {
      let type = PostgresType.of(values[position])
      if type != PostgresType.unknown && type != entries[index].types[position] { return nil }
    }
    uses += 1
    entries[index].lastUse = uses
    return entries[index].name
  }

  /// Adds a statement that is about to be prepared. This evicts its variant with other parameter types, or
  /// else the least recently used statement of a full cache.
  mutating func add(_ key: Key, for values: [SQLValue]) -> Entry {
    var types = values.map(PostgresType.of)
    if let index = indices[key] {
      // A parameter that is null now keeps its known type for later values.
      let known = entries[index].types
      if known.count == types.count {
        for position in types.indices where types[position] == PostgresType.unknown {
          types[position] = known[position]
        }
      }
      evict(index)
    } else if entries.count >= countMaximum {
      // Deallocating a statement whose preparation may have failed would fail the transaction.
      let confirmed = entries.indices.filter { entries[$0].isConfirmed }
      if let oldest = confirmed.min(by: { entries[$0].lastUse < entries[$1].lastUse }) { evict(oldest) }
    }
    nextName += 1
    uses += 1
    let entry = Entry(key: key, name: nextName, types: types, lastUse: uses)
    indices[key] = entries.count
    entries.append(entry)
    return entry
  }

  private mutating func evict(_ index: Int) {
    // An unconfirmed statement is deallocated once it is confirmed.
    if entries[index].isConfirmed { deallocations.append(entries[index].name) }
    drop(index)
  }

  private mutating func drop(_ index: Int) {
    indices[entries[index].key] = nil
    entries.swapAt(index, entries.count - 1)
    entries.removeLast()
    if index < entries.count { indices[entries[index].key] = index }
  }

  /// Records that the server has prepared the statement.
  mutating func confirm(_ name: UInt32) {
    if let index = entries.firstIndex(where: { $0.name == name }) {
      entries[index].isConfirmed = true
    } else {
      deallocations.append(name)
    }
  }

  /// Removes a statement that the server failed to prepare.
  mutating func forget(_ name: UInt32) {
    if let index = entries.firstIndex(where: { $0.name == name }) { drop(index) }
  }

  /// Evicts a statement whose plan is outdated, so that its next use prepares it again.
  mutating func discard(_ name: UInt32) {
    if let index = entries.firstIndex(where: { $0.name == name }) { evict(index) }
  }

  /// Evicts all statements, after schema changes.
  mutating func discardAll() {
    while !entries.isEmpty { evict(entries.count - 1) }
  }

  /// Returns the next statement to deallocate on the server.
  mutating func takeDeallocation() -> UInt32? { deallocations.popLast() }

  /// Retries a deallocation that failed.
  mutating func retryDeallocation(_ name: UInt32) { deallocations.append(name) }
}
