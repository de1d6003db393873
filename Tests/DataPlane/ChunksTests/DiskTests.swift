import Chunks
import Core
import Disk
import Runtime
import SimulatedDisk
import Testing

/// Disk monitoring.
struct DiskTests {
  private static func disk(_ number: UInt32, id: String? = nil, path: FilePath? = nil) -> DiskConfiguration {
    DiskConfiguration(
      number: DiskNumber(number), id: id ?? "disk\(number)", path: path ?? FilePath("/disk\(number)"),
      minFreeBytes: 0)
  }

  private static let time = Timestamp(nanoseconds: 5)

  @Test func `the configuration of a disk`() {
    let disk = DiskConfiguration(number: DiskNumber(3), id: "primary", path: "/data", minFreeBytes: 9)
    #expect(disk.id == "primary" && disk.path == "/data" && disk.minFreeBytes == 9)
    #expect(DiskConfiguration(number: DiskNumber(3), id: "a", path: "/").minFreeBytes == 1 << 30)
  }

  @Test func `disks must differ`() throws {
    #expect(try DiskMonitor([Self.disk(2), Self.disk(1)]).disks.map(\.id) == ["disk1", "disk2"])
    for other in [Self.disk(1), Self.disk(2, id: "disk1"), Self.disk(2, path: "/disk1")] {
      #expect(throws: DiskError.self) { try DiskMonitor([Self.disk(1), other]) }
    }
  }

  @Test func `the state of a disk`() throws {
    var monitor = try DiskMonitor([Self.disk(1)])
    #expect(monitor.disks[0].state == .offline && monitor.disks[0].usagePercent == 0)
    _ = monitor.checkFailed(DiskNumber(1), reason: "broken", at: Self.time)
    #expect(monitor.disks[0].consecutiveFailures == 1 && monitor.disks[0].lastError == "broken")
    let change = monitor.checkSucceeded(DiskNumber(1), totalBytes: 1000, availableBytes: 200, at: Self.time)
    #expect(change?.to == .online)
    let disk = monitor.disks[0]
    #expect(disk.state == .online && disk.consecutiveFailures == 0 && disk.lastError == nil)
    #expect(disk.usedBytes == 800 && disk.usagePercent == 80 && disk.lastChecked == Self.time)
  }

  @Test func `a disk that was offline takes no writes before a validation, whatever fails in between`() throws
  {
    var monitor = try DiskMonitor([Self.disk(1)])
    let disk = DiskNumber(1)
    func succeed() -> DiskState? {
      monitor.checkSucceeded(disk, totalBytes: 9, availableBytes: 9, at: Self.time)?.to
    }
    #expect(succeed() == .online)
    for _ in 0..<3 { _ = monitor.checkFailed(disk, reason: "away", at: Self.time) }
    #expect(succeed() == .validating)
    _ = monitor.accessFailed(disk, reason: "a read failed")
    #expect(monitor.validated(disk, failure: "corrupt") == nil)
    #expect(succeed() == .validating)
  }

  @Test func `an unknown disk is an error`() async throws {
    let store = try await StoreFixture(disks: 1).store
    #expect(throws: ChunkError.disk(.notFound(DiskNumber(9)))) { try store.removeDisk(DiskNumber(9)) }
    await #expect(throws: ChunkError.disk(.notFound(DiskNumber(9)))) {
      try await store.initialize(DiskNumber(9))
    }
  }

  @Test func `the defaults of monitoring`() {
    let policy = DiskMonitoringPolicy()
    #expect(policy.checkInterval == .seconds(30) && policy.failureThreshold == 3)
    #expect(policy.spaceAlertPercent == 90)
  }

  /// An event of a disk.
  enum Event {
    case succeeds, fails, accessFails, validates, failsValidation
  }

  @Test(
    arguments: [
      ([.succeeds], [.online]), ([.fails, .fails], [.offline, .offline]),
      ([.succeeds, .fails, .fails, .fails], [.online, .suspect, .suspect, .offline]),
      ([.succeeds, .accessFails, .succeeds], [.online, .suspect, .online]),
      ([.succeeds, .fails, .succeeds, .fails, .fails], [.online, .suspect, .online, .suspect, .suspect]),
      (
        [.succeeds, .fails, .fails, .fails, .succeeds, .succeeds, .validates],
        [.online, .suspect, .suspect, .offline, .validating, .validating, .online]
      ),
      (
        [.succeeds, .fails, .fails, .fails, .accessFails, .succeeds, .failsValidation, .succeeds],
        [.online, .suspect, .suspect, .offline, .offline, .validating, .offline, .validating]
      ),
    ] as [([Event], [DiskState])])
  func `states after checks and errors, with a threshold of 3`(events: [Event], states: [DiskState]) throws {
    var monitor = try DiskMonitor([Self.disk(1)])
    var before = DiskState.offline
    for (event, expected) in zip(events, states) {
      let change =
        switch event {
        case .succeeds:
          monitor.checkSucceeded(DiskNumber(1), totalBytes: 10, availableBytes: 5, at: Self.time)
        case .fails: monitor.checkFailed(DiskNumber(1), reason: "r", at: Self.time)
        case .accessFails: monitor.accessFailed(DiskNumber(1), reason: "r")
        case .validates: monitor.validated(DiskNumber(1), failure: nil)
        case .failsValidation: monitor.validated(DiskNumber(1), failure: "r")
        }
      #expect(monitor.disks[0].state == expected)
      // Each change is reported, and nothing else.
      #expect(change.map { [$0.from, $0.to] } == (before == expected ? nil : [before, expected]))
      before = expected
    }
  }

  @Test func `totals, and disks above the threshold`() throws {
    var monitor = try DiskMonitor([Self.disk(1), Self.disk(2), Self.disk(3)])
    _ = monitor.checkSucceeded(DiskNumber(1), totalBytes: 100, availableBytes: 10, at: Self.time)
    _ = monitor.checkSucceeded(DiskNumber(2), totalBytes: 100, availableBytes: 9, at: Self.time)
    let statistics = monitor.statistics
    #expect(statistics.totalBytes == 200 && statistics.availableBytes == 19)
    #expect(statistics.online == 2 && statistics.offline == 1)
    // Strictly above 90 percent.
    #expect(statistics.nearlyFull == [DiskNumber(2)])
  }

  // MARK: On a file system

  @Test func `disks are available after their first initialization`() async throws {
    let fixture = try await StoreFixture(disks: 2, root: "/deep/down")
    #expect(fixture.store.disks.allSatisfy { $0.takesWrites })
    #expect(fixture.store.diskStatistics.online == 2 && fixture.store.diskStatistics.availableBytes > 0)
    #expect(try fixture.files.list("/deep/down/1").count == 1001)
  }

  @Test func `a root without a marker, or with a foreign one, is not used and not created`() async throws {
    let fixture = try await StoreFixture(disks: 3)
    let files = fixture.files
    let store = fixture.store
    try files.removeTree("/disks/1")
    try files.remove(FilePath("/disks/2") / DiskMarker.fileName)
    let foreign = DiskMarker(diskID: "disk3", nodeID: "other", clusterID: "cluster")
    try files.replace(atomically: FilePath("/disks/3") / DiskMarker.fileName, with: foreign.encoded())
    for _ in 1...3 { await store.checkDisks() }
    #expect(store.disks.map(\.state) == [.offline, .offline, .offline])
    #expect(store.disks[2].lastError?.contains("other") == true)
    #expect(try !files.exists("/disks/1"))
    await #expect(throws: ChunkError.placement(.noDisks)) {
      try await fixture.write(content(10), .fourPlusTwo)
    }
    // A new configuration does not take over the foreign disk either.
    await #expect(throws: ChunkError.self) { try await store.initialize(DiskNumber(3)) }
  }

  @Test func `a marker is equal when read, and a malformed one is refused`() throws {
    let marker = DiskMarker(diskID: "d", nodeID: "n", clusterID: "c", layout: .version1)
    #expect(try DiskMarker(parsing: marker.encoded()) == marker)
    for text in ["", "{}", #"{"disk_id": "d", "node_id": "n", "cluster_id": "c", "layout_version": 3}"#] {
      #expect(throws: DiskMarkerError.self) { try DiskMarker(parsing: .init(text)) }
    }
  }
}
