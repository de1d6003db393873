import Chunks
import Core
import Disk
import DomainTestKit
import FileInterface
import Foundation
import Namespace
import Projections
import Runtime
import TestKit
import Testing

@testable import FileService

/// Random changes of some files, beside a model in which a snapshot is a copy of all of them.
private struct SnapshotRun {
  struct File: Equatable {
    var content = ByteBuffer()
    var mode: UInt32 = 0o644
    var label: ByteBuffer?
  }

  private enum Step {
    case smallWrite, largeWrite, truncate, punch, flush, close, copy, delete, rename, label
    case snapshot, deleteSnapshot, restore, merge, collect, loseChunks, recode, compare
  }

  static let stripeBytes = 128 << 10
  private static let weights: KeyValuePairs<Step, Int> = [
    .smallWrite: 20, .largeWrite: 4, .truncate: 2, .punch: 2, .flush: 8, .close: 2, .copy: 3, .delete: 1,
    .rename: 1,
    .label: 1, .snapshot: 3, .deleteSnapshot: 2, .restore: 1, .merge: 1, .collect: 3, .loseChunks: 1,
    .recode: 1, .compare: 2,
  ]
  private static let steps = weights.flatMap { repeatElement($0.key, count: $0.value) }
  private static let labelName = ByteBuffer("user.label")

  private var random: SeededGenerator
  private var live: [String: File] = [:]
  private var snapshots: [String: [String: File]] = [:]
  private var handles: [String: FileInterface.FileHandle] = [:]
  private var trace: [String] = []
  private(set) var sharedBytes = 0

  init(seed: UInt64) { random = SeededGenerator(seed: seed) }

  private mutating func number(below end: Int) -> Int { Int.random(in: 0..<max(1, end), using: &random) }

  private mutating func name() -> String { "f\(number(below: 3))" }

  // MARK: Steps

  mutating func run(_ count: Int, on service: FileService, _ fixture: FileServiceFixture) async throws {
    let files = service.connect(as: Core.UUID(high: 0, low: 1))
    for _ in 0..<count {
      let step = Self.steps[number(below: Self.steps.count)]
      let name = name()
      trace.append("\(step) \(name)")
      try await take(step, name, service, files, fixture)
    }
    try await closeAll(files)
    try await compare(files)
  }

  private mutating func take(
    _ step: Step, _ name: String, _ service: FileService, _ files: LocalFileOperations,
    _ fixture: FileServiceFixture
  ) async throws {
    let size = live[name]?.content.count ?? 0
    switch step {
    case .smallWrite:
      let offset = [number(below: size), number(below: size) / 4096 * 4096, size + number(below: 2) * 5000][
        number(below: 3)]
      try await write([4096, 1 + number(below: 10_000)][number(below: 2)], at: offset, to: name, files)
    case .largeWrite:
      try await write(
        1 + number(below: 3 * Self.stripeBytes), at: number(below: 3) * Self.stripeBytes / 2, to: name, files)
    case .truncate:
      let handle = try await open(name, files)
      let end = number(below: 4) == 0 ? 0 : number(below: size + 20_000)
      _ = try await files.setAttributes(
        AttributeChange(size: UInt64(end)), of: inode(name, files), through: handle, as: .root)
      live[name]?.resize(to: end)
    case .punch:
      let start = number(below: size)
      let end = start + 1 + number(below: 2 * Self.stripeBytes)
      try await files.allocate(UInt64(start)..<UInt64(end), mode: 3, of: open(name, files))
      live[name]?.write(ByteBuffer(repeating: 0, count: min(end, size) - start), at: start)
    case .flush: if let handle = handles[name] { try await files.flush(handle) }
    case .close: try await close(name, files)
    case .copy: try await copy(to: name, files)
    case .delete where live[name] != nil:
      try await close(name, files)
      try await files.unlink(ByteBuffer(name), in: .root, as: .root)
      live[name] = nil
    case .rename where live[name] != nil:
      let other = self.name()
      try await closeAll(files)
      try await files.rename(
        ByteBuffer(name), in: .root, to: ByteBuffer(other), in: .root, .replace, as: .root)
      live[other] = live.removeValue(forKey: name)
    case .label where live[name] != nil:
      let label = ByteBuffer("\(trace.count)")
      let mode = UInt32(number(below: 0o777))
      let inode = try await inode(name, files)
      try await files.setExtendedAttribute(Self.labelName, to: label, .createOrReplace, of: inode, as: .root)
      _ = try await files.setAttributes(AttributeChange(mode: mode), of: inode, through: nil, as: .root)
      live[name] = File(content: live[name]?.content ?? ByteBuffer(), mode: mode, label: label)
    case .snapshot:
      snapshots[try await service.createSnapshot("s\(trace.count)").name] = live
    case .deleteSnapshot:
      guard let name = snapshots.keys.sorted().randomElement(using: &random) else { return }
      try await service.deleteSnapshot(name)
      snapshots[name] = nil
    case .restore:
      guard let name = snapshots.keys.sorted().randomElement(using: &random) else { return }
      try await closeAll(files)
      let report = try await SnapshotRestorer(service).restore("/", from: name, to: nil) { _ in }
      snapshots[try #require(report.backup)] = live
      live = snapshots[name] ?? [:]
    case .merge: try await service.mergePatches()
    case .collect:
      await service.removeUnused()
      var options = FileCheckOptions(.quick)
      options.removesOrphans = true
      _ = try await service.check(options) { Issue.record("\($0)") }
    case .loseChunks:
      await service.checkpoint()
      let disk = fixture.disk(1 + number(below: fixture.disks))
      for path in fixture.chunkPaths() where path.hasPrefix(disk) {
        try FileManager.default.removeItem(atPath: path)
      }
      var options = FileCheckOptions(.quick)
      options.repairs = true
      _ = try await service.check(options) { #expect($0.isRepaired, "\($0)") }
    case .recode: try await recode(service)
    case .compare: try await compare(files)
    case .delete, .rename, .label: break
    }
  }

  private func inode(_ name: String, _ files: LocalFileOperations) async throws -> InodeNumber {
    try await PathResolver(files: files, caller: .root).inode(at: "/\(name)")
  }

  private mutating func open(_ name: String, _ files: LocalFileOperations) async throws
    -> FileInterface.FileHandle
  {
    if let handle = handles[name] { return handle }
    let handle = try await files.createAndOpen(
      .standard(.file), as: ByteBuffer(name), in: .root, [.read, .write], as: .root
    ).handle
    handles[name] = handle
    live[name] = live[name] ?? File()
    return handle
  }

  private mutating func close(_ name: String, _ files: LocalFileOperations) async throws {
    if let handle = handles.removeValue(forKey: name) { try await files.close(handle) }
  }

  private mutating func closeAll(_ files: LocalFileOperations) async throws {
    for name in handles.keys { try await close(name, files) }
  }

  private mutating func write(_ count: Int, at offset: Int, to name: String, _ files: LocalFileOperations)
    async throws
  {
    let bytes = ByteBuffer.random(count, seed: UInt64(number(below: 256)))
    try await files.write(bytes, to: open(name, files), at: UInt64(offset))
    live[name, default: File()].write(bytes, at: offset)
  }

  /// Copies a live file or one of a snapshot, as cp(1) does.
  private mutating func copy(to name: String, _ files: LocalFileOperations) async throws {
    let other = self.name()
    let snapshot = (snapshots.keys.sorted() + [""]).randomElement(using: &random) ?? ""
    guard let content = (snapshots[snapshot] ?? live)[other]?.content, other != name || !snapshot.isEmpty
    else { return }
    let path = snapshot.isEmpty ? other : ".snapshots/\(snapshot)/\(other)"
    let source = try await files.open(inode(path, files), .read, as: .root).handle
    let target = try await open(name, files)
    _ = try await files.setAttributes(
      AttributeChange(size: 0), of: inode(name, files), through: target, as: .root)
    let shared = try await files.share(1 << 30, at: 0, of: source, with: target)
    try await files.write(
      files.read(source, at: UInt64(shared), count: 1 << 30), to: target, at: UInt64(shared))
    try await files.close(source)
    live[name]?.content = content
    sharedBytes += shared
  }

  /// Encodes some stripes again, as after a change of the disks.
  private mutating func recode(_ service: FileService) async throws {
    // Otherwise the new versions would overtake those of uncommitted writes, which `Repairer.recode` checks for.
    await service.checkpoint()
    var last = StripeID.start
    while let next = try await service.batch(after: last).first {
      last = next.id
      guard number(below: 3) == 0 else { continue }
      let old = service.location(of: next.stripe, in: next.file)
      let new = try await service.chunks.recode(
        old, version: service.stripeIO.newVersion(after: old.version), stripeBytes: next.file.stripeBytes)
      #expect(try await Repairer(service).commit(FileStripe(new), replacing: next))
      service.garbage.add([old])
    }
  }

  // MARK: Comparing

  private mutating func compare(_ files: LocalFileOperations) async throws {
    let listed = try await files.entries(of: .snapshots, after: 0, maximum: 1000, as: .root).map(\.name)
    try #require(Set(listed) == Set(snapshots.keys.map { ByteBuffer($0) }))
    for (snapshot, expected) in snapshots.sorted(by: { $0.key < $1.key }) + [("", live)] {
      let directory = try await inode(snapshot.isEmpty ? "" : ".snapshots/\(snapshot)", files)
      var found: [String: File] = [:]
      for entry in try await files.entries(of: directory, after: 0, maximum: 100, as: .root) {
        let inode = entry.attributes.inode
        let handle = try await files.open(inode, .read, as: .root).handle
        // A small read comes first, while the stripe may not be in the cache.
        let start = number(below: Int(entry.attributes.size))
        let part = try await files.read(handle, at: UInt64(start), count: 5000)
        var file = File(
          content: try await files.read(handle, at: 0, count: 1 << 30), mode: entry.attributes.mode)
        try await files.close(handle)
        try #require(start <= file.content.count)
        #expect(part == file.content.slice(from: start, count: min(5000, file.content.count - start)))
        if try await !files.extendedAttributes(of: inode).isEmpty {
          file.label = try await files.extendedAttribute(Self.labelName, of: inode)
        }
        found[String(decoding: [UInt8](entry.name), as: UTF8.self)] = file
      }
      let different = Set(found.keys).union(expected.keys).filter { found[$0] != expected[$0] }
      try #require(
        different.isEmpty,
        "in '\(snapshot)' after \(trace.count) steps: \(trace.suffix(40).joined(separator: ", "))")
    }
  }

  /// Deletes all files and snapshots.
  mutating func empty(_ service: FileService) async throws {
    let files = service.connect(as: Core.UUID(high: 0, low: 1))
    for name in live.keys { try await files.unlink(ByteBuffer(name), in: .root, as: .root) }
    for name in snapshots.keys { try await service.deleteSnapshot(name) }
    await service.removeUnused()
  }
}

extension SnapshotRun.File {
  fileprivate mutating func resize(to size: Int) {
    content.append(repeating: 0, count: max(0, size - content.count))
    content.truncate(to: size)
  }

  fileprivate mutating func write(_ bytes: ByteBuffer, at offset: Int) {
    let end = min(offset + bytes.count, content.count)
    let rest = content.slice(from: end, count: content.count - end)
    resize(to: offset)
    content.append(bytes)
    content.append(rest)
  }
}

struct SnapshotModelTests {
  @Test(arguments: StoreKind.tested)
  func `snapshots and copies keep their content through all changes, and leave no chunk behind`(
    _ kind: StoreKind
  ) async throws {
    for seed in 0..<UInt64(TestLength.isLong ? 20 : 1) {
      let fixture = try FileServiceFixture(stripeBytes: SnapshotRun.stripeBytes + 2, disks: 4, kind)
      func configure(_ configuration: inout FileService.Configuration) {
        configuration.deletedFilesKept = .zero
        configuration.scrub.orphanAge = .zero
        configuration.scrub.bytesPerSecond = 1 << 40
        configuration.scrub.stripesPerSecond = 1_000_000
        configuration.cachedBytesMaximum = seed.isMultiple(of: 2) ? 0 : 1 << 20
      }
      var run = SnapshotRun(seed: seed)
      for _ in 0..<2 {
        try await fixture.withService(configure) { service in
          try await run.run(TestLength.isLong ? 200 : 70, on: service, fixture)
          await service.removeUnused()
        }
      }
      try await fixture.withService(configure) { try await run.empty($0) }
      #expect(fixture.chunkPaths() == [], "seed \(seed)")
      #expect(run.sharedBytes > 0 || seed > 0)
      let verification = try await fixture.domain.verify()
      #expect(verification.holds, "\(verification)")
    }
  }

  @Test func `a file that is open when its snapshot is deleted does not turn into zeros`() async throws {
    let fixture = try FileServiceFixture()
    try await fixture.withService { service in
      let files = service.connect(as: Core.UUID(high: 0, low: 1))
      try await files.write(ByteBuffer("content"), as: "file")
      let snapshot = try await service.createSnapshot("old")
      let inode = try await files.lookUp(ByteBuffer("file"), in: snapshot.inode(.root), as: .root).inode
      let handle = try await files.open(inode, .read, as: .root).handle
      try await service.deleteSnapshot("old")
      let error = await #expect(throws: FileOperationError.self) {
        try await files.read(handle, at: 0, count: 7)
      }
      #expect(error?.number == .stale)
    }
  }

  @Test func `a snapshot is not deleted while it is being restored`() async throws {
    try await FileServiceFixture().withService { service in
      try await service.createSnapshot("old")
      // The restoration waits for this when it takes its own snapshot.
      await service.openFiles.writeBack.lock()
      async let report = SnapshotRestorer(service).restore("/", from: "old", to: nil) { _ in }
      try await waitUntil { service.maintenance.snapshots.withLock { !$0.beingRestored.isEmpty } }
      let error = await #expect(throws: FileOperationError.self) { try await service.deleteSnapshot("old") }
      #expect(error?.number == .busy)
      service.openFiles.writeBack.unlock()
      _ = try await report
      try await service.deleteSnapshot("old")
    }
  }

  @Test func `a schedule takes one snapshot in each interval, and deletes only its own`() {
    func snapshot(_ name: String, _ schedule: String, at seconds: Int64) -> FileSnapshot {
      FileSnapshot(
        number: 1, name: name, schedule: schedule, created: Timestamp(nanoseconds: seconds * 1_000_000_000),
        offset: 0)
    }
    let schedule = SnapshotSchedule(name: "hourly", every: .seconds(3600), keep: 2)
    let existing = [
      snapshot("a", "hourly", at: 10), snapshot("mine", "", at: 20), snapshot("b", "hourly", at: 7199),
      snapshot("c", "daily", at: 7300), snapshot("future", "hourly", at: 1_000_000),
    ]
    let rows: [(seconds: Int64, due: String?)] = [
      (3600, nil), (7199, nil), (7200, "hourly-1970-01-01T020000Z"),
    ]
    for (seconds, due) in rows {
      #expect(schedule.due(among: existing, at: Timestamp(nanoseconds: seconds * 1_000_000_000)) == due)
    }
    #expect(schedule.expired(among: existing) == ["a"])
  }
}
