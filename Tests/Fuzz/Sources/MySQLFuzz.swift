import Capture
import Core
import MySQL
import MySQLCapture

/// Events of a binlog, as the file has them after its first four bytes: the rows of those that are accepted are CBOR arrays with an item
/// for each column.
let binlogFuzz = FuzzTarget(name: "binlog") { bytes in
  let decoder = BinlogDecoder(
    from: BinlogPosition(file: "binlog.000001", offset: 4),
    characterSets: [8: "latin1", 28: "gbk", 45: "utf8mb4"]
  ) { _, _ in true }
  var rest = ByteBuffer(copying: bytes)
  var images = ByteSink(capacity: 1024)
  do throws(MySQLError) {
    while rest.count >= 19 {
      let length = rest.withReadableBytes {
        UInt32(littleEndian: $0.loadUnaligned(fromByteOffset: 9, as: UInt32.self))
      }
      let event = rest.slice(from: 0, count: min(max(Int(length), 19), rest.count))
      rest.consume(event.count)
      try decoder.add(event)
      while let decoded = try decoder.next() {
        guard case .rows(var rows) = decoded else { continue }
        let columns = rows.table.columns.count
        try rows.consume(into: &images, orThrow: { $0 }) { sizes, images throws(MySQLError) in
          for (start, count) in [(0, sizes.beforeBytes), (sizes.beforeBytes, sizes.afterBytes)]
          where count > 0 {
            let image = ByteBuffer(
              copying: UnsafeRawBufferPointer(rebasing: images.bytes[start..<start + count]))
            let values = try? RowImage.values(image)
            law(values?.count == columns, "a row has \(values?.count ?? -1) values")
          }
          return true
        }
      }
    }
  } catch {
    // Malformed events are refused.
  }
}

/// Statements of a binlog: the names in a result are parts of the statement.
let tableStatementFuzz = FuzzTarget(name: "table-statement") { bytes in
  let sql = String(decoding: bytes, as: UTF8.self)
  if case .truncate(let table) = TableStatement(sql) {
    law(table.name.utf8.count <= sql.utf8.count, "a name is longer than its statement")
  }
}

/// Messages of Debezium: an accepted row has a value for each column, and its columns accept it again.
let debeziumChangeFuzz = FuzzTarget(name: "debezium-change") { bytes in
  guard let change = try? DebeziumChange(key: nil, value: ByteBuffer(copying: bytes)) else { return }
  let columns = change.columns(after: [])
  guard let event = try? change.event(table: 1, columns: columns) else { return }
  for image in [event.before, event.after] where !image.isEmpty {
    law(
      (try? RowImage.values(image))?.count == columns.count, "a row has another number of values than columns"
    )
  }
  law(change.columns(after: columns) == columns, "the same message changes its columns")
}

/// SQL dumps: an accepted row has a value for each column.
let dumpFuzz = FuzzTarget(name: "sql-dump") { bytes in
  var reader = DumpReader(database: "shop", now: "2000-01-01 00:00:00")
  var rest: ByteBuffer? = ByteBuffer(copying: bytes)
  reader.begin { rest.take() }
  while let item = try? reader.next() {
    guard case .row(let row, let table) = item else { continue }
    var image = ByteSink(capacity: 1024)
    guard (try? TextRowReader(table.columns).convert(row, to: &image)) != nil else { continue }
    let values = try? RowImage.values(ByteBuffer(copying: image.bytes))
    law(values?.count == table.columns.count, "a row has another number of values than columns")
  }
}
