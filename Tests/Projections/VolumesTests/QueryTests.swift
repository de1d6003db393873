import Database
import DomainTestKit
import EventLog
import Projections
import Runtime
import Testing
import Volumes

@Suite("Volume map queries") struct QueryTests {
  private static func volume(_ id: VolumeNumber) -> ReportedVolume {
    ReportedVolume(
      id,
      VolumeDescription(
        collection: "photos", replication: "010", ttl: "3d", diskType: "ssd", directory: "/srv/a",
        needleVersion: 2),
      VolumeCondition(
        seals: VolumeReadOnlyReasons(rawValue: 127), dataBytes: 1 << 40, needles: 9, deletedNeedles: 4,
        deletedBytes: 5,
        vacuums: 6),
      origin: .received(from: "b:1"))
  }

  @Test(arguments: StoreKind.tested)
  func listsCopiesOfVolume(_ kind: StoreKind) async throws {
    let fixture = try DomainFixture<VolumesDomain>(kind)
    let volume = Self.volume(7)
    try await fixture.withDomain { volumes, _ in
      try await volumes.submit(.report(VolumeReport(server: "c:1", volumes: [.plain(3), .plain(7)])))
      try await volumes.submit(.report(VolumeReport(server: "a:1", volumes: [volume])))
      let copies = try await volumes.view { view throws(DatabaseError) in try await view.copies(of: 7) }
      #expect(copies.map(\.server) == ["a:1", "c:1"] && copies.map(\.state) == [.sealed, .writable])
      let shown = try #require(copies.first)
      #expect(shown.description == volume.description && shown.condition == volume.condition)
      #expect(shown.source == "b:1" && shown.firstSeen > 0 && shown.changed == shown.firstSeen)
      #expect(shown.condition.seals.words.count == 7)

      // An unmounted volume keeps the sizes of its last event.
      try await volumes.submit(.report(VolumeReport(server: "a:1", volumes: [], unmounted: [7])))
      let all = try await volumes.view { view throws(DatabaseError) in try await view.volumes() }
      #expect(all.map { "\($0.server) \($0.id)" } == ["a:1 7", "c:1 3", "c:1 7"])
      #expect(all[0].state == .unmounted && all[0].condition == volume.condition && all[0].source == "b:1")
    }
    let verification = try await fixture.verify()
    #expect(verification.holds, "\(verification.tables.compactMap(\.difference))")
  }

  @Test(arguments: StoreKind.tested)
  func listsShardsOfVolume(_ kind: StoreKind) async throws {
    let fixture = try DomainFixture<VolumesDomain>(kind)
    let all = ShardDescription(
      of: 7, collection: "photos", diskType: "ssd", directory: "/srv/a", dataShards: 20, parityShards: 12,
      cutAt: 1_700_000_000_000_000_000, mounted: [0, 31].reduce(into: []) { $0.insert(ShardNumbers([$1])) },
      unmounted: ShardNumbers([5]))
    try await fixture.withDomain { volumes, _ in
      let report = VolumeReport(
        server: "a:1", volumes: [], shards: [ReportedShards(all, origin: .received(from: "b:1")), .some(3)])
      try await volumes.submit(.report(report))
      try await volumes.submit(.report(VolumeReport(server: "c:1", volumes: [], shards: [.some(4)])))
      let shown = try await volumes.view { view throws(DatabaseError) in try await view.shards(of: 7) }
      #expect(shown.map(\.description) == [all] && shown[0].source == "b:1" && shown[0].firstSeen > 0)
      #expect(all.mounted.numbers == [0, 31])
      let listed = try await volumes.view { view throws(DatabaseError) in try await view.shards() }
      #expect(listed.map { "\($0.server) \($0.description.id)" } == ["a:1 1", "a:1 7", "c:1 1"])
    }
    let verification = try await fixture.verify()
    #expect(verification.holds, "\(verification.tables.compactMap(\.difference))")
  }
}
