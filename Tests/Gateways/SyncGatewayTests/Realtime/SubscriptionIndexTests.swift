import Core
import Runtime
import Sync
import SyncProtocol
import TestKit
import Testing

@testable import SyncGateway

@Suite("Subscription index") struct SubscriptionIndexTests {
  private func members(_ index: SubscriptionIndex<Int>, _ space: SpaceID) -> [Int] {
    var found: [Int] = []
    index.forEachMember(of: space) { found.append($0) }
    return found.sorted()
  }

  @Test func listsMembersOfSpace() {
    var index = SubscriptionIndex<Int>()
    let space = SpaceID.numbered(1)
    let other = SpaceID.numbered(2)
    let one = index.add()
    let two = index.add()
    #expect(members(index, space) == [])
    #expect(index.subscribe(one, 1, to: space) == .only)
    #expect(index.subscribe(one, 1, to: space) == .none)
    #expect(index.subscribe(two, 2, to: space) == .oneOfMany)
    #expect(members(index, space) == [1, 2] && members(index, other) == [])
    #expect(index.unsubscribe(one, from: other) == .none)
    #expect(index.unsubscribe(one, from: space) == .oneOfMany)
    #expect(members(index, space) == [2] && !index.isSubscribed(one, to: space))
    #expect(index.unsubscribe(two, from: space) == .only)
    #expect(members(index, space) == [])
  }

  @Test func removedMemberIsInNoList() {
    var index = SubscriptionIndex<Int>()
    let one = index.add()
    let two = index.add()
    for number in 1...3 { _ = index.subscribe(one, 1, to: .numbered(number)) }
    _ = index.subscribe(two, 2, to: .numbered(2))
    #expect(index.count == 2 && index.subscriptions(of: one) == 3)
    #expect(Set(index.remove(one)) == [.numbered(1), .numbered(3)])
    #expect(index.count == 1)
    #expect((1...3).map { members(index, .numbered($0)) } == [[], [2], []])
    // The next member reuses its slot.
    let three = index.add()
    #expect(three == one && index.subscriptions(of: three) == 0)
  }

  @Test func randomChangesMatchModel() {
    let random = SeededRandom(seed: 7)
    var index = SubscriptionIndex<Int>()
    var expected: [Int: (handle: SubscriptionIndex<Int>.Handle, spaces: Set<Int>)] = [:]
    for step in 0..<4_000 {
      let space = Int(random.next(below: 12))
      let member = expected.keys.sorted().dropFirst(Int(random.next(below: 40))).first
      switch (random.next(below: 10), member) {
      case (0, _), (_, nil): expected[step] = (index.add(), [])
      case (1, let member?):
        guard let gone = expected.removeValue(forKey: member) else { continue }
        let deserted = gone.spaces.filter { space in !expected.values.contains { $0.spaces.contains(space) } }
        #expect(Set(index.remove(gone.handle)) == Set(deserted.map { SpaceID.numbered($0) }))
      case (2...5, let member?):
        guard let handle = expected[member]?.handle else { continue }
        let isNew = expected[member]?.spaces.insert(space).inserted ?? false
        #expect((index.subscribe(handle, member, to: .numbered(space)) != .none) == isNew)
      case (_, let member?):
        guard let handle = expected[member]?.handle else { continue }
        let was = expected[member]?.spaces.remove(space) != nil
        #expect((index.unsubscribe(handle, from: .numbered(space)) != .none) == was)
      }
      if step % 50 == 0 {
        for space in 0..<12 {
          let there = expected.filter { $0.value.spaces.contains(space) }.keys.sorted()
          #expect(members(index, .numbered(space)) == there)
        }
      }
    }
  }
}

@Suite("Mailbox table") struct MailboxTableTests {
  private final class Connection {}

  @Test func limitsConnectionsPerMailbox() {
    var table = MailboxTable<Connection>(connectionsMaximum: 1)
    let one = Connection()
    let two = Connection()
    #expect(table.add(one, to: "a") == true)
    #expect(!table.add(two, to: "a") && table.add(two, to: "b"))
    #expect(table.remove(one, from: "a") && !table.remove(one, from: "a"))
    #expect(table.add(Connection(), to: "a") == true)
  }

  @Test func coalescesAnnouncements() {
    var table = MailboxTable<Connection>(connectionsMaximum: 2)
    #expect(table.beginAnnouncement(to: "a") == false)
    let one = Connection()
    #expect(table.add(one, to: "a") == true)
    #expect(table.beginAnnouncement(to: "a") && !table.beginAnnouncement(to: "a"))
    #expect(table.endAnnouncement(to: "a").count == 1)
    #expect(table.beginAnnouncement(to: "a") == true)
  }
}

extension SpaceID {
  /// The space with a number.
  static func numbered(_ number: Int) -> SpaceID { SpaceID(UUID(high: 0, low: UInt64(number))) }
}
