import Database
import HTTP
import JSON
import Publishing
import SQLSubset
import TablesGateway

/// The target of a request for rows. One that is accepted must give SQL that the checker accepts too.
let tablesRequestFuzz = FuzzTarget(name: "tables-request") { bytes in
  if let id = ChangeID(String(decoding: bytes, as: UTF8.self)) {
    law(ChangeID(id.description) == id, "another ID")
  }
  if let body = try? JSONValue(parsing: String(decoding: bytes, as: UTF8.self)),
    let events = try? AppendRequest.events(in: body)
  {
    law(events.count == body.array?.count && events.allSatisfy { $0.version ?? 0 >= 0 }, "other events")
  }
  let table = Relation(
    "t",
    columns: [
      .init("a", .text), .init("b", .integer), .init("c", .real, isNullable: true),
      .init("d", .blob, isNullable: true), .init("e", .timestamptz),
      .init("f", .numeric(precision: 9, scale: 2)), .init("g", .boolean), .init("h", .json),
      .init("i", .interval),
    ],
    key: ["a", "b"])
  let mark = bytes.firstIndex(of: UInt8(ascii: "?")) ?? bytes.endIndex
  guard let path = try? TablesPath(UnsafeRawBufferPointer(rebasing: bytes[..<mark])),
    let query = try? HTTPQuery(UnsafeRawBufferPointer(rebasing: bytes[mark...].dropFirst())),
    let request = try? RowsRequest(
      path.key.isEmpty ? .table("t") : .row(table: "t", key: path.key), query.parameters),
    let selection = try? Selection(request, from: table)
  else { return }
  let statement = try? SQLChecker([table]).query(selection.sql, parameters: selection.parameters)
  law(statement?.parameters.count == selection.parameters.count, "refused: \(selection.sql)")
}
