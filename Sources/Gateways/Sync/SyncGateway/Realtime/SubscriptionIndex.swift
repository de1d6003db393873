import Sync
import SyncProtocol

/// The members of spaces on one event loop.
///
/// Members are added and removed in constant time, because each knows its position in the lists. Otherwise a
/// space with thousands of members would slow the loop down when all of them leave.
struct SubscriptionIndex<Member> {
  /// The id of a member until it is removed.
  struct Handle: Hashable {
    fileprivate let index: Int32
  }

  /// The effect of a subscription, or of its end.
  enum Change: Equatable {
    /// Nothing changed.
    case none
    /// The space has other members.
    case oneOfMany
    /// The space had no members before, or has none now.
    case only
  }

  private struct Subscriber {
    let member: Member
    let handle: Handle
  }

  /// The spaces of each member, with its position in the list of the space.
  private var spaces: ContiguousArray<[SpaceID: Int32]?> = []
  private var free: ContiguousArray<Int32> = []
  private var members: [SpaceID: ContiguousArray<Subscriber>] = [:]

  /// Number of members, with or without subscriptions.
  var count: Int { spaces.count - free.count }

  mutating func add() -> Handle {
    if let index = free.popLast() {
      spaces[Int(index)] = [:]
      return Handle(index: index)
    }
    spaces.append([:])
    return Handle(index: Int32(spaces.count - 1))
  }

  mutating func subscribe(_ handle: Handle, _ member: Member, to space: SpaceID) -> Change {
    guard !isSubscribed(handle, to: space) else { return .none }
    let position = members[space]?.count ?? 0
    members[space, default: []].append(Subscriber(member: member, handle: handle))
    spaces[Int(handle.index)]?[space] = Int32(position)
    return position == 0 ? .only : .oneOfMany
  }

  mutating func unsubscribe(_ handle: Handle, from space: SpaceID) -> Change {
    guard let position = spaces[Int(handle.index)]?.removeValue(forKey: space) else { return .none }
    return removeMember(of: space, at: Int(position))
  }

  func isSubscribed(_ handle: Handle, to space: SpaceID) -> Bool {
    spaces[Int(handle.index)]?[space] != nil
  }

  func subscriptions(of handle: Handle) -> Int { spaces[Int(handle.index)]?.count ?? 0 }

  /// Removes a member with all its subscriptions.
  ///
  /// - Returns: the spaces that have no members left.
  mutating func remove(_ handle: Handle) -> [SpaceID] {
    guard let positions = spaces[Int(handle.index)] else { preconditionFailure("a member is removed once") }
    spaces[Int(handle.index)] = nil
    free.append(handle.index)
    return positions.compactMap { space, position in
      removeMember(of: space, at: Int(position)) == .only ? space : nil
    }
  }

  func forEachMember(of space: SpaceID, _ body: (Member) -> Void) {
    guard let subscribers = members[space] else { return }
    for subscriber in subscribers { body(subscriber.member) }
  }

  /// Removes a member from the list of a space. The last one takes its position.
  private mutating func removeMember(of space: SpaceID, at position: Int) -> Change {
    guard let last = members[space]?.popLast() else { preconditionFailure("a position is in the list") }
    guard let count = members[space]?.count, count > 0 else {
      members[space] = nil
      return .only
    }
    if position < count {
      members[space]?[position] = last
      spaces[Int(last.handle.index)]?[space] = Int32(position)
    }
    return .oneOfMany
  }
}
