import Capture
public import Database

/// Writes the entries of the timeline as SQL for a MySQL server.
///
/// The server's table has the entries from before the move to the log, so nothing is deleted or changed there. Entries get new
/// ids, and those that the server already has from an earlier export are left out.
public enum TimelineExport {
  public static let table = "chii_timeline"

  /// Writes nothing if there are no entries.
  public static func run(
    reading tables: TableReader, write: (String) throws(DatabaseError) -> Void
  ) async throws(DatabaseError) {
    guard try await tables.hasRow("SELECT 1 FROM chii_timeline LIMIT 1") else { return }
    try write(TableExport.preamble)
    // Entries of this export may resemble each other, so they are only compared with the rows before it.
    try write("BEGIN;\nSET @last_entry = (SELECT COALESCE(MAX(tml_id), 0) FROM chii_timeline);\n")
    let names = ["uid", "cat", "type", "dateline", "related", "memo", "batch", "source"].map { "tml_\($0)" }
    let columns = names.joined(separator: ", ")
    try await tables.stream(dynamic: "SELECT \(columns) FROM chii_timeline ORDER BY tml_id") {
      row throws(DatabaseError) in
      let values = row.map { TableExport.literal($0, isUnsigned: false) }
      // These columns of an entry never change.
      let isSame = zip(names, values).prefix(5).map { "\($0) = \($1)" }.joined(separator: " AND ")
      try write(
        """
        INSERT INTO chii_timeline (\(columns), tml_img, tml_replies) SELECT \(values.joined(separator: ", ")), '', 0 FROM DUAL
          WHERE NOT EXISTS (SELECT 1 FROM chii_timeline WHERE \(isSame) AND tml_id <= @last_entry);

        """)
    }
    try write("COMMIT;\n")
  }
}
