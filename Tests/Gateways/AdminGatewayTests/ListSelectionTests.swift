import AdminGateway
import CommandLine
import Testing

@Suite("Filter and order of lists") struct ListSelectionTests {
  private struct Item: Codable {
    let name: String
    let freeBytes: UInt64?
    let online: Bool
  }

  private let items = [
    Item(name: "d", freeBytes: 9, online: true), Item(name: "a", freeBytes: 10, online: false),
    Item(name: "cd", freeBytes: nil, online: true), Item(name: "b", freeBytes: 9, online: true),
    Item(name: "e", freeBytes: .max, online: false),
  ]

  /// Reads the list in pages of one item, so that each item is a cursor once.
  private func names(filter: String, order: String) throws -> String {
    var request = ListRequest(limit: 1)
    var names = [String]()
    request.filter = filter
    request.order = order
    repeat {
      let page = try Page(items, request, sortedBy: \.name)
      names += page.items.map(\.name)
      request.cursor = page.next
      if page.next == nil { #expect(page.total == names.count) }
    } while request.cursor != nil
    return names.joined(separator: " ")
  }

  @Test(arguments: [
    ("", "", "a b cd d e"), ("", "-name", "e d cd b a"), ("", "free_bytes", "cd b d a e"),
    ("", "-free_bytes", "e a b d cd"), ("", "online", "a e b cd d"), ("name~d", "", "cd d"),
    ("name=d", "", "d"), ("name>=cd", "", "cd d e"), ("free_bytes<10", "", "b d"),
    ("free_bytes<=10.5", "", "a b d"),
    ("free_bytes>18446744073709551614", "", "e"), ("free_bytes=null", "", "cd"),
    ("free_bytes!=9,online=false", "-name", "e a"), ("name=", "", ""),
    (String(repeating: "online=true,", count: 8), "", "b cd d"),
  ])
  func selects(filter: String, order: String, expected: String) throws {
    #expect(try names(filter: filter, order: order) == expected)
  }

  @Test(arguments: [
    ("name", ""), ("name!d", ""), ("colour=red", ""), ("=d", ""), ("", "colour"), ("", "-"),
    (String(repeating: "online=true,", count: 9), ""), ("name=" + String(repeating: "x", count: 1020), ""),
  ])
  func refuses(filter: String, order: String) {
    #expect(throws: CommandFailure.self) { try names(filter: filter, order: order) }
  }

  @Test func aCursorWithoutOrderDoesNotFitAListWithOne() throws {
    var request = ListRequest(limit: 1)
    request.cursor = try Page(items, request, sortedBy: \.name).next
    request.order = "name"
    #expect(throws: CommandFailure.self) { try Page(items, request, sortedBy: \.name) }
  }
}
