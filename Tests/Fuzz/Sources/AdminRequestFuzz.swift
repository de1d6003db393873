import AdminGateway
import Core
import JSON

/// The JSON of the admin API, with types that have members of every kind: what is decoded is encoded and decoded to the same.
let adminRequestFuzz = FuzzTarget(name: "admin-request") { bytes in
  let buffer = ByteBuffer(copying: bytes)
  guard let json = try? JSONValue(parsing: buffer.readable) else { return }
  func check<Value: Codable>(_ type: Value.Type) {
    guard let value = try? json.decoded(as: type, isStrict: true) else { return }
    let written = try? JSONValue(encoding: value)
    let again = try? JSONValue(encoding: written?.decoded(as: type, isStrict: true))
    law(written != nil && written == again, "written, and read as something else")
  }
  check(Page<AuditEntry>.self)
  check(Problem.self)
  check([String: [UInt16]].self)
  if let request = try? json.decoded(as: ListRequest.self) {
    let items = [ListedItem(name: "a", size: 1), ListedItem(name: "b", size: nil)]
    guard let page = try? Page(items, request, sortedBy: \.name) else { return }
    law(page.items.count <= page.total && page.total <= items.count, "a page has more items than its list")
  }
}

private struct ListedItem: Codable {
  let name: String
  let size: Int?
}
