import Core
import Namespace
import TestKit
import Testing

@testable import FileService

/// Events in the root and its directory `T`, as the decider makes them. Stripes have ten bytes; versions are numbered across all files.
private struct Script {
  enum Step {
    /// Writes stripes of a file, which is created if it is missing.
    case write(String, [UInt64])
    /// Leaves a number of stripes.
    case truncate(String, UInt64)
    case rename(String, String)
    case exchange(String, String)
    case link(String, String)
    case unlink(String)
    case makeDirectory(String)
    /// Removes `T`.
    case removeDirectory
    /// Removes the deleted files for good.
    case purge
    /// A sync that moves the offset.
    case sync
    /// A sync that keeps the events since an offset, while earlier ones are in doubt.
    case keep(from: Int64)
    /// The next write cannot be undone.
    case unlisted
  }

  private var log: [NamespaceEvent] = []
  private(set) var names: [String: UInt64] = [:]
  private var files: [UInt64: ContentHistory.Content] = [:]
  private(set) var version: UInt64 = 0
  private var (nextInode, listsFormer) = (UInt64(2), true)

  init(_ steps: [Step]) { for step in steps { take(step) } }

  /// The version of each stripe, by name; 0 is a hole.
  var state: [String: [UInt64]] {
    names.compactMapValues { inode in
      files[inode].map { file in (0..<file.size / 10).map { file.stripes[$0]?.version ?? 0 } }
    }
  }

  func plan(torn: Set<UInt64>, unknown: Set<UInt64>) -> RollbackPlan {
    var events = UnsyncedEvents()
    for (offset, event) in log.enumerated() { events.add(event, at: Int64(offset)) }
    return RollbackPlan(events) {
      torn.contains($1.version) ? .torn : unknown.contains($1.version) ? .unknown : .readable
    }
  }

  /// Applies at most `limit` events of a plan, and returns whether these were all.
  @discardableResult
  mutating func apply(_ plan: RollbackPlan, limit: Int = .max) -> Bool {
    let end = log.count + min(limit, 1000)
    func text(_ change: NameHistory.Change) -> String {
      String(decoding: [UInt8](change.name.name), as: UTF8.self)
    }
    for change in plan.names where change.from != nil && log.count < end { take(.unlink(text(change))) }
    for change in plan.names where log.count < end {
      guard let inode = change.to?.rawValue else { continue }
      var event = Varve_Files_V1_Restored()
      (event.inode, event.directory, event.name) = (inode, 1, change.name.name)
      log.append(.restored(event))
      names[text(change)] = inode
    }
    for (inode, rollback) in plan.files.sorted(by: { $0.key < $1.key }) {
      let content = rollback.content
      // In two parts, like the rollback of a large file.
      let removed = rollback.discarded.map(\.index).filter { content.stripes[$0] == nil }
      for (stripes, removed) in [(Array(content.stripes.values), []), ([], removed)] where log.count < end {
        commit(stripes, removing: removed, size: content.size, to: inode.rawValue, isRollback: true)
      }
    }
    return log.count < end
  }

  mutating func take(_ step: Step) {
    switch step {
    case .write(let name, let indexes):
      let inode = names[name] ?? create(name)
      var stripes: [FileStripe] = []
      for index in indexes {
        version += 1
        stripes.append(
          FileStripe(
            index: index, version: version, contentBytes: 10, chunkBytes: 0, dataChunks: 0, parityChunks: 0,
            checksum: 0, disks: []))
      }
      let size = max(files[inode]?.size ?? 0, ((indexes.max() ?? 0) + 1) * 10)
      commit(stripes, removing: [], size: size, to: inode)
    case .truncate(let name, let count):
      let inode = names[name] ?? 0
      commit(
        [], removing: files[inode]?.stripes.keys.filter { $0 >= count } ?? [], size: count * 10, to: inode)
    case .rename(let name, let new):
      var event = Varve_Files_V1_Renamed()
      (event.inode, event.replaced) = (names[name] ?? 0, names[new] ?? 0)
      (event.directory, event.name, event.newDirectory, event.newName) = (
        directory(of: name), ByteBuffer(name), directory(of: new), ByteBuffer(new)
      )
      log.append(.renamed(event))
      (names[name], names[new]) = (nil, event.inode)
    case .exchange(let name, let other):
      var event = Varve_Files_V1_Exchanged()
      (event.inode, event.directory, event.name) = (names[name] ?? 0, 1, ByteBuffer(name))
      (event.otherInode, event.otherDirectory, event.otherName) = (names[other] ?? 0, 1, ByteBuffer(other))
      log.append(.exchanged(event))
      (names[name], names[other]) = (event.otherInode, event.inode)
    case .link(let name, let new):
      var event = Varve_Files_V1_Linked()
      (event.inode, event.directory, event.name) = (names[name] ?? 0, 1, ByteBuffer(new))
      log.append(.linked(event))
      names[new] = event.inode
    case .unlink(let name):
      var event = Varve_Files_V1_Unlinked()
      (event.inode, event.directory, event.name) = (names.removeValue(forKey: name) ?? 0, 1, ByteBuffer(name))
      log.append(.unlinked(event))
    case .makeDirectory(let name): _ = create(name, .directory)
    case .removeDirectory:
      var event = Varve_Files_V1_Unlinked()
      (event.inode, event.directory, event.name) = (directory(of: "T/"), 1, ByteBuffer("T"))
      event.isDirectory = true
      log.append(.unlinked(event))
    case .purge:
      var event = Varve_Files_V1_InodesRemoved()
      event.inodes = files.keys.filter { !names.values.contains($0) }
      log.append(.removed(event))
    case .sync: log = []
    case .keep(let from):
      var event = Varve_Files_V1_ChunksSynced()
      (event.keptFrom, event.keptUntil) = (from, Int64(log.count) + 1)
      log.append(.chunksSynced(event))
    case .unlisted: listsFormer = false
    }
  }

  private func directory(of name: String) -> UInt64 { name.hasPrefix("T/") ? 1000 : 1 }

  private mutating func create(_ name: String, _ kind: Varve_Files_V1_Kind = .file) -> UInt64 {
    var event = Varve_Files_V1_InodeCreated()
    (event.inode, event.directory, event.name, event.kind) = (
      nextInode, directory(of: name), ByteBuffer(name), kind
    )
    log.append(.created(event))
    (names[name], nextInode) = (nextInode, nextInode + 1)
    return event.inode
  }

  private mutating func commit(
    _ stripes: [FileStripe], removing removed: [UInt64], size: UInt64, to inode: UInt64,
    isRollback: Bool = false
  ) {
    func message(_ stripe: FileStripe) -> Varve_Files_V1_Stripe {
      var message = Varve_Files_V1_Stripe()
      (message.index, message.version, message.contentBytes) = (stripe.index, stripe.version, 10)
      return message
    }
    var (file, event) = (files[inode] ?? ContentHistory.Content(), Varve_Files_V1_ContentWritten())
    (event.inode, event.size, event.formerSize, event.stripeBytes) = (inode, size, file.size, 10)
    (event.stripes, event.removed, event.isRollback) = (stripes.map(message), removed, isRollback)
    var former = Varve_Files_V1_FormerContent()
    former.removed = removed.compactMap { file.stripes.removeValue(forKey: $0) }.map(message)
    if listsFormer { event.former = former }
    event.replaced = stripes.compactMap { file.stripes.updateValue($0, forKey: $0.index) }.map(message)
    (file.size, listsFormer) = (size, true)
    files[inode] = file
    log.append(.written(event))
  }
}

/// Random steps, and the contents that each name has had since the last sync.
private struct RandomHistory {
  static let names = ["a", "b", "c", "d", "e"]

  private(set) var script = Script([])
  private(set) var steps: [Script.Step] = []
  /// Nil is a free name.
  private(set) var possible: [String: Set<[UInt64]?>] = [:]
  private(set) var syncedVersion: UInt64 = 0
  /// The contents of files at the last sync. Newer files were empty.
  private var synced: [UInt64: [UInt64]] = [:]

  init(using random: inout SeededGenerator) {
    for _ in 0..<6 { step(using: &random) }
    sync(.sync)
    for _ in 0..<Int.random(in: 1...20, using: &random) { step(using: &random) }
  }

  private mutating func step(using random: inout SeededGenerator) {
    let names = Self.names.shuffled(using: &random)
    let (name, other) = (names[0], names[1])
    let (file, otherFile) = (script.names[name], script.names[other])
    let indexes = Array(UInt64.random(in: 0...1, using: &random)...UInt64.random(in: 1...2, using: &random))
    switch Int.random(in: 0..<20, using: &random) {
    case 0: sync(Bool.random(using: &random) ? .sync : .keep(from: 0))
    case 1...4 where file != nil && file != otherFile: take(.rename(name, other))
    case 5...6 where file != nil && otherFile != nil: take(.exchange(name, other))
    case 5...9 where file != nil && otherFile == nil: take(.link(name, other))
    case 10...11 where file != nil: take(.unlink(name))
    case 12...13 where file != nil: take(.truncate(name, .random(in: 0...3, using: &random)))
    case 14...16 where file == nil || file != otherFile:
      take(.write(name, indexes))
      take(.rename(name, other))
    default: take(.write(name, indexes))
    }
  }

  private mutating func take(_ step: Script.Step) {
    let before = script.names
    script.take(step)
    steps.append(step)
    let state = script.state
    for name in Self.names {
      possible[name, default: []].insert(state[name])
      // A name that was free keeps its file, even if that goes back.
      if before[name] == nil, let file = script.names[name] {
        possible[name, default: []].insert(synced[file] ?? [])
      }
    }
  }

  private mutating func sync(_ step: Script.Step) {
    take(step)
    let state = script.state
    for name in Self.names { possible[name] = [state[name]] }
    for (name, file) in script.names { synced[file] = state[name] }
    syncedVersion = script.version
  }
}

@Suite("The plan of a rollback") struct RollbackPlanTests {
  /// Before its steps, the file `f` is synced with the versions 1 and 2.
  fileprivate struct Case: Sendable, CustomTestStringConvertible {
    let testDescription: String
    let steps: [Script.Step]
    let torn: Set<UInt64>
    let unknown: Set<UInt64>
    let expected: [String: [UInt64]]
    let isUndecided: Bool

    init(
      _ name: String, _ steps: [Script.Step], torn: Set<UInt64> = [], unknown: Set<UInt64> = [],
      _ expected: [String: [UInt64]] = ["f": [1, 2]], isUndecided: Bool = false
    ) {
      (testDescription, self.steps, self.torn, self.unknown) = (name, steps, torn, unknown)
      (self.expected, self.isUndecided) = (expected, isUndecided)
    }

    var script: Script { Script([.write("f", [0, 1]), .sync] + steps) }
  }

  private static let content: [Case] = [
    Case("nothing is torn", [.truncate("f", 0), .write("f", [0])], ["f": [3]]),
    Case("only a replaced version is torn", [.write("f", [0]), .write("f", [0])], torn: [3], ["f": [4, 2]]),
    Case("one stripe of a commit", [.write("f", [0, 1, 2])], torn: [4]),
    Case("a truncation and new content", [.truncate("f", 0), .write("f", [0])], torn: [3]),
    Case("several commits", [.truncate("f", 0), .write("f", [0]), .write("f", [1, 2])], torn: [5]),
    Case("a new file", [.write("g", [0, 1])], torn: [4], ["f": [1, 2], "g": []]),
    Case("a synced truncation", [.truncate("f", 0), .sync, .write("f", [0])], torn: [3], ["f": []]),
    Case("a kept truncation", [.truncate("f", 0), .keep(from: 0), .write("f", [0])], torn: [3], ["f": []]),
    Case("disks are away", [.write("f", [0])], unknown: [3], ["f": [3, 2]], isUndecided: true),
    Case("disks are away, but a stripe is torn", [.write("f", [0, 1])], torn: [3], unknown: [1, 4]),
    Case(
      "a later run has synced others", [.write("f", [0]), .write("g", [0]), .keep(from: 1)], torn: [3],
      ["f": [1, 2], "g": [4]]),
    Case(
      "a later run has synced the file", [.write("f", [0]), .write("f", [1]), .keep(from: 1)], torn: [3],
      ["f": [1, 4]]),
    Case(
      "a later run has synced what an earlier one wrote",
      [.write("f", [0]), .keep(from: 1), .write("f", [1])],
      torn: [4], ["f": [3, 2]]),
    Case("the old content is gone too", [.write("f", [0, 1])], torn: [1, 4], ["f": [3, 2]]),
    Case("neither version can be read", [.write("f", [0])], torn: [1, 3]),
    Case("neither can be read after a truncation", [.truncate("f", 0), .write("f", [0])], torn: [1, 2, 3]),
    Case("one stripe has only its new version", [.write("f", [0, 1])], torn: [1, 2, 4], ["f": [3, 2]]),
    Case("a kept write cannot be read", [.write("f", [2]), .keep(from: 0)], torn: [3], ["f": [1, 2, 3]]),
    Case(
      "an event that lists no former content", [.unlisted, .write("f", [0, 1, 2])], torn: [4, 5],
      ["f": [3, 2]]),
  ]

  private static let names: [Case] = [
    Case("an intact rename", [.write("t", [0]), .rename("t", "f")], ["f": [3]]),
    Case("a rename", [.write("t", [0]), .rename("t", "f")], torn: [3]),
    Case(
      "a rename of a partly synced file", [.write("t", [0]), .sync, .write("t", [1]), .rename("t", "f")],
      torn: [4], ["f": [1, 2], "t": [3]]),
    Case(
      "a partly synced file from a removed directory",
      [.write("T/t", [0]), .sync, .write("T/t", [1]), .rename("T/t", "f"), .removeDirectory], torn: [4]),
    Case(
      "a finished file from a removed directory",
      [.write("T/t", [0]), .sync, .rename("T/t", "f"), .removeDirectory, .write("f", [1])], torn: [4],
      ["f": [3]]),
    Case(
      "a file from a removed directory is replaced",
      [
        .write("T/t", [0]), .sync, .rename("T/t", "f"), .removeDirectory, .write("t", [0]), .rename("t", "f"),
      ],
      torn: [4]),
    Case(
      "a file from a removed directory is written under a temporary name",
      [
        .write("T/t", [0]), .sync, .rename("T/t", "t"), .write("t", [0]), .rename("t", "f"), .removeDirectory,
      ],
      torn: [4]),
    Case(
      "a directory takes the temporary name", [.write("t", [0]), .rename("t", "f"), .makeDirectory("t")],
      torn: [3]),
    Case(
      "a directory takes the name of another saved file",
      [
        .write("g", [0]), .sync, .write("t", [0]), .rename("t", "f"), .write("t", [0]), .rename("t", "g"),
        .unlink("g"), .makeDirectory("g"),
      ], torn: [4, 5]),
    Case(
      "a directory takes the name of a finished file",
      [.write("g", [0]), .sync, .rename("g", "f"), .makeDirectory("g"), .write("f", [1])], torn: [4],
      ["f": [3]]),
    Case(
      "two renames", [.write("t", [0]), .rename("t", "f"), .write("t", [0]), .rename("t", "f")], torn: [3, 4]),
    Case(
      "a backup", [.write("f~", [0]), .sync, .write("t", [0]), .rename("f", "f~"), .rename("t", "f")],
      torn: [4], ["f": [1, 2], "f~": [3]]),
    Case("an exchange", [.write("t", [0]), .exchange("t", "f"), .unlink("t")], torn: [3]),
    Case("an unlink and a rename", [.write("t", [0]), .unlink("f"), .rename("t", "f")], torn: [3]),
    Case("an unlink and a new file", [.unlink("f"), .write("f", [0])], torn: [3]),
    Case(
      "a rename to a free name", [.write("t", [0]), .rename("t", "g")], torn: [3], ["f": [1, 2], "g": []]),
    Case(
      "a temporary name that is used again", [.write("t", [0]), .rename("t", "f"), .write("t", [0])],
      torn: [4], ["f": [3], "t": []]),
    Case("a synced unlink", [.unlink("f"), .sync, .write("f", [0])], torn: [3], ["f": []]),
    Case(
      "a later run has synced the name",
      [.write("t", [0]), .rename("t", "f"), .rename("f", "g"), .keep(from: 3)], torn: [3], ["g": []]),
    Case(
      "a later run has synced a rename of an earlier one",
      [.write("t", [0]), .rename("t", "f"), .keep(from: 3), .write("f", [0])], torn: [4], ["f": [3]]),
    Case("the old file is purged", [.write("t", [0]), .rename("t", "f"), .purge], torn: [3], ["f": []]),
    Case(
      "the old file is written under another name",
      [.rename("f", "g"), .write("g", [0]), .write("f", [0])], torn: [4]),
    Case(
      "the old file is written through a link",
      [.link("f", "g"), .write("t", [0]), .rename("t", "f"), .write("g", [0])], torn: [3],
      ["f": [1, 2], "g": [1, 2]]),
    Case(
      "the old file is written, and takes a third name",
      [
        .write("h", [0]), .link("f", "g"), .sync, .unlink("f"), .write("g", [0]), .rename("g", "h"),
        .write("f", [0]),
      ], torn: [5], ["f": [1, 2], "g": [1, 2], "h": [3]]),
    Case(
      "the old file was written under its own name", [.write("f", [0]), .write("t", [0]), .rename("t", "f")],
      torn: [4], ["f": [3, 2]]),
    Case(
      "a later run has synced the old file",
      [.link("f", "g"), .unlink("f"), .write("f", [0]), .write("g", [0]), .keep(from: 4)], torn: [3],
      ["f": [4, 2], "g": [4, 2]]),
    Case(
      "the old file is intact only as it is now",
      [.rename("f", "g"), .truncate("g", 1), .write("f", [0])], torn: [2, 3], ["f": [1]]),
  ]

  @Test(arguments: content + names) fileprivate func outcome(_ row: Case) {
    var script = row.script
    let plan = script.plan(torn: row.torn, unknown: row.unknown)
    script.apply(plan)
    #expect(script.state == row.expected)
    #expect(plan.undecided.isEmpty != row.isUndecided)
  }

  @Test(arguments: content + names) fileprivate func anInterruptedRollbackHasTheSameOutcome(_ row: Case) {
    for limit in 1... {
      var script = row.script
      let isComplete = script.apply(script.plan(torn: row.torn, unknown: row.unknown), limit: limit)
      script.apply(script.plan(torn: row.torn, unknown: row.unknown))
      #expect(script.state == row.expected, "after \(limit) events")
      if isComplete { break }
    }
  }

  @Test func aFileThatHasWaitedGoesBackAtTheNextStart() {
    var script = Script([
      .write("f", [0]), .sync, .write("f", [0]), .write("g", [0]), .keep(from: 3), .write("g", [0]),
    ])
    let first = script.plan(torn: [2, 4], unknown: [])
    script.apply(first)
    #expect(script.state == ["f": [2], "g": [3]] && first.undecided.count == 1)
    script.take(.keep(from: 5))
    script.apply(script.plan(torn: [2, 4], unknown: []))
    #expect(script.state == ["f": [1], "g": [3]])
  }

  @Test func eachNameGetsAContentThatItHasHad() throws {
    for seed in UInt64(0)..<1000 {
      var random = SeededGenerator(seed: seed)
      let history = RandomHistory(using: &random)
      let unsynced = history.syncedVersion + 1..<history.script.version + 1
      let torn = Set(unsynced.filter { _ in Int.random(in: 0..<5, using: &random) == 0 })
      var (script, interrupted) = (history.script, history.script)
      script.apply(script.plan(torn: torn, unknown: []))
      for limit in [Int.random(in: 1...8, using: &random), .random(in: 1...4, using: &random), .max] {
        interrupted.apply(interrupted.plan(torn: torn, unknown: []), limit: limit)
      }
      let state = script.state
      let isPossible = history.possible.allSatisfy { $1.contains(state[$0]) }
      try #require(
        isPossible && torn.isDisjoint(with: state.values.joined()) && interrupted.state == state,
        "seed \(seed): \(state), or \(interrupted.state) if interrupted, after \(history.steps) with \(torn) torn"
      )
    }
  }
}
