import Core
import Database
import Disk
import DomainTestKit
import EventLog
import Needles
import Projections
import Runtime
import SimulatedDisk
import Testing
import VolumeGateway
import Volumes

/// Changes of volumes on simulated disks are reported to a real log. After any failure in between, the volume
/// map is correct after the next report.
@Suite("Volume change reporter") struct JournalTests {
  /// The disks of a server, which can be reopened.
  private struct Disks {
    static let pool = Result { try BlockingPool(name: "needles", threads: 2, queueLimit: 64) }

    let files = SimulatedFileSystem(capacityBytes: 1 << 30, time: SystemTime())

    /// Opens the volumes and a reporter for their changes.
    func open() async throws -> (VolumeStore, VolumeChangeReporter) {
      let journal = VolumeChangeReporter(of: "a:1")
      let locations = ["/a", "/b"].map { DiskLocationSettings(path: $0) }
      let store = try await VolumeStore.open(
        VolumeStore.Configuration(locations: locations) { journal.note($0) },
        VolumeDependencies(files: files, pool: try Self.pool.get()))
      return (store, journal)
    }
  }

  private func map(_ volumes: DomainService<VolumesDomain>) async throws -> [String] {
    try await volumes.read { tables throws(DatabaseError) in
      try await VolumeMapQueries(tables).volumes().map { "\($0.id) \($0.state) \($0.description.directory)" }
    }
  }

  private func events(_ log: EventLog, after count: Int = 0) throws -> [String] {
    try log.eventTypes(of: try VolumesDomain().topic).dropFirst(count)
      .map { String($0.split(separator: ".")[2]) }
  }

  @Test func recordsChangesOfVolume() async throws {
    let disks = Disks()
    let (store, journal) = try await disks.open()
    typealias Step = (event: String, work: () async throws -> Void)
    let steps: [Step] = [
      ("VolumeCreated", { try await store.allocate(7, collection: "photos") }),
      (
        "VolumeSealed",
        {
          try await store.existingVolume(7).markReadOnly()
          store.recordChange(of: 7)
        }
      ),
      // The change is not reported by the store, and found by the next comparison.
      ("VolumeUnsealed", { try await store.existingVolume(7).markWritable() }),
      (
        "VolumeVacuumed",
        {
          let volume = try store.existingVolume(7)
          _ = try await volume.write(
            Needle(id: NeedleID(rawValue: 1), cookie: NeedleCookie(rawValue: 1), data: ByteBuffer("x")))
          _ = try await volume.compact()
          try await volume.commitCompaction()
        }
      ),
      (
        "VolumeScrubbed",
        {
          var limiter = BackgroundRateLimiter(bytesPerSecond: nil, SystemTime())
          _ = try await store.existingVolume(7).scrub(.records, &limiter)
        }
      ),
      ("VolumeConfigured", { try await store.configure(7, placement: ReplicaPlacement(parsing: "001")) }),
      ("VolumeUnmounted", { try await store.unmount(7) }),
      ("VolumeMounted", { try await store.mount(7) }),
      ("VolumeDeleted", { try await store.delete(7) }),
    ]
    let fixture = try DomainFixture(try VolumesDomain())
    try await fixture.withDomain { volumes, log in
      for step in steps {
        let count = try events(log).count
        try await step.work()
        #expect(try await journal.report(store, to: volumes) == 1)
        let newEvents = try events(log, after: count)
        #expect(newEvents == [step.event])
        #expect(try await journal.report(store, to: volumes) == 0)
      }
      #expect(try await map(volumes).isEmpty)
    }
    let verification = try await fixture.verify()
    #expect(verification.holds)
  }

  @Test func recordsChangesOfShards() async throws {
    let (store, journal) = try await Disks().open()
    let (shards, _) = try await ErasureStore.open(beside: store) { journal.note($0) }
    try await store.allocate(7)
    _ = try await store.existingVolume(7).write(
      Needle(id: NeedleID(rawValue: 1), cookie: NeedleCookie(rawValue: 1), data: ByteBuffer("x")))
    typealias Step = (events: [String], work: () async throws -> Void)
    let steps: [Step] = [
      (["VolumeCreated"], {}),
      (["VolumeEncoded"], { try await shards.encode(store.existingVolume(7)) }),
      (["VolumeDeleted"], { try await store.delete(7) }),
      (["ShardsMounted"], { for shard in 0..<14 { try await shards.mount(7, collection: "", shard) } }),
      (["ShardsUnmounted"], { await shards.unmount(7, [13]) }),
      (["ShardsDeleted"], { try await shards.delete(7, collection: "", [13]) }),
      (["ShardsRebuilt"], { _ = try await shards.rebuild(7, collection: "") }),
      (
        ["VolumeDecoded"],
        {
          try await shards.decode(7, collection: "")
          try await store.mount(7)
        }
      ),
      (["ShardsDeleted"], { try await shards.deleteAll(7, collection: "") }),
    ]
    let fixture = try DomainFixture(try VolumesDomain())
    try await fixture.withDomain { volumes, log in
      for step in steps {
        let count = try events(log).count
        try await step.work()
        try await journal.report(store, shards, to: volumes)
        let newEvents = try events(log, after: count)
        #expect(newEvents == step.events)
        #expect(try await journal.report(store, shards, to: volumes) == 0)
      }
    }
    let verification = try await fixture.verify()
    #expect(verification.holds)
  }

  @Test func recordsEncodingWhoseShardsAppearBeforeItsEnd() async throws {
    let (store, journal) = try await Disks().open()
    let ends = LockedValue<[ShardChange]>([])
    let (shards, _) = try await ErasureStore.open(beside: store) { change in
      if case .made = change { ends.withLock { $0.append(change) } } else { journal.note(change) }
    }
    try await store.allocate(7)
    try await DomainFixture(try VolumesDomain()).withDomain { volumes, log in
      try await journal.report(store, shards, to: volumes)
      try await shards.encode(store.existingVolume(7))
      try await journal.report(store, shards, to: volumes)
      for change in ends.withLock({ $0 }) { journal.note(change) }
      // A later origin does not replace that of the encoding.
      journal.note(.making(7))
      journal.note(.made(7, .rebuilt))
      try await journal.report(store, shards, to: volumes)
      let recorded = try events(log)
      #expect(recorded == ["VolumeCreated", "VolumeEncoded"])
    }
  }

  @Test func recordsSourceOfCopiedVolume() async throws {
    let (store, journal) = try await Disks().open()
    try await store.allocate(7)
    try await store.unmount(7)
    try await store.mount(7, .copied(from: "b:1"))
    try await DomainFixture(try VolumesDomain()).withDomain { volumes, _ in
      try await journal.report(store, to: volumes)
      let copies = try await volumes.read { tables throws(DatabaseError) in
        try await VolumeMapQueries(tables).copies(of: 7)
      }
      #expect(copies.map(\.source) == ["b:1"])
    }
  }

  @Test func reportsUnrecordedChangesAfterRestart() async throws {
    let disks = Disks()
    let fixture = try DomainFixture(try VolumesDomain())
    do {
      let (store, journal) = try await disks.open()
      for id in 1...4 { try await store.allocate(VolumeID(rawValue: UInt32(id))) }
      try await fixture.withDomain { volumes, _ in try await journal.report(store, to: volumes) }
      // These changes are not reported before the restart.
      try await store.delete(1)
      try await store.allocate(5)
      try await store.existingVolume(2).markReadOnly(persists: true)
      try await store.unmount(3)
      await store.close()
    }
    let (store, journal) = try await disks.open()
    try await fixture.withDomain { volumes, log in
      let count = try events(log).count
      try await journal.report(store, to: volumes)
      let found = try events(log, after: count)
      #expect(found == ["VolumeSealed", "VolumeMounted", "VolumeDeleted"])
      #expect(
        try await map(volumes) == [
          "2 sealed /b", "3 writable /a", "4 writable /b", "5 writable /a",
        ])
    }
    let verification = try await fixture.verify()
    #expect(verification.holds)
  }

  @Test func repeatsReportAfterLogFailure() async throws {
    let (store, journal) = try await Disks().open()
    try await store.allocate(1)
    let fixture = try DomainFixture(try VolumesDomain())
    var closed: DomainService<VolumesDomain>?
    try await fixture.withDomain { volumes, _ in closed = volumes }
    let service = try #require(closed)
    await #expect(throws: CommandError<VolumesError>.self) { try await journal.report(store, to: service) }
    try await fixture.withDomain { volumes, log in
      try await journal.report(store, to: volumes)
      let recorded = try events(log)
      #expect(recorded == ["VolumeCreated"])
    }
  }

  @Test func coalescesChangesIntoOneReport() async throws {
    let journal = VolumeChangeReporter(of: "a:1")
    for id in 0..<10_000 { journal.note(.changed(VolumeID(rawValue: UInt32(id)))) }
    var turns = journal.turns.makeAsyncIterator()
    #expect(await turns.next() != nil)
    let next = Task { await turns.next() }
    next.cancel()
    #expect(await next.value == nil)
  }
}
