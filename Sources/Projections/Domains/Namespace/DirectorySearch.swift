public import Core
public import Database
import Projections

/// A request for a page of a directory's entries, in the order in which a person wants to see them.
public struct DirectorySearch: Sendable {
  public enum Order: String, CaseIterable, Sendable {
    case name, size, modified
  }

  /// The place of an entry in the order.
  public struct Place: Sendable {
    /// The size, or the time in nanoseconds; 0 in the order of names.
    public let value: Int64
    public let name: ByteBuffer

    public init(value: Int64, name: ByteBuffer) {
      self.value = value
      self.name = name
    }
  }

  public let directory: InodeNumber
  /// A string that the names must contain. The case of ASCII letters is ignored.
  public var text = ""
  public var order = Order.name
  public var isDescending = false
  /// The last entry of the previous page.
  public var last: Place?

  public init(in directory: InodeNumber) { self.directory = directory }

  fileprivate var parameters: [SQLValue] {
    let hidden = directory == .root ? FileName.staging : ByteBuffer("/")
    return [directory.live.sqlValue, hidden.sqlValue] + (text.isEmpty ? [] : [ByteBuffer(text).sqlValue])
  }

  fileprivate func condition(_ sql: ViewDialect) -> String {
    let listed = "e.directory = \(sql.parameter(1)) AND e.name <> \(sql.parameter(2))"
    if text.isEmpty { return listed }
    if sql == .sqlite { return "\(listed) AND instr(lower(e.name), lower(?3)) > 0" }
    // Names need not be UTF-8, so PostgreSQL cannot treat them as text.
    func lower(_ bytes: String) -> String { "decode(lower(encode(\(bytes), 'escape')), 'escape')" }
    return "\(listed) AND position(\(lower("$3")) IN \(lower("e.name"))) > 0"
  }
}

extension NamespaceQueries {
  /// The SQL for the entries that a search goes through, and for the inodes `i` of these entries `e`.
  private func source(of search: DirectorySearch) async throws(DatabaseError) -> (
    entries: String, inodes: String
  ) {
    let live = "JOIN inodes i ON i.inode = e.inode"
    if search.directory == .snapshots {
      return ("(SELECT 1 AS directory, name, 1 AS inode FROM snapshots)", live)
    }
    guard search.directory.isInSnapshot else { return ("entries", live) }
    let number = try await snapshot(of: search.directory)?.snapshot.number ?? 0
    func rows(_ columns: String, of table: String) -> String {
      """
      (SELECT \(columns) FROM \(table) WHERE since < \(number)
      UNION ALL SELECT \(columns) FROM kept_\(table) WHERE since < \(number) AND until >= \(number))
      """
    }
    return (
      rows("directory, name, inode", of: "entries"),
      "JOIN \(rows("inode, size, modified_ns", of: "inodes")) i ON i.inode = e.inode"
    )
  }

  /// Returns the number of entries on all pages.
  public func count(_ search: DirectorySearch) async throws(DatabaseError) -> Int {
    var count = 0
    let entries = try await source(of: search).entries
    let sql = ViewDialect.both { "SELECT COUNT(*) FROM \(entries) e WHERE \(search.condition($0))" }
    try await tables.stream(sql, search.parameters) { count = Int(sqlValue: $0[0]) ?? 0 }
    return count
  }

  /// Returns a page. In the order of names this reads only the page; the other orders read the whole directory.
  public func entries(_ search: DirectorySearch, maximum: Int) async throws(DatabaseError)
    -> [(place: DirectorySearch.Place, file: FileAttributes)]
  {
    let value: String? = search.order == .name ? nil : search.order == .size ? "i.size" : "i.modified_ns"
    let keys = (value.map { [$0] } ?? []) + ["e.name"]
    var parameters = search.parameters + [maximum.sqlValue]
    let limit = parameters.count
    if let last = search.last { parameters += [last.value.sqlValue, last.name.sqlValue].suffix(keys.count) }
    let source = try await self.source(of: search)
    let sql = ViewDialect.both { sql in
      var text = "SELECT \(value ?? "CAST(0 AS BIGINT)"), e.name FROM \(source.entries) e"
      if value != nil { text += " \(source.inodes)" }
      text += " WHERE \(search.condition(sql))"
      if search.last != nil {
        let last = (1...keys.count).map { sql.parameter(limit + $0) }.joined(separator: ", ")
        text += " AND (\(keys.joined(separator: ", "))) \(search.isDescending ? "<" : ">") (\(last))"
      }
      let order = keys.map { search.isDescending ? "\($0) DESC" : $0 }.joined(separator: ", ")
      return "\(text) ORDER BY \(order) LIMIT \(sql.parameter(limit))"
    }
    var rows: [[SQLValue]] = []
    try await tables.stream(sql, parameters) { rows.append($0) }
    var entries: [(place: DirectorySearch.Place, file: FileAttributes)] = []
    for row in rows {
      guard let value = Int64(sqlValue: row[0]), let name = ByteBuffer(sqlValue: row[1]),
        let file = try await lookUp(name, in: search.directory)
      else { throw .inconsistent(reason: "an entry of the directory \(search.directory) has no inode") }
      entries.append((DirectorySearch.Place(value: value, name: name), file.attributes))
    }
    return entries
  }
}
