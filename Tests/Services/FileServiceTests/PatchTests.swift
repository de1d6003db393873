import Chunks
import Core
import Disk
import FileInterface
import Foundation
import Namespace
import Runtime
import Synchronization
import TestKit
import Testing

@testable import FileService

struct PatchTests {
  private static let client = Core.UUID(high: 0, low: 1)
  private static let stripeBytes = 1 << 20

  private static func bytes(_ count: Int, _ value: UInt8) -> [UInt8] {
    [UInt8](repeating: value, count: count)
  }

  private static func written(by service: FileService) -> Int {
    service.counters.writtenBytes.load(ordering: .relaxed)
  }

  /// The size of a stripe, the writes into it, each with a flush, and the content that these store.
  private static let rows: [(size: Int, writes: [Range<Int>], stored: Int)] = [
    (stripeBytes, [8192..<12288], 4096),
    (stripeBytes, [100..<101, 100..<101], 2 * 4096),
    (stripeBytes, [4095..<4097], 2 * 4096),
    (stripeBytes, [0..<16 * 4096], 16 * 4096),
    (stripeBytes, [0..<17 * 4096], stripeBytes),
    // The write after the limit merges the patches.
    (stripeBytes, (0..<65).map { $0 * 8192..<$0 * 8192 + 1 }, 64 * 4096 + stripeBytes),
    // Appends, and a file that is too small for patches to pay.
    (20_000, [20_000..<20_010], 20_010 - 16_384), (16_000, [0..<1], 16_000),
  ]

  @Test(arguments: rows.indices) func `a small write stores about what it has changed`(_ row: Int)
    async throws
  {
    let (size, writes, stored) = Self.rows[row]
    try await FileServiceFixture(stripeBytes: Self.stripeBytes).withService { service in
      let files = service.connect(as: Self.client)
      var expected = Self.bytes(size, 1)
      try await files.write(ByteBuffer(expected), as: "file")
      let before = Self.written(by: service)
      let inode = try await files.lookUp(ByteBuffer("file"), in: .root, as: .root).inode
      let handle = try await files.open(inode, .write, as: .root).handle
      for range in writes {
        try await files.write(
          ByteBuffer(Self.bytes(range.count, 2)), to: handle, at: UInt64(range.lowerBound))
        try await files.flush(handle)
        expected.replaceSubrange(range.clamped(to: expected.indices), with: Self.bytes(range.count, 2))
      }
      #expect(Self.written(by: service) - before == stored)
      let isEqual = try await files.content(of: "file") == ByteBuffer(expected)
      #expect(isEqual)
    }
  }

  @Test func `a merge changes neither the times nor the generation, and frees the patches`() async throws {
    let fixture = try FileServiceFixture(stripeBytes: Self.stripeBytes)
    try await fixture.withService { service in
      let files = service.connect(as: Self.client)
      try await files.write(ByteBuffer(Self.bytes(100_000, 1)), as: "file")
      let inode = try await files.lookUp(ByteBuffer("file"), in: .root, as: .root).inode
      let handle = try await files.open(inode, .write, as: .root).handle
      try await files.write(ByteBuffer([2]), to: handle, at: 50_000)
      try await files.close(handle)
      var before = try await files.attributes(of: inode)
      #expect(fixture.chunkFiles() == 3 + 2)
      try await service.mergePatches()
      await service.checkpoint()
      before.storedBytes -= 4096
      #expect(try await service.inode(inode).attributes == before)
      #expect(fixture.chunkFiles() == 3)
      #expect(try await files.content(of: "file")[50_000] == 2)
    }
  }

  @Test func `old patches are merged while their file is written, and a small read passes no others`()
    async throws
  {
    try await FileServiceFixture(stripeBytes: Self.stripeBytes).withService { service in
      let files = service.connect(as: Self.client)
      var expected = Self.bytes(Self.stripeBytes + 100_000, 1)
      try await files.write(ByteBuffer(expected), as: "file")
      let inode = try await files.lookUp(ByteBuffer("file"), in: .root, as: .root).inode
      let handle = try await files.open(inode, .write, as: .root).handle
      for offset in stride(from: 0, to: 100_000, by: 10_000) {
        try await files.write(ByteBuffer([2]), to: handle, at: UInt64(offset))
        expected[offset] = 2
      }
      try await files.flush(handle)
      await service.checkpoint()
      #expect(service.openFile(inode)?.withBuffer { $0.layers(of: 0, in: 0..<4096)?.count } == 2)
      let version = service.stripeIO.newVersion(after: 0)
      try await files.write(ByteBuffer([3]), to: handle, at: UInt64(Self.stripeBytes))
      expected[Self.stripeBytes] = 3
      try await service.mergePatches(before: version)
      #expect(try await service.stripes(of: inode, from: 0).filter(\.isPatch).map(\.base) == [1])
      let isEqual = try await files.content(of: "file") == ByteBuffer(expected)
      #expect(isEqual)
    }
  }
}
