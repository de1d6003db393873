import Core
import Disk
import FileInterface
import FilesClient
import FilesTestKit
import Namespace
import Runtime
import TestKit
import Testing

@Suite("Remote file system") struct RemoteFileSystemTests {
  @Test(arguments: 1...UInt64(TestLength.isLong ? 3 : 1))
  func behavesLikeTheModel(_ seed: UInt64) async throws {
    try await NodeFixture.with { node in
      try await node.withClient { client in
        let comparison = FileSystemComparison(seed: seed, ModelFileSystem(), client, bytesMaximum: 3 << 20)
        try await comparison.run(400)
        try await comparison.closeAll()
        try await comparison.compareAll()
      }
    }
  }

  /// A write first stores the writes of the file's other handles.
  @Test func aWriteSucceedsWhileAnotherHandleIsClosed() async throws {
    try await NodeFixture.with { node in
      try await node.withClient { client in
        let first = try await client.createAndOpen(
          NewNode(.file, mode: 0o644), as: ByteBuffer("log"), in: .root, [.write, .append], as: .root)
        let second = try await client.open(first.attributes.inode, [.read, .write, .append], as: .root)
        try await client.write(ByteBuffer("a"), to: first.handle, at: 0)
        let hook = node.model.model.hook
        hook.withLock {
          $0 = { step in
            guard step == .flush else { return }
            hook.withLock { $0 = nil }
            await #expect(throws: Never.self) { try await client.close(first.handle) }
          }
        }
        try await client.write(ByteBuffer("b"), to: second.handle, at: 0)
        #expect(try await client.read(second.handle, at: 0, count: 10) == ByteBuffer("ab"))
      }
    }
  }

  @Test(arguments: 1...UInt64(TestLength.isLong ? 6 : 2))
  func behavesLikeTheModelAcrossCrashes(_ seed: UInt64) async throws {
    try await NodeFixture.with { node in
      try await node.withClient { client in
        let comparison = FileSystemComparison(
          seed: seed, ModelFileSystem(), client, bytesMaximum: 100_000, deletesOpenFiles: false)
        for _ in 0..<8 {
          try await comparison.run(50)
          try await node.crash()
          try await node.start()
          // A change that is sent before the client has noticed the crash may fail: see `LostResponseTests`.
          _ = try await client.attributes(of: .root)
        }
        try await comparison.closeAll()
        try await comparison.compareAll()
      }
    }
  }
}
