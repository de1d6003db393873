import Core
import Disk
import FileInterface
import FileService
import Namespace
import Testing

@Suite("A file that gets a name while it is open") struct OpenRenameTests {
  enum Save: CaseIterable {
    case rename, exchange, reverseExchange, unlinkAndRename, unlinkAndLink
  }

  @Test(arguments: Save.allCases) func hasItsContentAfterACrash(save: Save) async throws {
    let fixture = try FileServiceFixture()
    let name = ByteBuffer("file")
    let temporary = ByteBuffer("temporary")
    let new = ByteBuffer("new")
    try await fixture.crash { service in
      let client = service.connect(as: UUID(high: 0, low: 1))
      try await client.write(ByteBuffer("old"), as: "file")
      let file = try await client.createAndOpen(
        NewNode(.file, mode: 0o644), as: temporary, in: .root, .write, as: .root)
      try await client.write(new, to: file.handle, at: 0)
      if save == .unlinkAndRename || save == .unlinkAndLink {
        try await client.unlink(name, in: .root, as: .root)
      }
      switch save {
      case .rename, .unlinkAndRename:
        try await client.rename(temporary, in: .root, to: name, in: .root, .replace, as: .root)
      case .exchange: try await client.rename(temporary, in: .root, to: name, in: .root, .exchange, as: .root)
      case .reverseExchange:
        try await client.rename(name, in: .root, to: temporary, in: .root, .exchange, as: .root)
      case .unlinkAndLink: _ = try await client.link(file.attributes.inode, as: name, in: .root, as: .root)
      }
    }
    try await fixture.expect(new, in: "file")
  }
}
