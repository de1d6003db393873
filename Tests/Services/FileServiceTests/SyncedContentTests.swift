import Core
import Disk
import FileInterface
import FileService
import Foundation
import Namespace
import Testing

/// In each test the node has crashed after a write, and starts again while disks are away.
@Suite("A start never undoes synced content") struct SyncedContentTests {
  private static let client = Core.UUID(high: 0, low: 1)
  private static let (old, new) = (ByteBuffer("old"), ByteBuffer([UInt8](repeating: 7, count: 2500)))

  private func crash(of fixture: FileServiceFixture, losing away: [Int]) async throws {
    try await fixture.withService { try await $0.connect(as: Self.client).write(Self.old, as: "file") }
    try await fixture.crash { try await $0.connect(as: Self.client).write(Self.new, as: "file") }
    for disk in away { try move(fixture.disk(disk), to: "\(fixture.disk(disk)).away") }
  }

  private func bringBack(_ disks: [Int], of fixture: FileServiceFixture) throws {
    for disk in disks {
      let path = fixture.disk(disk)
      if FileManager.default.fileExists(atPath: path) { try move(path, to: "\(path).other") }
      try move("\(path).away", to: path)
    }
  }

  private func move(_ path: String, to target: String) throws {
    try FileManager.default.moveItem(atPath: path, toPath: target)
  }

  @Test("A later write is torn", arguments: [[1], [1, 2]])
  func laterTear(away: [Int]) async throws {
    let fixture = try FileServiceFixture(disks: 3)
    var synced: Set<String> = []
    try await crash(of: fixture, losing: away)
    if away.count > 1 {
      // Such a start cannot examine the write, and takes no changes.
      try await fixture.withService(creatingDisks: false) { await $0.checkpoint() }
      try bringBack(away, of: fixture)
    }
    try await fixture.crash(creatingDisks: false) { service in
      if away.count == 1 { try bringBack(away, of: fixture) }
      _ = try await service.check(.quick) { _ in }
      await service.checkpoint()
      synced = Set(fixture.chunkPaths())
      try await service.connect(as: Self.client).write(ByteBuffer("torn"), as: "file")
    }
    let torn = Set(fixture.chunkPaths()).subtracting(synced)
    try #require(!torn.isEmpty)
    for path in torn { try FileManager.default.removeItem(atPath: path) }
    try await fixture.expect(Self.new, in: "file")
  }

  @Test("A repair does not replace the disks that a rollback waits for")
  func repairWhileUndecided() async throws {
    let fixture = try FileServiceFixture(disks: 3)
    try await fixture.withService { try await $0.connect(as: Self.client).write(Self.old, as: "file") }
    let synced = Set(fixture.chunkPaths())
    try await fixture.crash { try await $0.connect(as: Self.client).write(Self.new, as: "file") }
    for path in Set(fixture.chunkPaths()).subtracting(synced) where !path.hasPrefix(fixture.disk(3)) {
      try FileManager.default.removeItem(atPath: path)
    }
    for disk in [1, 2] { try move(fixture.disk(disk), to: "\(fixture.disk(disk)).away") }
    var repair = FileCheckOptions.quick
    repair.repairs = true
    // As long as one of them is away, it could complete the stripe.
    for returning in [2, 1] {
      try await fixture.withService(creatingDisks: false) { service in
        let error = await #expect(throws: FileOperationError.self) {
          try await service.check(repair) { _ in }
        }
        #expect(error?.number == .readOnly)
      }
      #expect(!FileManager.default.fileExists(atPath: fixture.disk(returning)))
      try bringBack([returning], of: fixture)
    }
    try await fixture.withService(creatingDisks: false) { service in
      let report = try await service.check(repair) { _ in }
      #expect(report.lostStripes == 0)
    }
    try await fixture.expect(Self.old, in: "file")
  }

  @Test("Empty disks stand in for two others for a while", arguments: [[1], [1, 2]])
  func emptyDisks(away: [Int]) async throws {
    let fixture = try FileServiceFixture(disks: 3)
    try await crash(of: fixture, losing: away)
    try await fixture.withService(creatingDisks: false) { await $0.checkpoint() }
    if away == [1] { try move(fixture.disk(2), to: "\(fixture.disk(2)).away") }
    try await fixture.withService { await $0.checkpoint() }
    try bringBack([1, 2], of: fixture)
    try await fixture.expect(Self.new, in: "file")
  }
}
