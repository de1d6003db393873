import Backup
import CommandLine
import Core
import Disk
import EventLog
import Runtime
import SimulatedDisk
import TestKit
import Testing

private func increment(_ number: Int) -> FilePath {
  FilePath("/backups/increments/000000000/" + String(String(1_000_000_000_000 + number).dropFirst()))
}

@Suite struct ShippingTests {
  @Test(
    "The backup has every round of a random history, through new leaders and points",
    arguments: 0..<(TestLength.isLong ? 100 : 4))
  func randomHistory(round: Int) async throws {
    try await ShippedLog.with { site in
      var random = SeededGenerator(seed: TestSeed.value &* 1000 &+ UInt64(round))
      var topics: [String] = []
      var moments: [(time: Int64, contents: ShippedLog.Contents)] = []
      try await site.makePoint()
      var session = try await site.connect()
      func change(_ step: Int) async throws {
        guard let topic = topics.randomElement(using: &random), Int.random(in: 0..<8, using: &random) > 0
        else {
          topics.append("topic-\(step)-\(UInt32.random(in: 0 ... .max, using: &random))")
          return try await site.create(topics[topics.count - 1], partitions: 2)
        }
        let id = PartitionID(try TopicName(topic), Int.random(in: 0...1, using: &random))
        switch Int.random(in: 0..<14, using: &random) {
        case 0:
          topics.removeAll { $0 == topic }
          try await site.log.deleteTopic(id.topic)
        case 1: try await site.log.deleteRecords(in: id)
        case 2: try await site.log.partition(id).seal()
        default: try await site.append("step \(step)", to: topic, id.index)
        }
      }
      for step in 0..<25 {
        for _ in 0..<Int.random(in: 1...5, using: &random) { try await change(step) }
        switch Int.random(in: 0..<8, using: &random) {
        case 0: session = try await site.connect()
        case 1:
          let point = try await site.makePoint {
            try await site.ship(&session)
            try await change(step)
          }
          let continues = session.note(point)
          #expect(continues)
        default: break
        }
        moments.append((try await site.ship(&session), try site.contents))
        #expect(try await site.restored() == site.contents, "step \(step)")
      }
      for (step, moment) in moments.dropLast().enumerated() where moment.contents != moments.last?.contents {
        #expect(try await site.restored(asOf: moment.time) == moment.contents, "step \(step)")
      }
    }
  }

  @Test("A round takes one request however many partitions have changed, and an idle log takes none")
  func requests() async throws {
    try await ShippedLog.with { site in
      try await site.create("jobs", partitions: 50)
      try await site.makePoint()
      var session = try await site.connect()
      site.store.takeCounts()
      for round in 0..<20 {
        for index in 0..<50 { try await site.append("\(round)", to: "jobs", index) }
        try await site.ship(&session)
      }
      #expect(site.store.takeCounts() == ["put": 20])
      for _ in 0..<3 { try await site.ship(&session) }
      #expect(site.store.takeCounts() == [:])
      _ = try await site.repository.head()
      #expect(site.store.takeCounts() == ["list": 3, "get": 1])
      // A restore reads each increment once, and the point's manifest and its two pieces.
      #expect(try await site.restored() == site.contents)
      #expect(site.store.takeCounts()["get", default: 0] <= 20 + 4)
    }
  }

  @Test("A backlog takes several files, of which none is restored without the last") func backlog()
    async throws
  {
    let backup = SimulatedFileSystem()
    try await ShippedLog.with(backup: backup) { site in
      try await site.create("jobs", partitions: 2)
      try await site.makePoint()
      let before = try site.contents
      var session = try await site.connect(bytesPerSecond: 1 << 20)
      for number in 0..<40 {
        try await site.append("\(number)" + String(repeating: ".", count: 500_000), to: "jobs", number % 2)
      }
      try await site.ship(&session)
      #expect(try await site.restored() == site.contents)
      try backup.remove(increment(1))
      #expect(try await site.restored() == before)
      session = try await site.connect()
      try await site.ship(&session)
      #expect(try await site.restored() == site.contents)
    }
  }

  @Test("After a power cut of the location at any call, the backup is whole, and shipping goes on")
  func powerCut() async throws {
    let disk = SimulatedFileSystem()
    let backup = SimulatedFileSystem()
    var before = ShippedLog.Contents()
    try await ShippedLog.with(disk, backup: backup) { site in
      try await site.create("jobs")
      try await site.makePoint()
      before = try site.contents
      try await site.append("late", to: "jobs")
    }
    for run in CrashExplorer(of: backup) {
      var isAcknowledged = false
      let log = disk.copy()
      try await ShippedLog.with(log, backup: run.files) { site in
        try await run.attempt {
          guard let head = try await site.repository.head() else { return }
          var session = ShippingSession(
            after: head, in: site.repository, log: site.log, source: site.photos, bytesPerSecond: 1 << 20)
          try await site.ship(&session)
          isAcknowledged = true
        }
      }
      for survivor in run.survivors(random: 1) {
        try await ShippedLog.with(log.copy(), backup: survivor.files) { site in
          let found = try await site.restored()
          #expect(try found == site.contents || found == before && !isAcknowledged, "\(survivor)")
          var session = try await site.connect()
          try await site.ship(&session)
          #expect(try await site.restored() == site.contents, "\(survivor)")
        }
      }
    }
  }

  @Test("A location that has lost its last increments gets their records again") func locationSetBack()
    async throws
  {
    let backup = SimulatedFileSystem()
    try await ShippedLog.with(backup: backup) { site in
      try await site.create("jobs")
      try await site.makePoint()
      var session = try await site.connect()
      try await site.append("first", to: "jobs")
      try await site.ship(&session)
      try backup.remove(increment(0))
      try await site.append("second", to: "jobs")
      await #expect(throws: FileError.self) { try await site.ship(&session) }
      session = try await site.connect()
      try await site.ship(&session)
      #expect(try await site.restored() == site.contents)
    }
  }

  @Test("An increment that the location has lost is noticed, and a point mends the backup") func gap()
    async throws
  {
    let backup = SimulatedFileSystem()
    try await ShippedLog.with(backup: backup) { site in
      try await site.create("jobs")
      try await site.makePoint()
      var session = try await site.connect()
      for number in 0..<64 {
        try await site.append("\(number)", to: "jobs")
        try await site.ship(&session)
      }
      try backup.remove(increment(30))
      try await site.append("last", to: "jobs")
      await #expect(throws: PointNeeded.self) { try await site.ship(&session) }
      try await site.expectNeedOfPoint()
    }
  }

  @Test("A tombstone that compaction has removed before it was shipped takes a point") func purgedTombstone()
    async throws
  {
    let disk = SimulatedFileSystem()
    let backup = SimulatedFileSystem()
    try await ShippedLog.with(disk, backup: backup) { site in
      try await site.create("jobs", cleanup: .compact, tombstoneRetention: .zero)
      let jobs = try site.log.partition(PartitionID(try TopicName("jobs"), 0))
      try await jobs.append(Record(key: ByteBuffer("deleted"), value: ByteBuffer("old")))
      try await site.makePoint()
      try await jobs.append(Record(key: ByteBuffer("deleted"), value: nil))
      try await site.append("kept", to: "jobs")
      try await jobs.seal()
      for _ in 0..<2 { try await site.log.compact() }
      #expect(try site.contents == ["jobs-0": ["2 kept"]])
    }
    try await ShippedLog.with(disk, backup: backup) { try await $0.expectNeedOfPoint() }
  }

  @Test("A point is wanted before a restore has to read more than 1,000 increments of a small log")
  func span() async throws {
    try await ShippedLog.with { site in
      try await site.create("jobs")
      try await site.makePoint()
      var session = try await site.connect()
      while !session.wantsPoint {
        try await site.append("job", to: "jobs")
        try await session.runRound()
      }
      let counts = site.store.takeCounts()
      #expect(try site.contents["jobs-0"]?.count == 1000 && counts["list", default: 0] < 40)
      #expect(try await site.connect().wantsPoint)
      _ = session.note(try await site.makePoint())
      #expect(!session.wantsPoint)
    }
  }

  @Test("Content that was left to a point is missing until that point, also for a new leader")
  func skippedContent() async throws {
    try await ShippedLog.with { site in
      try await site.create("photos")
      try await site.makePoint()
      var session = try await site.connect()
      for value in ["first", "second"] { try await site.append(value, to: "photos") }
      try await site.log.deleteRecords(in: PartitionID(try TopicName("photos"), 0), before: LogOffset(1))
      try await site.ship(&session)
      session = try await site.connect()
      #expect(session.wantsPoint && !session.hasAllContent)
      _ = session.note(try await site.makePoint())
      #expect(!session.wantsPoint && session.hasAllContent)
    }
  }

  @Test("A topic may be deleted between an increment and the cut of a point") func deletionDuringPoint()
    async throws
  {
    try await ShippedLog.with { site in
      try await site.create("jobs")
      try await site.append("first", to: "jobs")
      try await site.makePoint()
      var session = try await site.connect()
      try await site.makePoint {
        try await site.append("second", to: "jobs")
        try await site.ship(&session)
        try await site.log.deleteTopic(try TopicName("jobs"))
      }
      try await site.ship(&session)
      #expect(try await site.restored() == site.contents)
    }
  }

  @Test("Of two leaders that continue the same backup, the second fails") func twoWriters() async throws {
    try await ShippedLog.with { site in
      try await site.create("jobs")
      try await site.makePoint()
      var first = try await site.connect()
      var second = try await site.connect()
      try await site.append("job", to: "jobs")
      try await site.ship(&first)
      await #expect(throws: CommandFailure.self) { try await site.ship(&second) }
    }
  }

  @Test("A missing or damaged increment is a loss that needs consent", arguments: [true, false])
  func lostIncrement(isMissing: Bool) async throws {
    let backup = SimulatedFileSystem()
    try await ShippedLog.with(backup: backup) { site in
      try await site.create("jobs")
      try await site.makePoint()
      var session = try await site.connect()
      for value in ["first", "second", "third"] {
        try await site.append(value, to: "jobs")
        try await site.ship(&session)
      }
      if isMissing {
        try backup.remove(increment(1))
      } else {
        try backup.flip(try backup.status(of: increment(1)).bytes - 30, of: increment(1))
      }
      let problems = try await site.repository.verifyIncrements(requiredFrom: 0).problems
      #expect(problems.count == 1 && problems[0].contains(increment(1).string))
      await #expect(throws: CommandFailure.self) { _ = try await site.restored() }
      #expect(try await site.restored(acceptsLoss: true) == ["jobs-0": ["0 first"]])
      try await site.makePoint()
      #expect(try await site.restored() == site.contents)
    }
  }

  @Test("An earlier point and its increments take the place of a damaged point") func damagedPoint()
    async throws
  {
    let backup = SimulatedFileSystem()
    try await ShippedLog.with(backup: backup) { site in
      try await site.create("jobs")
      try await site.makePoint()
      var session = try await site.connect()
      try await site.append("first", to: "jobs")
      let point = try await site.makePoint()
      try backup.flip(40, of: FilePath("/backups/backups/\(point.id)"))
      await #expect(throws: BackupDamage.self) { _ = try await site.restored() }
      try await site.append("second", to: "jobs")
      try await site.ship(&session)
      #expect(try await site.restored() == site.contents)
    }
  }

  @Test("Content follows its records at its own pace, also under a new leader") func content() async throws {
    try await ShippedLog.with { site in
      try await site.create("photos")
      try await site.makePoint()
      var session = try await site.connect(bytesPerSecond: 1 << 20)
      site.photos.isRunning.withLock { $0 = false }
      for number in 0..<7 { try await site.append("\(number)", to: "photos") }
      try await site.ship(&session)
      #expect(try await site.restored() == site.contents)
      site.photos.isRunning.withLock { $0 = true }
      var counts: [Int] = []
      repeat {
        session = try await site.connect(bytesPerSecond: 1 << 20)
        try await site.ship(&session)
        let state = try await RestoreSource(from: site.repository).last
        // Until all content is there, the last whole state is the one without photos.
        #expect(Array(state.contentEnds.values) == (session.hasAllContent ? [] : [0]))
        counts.append(state.entries(of: .blob).count)
      } while !session.hasAllContent
      #expect(counts.count >= 4 && counts.last == 7)
      for entry in try await RestoreSource(from: site.repository).last.entries(of: .blob) {
        #expect(
          try await site.repository.content(of: entry) == ByteBuffer(cycling: entry.key.name, count: 600_000))
      }
    }
  }
}

@Suite struct ContinuityTests {
  /// Returns the disk of a log as it was before its last records, and the backup with those records.
  private func snapshotAndBackup(_ later: (ShippedLog) async throws -> Void) async throws -> (
    snapshot: SimulatedFileSystem, backup: SimulatedFileSystem
  ) {
    let disk = SimulatedFileSystem()
    let backup = SimulatedFileSystem()
    try await ShippedLog.with(disk, backup: backup) { site in
      try await site.create("jobs")
      try await site.append("early", to: "jobs")
      try await site.makePoint()
    }
    let snapshot = disk.copy()
    try await ShippedLog.with(disk, backup: backup) { site in
      var session = try await site.connect()
      try await later(site)
      try await site.ship(&session)
    }
    return (snapshot, backup)
  }

  @Test("A log that lacks records or a topic of its backup has been set back", arguments: ["jobs", "orders"])
  func setBack(topic: String) async throws {
    let (snapshot, backup) = try await snapshotAndBackup { site in
      if topic != "jobs" { try await site.create(topic) }
      try await site.append("late", to: topic)
    }
    try await ShippedLog.with(snapshot, backup: backup) { site in
      let found = try await site.continuity()
      #expect(found == .isSetBack(evidence: "1 record of \(topic)"))
    }
  }

  @Test("A log that has been set back stays so, however much it grows") func outgrown() async throws {
    let (snapshot, backup) = try await snapshotAndBackup { try await $0.append("late", to: "jobs") }
    try await ShippedLog.with(snapshot, backup: backup) { site in
      let shared = try await site.log.withMoments { $0.latest }
      for number in 0..<5 {
        try await site.append("other \(number)", to: "jobs")
        try await site.create("topic-\(number)")
        try await site.log.recordMoment()
      }
      #expect(try await site.continuity() == .isSetBack(evidence: "at least 1 record of jobs"))
      let recorded = try await RestoreSource(from: site.repository).recordedCuts().table
      #expect(try await site.log.withMoments { $0.lastMoment(beforePartingFrom: recorded) } == shared)
    }
  }

  /// Ships the records "early" and "late" of `jobs`, and puts back some folders of the log as they were between the two.
  private func putBack(_ folders: String...) async throws -> (
    SimulatedFileSystem, backup: SimulatedFileSystem
  ) {
    let disk = SimulatedFileSystem()
    let backup = SimulatedFileSystem()
    try await ShippedLog.with(disk, backup: backup) { site in
      try await site.create("jobs")
      try await site.append("early", to: "jobs")
      try await site.makePoint()
    }
    let snapshot = disk.copy()
    try await ShippedLog.with(disk, backup: backup) { site in
      var session = try await site.connect()
      try await site.append("late", to: "jobs")
      try await site.ship(&session)
    }
    for folder in folders.map({ FilePath("/log") / $0 }) {
      for file in try snapshot.list(folder) {
        try disk.replace(
          atomically: folder / file.name,
          with: snapshot.contents(of: folder / file.name, bytesMaximum: 64 << 20))
      }
    }
    return (disk, backup)
  }

  @Test("A partition that has been put back takes no records until it has healed") func partitionPutBack()
    async throws
  {
    let (disk, backup) = try await putBack("jobs-0")
    try await ShippedLog.with(disk, backup: backup) { site in
      let refusal = await #expect(throws: LogError.self) { try await site.append("instead", to: "jobs") }
      #expect(refusal?.isDamage == true)
    }
    try await ShippedLog.with(disk, backup: backup, heals: true) { site in
      await site.log.heal()
      try await site.append("next", to: "jobs")
      #expect(try site.contents == ["jobs-0": ["0 early", "1 late", "2 next"]])
      #expect(try await site.continuity() == .continues)
    }
  }

  @Test("A partition that has been put back with the moments is noticed after it has grown again")
  func outgrownPartition() async throws {
    let (disk, backup) = try await putBack("jobs-0", "varve.moments-0")
    try await ShippedLog.with(disk, backup: backup) { site in
      try await site.append("late", to: "jobs")
      #expect(try site.contents == ["jobs-0": ["0 early", "1 late"]])
      #expect(try await site.continuity() == .isSetBack(evidence: "at least 1 record of jobs"))
      let head = try #require(try await site.repository.head()).manifest
      #expect(try LogOutline(of: LogDirectory(of: site.log), comparedWith: head).hasDiverged)
    }
  }

  @Test(
    "A recovery lets a log depart from its backup, or continue it if nothing was given up",
    arguments: [true, false])
  func recovery(hasLost: Bool) async throws {
    let (snapshot, backup) = try await snapshotAndBackup {
      if hasLost { try await $0.append("late", to: "jobs") }
    }
    try TopicTimelineMarks(in: "/log", files: snapshot).place()
    try await ShippedLog.with(snapshot, backup: backup) { site in
      try await site.append("instead", to: "jobs")
      #expect(try await site.continuity() == (hasLost ? .departs : .continues))
      if hasLost { try await site.makePoint() }
      var session = try await site.connect()
      try await site.append("next", to: "jobs")
      try await site.ship(&session)
      #expect(try await site.restored() == ["jobs-0": ["0 early", "1 instead", "2 next"]])
    }
  }

  @Test("A deleted topic is no loss, and another log is unrelated") func deletionAndStranger() async throws {
    let (snapshot, backup) = try await snapshotAndBackup { _ in }
    try await ShippedLog.with(snapshot, backup: backup) { site in
      try await site.log.deleteTopic(try TopicName("jobs"))
      #expect(try await site.continuity() == .continues)
    }
    try await ShippedLog.with(backup: backup) { site in
      try await site.create("jobs")
      #expect(try await site.continuity() == .isUnrelated)
    }
  }
}

@Suite struct HealingFromBackupTests {
  /// A closed log with a record in a point, one in an increment, one in its active segment, and a last record that no backup has.
  private func logAndBackup() async throws -> (SimulatedFileSystem, SimulatedFileSystem, ShippedLog.Contents)
  {
    let disk = SimulatedFileSystem()
    let backup = SimulatedFileSystem()
    var contents = ShippedLog.Contents()
    try await ShippedLog.with(disk, backup: backup) { site in
      try await site.create("jobs")
      try await site.append("in a point", to: "jobs")
      try await site.makePoint()
      var session = try await site.connect()
      try await site.create("later-topic")
      try await site.append("in an increment", to: "jobs")
      try await site.log.partitions.first { $0.id.topic.text == "jobs" }?.seal()
      try await site.append("still active", to: "jobs")
      try await site.ship(&session)
      try await site.append("not shipped", to: "jobs")
      contents = try site.contents
    }
    return (disk, backup, contents)
  }

  private func readAll(_ site: ShippedLog) async throws {
    var reader = try await site.log.partition(PartitionID(try TopicName("jobs"), 0)).subscribe(
      from: .beginning)
    while try await reader.nextIfAny() != nil {}
  }

  @Test(
    "A single node repairs a damaged segment, and keeps the newer records",
    arguments: ["in a point", "in an increment", "still active", "later-topic", "a lost segment"],
    [true, false])
  func heals(text: String, hasCrashed: Bool) async throws {
    let (disk, backup, contents) = try await logAndBackup()
    if text == "a lost segment" {
      try disk.remove("/log/jobs-0/00000000000000000000.log")
    } else {
      try disk.flip(text, in: text == "later-topic" ? "/log/__varve-0" : "/log/jobs-0")
    }
    if hasCrashed {
      for name in ["jobs-0", "__varve-0"] { try disk.remove(FilePath("/log/\(name)/clean-shutdown")) }
    }
    try await ShippedLog.with(disk, backup: backup, heals: true) { site in
      await site.log.heal()
      try await readAll(site)
      #expect(try site.contents == contents)
      try await site.append("afterwards", to: "jobs")
      #expect(site.log.partitions.allSatisfy { $0.damage == nil })
    }
    try await ShippedLog.with(disk.afterCrash(.nothing)) { site in
      let found = try site.contents["jobs-0"]
      #expect(found == (contents["jobs-0"] ?? []) + ["4 afterwards"])
    }
  }

  @Test("Damage that the backup cannot repair is reported, and stops the backup of no other topic")
  func beyondHealing() async throws {
    let (disk, backup, _) = try await logAndBackup()
    try disk.flip("not shipped", in: "/log/jobs-0")
    try await ShippedLog.with(disk, backup: backup, heals: true) { site in
      var session = try await site.connect()
      try await site.append("other", to: "later-topic")
      try await site.ship(&session)
      #expect(session.omissions.count == 1)
      #expect(
        site.log.partitions.compactMap(\.damage).map(\.description).joined().contains("the offsets 3 to 3"))
      await #expect(throws: CommandFailure.self) { _ = try await site.restored() }
      #expect(try await site.restored(acceptsLoss: true)["later-topic-0"] == ["0 other"])
    }
  }
}
