import Chunks
import Core
import Damage
import Disk
import EventLog
import FileInterface
import Foundation
import Namespace
import Runtime
import Testing

@testable import FileService

@Suite("The list of damage") struct DamageListTests {
  private static let client = Core.UUID(high: 0, low: 1)
  private static let content = ByteBuffer((0..<1000).map { UInt8(truncatingIfNeeded: $0 &* 7) })

  private func flip(_ path: String) throws {
    var bytes = try Data(contentsOf: URL(fileURLWithPath: path))
    bytes[bytes.count - 1] ^= 1
    try bytes.write(to: URL(fileURLWithPath: path))
  }

  private func repairListed(_ service: FileService) async throws -> Int {
    try await service.repair(at: Set(service.knownDamage.list.all(.stripe).keys)).count
  }

  @Test func `a flipped bit in the file costs its line, and invents nothing`() {
    let places: [DamageList.Place] = [
      .segment(partition: "a-0", base: 7), .stripe(origin: Self.client, index: .max, version: 3),
      .unlistedStripes, .disk(2), .volume(2),
    ]
    var list = DamageList()
    for place in places { list.set(DamageList.Entry(since: 5, faults: [254: 2]), at: place) }
    #expect(DamageList.parse(list.encoded()) == (list, 0))
    let intact = [UInt8](list.encoded())
    for position in intact.indices {
      var bytes = intact
      bytes[position] ^= 1
      let found = DamageList.parse(ByteBuffer(bytes))
      var expected = list
      for place in places where found.list[place] == nil { expected.remove(place) }
      #expect(found == (expected, 1))
      // A changed line break joins two lines.
      #expect(places.count { found.list[$0] == nil } <= 2)
    }
  }

  @Test(arguments: [(Int64(200), Int64(100)), (50, 50)])
  func `a disk keeps the time of its failure, unless that lies in the future`(now: Int64, since: Int64) {
    var list = DamageList()
    list.replace(.disk, with: [.disk(1), .disk(2)], now: 100)
    list.replace(.disk, with: [.disk(1)], now: now)
    #expect(list.all(.disk) == [.disk(1): DamageList.Entry(since: since)])
  }

  @Test(arguments: [1, 2]) func `corrupt chunks count until a check reads them intact`(count: Int)
    async throws
  {
    let fixture = try FileServiceFixture(disks: 3)
    try await fixture.withService { service in
      try await service.connect(as: Self.client).write(Self.content, as: "file")
      let monitor = RedundancyMonitor(service)
      let paths = fixture.chunkPaths().prefix(count)
      for path in paths { try flip(path) }
      for options in [FileCheckOptions.deep, .quick] {
        _ = try await service.check(options) { _ in }
        #expect(await monitor.problems().count == 1)
        #expect(monitor.redundancy.bySpareDisks.mapValues(\.stripes) == (count == 1 ? [0: 1] : [:]))
        #expect(monitor.lostStripes == count - 1)
      }
      #expect(try await repairListed(service) == count - 1)
      for path in paths.dropFirst() { try flip(path) }
      #expect(try await repairListed(service) == 0)
      #expect(await monitor.problems() == [])
      #expect(try await service.check(.deep) { _ in }.issueCount == 0)
    }
  }

  @Test func `damage that does not fit is reported, and starts a scrub`() async throws {
    let fixture = try FileServiceFixture(disks: 3)
    try await fixture.withService { service in
      try await service.connect(as: Self.client).write(Self.content, as: "file")
      try await Scrubber(service).deepPassIfDue()
      #expect(service.scrub.status.lastSuccess == nil, "a new file system is not due")
      try flip(fixture.chunkPaths()[0])
      let gone = (0..<UInt64(DamageList.entriesMaximum)).map {
        DamageList.Place.stripe(origin: Self.client, index: $0, version: 1)
      }
      service.knownDamage.change { $0.replace(.stripe, with: gone, now: 0) }
      _ = try await service.check(.deep) { _ in }
      #expect(
        await RedundancyMonitor(service).problems().contains { $0.hasPrefix("more stripes are damaged") })
      try await Scrubber(service).deepPassIfDue()
      #expect(service.knownDamage.list.isEmpty)
      #expect(try await service.check(.deep) { _ in }.issueCount == 0)
    }
  }

  @Test(arguments: [3, 4]) func `a disk is rebuilt on the others once its delay is over`(disks: Int)
    async throws
  {
    let fixture = try FileServiceFixture(disks: disks)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let monitor = RedundancyMonitor(service)
      try await client.write(Self.content, as: "file")
      await service.checkpoint()
      let dead = try #require(try await service.batch(after: .start).first).stripe.disks[0]
      // The fault of a chunk must not outlast the chunk.
      try flip(try #require(fixture.chunkPaths().first { $0.hasPrefix(fixture.disk(Int(dead))) }))
      _ = try await service.check(.deep) { _ in }
      try FileManager.default.moveItem(atPath: fixture.disk(Int(dead)), toPath: fixture.disk(9))
      for _ in 1...3 { await service.chunks.checkDisks() }
      try await Rebuilder(service).improve()
      #expect(monitor.redundancy.degradedStripes == 1)

      service.knownDamage.change { $0.set(DamageList.Entry(since: 0), at: .disk(dead)) }
      #expect(try await Rebuilder(service).improve())
      #expect(monitor.redundancy.bySpareDisks.mapValues(\.stripes) == [1: 1])
      #expect(monitor.redundancy.narrowStripes == 4 - disks)
      #expect(try await client.content(of: "file") == Self.content)
    }
  }
}
