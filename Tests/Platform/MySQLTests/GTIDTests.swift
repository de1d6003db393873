import Core
import MySQL
import Testing

@Suite("Global transaction ids") struct GTIDTests {
  private static let server = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

  @Test(arguments: [
    "", "\(server):1-5", "\(server):1-5:7:9-10", "0-1-100", "0-1-100,1-2-7",
    "\(server):1,\(server):a_1:1-5",
  ])
  func keepsText(_ text: String) { #expect(GTIDSet(text)?.description == text) }

  @Test(arguments: [
    "x", "\(server)", "\(server):", "\(server):5-1", "\(server):0-x", "1-2", "0-1-2-3", "\(server):1:tag",
    "\(server):a'b:1",
  ])
  func refusesMalformedText(_ text: String) { #expect(GTIDSet(text) == nil) }

  @Test func joinsRanges() throws {
    let server = try #require(UUID(Self.server))
    var set = GTIDSet()
    for number: Int64 in [1, 2, 7, 4, 3, 6, 5, 5, 10] { set.insert(.mysql(server, number)) }
    #expect(set.description == "\(Self.server):1-7:10")
    set.insert(.mariaDB(domain: 0, server: 1, number: 5))
    set.insert(.mariaDB(domain: 0, server: 2, number: 6))
    #expect(set.description.hasSuffix("0-2-6"))
  }

  @Test func aTagAppliesToTheRangesAfterIt() {
    let server = Self.server
    #expect(GTIDSet("\(server):1:b:2:4:a:3")?.description == "\(server):1,\(server):a:3,\(server):b:2:4")
  }
}
