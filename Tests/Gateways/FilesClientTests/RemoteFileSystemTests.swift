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
