import Core
import Runtime

/// A batch with a producer ID that its client may not use.
public enum ProducerDenial: Hashable, Sendable, CustomStringConvertible {
  case transactional
  case otherOwner

  public var description: String {
    switch self {
    case .transactional:
      "the producer ID belongs to a transactional ID, and is only valid in its transactions"
    case .otherOwner: "the producer ID belongs to another user; start a producer with a new ID"
    }
  }
}

/// The users to which producer IDs belong. They are only in memory, since a stored record for each would delay first appends.
///
/// Every reader sees the ID in a producer's batches. Whoever may append with it can fence the producer, or take its next sequence, so
/// that its next batch is acknowledged as a duplicate and never stored.
public final class ProducerOwners: Sendable {
  /// A user keeps at least this many of its latest IDs. The limit is for each user, so that none can displace the IDs of another.
  private static let generationSize = 10_000

  private struct Key: Hashable {
    let id: Int64
    /// Nil for an ID that the node has assigned. Clients that choose their own may choose the same for different topics.
    let topic: String?
  }

  private struct Generations {
    var recent: Set<Key> = []
    var older: Set<Key> = []

    func contains(_ key: Key) -> Bool { recent.contains(key) || older.contains(key) }

    mutating func renew(_ key: Key) {
      guard recent.insert(key).inserted, recent.count >= ProducerOwners.generationSize else { return }
      older = recent
      recent = []
    }
  }

  private struct State {
    /// Anonymous clients have the empty name.
    var users: [String: Generations] = [:]
    var transactional: Set<Int64> = []
  }

  private let state = LockedValue(State())

  init() {}

  /// Keeps the producer ID of a transactional ID from batches outside its transactions.
  public func addTransactional(_ id: Int64) { state.withLock { _ = $0.transactional.insert(id) } }

  public func removeTransactional(_ id: Int64) { state.withLock { _ = $0.transactional.remove(id) } }

  func assign(_ id: Int64, to user: String) {
    state.withLock { $0.users[user, default: Generations()].renew(Key(id: id, topic: nil)) }
  }

  /// Makes a user the owner of a free ID in a topic.
  func claim(_ id: Int64, in topic: String, for user: String) -> ProducerDenial? {
    let (assigned, chosen) = (Key(id: id, topic: nil), Key(id: id, topic: topic))
    return state.withLock { (state: inout State) -> ProducerDenial? in
      if state.transactional.contains(id) { return .transactional }
      let key = state.users[user]?.contains(assigned) == true ? assigned : chosen
      if state.users[user]?.contains(key) != true {
        for (owner, ids) in state.users where ids.contains(assigned) || ids.contains(chosen) {
          // Every user may do what anonymous clients may do.
          return owner.isEmpty ? nil : .otherOwner
        }
      }
      state.users[user, default: Generations()].renew(key)
      return nil
    }
  }
}
