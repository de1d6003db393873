import Chunks
import Core
import Database
import Disk
import FileInterface
import Foundation
import Namespace
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import FileService

@Suite("Stripes keep their parity") struct RedundancyTests {
  private static let client = Core.UUID(high: 0, low: 1)
  private static let content = ByteBuffer((0..<3000).map { UInt8(truncatingIfNeeded: $0 &* 7) })

  private struct Crash: Error {}

  /// Writes three stripes while the last disk takes no chunks.
  private func writeNarrowFile(_ service: FileService, disk: UInt32 = 3) async throws {
    service.chunks.setDraining(DiskNumber(disk), true)
    try await service.connect(as: Self.client).write(Self.content, as: "file")
    service.chunks.setDraining(DiskNumber(disk), false)
  }

  private func stripes(_ service: FileService) async throws -> [ListedStripe] {
    try await service.batch(after: .start)
  }

  @Test(
    "Widening changes neither content nor attributes, also if the node crashes", arguments: [false, true])
  func widening(crashes: Bool) async throws {
    let fixture = try FileServiceFixture(disks: 3)
    await #expect(throws: Crash.self) {
      try await fixture.withService { service in
        try await writeNarrowFile(service)
        let narrow = try await stripes(service)
        #expect(narrow.map(\.stripe.disks.count) == [2, 2, 2])
        #expect(try await Rebuilder(service).improve())
        let wide = try await stripes(service)
        #expect(wide.map(\.stripe.disks.count) == [3, 3, 3] && wide.map(\.file) == narrow.map(\.file))
        #expect(wide.allSatisfy { $0.stripe.policyDataChunks == 0 })
        if !crashes {
          await service.checkpoint()
          #expect(fixture.chunkFiles() == 9)
        }
        throw Crash()
      }
    }
    let found = try await fixture.withService { try await $0.connect(as: Self.client).content(of: "file") }
    #expect(found == Self.content)
  }

  @Test("A write that is not committed yet outlasts the widening of its file") func uncommittedWrite()
    async throws
  {
    let fixture = try FileServiceFixture(disks: 3)
    let new = ByteBuffer([UInt8](repeating: 1, count: 1000))
    try await fixture.withService { service in
      try await writeNarrowFile(service)
      let client = service.connect(as: Self.client)
      let inode = try await client.lookUp(ByteBuffer("file"), in: .root, as: .root).inode
      let handle = try await client.open(inode, [.read, .write], as: .root).handle
      // A full stripe gets its version and its chunks at once.
      try await client.write(new, to: handle, at: 0)
      try await waitUntil { fixture.chunkFiles() == 6 + 3 }
      try await Rebuilder(service).improve()
      #expect(try await stripes(service).map(\.stripe.dataChunks) == [1, 2, 2])
      // The open file has looked up the narrow version of this stripe.
      try await client.write(new, to: handle, at: 1000)
      try await client.close(handle)
      await service.checkpoint()
      var expected = new
      expected.append(new)
      expected.append(Self.content.slice(from: 2000, count: 1000))
      #expect(try await client.content(of: "file") == expected)
      #expect(fixture.chunkFiles() == 9)
    }
  }

  @Test("A stripe that is written while it is encoded again keeps the write") func concurrentWrite()
    async throws
  {
    let fixture = try FileServiceFixture(stripeBytes: 3000, disks: 3)
    let new = ByteBuffer([UInt8](repeating: 1, count: 3000))
    try await fixture.withService { service in
      try await writeNarrowFile(service)
      let listed = try #require(try await stripes(service).first)
      let client = service.connect(as: Self.client)
      let handle = try await client.open(listed.id.inode, .write, as: .root).handle
      let isRecoded = try await Repairer(service).replace(listed) { version throws(FileOperationError) in
        let recoded = try await Repairer(service).write(Self.content, of: listed, version: version)
        try await client.write(new, to: handle, at: 0)
        try await client.flush(handle)
        return recoded
      }
      #expect(!isRecoded)
      try await client.close(handle)
      await service.checkpoint()
      #expect(try await client.content(of: "file") == new)
      #expect(fixture.chunkFiles() == 3)
    }
  }

  @Test("Stripes without parity get it back, also if no disk is left for it") func missingParity()
    async throws
  {
    let fixture = try FileServiceFixture(disks: 3)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      try await client.write(Self.content, as: "file")
      try service.chunks.removeDisk(DiskNumber(3))
      let monitor = RedundancyMonitor(service)
      #expect(
        await monitor.problems().contains { $0.hasPrefix("3 stripes lack chunks and 3 may not survive") })
      #expect(monitor.redundancy.unprotected.bytes == 3000)
      #expect(try await Rebuilder(service).improve())
      #expect(await monitor.problems() == [])
      #expect(monitor.redundancy.bySpareDisks[1]?.stripes == 3 && monitor.redundancy.narrowStripes == 3)
      #expect(try await client.content(of: "file") == Self.content)
    }
  }

  @Test("An emptied disk is noticed at the start, and the weakest stripes are rebuilt first")
  func emptiedDisk()
    async throws
  {
    let fixture = try FileServiceFixture(dataChunks: 1, parityChunks: 2, disks: 3)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      try await client.write(Self.content, as: "strong")
      service.policies.standard = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 1000)
      try await client.write(Self.content, as: "weak")
    }
    for path in fixture.chunkPaths() where path.hasPrefix(fixture.disk(1)) {
      try FileManager.default.removeItem(atPath: path)
    }
    try await fixture.withService { service in
      let monitor = RedundancyMonitor(service)
      try await monitor.refresh(isExact: true)
      #expect(monitor.redundancy.bySpareDisks.mapValues(\.stripes) == [0: 3, 1: 3])
      // Only the first three chunks can be written.
      fixture.files.faults.add(
        FaultRule(.fail(.tooManyOpenFiles), on: [.write], of: .suffix(".dat"), at: .calls(from: 4, count: 3)))
      #expect(try await !Rebuilder(service).improve())
      var damaged: Set<String?> = []
      _ = try await service.check(.quick) { damaged.insert($0.path) }
      #expect(damaged == ["/strong"])
      fixture.files.faults.removeAll()
      #expect(try await Rebuilder(service).improve())
      #expect(monitor.redundancy.bySpareDisks.mapValues(\.stripes) == [1: 3, 2: 3])
      #expect(try await service.check(.deep) { _ in }.issueCount == 0)
    }
  }

  @Test("A batch repairs each stripe by itself, also beside shared and lost ones", arguments: [false, true])
  func mixedBatch(isDrained: Bool) async throws {
    let fixture = try FileServiceFixture(stripeBytes: 1 << 20, disks: isDrained ? 4 : 3)
    let large = ByteBuffer([UInt8](repeating: 3, count: 1 << 20))
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      for name in 0..<20 { try await client.write(Self.content, as: "\(name)") }
      try await client.write(large, as: "original")
      let original = try await client.lookUp(ByteBuffer("original"), in: .root, as: .root).inode
      let source = try await client.open(original, .read, as: .root).handle
      let copy = try await client.createAndOpen(
        NewNode(.file, mode: 0o644), as: ByteBuffer("copy"), in: .root, .write, as: .root)
      #expect(try await client.share(large.count, at: 0, of: source, with: copy.handle) == large.count)
      await client.disconnect()
      await service.checkpoint()

      let first = try #require(try await stripes(service).first)
      let lost = service.location(of: first.stripe, in: first.file)
      await service.chunks.remove([lost])
      for path in fixture.chunkPaths() where path.hasPrefix(fixture.disk(1)) {
        try FileManager.default.removeItem(atPath: path)
      }
      // The chunks then go to other disks, which takes events.
      service.chunks.setDraining(DiskNumber(1), isDrained)
      var options = FileCheckOptions.quick
      options.repairs = true
      #expect(try await service.check(options) { _ in }.lostStripes == 1)

      var damaged: Set<String?> = []
      options.repairs = false
      options.depth = .deep
      _ = try await service.check(options) { damaged.insert($0.path) }
      #expect(damaged == ["/0"])
      // A small file has one data chunk.
      #expect(fixture.chunkFiles() == 19 * 2 + 3)
      #expect(try await client.content(of: "copy") == large)
    }
  }

  @Test("A file that stays open follows a new policy, and a move", arguments: [false, true])
  func policyOfOpenFile(isMoved: Bool) async throws {
    try await FileServiceFixture().withService { service in
      let client = service.connect(as: Self.client)
      let name = ByteBuffer("file")
      let safe = try StripeCoding(dataChunks: 2, parityChunks: 2, stripeBytes: 2000)
      let directory = try await client.create(
        NewNode(.directory, mode: 0o755), as: ByteBuffer("safe"), in: .root, as: .root)
      if isMoved { service.policies.scopes["/safe"] = safe }
      let opened = try await client.createAndOpen(
        NewNode(.file, mode: 0o644), as: name, in: isMoved ? .root : directory.inode, .write, as: .root)
      if isMoved {
        try await client.rename(name, in: .root, to: name, in: directory.inode, .keep, as: .root)
      } else {
        service.policies.scopes["/safe"] = safe
      }
      try await client.write(Self.content, to: opened.handle, at: 0)
      try await client.close(opened.handle)
      #expect(try await stripes(service).map(\.stripe.parityChunks) == [2, 2, 2])
    }
  }
}
