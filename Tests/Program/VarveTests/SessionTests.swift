import Runtime
import Testing

@testable import Node
@testable import Operations

@Suite("Sessions of the console") struct SessionTests {
  @Test(arguments: [(0, 0, true), (100, 11, true), (100, 12, false), (719, 0, true), (720, 0, false)])
  func endsWhenIdleOrOld(hours: Int, idleHours: Int, isOpen: Bool) {
    let session = Session(
      grant: .local, address: "::1", startedAt: Int64(-hours * 3600), usedAt: Int64(-idleHours * 3600))
    #expect(session.isOpen(at: 0) == isOpen)
  }

  @Test(arguments: [
    ("0100007F:C350 0100007F:1B9E", 7, "127.0.0.1:50000", "127.0.0.1:7070", true),
    ("0100007F:C350 0200007F:1B9E", 7, "127.0.0.1:50000", "0.0.0.0:7070", true),
    (
      "00000000000000000000000001000000:C350 00000000000000000000000001000000:1B9E", 7, "[::1]:50000",
      "[::1]:7070", true
    ),
    (
      "0000000000000000FFFF00000100007F:C350 0000000000000000FFFF00000100007F:1B9E", 7, "127.0.0.1:50000",
      "127.0.0.1:7070", true
    ),
    // The node's own end, a closed socket, and sockets with the same port that lead to other servers.
    ("0100007F:1B9E 0100007F:C350", 7, "127.0.0.1:50000", "127.0.0.1:7070", false),
    ("0100007F:C350 0100007F:1B9E", 0, "127.0.0.1:50000", "127.0.0.1:7070", false),
    ("0100007F:C350 0100007F:0050", 7, "127.0.0.1:50000", "0.0.0.0:7070", false),
    ("0100007F:C350 0200007F:1B9E", 7, "127.0.0.1:50000", "127.0.0.1:7070", false),
  ])
  func findsOnlyTheSocketOfTheClient(ends: String, inode: Int, peer: String, listener: String, isFound: Bool)
    throws
  {
    let row = try #require(
      SocketRow("  4: \(ends) 01 00000000:00000000 00:00000000 00000000  1000  0 \(inode) 1"))
    let found = LocalUser.connections(
      in: [row], from: try SocketAddress(peer), to: [try SocketAddress(listener)])
    #expect(found.map(\.user) == (isFound ? [1000] : []))
  }
}
