import Database
import DomainTestKit
import EventLog
import Projections
import Testing
import Volumes

/// Random changes of servers' volumes, with lost and repeated reports and restarts: the map must match the
/// servers, and a rebuild must give the same tables.
@Suite("Random volume reports") struct RandomHistoryTests {
  /// A seeded generator, SplitMix64.
  private struct Numbers: RandomNumberGenerator {
    var state: UInt64

    mutating func next() -> UInt64 {
      state &+= 0x9e37_79b9_7f4a_7c15
      var mixed = (state ^ state >> 30) &* 0xbf58_476d_1ce4_e5b9
      mixed = (mixed ^ mixed >> 27) &* 0x94d0_49bb_1331_11eb
      return mixed ^ mixed >> 31
    }

    mutating func pick(_ count: Int) -> Int { Int.random(in: 0..<count, using: &self) }
  }

  /// A model of a server, with its volumes and shards.
  private struct Server {
    let name: String
    var open: [VolumeNumber: ReportedVolume] = [:]
    var closed: [VolumeNumber: ReportedVolume] = [:]
    /// Volumes that a report has named as open.
    var seen: Set<VolumeNumber> = []
    /// Shards by volume and directory.
    var shards: [String: ReportedShards] = [:]

    var report: VolumeReport {
      VolumeReport(
        server: name, volumes: Array(open.values), unmounted: Set(closed.keys), shards: Array(shards.values))
    }

    /// The shards that the map must have after a report.
    var expectedShards: Set<ShardDescription> {
      Set(shards.values.map(\.description).filter { !$0.mounted.union($0.unmounted).isEmpty })
    }

    mutating func changeShards(_ numbers: inout Numbers) {
      let id = UInt32(numbers.pick(3))
      let directory = ["/a", "/b"][numbers.pick(2)]
      let origins: [ReportedShards.Origin] = [.found, .encoded, .rebuilt, .received(from: "x:1")]
      let mounted = numbers.pick(1 << 14)
      let there = numbers.pick(1 << 14)
      shards["\(id)\(directory)"] =
        numbers.pick(5) == 0
        ? nil
        : ReportedShards(
          ShardDescription(
            of: VolumeNumber(rawValue: id), directory: directory, cutAt: numbers.pick(2),
            mounted: ShardNumbers(rawValue: mounted & there),
            unmounted: ShardNumbers(rawValue: there & ~mounted)),
          origin: origins[numbers.pick(4)])
    }

    /// The volumes that the map must have after a report: number, description, seal reasons, vacuums and
    /// state.
    var expectedVolumes: [String] {
      let open = open.values.map { Self.line($0, isOpen: true) }
      return (open + closed.values.filter { seen.contains($0.id) }.map { Self.line($0, isOpen: false) })
        .sorted()
    }

    static func line(_ volume: ReportedVolume, isOpen: Bool) -> String {
      // Changes of an unmounted volume are reported after it is mounted again.
      isOpen
        ? "\(volume.id) \(volume.description) \(volume.condition.seals) \(volume.condition.vacuums)"
        : "\(volume.id) unmounted"
    }

    mutating func changeVolumes(_ numbers: inout Numbers) {
      let id = VolumeNumber(rawValue: UInt32(numbers.pick(9)))
      switch numbers.pick(10) {
      case 0, 1:
        guard open[id] == nil, closed[id] == nil else { return }
        let origins: [ReportedVolume.Origin] = [.found, .created, .received(from: "x:1")]
        open[id] = .plain(id, origin: origins[numbers.pick(3)])
      case 2: open[id]?.condition.seals = VolumeReadOnlyReasons(rawValue: numbers.pick(128))
      case 3: open[id]?.condition.seals = []
      case 4: open[id]?.condition.vacuums += 1
      case 5: open[id]?.description.replication = ["000", "001", "010"][numbers.pick(3)]
      case 6: open[id]?.condition.needles += 1
      case 7: open[id]?.faults = numbers.pick(3)
      case 8:
        // Unmounted or mounted.
        if var volume = open.removeValue(forKey: id) {
          volume.origin = .found
          closed[id] = volume
        } else if let volume = closed.removeValue(forKey: id) {
          open[id] = volume
        }
      default:
        if open.removeValue(forKey: id) == nil { closed[id] = nil }
      }
    }

    /// Records which volumes the map knows after a report.
    mutating func recordReport() {
      seen.formIntersection(Set(open.keys).union(closed.keys))
      seen.formUnion(open.keys)
    }
  }

  @Test(arguments: [1, 2, 3, 4] as [UInt64])
  func mapMatchesServersAndRebuild(seed: UInt64) async throws {
    let fixture = try DomainFixture<VolumesDomain>()
    var numbers = Numbers(state: seed)
    var servers = ["a:1", "b:1", "c:1"].map { Server(name: $0) }
    for _ in 0..<4 {
      try await fixture.withDomain { volumes, _ in
        for _ in 0..<80 {
          let index = numbers.pick(servers.count)
          for _ in 0...numbers.pick(4) { servers[index].changeVolumes(&numbers) }
          if numbers.pick(2) == 0 { servers[index].changeShards(&numbers) }
          for _ in 0..<numbers.pick(3) {
            let server = servers[index]
            try await volumes.submit(.report(server.report))
            servers[index].recordReport()
            let map = try await volumes.view { view throws(DatabaseError) in
              try await view.volumes(of: server.name)
            }
            let lines = map.map { volume in
              Server.line(
                ReportedVolume(volume.id, volume.description, volume.condition), isOpen: volume.isMounted)
            }
            #expect(lines.sorted() == servers[index].expectedVolumes, "seed \(seed)")
            let shards = try await volumes.view { view throws(DatabaseError) in
              try await view.shards(of: server.name)
            }
            #expect(Set(shards.map(\.description)) == servers[index].expectedShards, "seed \(seed)")
          }
        }
      }
    }
    let comparison = try await fixture.rebuildTables()
    #expect(comparison.holds, "seed \(seed): \(comparison.tables.compactMap(\.difference))")
    for table in ["volumes", "shards"] {
      #expect(comparison.tables.contains { $0.live.table == table && $0.live.rows > 0 })
    }
  }
}
