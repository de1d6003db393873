import CBOR
import CBORTestKit
import Core
import TestKit
import Testing

@testable import MySQL

@Suite("Row images of the binlog equal the rows of queries") struct ValueTests {
  /// Columns with values for them.
  static func columns(_ version: MySQLServer.Version) -> [(definition: String, values: [String])] {
    var columns: [(String, [String])] = [
      ("tinyint", ["-128", "0", "127"]), ("tinyint unsigned", ["255"]), ("smallint", ["-32768", "32767"]),
      ("smallint unsigned", ["65535"]), ("mediumint", ["-8388608", "8388607"]),
      ("mediumint unsigned", ["16777215"]),
      ("int", ["-2147483648", "-1", "24"]), ("int unsigned", ["4294967295"]),
      ("bigint", ["-9223372036854775808", "9223372036854775807"]),
      ("bigint unsigned", ["18446744073709551615"]),
      ("year", ["0", "1901", "2155"]), ("float", ["0.1", "-1.5e10", "3.4028234e38", "16777216"]),
      ("double", ["0.1", "-1e-300", "123456789.125"]),
      ("decimal(30,10)", ["-0.0000000001", "12345678901234567890.0123456789", "0", "10"]),
      ("decimal(9,0)", ["-999999999", "7"]),
      ("decimal(5,5)", ["0.12345", "-0.1"]),
      ("decimal(65,30)", ["1", "-99999999999999999999999999999999999.5"]),
      ("date", ["'2008-04-06'", "'0000-00-00'", "'9999-12-31'"]), ("time", ["'-838:59:59'", "'12:00:01'"]),
      ("time(2)", ["'-01:02:03.45'", "'-00:00:00.01'"]), ("time(4)", ["'-01:02:03.4501'", "'100:00:00.1'"]),
      ("time(6)", ["'-01:02:03.450001'", "'23:59:59.999999'"]),
      ("datetime", ["'2030-12-21 14:16:28'", "'0000-00-00 00:00:00'"]),
      ("datetime(3)", ["'1000-01-01 00:00:00.123'"]), ("datetime(5)", ["'1000-01-01 00:00:00.00001'"]),
      ("timestamp NULL", ["'2030-12-21 14:16:28'", "'1970-01-02 00:00:01'", "'2024-02-29 23:59:59'"]),
      ("timestamp(6) NULL", ["'2000-03-01 00:00:00.000001'"]), ("bit(1)", ["b'1'", "b'0'"]),
      ("bit(33)", ["b'100000000000000000000000000000001'"]), ("char(5)", ["'a b '", "''", "'汉字'"]),
      ("char(200) character set utf8mb4", ["'x'", "repeat('汉', 200)"]),
      ("binary(4)", ["x'0001'", "'abcd'", "''"]),
      ("varbinary(300)", ["x'00ff20'", "''"]), ("varchar(80)", ["'it''s \\\\ \\n'", "'😀'"]),
      ("tinytext", ["'t'"]),
      ("text", ["repeat('ab', 2000)"]), ("mediumtext", ["repeat('ü', 70000)"]), ("longtext", ["'long'"]),
      ("tinyblob", ["x'80'"]), ("blob", ["repeat(x'ff', 65535)"]), ("longblob", ["x'00'"]),
      ("enum('prsn','crt','it''s')", ["'crt'", "'it''s'"]), ("set('a','b','ü')", ["'a,ü'", "''"]),
      ("varchar(20) character set latin1", ["'€ é'"]), ("varchar(20) character set gbk", ["'汉字 a'"]),
      ("varchar(20) character set utf16", ["'汉😀'"]), ("varchar(20) character set ucs2", ["'ab汉'"]),
      ("varchar(20) character set sjis", ["'日本'"]), ("varchar(20) character set cp1251", ["'Привет'"]),
      ("enum('é','汉') character set gbk", ["'汉'"]), ("point", ["ST_GeomFromText('POINT(1 2)')"]),
      ("geometry", ["ST_GeomFromText('LINESTRING(0 0, 1 1)', 0)"]),
    ]
    switch version {
    case .mariaDB:
      columns += [
        (
          "uuid",
          ["'123e4567-e89b-12d3-a456-426655440000'", "'ffffffff-ffff-ffff-ffff-ffffffffffff'", "uuid()"]
        ),
        ("inet6", ["'2001:db8::1'", "'::ffff:192.0.2.1'", "'::'"]), ("inet4", ["'192.0.2.0'", "'0.0.0.0'"]),
        ("json", [#"'{"b": [1, "x"]}'"#]), ("text compressed", ["repeat('abc', 500)", "'x'"]),
        ("varchar(500) compressed", ["repeat('abc', 100)", "''"]),
      ]
    case .mysql80, .mysql84, .mysql9:
      columns.append(("json", Self.documents))
      if version == .mysql9 { columns.append(("vector(3)", ["to_vector('[1,-2.5,3]')"])) }
    }
    return columns
  }

  static let documents = [
    #"'{"b": [1, -70000, 5000000000, 18446744073709551615, 1.5, 1e20, 1e15, 123456789012345.0, 1e-7, 0.0, -0.0], "aa": null, "c": {"d": true, "e": false}}'"#,
    #"'"quotes \\" \\\\ \\n \\u0001 汉"'"#, "'[]'", "'{}'", "'3'", "'null'",
    "json_object('d', cast('2015-01-15' as date), 't', cast('23:24:25.12' as time(2)), 'x', cast('2015-01-15 23:24:25' as datetime), 'n', cast(12.50 as decimal(10,2)), 'b', x'00ff')",
    "json_array(repeat('x', 70000), 1, 65536, json_object('k', repeat('y', 200)))",
  ]

  @Test(.timeLimit(.minutes(10)), arguments: MySQLServer.Version.tested)
  func valuesAreEqual(_ version: MySQLServer.Version) async throws {
    let server = try SharedServer.of(version)
    let columns = Self.columns(version)
    var script = "SET sql_mode = ''; DROP DATABASE IF EXISTS kinds; CREATE DATABASE kinds; USE kinds;\n"
    for (index, column) in columns.enumerated() {
      script += "CREATE TABLE t\(index) (id int PRIMARY KEY, v \(column.definition), w int);\n"
    }
    try server.sql(script)
    let tables = try await server.connected { connection in
      try await connection.tables(where: { database, _ in database == "kinds" })
    }
    #expect(tables.count == columns.count)
    let start = try await server.connected { try await $0.binlogEnd() }
    script = "SET sql_mode = ''; SET time_zone = '+00:00'; USE kinds;\n"
    for (index, column) in columns.enumerated() {
      for (id, value) in (column.values + ["NULL"]).enumerated() {
        script += "INSERT INTO t\(index) VALUES (\(id), \(value), -1);\n"
      }
    }
    try server.sql(script)

    let expected = try await server.connected { connection in
      try await connection.execute("SET time_zone = '+00:00'")
      var rows: [String: [ByteBuffer]] = [:]
      for table in tables {
        let reader = TextRowReader(table.columns)
        let query = "SELECT \(reader.selection) FROM kinds.\(table.name) ORDER BY id"
        try await connection.query(query) { (row: MySQLRow) throws(MySQLError) in
          var sink = ByteSink(capacity: 64)
          try reader.convert(row, to: &sink)
          rows[table.name, default: []].append(ByteBuffer(copying: sink.bytes))
          return true
        }
      }
      return rows
    }
    let (described, found) = try await server.connected { connection in
      try await connection.changes(in: "kinds", from: start, refining: tables)
    }
    for table in tables {
      #expect(
        described[table.name] == table.columns, "\(columns[Int(table.name.dropFirst()) ?? 0].definition)")
      let left = found[table.name] ?? []
      let right = expected[table.name] ?? []
      #expect(left.count == right.count)
      for (left, right) in zip(left, right) where left != right {
        let definition = columns[Int(table.name.dropFirst()) ?? 0].definition
        Issue.record(
          "\(definition): \(try CBORValue(decoding: left)), selected \(try CBORValue(decoding: right))")
      }
    }
  }
}

extension MySQLConnection {
  /// The end of the server's binlog.
  mutating func binlogEnd() async throws(MySQLError) -> BinlogPosition {
    var rows: [[String?]]
    do throws(MySQLError) { rows = try await query("SHOW BINARY LOG STATUS") } catch {
      rows = try await query("SHOW MASTER STATUS")
    }
    guard let file = rows.first?[0], let offset = rows.first?[1].flatMap({ UInt64($0) }) else {
      throw .malformed("no binlog")
    }
    return BinlogPosition(file: file, offset: offset)
  }

  /// The rows after all changes in a database until the binlog's present end.
  mutating func changes(
    in database: String, from start: BinlogPosition, refining tables: [MySQLTable]
  ) async throws(MySQLError) -> (columns: [String: [MySQLColumn]], rows: [String: [ByteBuffer]]) {
    let end = try await binlogEnd()
    let decoder = BinlogDecoder(from: start, characterSets: try await characterSets()) {
      $0 == database && $1.count < 10
    }
    try await startBinlog(from: .position(start), serverID: 4711)
    var columns: [String: [MySQLColumn]] = [:]
    var rows: [String: [ByteBuffer]] = [:]
    var images = ByteSink(capacity: 4096)
    while decoder.position < end {
      try decoder.add(try Self.event(in: try await receivePacket(), acknowledges: false).event)
      while let event = try decoder.next() {
        switch event {
        case .unreadableRows(_, let error): throw error
        case .rows(var changed):
          let table = changed.table
          if columns[table.name] == nil, let known = tables.first(where: { $0.name == table.name }) {
            table.refine(known.columns)
          }
          columns[table.name] = table.columns
          try changed.consume(into: &images, orThrow: { $0 }) { row, images throws(MySQLError) in
            rows[table.name, default: []].append(
              ByteBuffer(copying: UnsafeRawBufferPointer(rebasing: images.bytes.dropFirst(row.beforeBytes))))
            return true
          }
        default: break
        }
      }
    }
    return (columns, rows)
  }
}
