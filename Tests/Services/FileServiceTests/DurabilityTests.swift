import Chunks
import Core
import Disk
import FileInterface
import FilesTestKit
import Namespace
import Runtime
import SimulatedDisk
import Testing

@testable import FileService

@Suite("Chunks are durable before their event") struct DurabilityTests {
  private static let client = UUID(high: 0, low: 1)
  private static let (old, new) = (ByteBuffer("old"), ByteBuffer([UInt8](repeating: 7, count: 20_500)))

  private func write(_ name: String, with client: LocalFileOperations) async throws -> FileHandle {
    let handle = try await client.createAndOpen(
      NewNode(.file, mode: 0o600), as: ByteBuffer(name), in: .root, [.write, .truncate], as: .root
    ).handle
    try await client.write(Self.new, to: handle, at: 0)
    return handle
  }

  @Test(arguments: [false, true])
  func `all stripes of a commit take one round of syncs, and only fsync syncs the log`(syncs: Bool)
    async throws
  {
    try await FileServiceFixture().withService { service in
      let (client, rounds) = (service.connect(as: Self.client), service.chunks.syncRounds)
      let handle = try await write("file", with: client)
      if syncs { try await client.sync(handle) }
      try await client.close(handle)
      try await client.rename(
        ByteBuffer("file"), in: .root, to: ByteBuffer("other"), in: .root, .replace, as: .root)
      #expect(service.chunks.syncRounds == rounds + 1)
      #expect((service.checkpointer.syncedOffset == service.checkpointer.end - 1) == syncs)
    }
  }

  @Test(arguments: [1, 2])
  func `a failed sync costs the chunks on its disks, or fails only that commit`(failing: Int) async throws {
    let fixture = try FileServiceFixture(disks: 3)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      try await client.write(Self.old, as: "file")
      let handle = try await write("file", with: client)
      for disk in 1...failing {
        fixture.files.faults.add(
          FaultRule(.fail(.inputOutput), on: [.syncFileSystem], of: .path(FilePath(fixture.disk(disk)))))
      }
      // The writer has to learn of a failure that a checkpoint has met.
      await service.checkpoint()
      fixture.files.faults.removeAll()
      await service.chunks.checkDisks()
      if failing == 1 {
        try await client.close(handle)
        #expect(try await service.batch(after: .start).allSatisfy { !$0.stripe.disks.contains(1) })
        try await Rebuilder(service).improve(balances: false)
      } else {
        await #expect(throws: FileOperationError.self) { try await client.close(handle) }
      }
      try await client.sync(try await write("other", with: client))
      let report = try await service.check(FileCheckOptions(.deep)) { _ in }
      #expect(report.issues.isEmpty)
    }
    try await fixture.expect(failing == 1 ? Self.new : Self.old, in: "file")
  }
}
