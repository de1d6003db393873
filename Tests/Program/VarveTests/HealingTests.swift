import Core
import Disk
import Runtime
import TestKit
import Testing

@testable import Membership
@testable import Node

private let start = SystemTime().monotonic
private func at(_ seconds: Int) -> MonotonicInstant { start.advanced(by: .seconds(seconds)) }

@Suite struct SuccessionTests {
  @Test func aLeaderGivesWayOnlyToTheBestOfTheBetterNodes() {
    let database = Handicap.database
    let storage = Handicap.storage
    let slow = Handicap.slow
    let one = Handicap.partitions(1)
    let two = Handicap.partitions(2)
    let table: [(leader: UInt32, b: UInt32, c: UInt32, successor: String?)] = [
      (0, 0, 0, nil), (database, database, 0, "c"), (database, database, database, nil),
      (database, storage, one, "c"), (storage, storage, database, nil),
      (storage, .max, Handicap.partitions(.max), "c"),
      (one, one, one, nil), (two, one, two, "b"), (one, slow, storage, "b"), (slow, 0, 0, "b"),
      (slow, slow, one, nil),
    ]
    for row in table {
      var rule = Succession(patience: .seconds(5))
      let steps = [0, 4, 5].map {
        rule.lead(with: row.leader, candidates: ["b": row.b, "c": row.c], now: at($0))
      }
      #expect(steps == [nil, nil, row.successor], "\(row)")
    }
  }

  @Test func aNodeThatIsOnlyTheFirstToRecoverDoesNotTakeOver() {
    var rule = Succession(patience: .seconds(5))
    let down = Handicap.database
    let steps: [(Int, UInt32, UInt32)] = [(0, down, down), (60, down, 0), (62, 0, 0), (70, down, 0)]
    for (time, own, other) in steps {
      #expect(rule.lead(with: own, candidates: ["b": other], now: at(time)) == nil)
    }
  }

  @Test func aHandicapIsRememberedUntilAnotherLeaderHasDoneBetter() {
    var rule = Succession(patience: .seconds(5), remembered: 2)
    let steps: [(time: Int, leader: UInt32?, remembered: UInt32)] = [
      (0, 0, 2), (10, 2, 2), (9000, 2, 2), (9001, 0, 2), (9200, nil, 2), (9400, 0, 2), (9699, 0, 2),
      (9700, 0, 0),
    ]
    for step in steps {
      rule.follow(leaderWith: step.leader, now: at(step.time))
      #expect(rule.remembered == step.remembered, "\(step)")
    }
  }
}

@Suite struct SpaceBudgetTests {
  @Test func clientsAreRefusedBeforeTheReserveIsGivenOutInParts() {
    let table: [(left: Int, wasFull: Bool, reserve: Int, leads: Bool, isFull: Bool, isExhausted: Bool)] = [
      (192, true, 64, true, false, false), (130, false, 64, false, false, false),
      (130, true, 64, false, true, false),
      (127, false, 64, false, true, false), (64, false, 48, false, true, false),
      (40, true, 24, false, true, true),
      (0, true, 0, false, true, true),
    ]
    for row in table {
      let budget = SpaceBudget(totalBytes: 1 << 40, leftBytes: row.left << 20, wasFull: row.wasFull)
      #expect(budget.reserveBytes == row.reserve << 20, "\(row)")
      #expect(
        [budget.sufficesToLead, budget.isFull, budget.isExhausted] == [
          row.leads, row.isFull, row.isExhausted,
        ], "\(row)")
    }
  }
}

@Suite struct EtcdAgreementTests {
  @Test func oneMemberIsBelievedOnlyIfThereIsNoOther() {
    let good = EtcdView(value: [1], members: [])
    let bad = EtcdView(value: [2], members: [])
    let alone = EtcdView(value: [1], members: [], isAlone: true)
    let table: [(views: [EtcdView], isComplete: Bool, agreed: EtcdView?)] = [
      ([], true, nil), ([good], true, nil), ([bad, good], true, nil), ([bad, good, good], false, good),
      ([alone], false, nil), ([alone], true, alone), ([alone, good], true, nil),
      ([alone, good, good], true, good),
    ]
    for row in table { #expect(EtcdView.agreed(among: row.views, isComplete: row.isComplete) == row.agreed) }
  }

  @Test func aMemberIsDamagedAfterSeveralFindingsInARow() {
    let table: [([EtcdDiagnosis.Finding], Bool)] = [
      ([.differs, .differs, .differs], true), ([.hasEnded, .hasEnded, .hasEnded], true),
      ([.differs, .differs, .agrees, .differs], false), ([.hasEnded, .isSilent, .isSilent], false),
      (Array(repeating: .isSilent, count: 15), true), ([.hasEnded, .hasEnded, .hasEnded, .agrees], false),
    ]
    for (findings, isDamaged) in table {
      var diagnosis = EtcdDiagnosis()
      for finding in findings { diagnosis.note(finding) }
      #expect(diagnosis.isDamaged == isDamaged, "\(findings)")
      let skippedTurns = (0..<10).first { _ in diagnosis.isCheckDue() }
      #expect(skippedTurns == (findings.last == .agrees ? 4 : 0))
    }
  }
}

@Suite struct MirroredFileTests {
  /// Each flipped bit, each truncation, and the loss.
  private func damaged(_ content: ByteBuffer) -> [ByteBuffer?] {
    let flipped = (0..<content.count * 8).map { bit -> ByteBuffer? in
      var bytes = [UInt8](content)
      bytes[bit / 8] ^= 1 << (bit % 8)
      return ByteBuffer(bytes)
    }
    let cut: [ByteBuffer?] = (0..<content.count).map { content.slice(from: 0, count: $0) }
    return flipped + cut + [nil]
  }

  @Test(arguments: ["state", "state.copy"]) func eitherCopyRestoresTheOther(name: String) throws {
    let folder = try TemporaryFolder()
    let files = LocalFileSystem()
    defer { withExtendedLifetime(folder) {} }
    let root = FilePath("\(folder.path)")
    func bytes(_ name: String) throws -> ByteBuffer { try files.contents(of: root / name, bytesMaximum: 100) }
    let file = MirroredFile(root / "state")
    try file.write(ByteBuffer("old"))
    let older = try bytes(name)
    try file.write(ByteBuffer("new"))
    try MirroredFile(root / "other").write(ByteBuffer("misplaced"))
    let intact = try bytes(name)
    for content in damaged(intact) + [older, try bytes("other")] {
      if let content {
        try files.replace(atomically: root / name, with: content)
      } else {
        try files.remove(root / name)
      }
      #expect(try file.read() == ByteBuffer("new"))
      #expect(try file.repair() == [root / name])
      #expect(try bytes(name) == intact)
    }
    for name in ["state", "state.copy"] { try files.replace(atomically: root / name, with: ByteBuffer()) }
    #expect(throws: (any Error).self) { try file.read() }
  }

  @Test func nodesAgreeOnKeysThatTwoLeadersHaveReplaced() throws {
    var empty = SharedKeys()
    empty.rings = [SharedKeys.Ring()]
    let old = try empty.replaced()
    let one = try old.replaced()
    let other = try old.replaced()
    #expect(try old.merged(with: one) == one && one.merged(with: old) == one)
    let both = try one.merged(with: other)
    #expect(both.rings[0].keys.count == 3 && both.version > max(one.version, other.version))
    #expect(both.secret != old.secret && both.rings[0].keys[0] != old.rings[0].keys[0])
    for keys in [old, one, other] { #expect(try keys.merged(with: both) == both) }
    var full = old
    full.rings[0].keys = Array(repeating: old.secret, count: SharedKeys.ringKeysMaximum)
    #expect(throws: (any Error).self) { try full.replaced() }
  }

  @Test func aDamagedKeyIsRestoredAndAReplacedOneIsKept() {
    let key = ByteBuffer(String(repeating: "0123456789012345", count: 4))
    let other = ByteBuffer(String(repeating: "9876543210987654", count: 4))
    for found in damaged(key) { #expect(SharedKey.access.choose(found: found, copy: key) == key) }
    #expect(SharedKey.access.choose(found: other, copy: key) == other)
    #expect(SharedKey.access.choose(found: key, copy: nil) == key)
  }
}
