import Core
import KafkaProtocol
import Runtime

/// A consumer group whose partitions the coordinator assigns (`group.protocol=consumer`, KIP-848). A state machine without I/O and
/// clocks.
///
/// Members send heartbeats only. A change of members, subscriptions or topics begins an epoch with a new target. Each member reaches
/// it by itself: first it gives partitions up, and then it gets those that nobody else has any more.
struct ConsumerGroup: Sendable {
  struct Limits: Sendable {
    var sessionTimeout = Duration.seconds(45)
    var heartbeatInterval = Duration.seconds(2)
    /// For members that wait for partitions of others.
    var waitingHeartbeatInterval = Duration.milliseconds(200)
    var membersMaximum = 10_000
    /// Limit of the topics of all members together, which every heartbeat looks at.
    var subscriptionsMaximum = 250_000
  }

  struct Member: Sendable {
    var id: String
    /// Set for static members, which keep their partitions over a restart.
    var instanceID: String?
    var rackID: String?
    var clientID = ""
    var clientHost = ""
    var topics: Set<String> = []
    var pattern: TopicPattern?
    /// The topics that match the pattern, as far as the member may read them.
    var matchedTopics: Set<String> = []
    var assignor: PartitionAssignor?
    var rebalanceTimeout = Duration.seconds(300)
    /// The group's epoch whose target the member has begun to follow.
    var epoch: Int32 = 0
    /// The client may not know the last epoch yet.
    var previousEpoch: Int32 = 0
    var assigned: PartitionSets = [:]
    /// Partitions that the member has to give up, before it gets others.
    var revoking: PartitionSets = [:]
    /// When the member is removed unless it sends a heartbeat.
    var sessionEnd: MonotonicInstant
    /// When the member is removed unless it has given up partitions.
    var revocationEnd: MonotonicInstant?
    /// True while a static member restarts.
    var isAway = false

    var subscription: Set<String> { topics.union(matchedTopics) }
    var subscriptionCount: Int { topics.count + matchedTopics.count }
  }

  /// Finds a topic by its name; nil if there is none.
  typealias TopicLookup = (String) -> PartitionAssignor.Topic?

  /// The parts of the group that a call changed, to be stored.
  struct Changes: Sendable {
    var hasNewEpoch = false
    var members: Set<String> = []
    var removed: Set<String> = []

    var isEmpty: Bool { !hasNewEpoch && members.isEmpty && removed.isEmpty }
  }

  let id: String
  let limits: Limits
  private(set) var epoch: Int32 = 0
  private(set) var members: [String: Member] = [:]
  /// The partitions that each member should have.
  private(set) var targets: [String: PartitionSets] = [:]
  /// Subscribed topics at the last assignment.
  private var topics: [String: PartitionAssignor.Topic] = [:]
  /// The members that have partitions, or have to give them up.
  private var owners: [UUID: [Int32: String]] = [:]
  private(set) var changes = Changes()

  init(id: String, limits: Limits) {
    self.id = id
    self.limits = limits
  }

  /// A group that was stored. Its members have a session timeout to send heartbeats.
  init(id: String, epoch: Int32, _ members: [Member], limits: Limits) {
    self.init(id: id, limits: limits)
    self.epoch = epoch
    for member in members {
      self.members[member.id] = member
      targets[member.id] = member.assigned
      own(member.assigned, member.id)
      own(member.revoking, member.id)
    }
  }

  mutating func takeChanges() -> Changes {
    defer { changes = Changes() }
    return changes
  }

  /// When `expire` has to be called.
  var nextDeadline: MonotonicInstant? {
    members.values.lazy.map { min($0.sessionEnd, $0.revocationEnd ?? .never) }.min()
  }

  // MARK: Heartbeats

  /// - Parameters:
  ///   - newID: for a member that has no id.
  ///   - matchingTopics: returns the topics that match a pattern and that the member may read.
  mutating func heartbeat(
    _ request: ConsumerGroupHeartbeatRequest, clientID: String, clientHost: String, newID: String,
    now: MonotonicInstant, topics lookup: TopicLookup,
    matchingTopics: (TopicPattern) throws(CallFailure) -> Set<String>
  ) throws(CallFailure) -> ConsumerGroupHeartbeatResponse {
    if request.memberEpoch < 0 { return try leave(request, now: now, lookup) }
    var member = try findMember(request, newID: newID, now: now)
    let isNew = members[member.id] == nil
    let before = member
    member.clientID = clientID
    member.clientHost = clientHost
    try update(&member, request, matchingTopics)
    member.sessionEnd = now.advanced(by: limits.sessionTimeout)
    member.isAway = false
    members[member.id] = member
    let hasChangedSubscription =
      isNew || member.subscription != before.subscription || member.assignor != before.assignor
    if hasChangedSubscription || hasChangedTopics(lookup) { beginEpoch(lookup) }
    reconcile(member.id, owning: request.owned, now: now)
    guard let after = members[member.id] else { preconditionFailure("the member was added") }
    if isNew || hasChangedSubscription || after.hasOtherState(than: before) {
      changes.members.insert(after.id)
    }
    return response(to: request, after, hasNewAssignment: after.assigned != before.assigned)
  }

  private func response(
    to request: ConsumerGroupHeartbeatRequest, _ member: Member, hasNewAssignment: Bool
  ) -> ConsumerGroupHeartbeatResponse {
    // Clients send all fields after an error, and expect the same.
    let isComplete =
      request.rebalanceTimeoutMs != -1 && request.topicPartitions != nil
      && (request.subscribedTopicNames != nil || request.subscribedTopicRegex != nil)
    let isWaiting = member.revoking.isEmpty && member.assigned != targets[member.id] ?? [:]
    let interval = isWaiting ? limits.waitingHeartbeatInterval : limits.heartbeatInterval
    return ConsumerGroupHeartbeatResponse {
      $0.memberID = member.id
      $0.memberEpoch = member.epoch
      $0.heartbeatIntervalMs = Int32(interval.wholeNanoseconds / 1_000_000)
      if request.memberEpoch != 0 && !isComplete && !hasNewAssignment { return }
      $0.assignment = ConsumerGroupHeartbeatResponse.Assignment {
        $0.topicPartitions = member.assigned.sorted.map { topic, partitions in
          ConsumerGroupHeartbeatResponse.Assignment.TopicPartition {
            $0.topicID = topic
            $0.partitions = partitions
          }
        }
      }
    }
  }

  /// Finds the member, or makes a new one that is not in the group yet.
  private mutating func findMember(
    _ request: ConsumerGroupHeartbeatRequest, newID: String, now: MonotonicInstant
  ) throws(CallFailure) -> Member {
    let isJoining = request.memberEpoch == 0
    let instance = request.instanceID.flatMap { id in members.values.first { $0.instanceID == id } }
    if let instance, instance.id != request.memberID {
      if !isJoining { throw CallFailure(.fencedInstanceID, "another member has the instance id") }
      guard instance.isAway else {
        throw CallFailure(.unreleasedInstanceID, "the member with the instance id has not left")
      }
      return replace(instance, id: request.memberID.isEmpty ? newID : request.memberID)
    }
    if let member = members[request.memberID] {
      // A client that has missed the last response still has the epoch before.
      let isPrevious =
        request.memberEpoch == member.previousEpoch
        && request.owned?.isSubset(of: member.assigned) ?? false
      if isJoining || request.memberEpoch == member.epoch || isPrevious { return member }
      throw CallFailure(.fencedMemberEpoch, "the member's epoch is \(member.epoch)")
    }
    guard isJoining else { throw CallFailure(.unknownMemberID, "the group has no such member") }
    if members.count >= limits.membersMaximum { throw CallFailure(.groupMaximumSizeReached) }
    return Member(
      id: request.memberID.isEmpty ? newID : request.memberID, instanceID: request.instanceID,
      sessionEnd: now)
  }

  /// Gives the partitions of a static member to its next process.
  private mutating func replace(_ old: Member, id: String) -> Member {
    var member = old
    member.id = id
    member.epoch = 0
    member.previousEpoch = 0
    members[old.id] = nil
    members[id] = member
    targets[id] = targets.removeValue(forKey: old.id)
    own(member.assigned, id)
    own(member.revoking, id)
    changes.removed.insert(old.id)
    changes.members.insert(id)
    return member
  }

  /// Takes over the fields that the client has sent, which are those that have changed.
  private func update(
    _ member: inout Member, _ request: ConsumerGroupHeartbeatRequest,
    _ matchingTopics: (TopicPattern) throws(CallFailure) -> Set<String>
  ) throws(CallFailure) {
    if request.memberEpoch == 0 {
      let hasSubscription = request.subscribedTopicNames != nil || request.subscribedTopicRegex != nil
      if !hasSubscription || request.rebalanceTimeoutMs < 0 || !(request.topicPartitions ?? []).isEmpty {
        throw CallFailure(
          .invalidRequest, "a member joins with a subscription, a rebalance timeout and no partitions")
      }
    }
    if let name = request.serverAssignor {
      guard let assignor = PartitionAssignor(rawValue: name) else {
        let names = PartitionAssignor.allCases.map(\.rawValue).joined(separator: ", ")
        throw CallFailure(.unsupportedAssignor, "the assignors are \(names)")
      }
      member.assignor = assignor
    }
    if let id = request.instanceID { member.instanceID = id }
    if let rack = request.rackID { member.rackID = rack }
    if request.rebalanceTimeoutMs >= 0 {
      member.rebalanceTimeout = .milliseconds(Int64(request.rebalanceTimeoutMs))
    }
    if let names = request.subscribedTopicNames { member.topics = Set(names) }
    if let text = request.subscribedTopicRegex, text != member.pattern?.text ?? "" {
      member.pattern = text.isEmpty ? nil : try TopicPattern(text)
    }
    member.matchedTopics = try member.pattern.map(matchingTopics) ?? []
    let known = members[member.id]?.subscriptionCount ?? 0
    guard member.subscriptionCount > known else { return }
    let others = members.values.reduce(-known) { $0 + $1.subscriptionCount }
    if others + member.subscriptionCount > limits.subscriptionsMaximum {
      throw CallFailure(
        .groupMaximumSizeReached,
        "the members have more than \(limits.subscriptionsMaximum) subscriptions together")
    }
  }

  // MARK: Leaving

  private mutating func leave(
    _ request: ConsumerGroupHeartbeatRequest, now: MonotonicInstant, _ lookup: TopicLookup
  ) throws(CallFailure) -> ConsumerGroupHeartbeatResponse {
    guard request.memberEpoch >= -2 else { throw CallFailure(.invalidRequest, "the epoch is invalid") }
    guard let member = members[request.memberID] else {
      throw CallFailure(.unknownMemberID, "the group has no such member")
    }
    if let id = request.instanceID, id != member.instanceID {
      throw CallFailure(.fencedInstanceID, "the member has another instance id")
    }
    if request.memberEpoch == -2 {
      if member.instanceID == nil { throw CallFailure(.invalidRequest, "the member has no instance id") }
      members[member.id]?.isAway = true
      members[member.id]?.sessionEnd = now.advanced(by: limits.sessionTimeout)
    } else {
      remove(member)
      beginEpoch(lookup)
    }
    return ConsumerGroupHeartbeatResponse {
      $0.memberID = member.id
      $0.memberEpoch = request.memberEpoch
    }
  }

  private mutating func remove(_ member: Member) {
    disown(member.assigned, member.id)
    disown(member.revoking, member.id)
    members[member.id] = nil
    targets[member.id] = nil
    changes.members.remove(member.id)
    changes.removed.insert(member.id)
  }

  /// Removes members that were silent for too long, or have not given up partitions in time.
  mutating func expire(now: MonotonicInstant, _ lookup: TopicLookup) {
    let expired = members.values.filter { min($0.sessionEnd, $0.revocationEnd ?? .never) <= now }
    if expired.isEmpty { return }
    for member in expired { remove(member) }
    beginEpoch(lookup)
  }

  // MARK: Assignment

  private func hasChangedTopics(_ lookup: TopicLookup) -> Bool {
    let names = members.values.reduce(into: Set<String>()) { $0.formUnion($1.subscription) }
    return names.contains { topics[$0] != lookup($0) }
  }

  /// Begins an epoch with new targets.
  private mutating func beginEpoch(_ lookup: TopicLookup) {
    epoch = epoch == .max ? 1 : epoch + 1
    changes.hasNewEpoch = true
    topics = [:]
    for name in members.values.reduce(into: Set<String>(), { $0.formUnion($1.subscription) }) {
      topics[name] = lookup(name)
    }
    let subscribers = members.values.sorted { $0.id < $1.id }.map { member in
      PartitionAssignor.Member(
        id: member.id, topics: Set(member.subscription.compactMap { topics[$0]?.id }),
        previous: targets[member.id] ?? [:])
    }
    if subscribers.isEmpty { return targets = [:] }
    targets = assignor.assign(topics.sorted { $0.key < $1.key }.map(\.value), to: subscribers)
  }

  /// The assignor that most members have chosen.
  var assignor: PartitionAssignor {
    let votes = Dictionary(grouping: members.values.compactMap(\.assignor)) { $0 }.mapValues(\.count)
    return votes.max { ($0.value, $1.key.rawValue) < ($1.value, $0.key.rawValue) }?.key ?? .uniform
  }

  /// Brings a member closer to its target.
  ///
  /// - Parameter owned: the partitions that the client has; nil if they have not changed.
  private mutating func reconcile(_ id: String, owning owned: PartitionSets?, now: MonotonicInstant) {
    guard var member = members[id] else { return }
    if !member.revoking.isEmpty {
      guard let owned, owned.isDisjoint(with: member.revoking) else { return }
      disown(member.revoking, id)
      member.revoking = [:]
      member.revocationEnd = nil
    }
    let target = targets[id] ?? [:]
    let surplus = member.assigned.subtracting(target)
    if !surplus.isEmpty {
      member.assigned = member.assigned.subtracting(surplus)
      if owned.map({ !$0.isDisjoint(with: surplus) }) ?? true {
        member.revoking = surplus
        member.revocationEnd = now.advanced(by: member.rebalanceTimeout)
        return members[id] = member
      }
      disown(surplus, id)
    }
    var available = target.subtracting(member.assigned)
    for (topic, partitions) in available {
      let free = partitions.filter { owners[topic]?[$0] == nil }
      available[topic] = free.isEmpty ? nil : free
    }
    member.assigned.merge(available) { $0.union($1) }
    own(available, id)
    if member.epoch != epoch {
      member.previousEpoch = member.epoch
      member.epoch = epoch
    }
    members[id] = member
  }

  private mutating func own(_ partitions: PartitionSets, _ member: String) {
    for (topic, indices) in partitions {
      for index in indices { owners[topic, default: [:]][index] = member }
    }
  }

  private mutating func disown(_ partitions: PartitionSets, _ member: String) {
    for (topic, indices) in partitions {
      for index in indices where owners[topic]?[index] == member { owners[topic]?[index] = nil }
      if owners[topic]?.isEmpty ?? false { owners[topic] = nil }
    }
  }

  // MARK: Offsets

  /// Checks whether a member may commit offsets. A commit may be on its way while the member gets a new epoch. It is valid as long as
  /// the member has the partitions.
  func validateCommit(memberID: String, epoch: Int32, _ partitions: [TopicPartition]) -> KafkaError {
    let error = validate(memberID: memberID, epoch: epoch)
    guard error == .staleMemberEpoch, epoch > 0, epoch < members[memberID]?.epoch ?? 0 else { return error }
    let isOwner = partitions.allSatisfy { partition in
      topics[partition.topic].flatMap { owners[$0.id]?[partition.partition] } == memberID
    }
    return isOwner ? .none : error
  }

  /// Checks whether a member has the current epoch.
  func validate(memberID: String, epoch: Int32) -> KafkaError {
    // Tools that belong to no group.
    if memberID.isEmpty && epoch < 0 { return members.isEmpty ? .none : .unknownMemberID }
    guard let member = members[memberID] else { return .unknownMemberID }
    return member.epoch == epoch ? .none : .staleMemberEpoch
  }

  // MARK: Description

  /// The state as admin clients show it.
  var stateName: String {
    if members.isEmpty { return "Empty" }
    let isStable = members.values.allSatisfy {
      $0.epoch == epoch && $0.revoking.isEmpty && $0.assigned == targets[$0.id] ?? [:]
    }
    return isStable ? "Stable" : "Reconciling"
  }
}

extension ConsumerGroup.Member {
  /// True if what is stored of the member's progress differs.
  fileprivate func hasOtherState(than other: Self) -> Bool {
    epoch != other.epoch || assigned != other.assigned || revoking != other.revoking
  }
}

extension PartitionSets {
  init(_ list: [(topic: UUID, partitions: [Int32])]) {
    self = [:]
    for (topic, partitions) in list where !partitions.isEmpty {
      self[topic, default: []].formUnion(partitions)
    }
  }

  /// In the order of the topics' ids, without empty topics.
  var sorted: [(topic: UUID, partitions: [Int32])] {
    map { ($0.key, $0.value.sorted()) }.sorted { $0.0 < $1.0 }
  }

  func subtracting(_ other: PartitionSets) -> PartitionSets {
    var rest: PartitionSets = [:]
    for (topic, partitions) in self {
      let left = partitions.subtracting(other[topic] ?? [])
      if !left.isEmpty { rest[topic] = left }
    }
    return rest
  }

  func isSubset(of other: PartitionSets) -> Bool { subtracting(other).isEmpty }

  func isDisjoint(with other: PartitionSets) -> Bool {
    allSatisfy { topic, partitions in partitions.isDisjoint(with: other[topic] ?? []) }
  }
}

extension ConsumerGroupHeartbeatRequest {
  /// The partitions that the client has; nil if they have not changed.
  fileprivate var owned: PartitionSets? {
    topicPartitions.map { PartitionSets($0.map { ($0.topicID, $0.partitions) }) }
  }
}
