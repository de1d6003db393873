import Core
import Disk
import DomainTestKit
import FileInterface
import FileService
import Foundation
import Namespace
import Projections
import Runtime
import Testing

@Suite("Content of files") struct ContentTests {
  private static let client = Core.UUID(high: 0, low: 1)
  private static let content = ByteBuffer((0..<2500).map { UInt8(truncatingIfNeeded: $0 &* 7) })

  @Test("A new file that is cut before its first flush keeps its chunks", arguments: [false, true])
  func cutBeforeFlush(punchesHole: Bool) async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let file = try await client.createAndOpen(
        NewNode(.file, mode: 0o600), as: ByteBuffer("file"), in: .root, .write, as: .root)
      try await client.write(Self.content, to: file.handle, at: 0)
      if punchesHole {
        try await client.allocate(0..<2000, mode: 3, of: file.handle)
        try await client.write(Self.content, to: file.handle, at: 0)
      }
      _ = try await client.setAttributes(
        AttributeChange(size: 1500), of: file.attributes.inode, through: file.handle, as: .root)
      try await client.close(file.handle)
    }
    try await fixture.withService { service in
      let found = try await service.connect(as: Self.client).content(of: "file")
      #expect(found == Self.content.slice(from: 0, count: 1500))
    }
  }

  @Test("A truncation that fails changes nothing") func failedTruncation() async throws {
    let fixture = try FileServiceFixture(disks: 3)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      try await client.write(Self.content, as: "file")
      let inode = try await client.lookUp(ByteBuffer("file"), in: .root, as: .root).inode
      let handle = try await client.open(inode, [.read, .write], as: .root).handle
      // The content is in the cache, and no chunk can be written.
      _ = try await client.read(handle, at: 0, count: 5000)
      for disk in 1...3 {
        try FileManager.default.moveItem(atPath: fixture.disk(disk), toPath: fixture.disk(-disk))
      }
      await #expect(throws: FileOperationError.self) {
        try await client.setAttributes(AttributeChange(size: 1500), of: inode, through: handle, as: .root)
      }
      for disk in 1...3 {
        try FileManager.default.moveItem(atPath: fixture.disk(-disk), toPath: fixture.disk(disk))
      }
      #expect(try await client.read(handle, at: 0, count: 5000) == Self.content)
    }
  }

  @Test("Writers make progress when the buffers are full") func fullBuffers() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService {
      $0.bufferedBytesMaximum = 600
    } _: { service in
      try await withThrowingDiscardingTaskGroup { group in
        for number in 0..<8 {
          group.addTask {
            let client = service.connect(as: Self.client)
            let file = try await client.createAndOpen(
              NewNode(.file, mode: 0o600), as: ByteBuffer("\(number)"), in: .root, .write, as: .root)
            for offset in stride(from: 0, to: Self.content.count, by: 250) {
              try await client.write(
                Self.content.slice(from: offset, count: 250), to: file.handle, at: UInt64(offset))
            }
            try await client.close(file.handle)
            #expect(try await client.content(of: "\(number)") == Self.content)
          }
        }
      }
    }
  }

  @Test("A stripe of up to 4 KiB has one data chunk, and all parity chunks") func smallStripes() async throws
  {
    let fixture = try FileServiceFixture(dataChunks: 4, parityChunks: 2, stripeBytes: 1 << 20, disks: 6)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      try await client.write(ByteBuffer([UInt8](repeating: 1, count: 4096)), as: "small")
      #expect(fixture.chunkFiles() == 3)
      try await client.write(ByteBuffer([UInt8](repeating: 1, count: 4097)), as: "larger")
      #expect(fixture.chunkFiles() == 3 + 6)
    }
  }

  @Test("The scrubber continues its pass after the stored position") func scrubCursor() async throws {
    let fixture = try FileServiceFixture()
    let first = try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      for name in ["first", "second"] { try await client.write(Self.content, as: name) }
      return try await client.lookUp(ByteBuffer("first"), in: .root, as: .root)
    }
    try await fixture.domain.withDomain { namespace, _ in
      let cursor = ScrubCursor(last: StripeID(inode: first.inode, index: 2), began: 0)
      _ = try await namespace.submit(.recordScrub(cursor))
    }
    for path in fixture.chunkPaths() where path.contains("chunk_0_0") {
      try FileManager.default.removeItem(atPath: path)
    }
    try await fixture.withService { service in
      try await Scrubber(service).deepPassIfDue()
      var damaged: [String?] = []
      _ = try await service.check(.deep) { damaged.append($0.path) }
      #expect(damaged == ["/first"])
    }
  }
}
