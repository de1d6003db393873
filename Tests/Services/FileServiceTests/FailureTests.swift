import Chunks
import Core
import Disk
import FileInterface
import FileService
import Foundation
import Namespace
import Runtime
import SimulatedDisk
import TestKit
import Testing

@Suite("Acknowledged writes outlast failures") struct FailureTests {
  private static let client = Core.UUID(high: 0, low: 1)
  private static let content = ByteBuffer((0..<500).map { UInt8(truncatingIfNeeded: $0 &* 7) })

  /// Failed writes have made the disks suspect, and a check clears that.
  private func recover(_ fixture: FileServiceFixture, _ service: FileService) async throws {
    fixture.files.faults.removeAll()
    _ = try await service.check(.quick) { _ in }
  }

  @Test("A checkpoint stores what an earlier one could not", arguments: [false, true])
  func failedCheckpoint(crashes: Bool) async throws {
    let fixture = try FileServiceFixture()
    try await fixture.crash { service in
      let client = service.connect(as: Self.client)
      let handle = try await client.open("file")
      try await client.write(Self.content, to: handle, at: 0)
      fixture.files.faults.add(FaultRule(.fail(.inputOutput), on: [.open], of: .suffix(".dat")))
      await service.checkpoint()
      try await recover(fixture, service)
      if crashes { await service.checkpoint() } else { try await client.close(handle) }
    }
    try await fixture.expect(Self.content, in: "file")
  }

  @Test("A hole outlasts a crash without a flush") func hole() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.crash { service in
      let client = service.connect(as: Self.client)
      try await client.write(Self.content, as: "file")
      try await client.allocate(0..<500, mode: 3, of: try await client.open("file"))
    }
    try await fixture.expect(ByteBuffer([UInt8](repeating: 0, count: 500)), in: "file")
  }

  @Test("A close that is cancelled stores the file") func cancelledClose() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let handle = try await client.open("file")
      try await client.write(Self.content, to: handle, at: 0)
      try await withThrowingDiscardingTaskGroup { group in
        group.cancelAll()
        group.addTask { try await client.close(handle) }
      }
    }
    try await fixture.expect(Self.content, in: "file")
  }

  @Test("A close waits for a write that has begun") func closeDuringWrite() async throws {
    let (reading, begins) = AsyncStream.makeStream(of: Void.self)
    let gate = DispatchSemaphore(value: 0)
    let fixture = try FileServiceFixture(delay: { _ in
      begins.yield()
      gate.wait()
    })
    try await fixture.withService { try await $0.connect(as: Self.client).write(Self.content, as: "file") }
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let handle = try await client.open("file")
      // The write reads the rest of its stripe first.
      fixture.files.faults.add(FaultRule(.slow(.seconds(1)), on: [.open], of: .suffix(".dat"), at: .call(1)))
      async let written: Void = client.write(ByteBuffer("new"), to: handle, at: 0)
      for await _ in reading { break }
      async let closed: Void = client.close(handle)
      // The handle is gone when the close has begun.
      try await waitUntil { (try? await client.write(ByteBuffer(), to: handle, at: 0)) == nil }
      gate.signal()
      _ = try await (written, closed)
      #expect(try await client.content(of: "file").slice(from: 0, count: 3) == ByteBuffer("new"))
    }
  }

  @Test("Writes to many stripes are committed in parts") func manyStripes() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let handle = try await client.open("file")
      for stripe in 0...1000 as ClosedRange<UInt64> {
        try await client.write(ByteBuffer("x"), to: handle, at: stripe * 1000)
      }
      #expect(fixture.chunkFiles() == 1000 * 2)
    }
  }

  @Test("Writes are refused, not buffered, while the buffers cannot be stored") func stuckBuffers()
    async throws
  {
    let fixture = try FileServiceFixture()
    try await fixture.withService {
      $0.bufferedBytesMaximum = 100
    } _: { service in
      let client = service.connect(as: Self.client)
      let first = try await client.open("first")
      let second = try await client.open("second")
      fixture.files.faults.add(FaultRule(.fail(.inputOutput), on: [.open], of: .suffix(".dat")))
      try await client.write(Self.content, to: first, at: 0)
      for handle in [first, second] {
        await #expect(throws: FileOperationError.self) {
          try await client.write(Self.content, to: handle, at: 1000)
        }
      }
      try await recover(fixture, service)
    }
    try await fixture.expect(Self.content, in: "first")
    try await fixture.expect(ByteBuffer(), in: "second")
  }

  @Test("A new policy does not change the stripes of a write that has begun") func policyDuringWrite()
    async throws
  {
    let fixture = try FileServiceFixture()
    let content = ByteBuffer((0..<1500).map { UInt8(truncatingIfNeeded: $0 &* 7 + 1) })
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      for name in (0..<20).map({ "\($0)" }) {
        service.policies.standard = fixture.coding
        try await client.write(ByteBuffer(), as: name)
        let handle = try await client.open(name)
        let inode = try await client.lookUp(ByteBuffer(name), in: .root, as: .root).inode
        service.policies.standard = try .init(dataChunks: 2, parityChunks: 1, stripeBytes: 4096)
        async let other = client.open(inode, .write, as: .root).handle
        try await client.write(content, to: handle, at: 0)
        try await client.close(try await other)
        try await client.close(handle)
        try #require(try await client.content(of: name) == content)
      }
    }
  }
}

extension LocalFileOperations {
  /// Opens a file in the root directory, which is created if it is missing.
  fileprivate func open(_ name: String) async throws -> FileInterface.FileHandle {
    try await createAndOpen(NewNode(.file, mode: 0o600), as: ByteBuffer(name), in: .root, .write, as: .root)
      .handle
  }
}
