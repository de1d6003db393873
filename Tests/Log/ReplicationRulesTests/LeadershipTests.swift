import Core
import LibP2P
import LogReplication
import Runtime
import TestKit
import Testing

@Suite struct LeadershipTests {
  @Test func aValueSurvivesItsEncoding() throws {
    var value = Leadership(nodes: 4, inSync: [2, 0], leader: 2).changed { $0.epoch = 1007 }
    value.roster.nodes[3].isWitness = true
    let expires = Timestamp(nanoseconds: 1_800_000_000_123_456_789)
    value.roster.invitations = [Roster.Invitation(key: peers[5], expires: expires)]
    #expect(try Leadership(encoded: value.encoded()) == value)
  }

  /// A swap compares bytes, so a release that encoded a value in another way could never replace it.
  @Test func theEncodingIsFixed() throws {
    func field(_ number: UInt8, _ bytes: [UInt8]) -> [UInt8] {
      [number << 3 | 2, UInt8(bytes.count)] + bytes
    }
    let id = Array(peers[0].description.utf8)
    let member = field(1, [UInt8](repeating: 0, count: 15) + [1]) + field(2, id)
    let node = [field(1, id), field(2, [65]), field(3, [65]), [0x20, 0xa1, 0x1f]].flatMap(\.self)
    let fields: [[UInt8]] = [
      [0x08, 1], field(2, [UInt8](repeating: 0xff, count: 16)), [0x18, 1], field(4, member), field(5, member),
      field(6, Array("test".utf8)), field(7, node),
    ]
    var value = Leadership(nodes: 1)
    // Release 0.1.0 has written no format.
    for (format, last) in [(UInt32(0), [UInt8]()), (1, [0x48, 1])] {
      value.format = format
      let bytes = Leadership.appendingChecksum(to: ByteBuffer(fields.flatMap(\.self) + last))
      #expect(try value.encoded() == bytes)
      #expect(try Leadership(encoded: bytes) == value)
    }
  }

  @Test func aValueWithAnyFlippedBitIsRefused() throws {
    let intact = [UInt8](try Leadership(nodes: 1).encoded())
    for bit in 0..<intact.count * 8 {
      var bytes = intact
      bytes[bit / 8] ^= 1 << (bit % 8)
      #expect(throws: ReplicationError.self) { try Leadership(encoded: ByteBuffer(bytes)) }
    }
  }

  private func encode(_ value: Leadership, adding fields: String) throws -> ByteBuffer {
    Leadership.appendingChecksum(
      to: ByteBuffer(Array([UInt8](try value.encoded()).dropLast(4)) + Array(fields.utf8)))
  }

  @Test func aSwapComparesAndKeepsTheFieldsOfANewerRelease() throws {
    func withNewField(_ value: Leadership) throws -> ByteBuffer {
      try encode(value, adding: "\u{78}\u{01}")
    }
    let old = Leadership(nodes: 3)
    let stored = try withNewField(Leadership(nodes: 3))
    var election = Election(
      own: member(1), known: try Leadership(encoded: stored), timing: ReplicationTiming(), now: at(0))
    guard case .swap(let swap) = election.takeOver() else { throw TestFailure("a member campaigns") }
    #expect(try swap.old.encoded() == stored)
    #expect(
      try swap.new.encoded()
        == withNewField(
          old.changed {
            $0.epoch = 2
            $0.leader = member(1)
          }))
  }

  @Test(arguments: [
    // A later format, and an unknown field in the leader.
    "\u{48}\u{02}", "\u{22}\u{02}\u{78}\u{01}",
  ])
  func aValueThatThisReleaseCannotKeepIsRefused(addition: String) throws {
    let bytes = try encode(Leadership(nodes: 3), adding: addition)
    #expect(throws: ReplicationError.newerRelease) { try Leadership(encoded: bytes) }
  }

  @Test func aValueThatANodeCouldNotUseIsRefused() throws {
    let changes: [(inout Leadership) -> Void] = [
      { $0.epoch = .max - 500 }, { $0.epoch = -1 }, { $0.version = 1 << 63 }, { $0.inSync.removeFirst() },
      { $0.roster.nodes[1].address = HostPort(host: "B", port: .max - 1) }, { $0.roster.nodes = [] },
      { $0.roster.name = String(repeating: "n", count: 1 << 20) },
    ]
    for change in changes {
      let bytes = try Leadership(nodes: 3).changed(change).encoded()
      #expect(throws: ReplicationError.self) { try Leadership(encoded: bytes) }
    }
  }

  @Test func partitionsSpreadEvenlyAndFewOfThemMove() throws {
    var value = Leadership(nodes: 6)
    let nodes = value.roster.nodes.map(\.id)
    var ownership = Ownership()
    for (name, count) in [("a", 8), ("b", 8), ("c", 1), ("d", 1), ("e", 3), ("f", 64)] {
      ownership.groups[name] = Array(repeating: nodes[0], count: count)
    }
    var former = [nodes[0]]
    for indexes in [[0, 1], [0, 1, 2], [0, 1, 2, 3], [0, 2, 3], [0, 2, 3, 5], [2, 3, 5], [2, 3, 5]] {
      let present = indexes.map { nodes[$0] }
      let before = ownership
      ownership.balance(among: present)
      for owners in Array(ownership.groups.values) + [Array(ownership.groups.values.joined())] {
        let shares = present.map { node in owners.count { $0 == node } }
        #expect(shares.reduce(0, +) == owners.count && (shares.max() ?? 0) - (shares.min() ?? 0) <= 1)
      }
      // A move concerns the node that has come or gone, apart from a few that even out the remainders of the groups.
      let changed = Set(present).symmetricDifference(former)
      let moves = ownership.groups.flatMap { zip(before.groups[$0] ?? [], $1) }.filter { $0 != $1 }
      #expect(moves.count { changed.isDisjoint(with: [$0, $1]) } <= (changed.isEmpty ? 0 : 2))
      former = present
    }
    value.ownership = ownership
    #expect(try Leadership(encoded: value.encoded()) == value)
    #expect(
      value.owner(of: 9, in: "a") == ownership.groups["a"]?[1] && value.owner(of: 0, in: "z") == nodes[0])
  }

  @Test func theMinimumExceedsTheNodesThatMayBeLost() {
    #expect((1...6).map { Leadership(nodes: $0).roster.inSyncMinimum } == [1, 1, 2, 2, 3, 3])
    var roster = Leadership(nodes: 3).roster
    #expect(roster.inSyncMinimum == 2)
    roster.nodes[2].isWitness = true
    #expect(roster.inSyncMinimum == 1)
  }
}
