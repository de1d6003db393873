import Core
import EventLog
import KafkaProtocol
import Runtime

/// The accounting of groups in `CoordinatorMemory`. Sizes are estimates that include the overhead of collections.
extension GroupCoordinator {
  /// Limit of a group with its members and offsets, which a single response may repeat.
  static let groupBytesMaximum = 32 << 20

  /// Reserves memory for the growth of a group, until `recount` has counted it; nil if there is none.
  func reserve(_ growth: Int, in id: String, for user: String?, _ state: State) -> MemoryBudget.Reservation? {
    if growth <= 0 { return memory.count(0, for: user) }
    let counted = state.reservations[id]?.bytes ?? 0
    let needed = counted == 0 ? Self.baseBytes(of: id) + growth : growth
    guard counted + needed <= Self.groupBytesMaximum else {
      memory.logRefusal(
        of: .group(id), user: user,
        "the members and offsets of a group are limited to \(Self.groupBytesMaximum >> 20) MiB; use several groups"
      )
      return nil
    }
    return memory.reserve(needed, for: user, of: .group(id))
  }

  /// Counts a group after a change.
  ///
  /// - Parameter user: the user that pays for the group from now on; nil keeps the present one.
  func recount(_ id: String, for user: String? = nil, _ state: inout State) {
    let content = state.memberBytes(of: id) + state.offsets.bytes(of: id)
    guard content > 0 || state.groups[id] != nil else { return state.reservations[id] = nil }
    let bytes = Self.baseBytes(of: id) + content
    if let known = state.reservations[id], user == nil || user == known.user {
      known.resize(to: bytes)
    } else {
      state.reservations[id] = memory.count(bytes, for: user)
    }
  }

  func memberBytes(of id: String) -> Int { state.withLock { $0.memberBytes(of: id) } }

  func offsetBytes(of id: String) -> Int { state.withLock { $0.offsets.bytes(of: id) } }

  private static func baseBytes(of id: String) -> Int { CoordinatorMemory.entryBytes + 4 * id.utf8.count }
}

extension GroupCoordinator.State {
  fileprivate func memberBytes(of id: String) -> Int {
    (groups[id]?.byteCount ?? 0) + (consumerGroups[id]?.byteCount ?? 0)
  }
}

extension ClassicGroup {
  var byteCount: Int {
    var bytes = pendingMembers.keys.reduce(protocolType?.utf8.count ?? 0) { $0 + 128 + $1.utf8.count }
    var assigned = 0
    for member in members.values {
      bytes += 512 + member.id.utf8.count + member.clientID.utf8.count + (member.instanceID?.utf8.count ?? 0)
      for supported in member.protocols {
        bytes += 128 + supported.name.utf8.count + supported.metadata.count
      }
      assigned += 128 + member.id.utf8.count + member.assignment.count
    }
    // New assignments replace the others, so that a rebalance needs no further memory.
    let next = newAssignments?.reduce(0) { $0 + 128 + $1.key.utf8.count + $1.value.count } ?? 0
    return bytes + max(assigned, next)
  }
}

extension ConsumerGroup {
  var byteCount: Int {
    var bytes = 0
    for member in members.values {
      bytes += 1024 + member.id.utf8.count + member.clientID.utf8.count + (member.pattern?.byteCount ?? 0)
      bytes += (member.instanceID?.utf8.count ?? 0) + (member.rackID?.utf8.count ?? 0)
      for topic in member.topics { bytes += 64 + topic.utf8.count }
      // The log has the names of these already.
      bytes += 32 * member.matchedTopics.count
    }
    // Targets stand for the assignments too, so that a member needs no further memory to reach its target.
    for target in targets.values {
      for partitions in target.values { bytes += 384 + 64 * partitions.count }
    }
    return bytes
  }
}

/// The limit of the stored state that a response about several groups repeats.
struct GroupResponseLimit {
  private var bytes = 0

  /// Counts a group. Returns an error once the response is full, after which clients ask for the remaining groups again.
  mutating func add(bytes added: Int) -> KafkaError? {
    if bytes > 0 && bytes + added > GroupCoordinator.groupBytesMaximum { return .coordinatorLoadInProgress }
    bytes += added
    return nil
  }
}
