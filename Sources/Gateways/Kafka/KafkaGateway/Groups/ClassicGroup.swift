import Core
import KafkaProtocol
import Runtime

/// A consumer group whose members assign the partitions: its members, generations and assignments. A state machine without I/O and
/// clocks.
///
/// Members join, the coordinator chooses a leader and a protocol, the leader assigns partitions, and all members
/// fetch their assignment. Any change of membership starts a rebalance, which repeats these steps.
struct ClassicGroup {
  /// Raw values as admin clients show them.
  enum State: String, Sendable {
    case empty = "Empty"
    /// Waiting for all members to join again.
    case preparingRebalance = "PreparingRebalance"
    /// Waiting for the leader's assignments.
    case completingRebalance = "CompletingRebalance"
    case stable = "Stable"
  }

  /// Identifies a request that is waiting for its response.
  typealias Ticket = UInt64

  struct Member {
    var id: String
    /// Set for static members, which keep their assignment over a restart.
    let instanceID: String?
    let clientID: String
    let clientHost: String
    var sessionTimeout: Duration
    var rebalanceTimeout: Duration
    /// In order of preference.
    var protocols: [JoinGroupRequest.SupportedProtocol]
    var assignment = ByteBuffer()
    /// Members are numbered in the order in which they joined first.
    let number: Int
    /// The end of the session, unless a request of the member is waiting.
    var deadline: MonotonicInstant
    var joining: Ticket?
    var syncing: Ticket?
    /// True after a restart of the node, until the member has sent a request. Its id may be an earlier one, because new
    /// ids are stored with the next generation.
    var isRestored = false

    var isWaiting: Bool { joining != nil || syncing != nil }
  }

  /// Responses to send and state to store after an event.
  struct Actions {
    var joins: [(ticket: Ticket, response: JoinGroupResponse)] = []
    var syncs: [(ticket: Ticket, response: SyncGroupResponse)] = []
    /// A generation that has to be stored. `recordStored` continues the rebalance.
    var stored: GroupMetadataValue?
  }

  /// Limits that all groups share.
  struct Limits: Sendable {
    var sessionTimeouts: ClosedRange<Duration> = .seconds(6) ... .seconds(1800)
    var membersMaximum = 10_000
    /// Time that an empty group waits for further members, so that a start of many makes one generation.
    var initialRebalanceDelay = Duration.milliseconds(100)
    /// Limit of the initial delay when members keep joining.
    var initialRebalanceDelayMaximum = Duration.seconds(3)
  }

  struct JoinRequest {
    /// Empty for a new member.
    var memberID: String
    var instanceID: String?
    var clientID: String
    var clientHost: String
    var sessionTimeout: Duration
    var rebalanceTimeout: Duration
    var protocolType: String
    var protocols: [JoinGroupRequest.SupportedProtocol]
    /// New members first receive an id, with which they join again. Then a lost response leaves no member behind.
    var requiresMemberID: Bool
    /// The client understands that it leads a group whose assignments remain.
    var canSkipAssignment: Bool
  }

  let id: String
  private let limits: Limits
  private(set) var state = State.empty
  private(set) var generation: Int32 = 0
  private(set) var protocolType: String?
  private(set) var protocolName: String?
  private(set) var leader: String?
  private(set) var members: [String: Member] = [:]
  /// Member ids that were handed out, with the time until which their members must join.
  private(set) var pendingMembers: [String: MonotonicInstant] = [:]
  /// Assignments that are being stored.
  private(set) var newAssignments: [String: ByteBuffer]?
  private var nextNumber = 0

  /// The time at which a rebalance continues without the members that are missing.
  private(set) var rebalanceDeadline: MonotonicInstant?
  private struct InitialDelay {
    let end: MonotonicInstant
    var hasNewMembers = false
  }
  private var initialDelay: InitialDelay?
  /// True if the group could not be stored as it is. That is repeated later.
  private var isUnstored = false

  init(id: String, limits: Limits) {
    self.id = id
    self.limits = limits
  }

  /// When the next member is removed unless it sends a heartbeat.
  var nextSessionEnd: MonotonicInstant? { members.values.lazy.filter { !$0.isWaiting }.map(\.deadline).min() }

  var isEmpty: Bool { members.isEmpty && pendingMembers.isEmpty }
  /// True if `expire` has to be called from time to time.
  var hasTimer: Bool { !isEmpty || rebalanceDeadline != nil || isUnstored }

  // MARK: Joining

  /// - Parameter newID: the id for a new member.
  mutating func join(
    _ request: JoinRequest, newID: String, ticket: Ticket, now: MonotonicInstant
  ) -> Actions {
    var actions = Actions()
    if let error = validate(request) {
      actions.refuse(ticket, error, memberID: request.memberID)
      return actions
    }
    let known = request.instanceID.flatMap { instance in members.values.first { $0.instanceID == instance } }
    if let known {
      if request.memberID.isEmpty {
        replace(known, request, newID: newID, ticket: ticket, now: now, &actions)
      } else if request.memberID != known.id {
        actions.refuse(ticket, known.errorForOtherIDs, memberID: request.memberID)
      } else {
        rejoin(known, request, ticket: ticket, now: now, &actions)
      }
    } else if request.memberID.isEmpty {
      if members.count + pendingMembers.count >= limits.membersMaximum {
        actions.refuse(ticket, .groupMaximumSizeReached, memberID: "")
      } else if request.requiresMemberID && request.instanceID == nil {
        pendingMembers[newID] = now.advanced(by: request.sessionTimeout)
        actions.refuse(ticket, .memberIDRequired, memberID: newID)
      } else {
        add(request, id: newID, ticket: ticket, now: now, &actions)
      }
    } else if pendingMembers.removeValue(forKey: request.memberID) != nil {
      add(request, id: request.memberID, ticket: ticket, now: now, &actions)
    } else if let member = members[request.memberID] {
      rejoin(member, request, ticket: ticket, now: now, &actions)
    } else {
      actions.refuse(ticket, .unknownMemberID, memberID: request.memberID)
    }
    return actions
  }

  private func validate(_ request: JoinRequest) -> KafkaError? {
    if !limits.sessionTimeouts.contains(request.sessionTimeout) { return .invalidSessionTimeout }
    if request.protocolType.isEmpty || request.protocols.isEmpty { return .inconsistentGroupProtocol }
    if members.isEmpty { return nil }
    let isCompatible =
      request.protocolType == protocolType
      && request.protocols.contains { isSupported($0.name, except: request.memberID) }
    return isCompatible ? nil : .inconsistentGroupProtocol
  }

  /// True if all members, other than the one that may change its protocols, support a protocol.
  private func isSupported(_ name: String, except id: String = "") -> Bool {
    members.values.allSatisfy { $0.id == id || $0.protocols.contains { $0.name == name } }
  }

  private mutating func add(
    _ request: JoinRequest, id: String, ticket: Ticket, now: MonotonicInstant, _ actions: inout Actions
  ) {
    if members.isEmpty { protocolType = request.protocolType }
    members[id] = Member(
      id: id, instanceID: request.instanceID, clientID: request.clientID, clientHost: request.clientHost,
      sessionTimeout: request.sessionTimeout, rebalanceTimeout: request.rebalanceTimeout,
      protocols: request.protocols, number: nextNumber, deadline: now.advanced(by: request.sessionTimeout),
      joining: ticket)
    nextNumber += 1
    initialDelay?.hasNewMembers = true
    rebalance(now, &actions)
  }

  private mutating func rejoin(
    _ known: Member, _ request: JoinRequest, ticket: Ticket, now: MonotonicInstant, _ actions: inout Actions
  ) {
    let isUnchanged = known.protocols.hasSameContent(as: request.protocols)
    members[known.id]?.sessionTimeout = request.sessionTimeout
    members[known.id]?.extendSession(now)
    switch state {
    case .completingRebalance where isUnchanged,
      // The leader joins again to request a rebalance, for example because a topic has more partitions.
      .stable where isUnchanged && known.id != leader:
      actions.joins.append((ticket, joinResponse(for: known.id)))
      return
    case .empty, .preparingRebalance, .completingRebalance, .stable:
      break
    }
    if let earlier = known.joining { actions.refuse(earlier, .rebalanceInProgress, memberID: known.id) }
    update(known.id, request, ticket: ticket)
    rebalance(now, &actions)
  }

  private mutating func update(_ id: String, _ request: JoinRequest, ticket: Ticket) {
    members[id]?.protocols = request.protocols
    members[id]?.sessionTimeout = request.sessionTimeout
    members[id]?.rebalanceTimeout = request.rebalanceTimeout
    members[id]?.joining = ticket
  }

  /// Gives a static member that has restarted a new id and fences the old one.
  private mutating func replace(
    _ old: Member, _ request: JoinRequest, newID: String, ticket: Ticket, now: MonotonicInstant,
    _ actions: inout Actions
  ) {
    let oldLeader = leader
    fence(old, &actions)
    members[old.id] = nil
    var member = old
    member.id = newID
    member.joining = nil
    member.syncing = nil
    member.sessionTimeout = request.sessionTimeout
    member.extendSession(now)
    members[newID] = member
    if leader == old.id { leader = newID }
    update(newID, request, ticket: ticket)
    // The metadata of a consumer also has the partitions that it owns, and after a restart these are none.
    let hasSameSubscription =
      old.protocols.hasSameContent(as: request.protocols)
      || subscription(old.protocols).map { $0 == subscription(request.protocols) } ?? false
    guard state == .stable && hasSameSubscription && selectProtocol() == protocolName else {
      return rebalance(now, &actions)
    }
    members[newID]?.joining = nil
    var response = joinResponse(for: newID)
    if leader == newID {
      if request.canSkipAssignment {
        response.skipAssignment = true
      } else {
        // The client would assign partitions if it saw that it is the leader. The old id makes it a follower.
        response.leader = oldLeader ?? ""
        response.members = []
      }
    }
    actions.joins.append((ticket, response))
    actions.stored = metadata
  }

  private func fence(_ member: Member, _ actions: inout Actions) {
    if let ticket = member.joining { actions.refuse(ticket, .fencedInstanceID, memberID: member.id) }
    if let ticket = member.syncing { actions.refuse(ticket, .fencedInstanceID) }
  }

  // MARK: Rebalancing

  /// Begins a rebalance unless one is being prepared, and ends its first step if all members have joined.
  private mutating func rebalance(_ now: MonotonicInstant, _ actions: inout Actions) {
    if state != .preparingRebalance {
      for member in members.values {
        guard let ticket = member.syncing else { continue }
        members[member.id]?.syncing = nil
        members[member.id]?.deadline = now.advanced(by: member.sessionTimeout)
        actions.refuse(ticket, .rebalanceInProgress)
      }
      newAssignments = nil
      if state == .empty && limits.initialRebalanceDelay > .zero {
        initialDelay = InitialDelay(end: now.advanced(by: limits.initialRebalanceDelayMaximum))
        rebalanceDeadline = now.advanced(by: limits.initialRebalanceDelay)
      } else {
        rebalanceDeadline = now.advanced(by: longestRebalanceTimeout)
      }
      state = .preparingRebalance
    }
    let haveAllJoined = pendingMembers.isEmpty && members.values.allSatisfy { $0.joining != nil }
    if initialDelay == nil && haveAllJoined { beginGeneration(now, &actions) }
  }

  private var longestRebalanceTimeout: Duration {
    members.values.map(\.rebalanceTimeout).max() ?? .zero
  }

  private mutating func beginGeneration(_ now: MonotonicInstant, _ actions: inout Actions) {
    initialDelay = nil
    // A static member may be restarting and keeps its place until its session ends.
    members = members.filter { $0.value.joining != nil || $0.value.instanceID != nil }
    let joined = members.values.filter { $0.joining != nil }
    if !members.isEmpty && joined.isEmpty {
      rebalanceDeadline = now.advanced(by: longestRebalanceTimeout)
      return
    }
    generation = generation == .max ? 1 : generation + 1
    guard let first = joined.min(by: { $0.number < $1.number }) else {
      state = .empty
      protocolName = nil
      leader = nil
      rebalanceDeadline = nil
      actions.stored = metadata
      return
    }
    if leader.flatMap({ members[$0]?.joining }) == nil { leader = first.id }
    protocolName = selectProtocol()
    state = .completingRebalance
    rebalanceDeadline = now.advanced(by: longestRebalanceTimeout)
    for member in joined {
      guard let ticket = member.joining else { continue }
      members[member.id]?.joining = nil
      members[member.id]?.deadline = now.advanced(by: member.sessionTimeout)
      actions.joins.append((ticket, joinResponse(for: member.id)))
    }
  }

  /// The protocol that most members prefer among those that all support.
  private func selectProtocol() -> String? {
    let common = Set(leader.flatMap { members[$0] }?.protocols.map(\.name).filter { isSupported($0) } ?? [])
    var votes: [String: Int] = [:]
    for member in members.values {
      if let choice = member.protocols.first(where: { common.contains($0.name) }) {
        votes[choice.name, default: 0] += 1
      }
    }
    return votes.max { ($0.value, $1.key) < ($1.value, $0.key) }?.key
  }

  private func joinResponse(for id: String) -> JoinGroupResponse {
    JoinGroupResponse {
      $0.generationID = generation
      $0.protocolType = protocolType
      $0.protocolName = protocolName
      $0.leader = leader ?? ""
      $0.memberID = id
      guard id == leader else { return }
      $0.members = members.values.sorted { $0.number < $1.number }.map { member in
        JoinGroupResponse.Member {
          $0.memberID = member.id
          $0.groupInstanceID = member.instanceID
          $0.metadata = member.protocols.first { $0.name == protocolName }?.metadata ?? ByteBuffer()
        }
      }
    }
  }

  // MARK: Assignments

  mutating func sync(_ request: SyncGroupRequest, ticket: Ticket, now: MonotonicInstant) -> Actions {
    var actions = Actions()
    if let error = validate(request.memberID, request.groupInstanceID, request.generationID) {
      actions.refuse(ticket, error)
      return actions
    }
    if request.protocolType.map({ $0 != protocolType }) ?? false
      || request.protocolName.map({ $0 != protocolName }) ?? false
    {
      actions.refuse(ticket, .inconsistentGroupProtocol)
      return actions
    }
    members[request.memberID]?.extendSession(now)
    switch state {
    case .empty: actions.refuse(ticket, .unknownMemberID)
    case .preparingRebalance: actions.refuse(ticket, .rebalanceInProgress)
    case .stable: actions.syncs.append((ticket, syncResponse(for: request.memberID)))
    case .completingRebalance:
      if let earlier = members[request.memberID]?.syncing { actions.refuse(earlier, .rebalanceInProgress) }
      members[request.memberID]?.syncing = ticket
      guard request.memberID == leader && newAssignments == nil else { break }
      let assigned = request.assignments.map { ($0.memberID, $0.assignment) }
      newAssignments = Dictionary(assigned) { _, last in last }
      actions.stored = metadata
    }
    return actions
  }

  /// Ends a rebalance after the generation was stored, or starts another one if storing failed.
  mutating func recordStored(
    generation stored: Int32, _ error: KafkaError, now: MonotonicInstant
  ) -> Actions {
    var actions = Actions()
    guard state == .completingRebalance, stored == generation, let assignments = newAssignments else {
      if error != .none && stored == generation { isUnstored = true }
      return actions
    }
    newAssignments = nil
    if error == .none {
      state = .stable
      rebalanceDeadline = nil
      for id in members.keys { members[id]?.assignment = assignments[id] ?? ByteBuffer() }
    }
    for member in members.values {
      guard let ticket = member.syncing else { continue }
      members[member.id]?.syncing = nil
      members[member.id]?.extendSession(now)
      if error == .none {
        actions.syncs.append((ticket, syncResponse(for: member.id)))
      } else {
        actions.refuse(ticket, error)
      }
    }
    if error != .none { rebalance(now, &actions) }
    return actions
  }

  private func syncResponse(for id: String) -> SyncGroupResponse {
    SyncGroupResponse {
      $0.protocolType = protocolType
      $0.protocolName = protocolName
      $0.assignment = members[id]?.assignment ?? ByteBuffer()
    }
  }

  // MARK: Members

  /// The error for a request of a member, if it is not one or belongs to another generation.
  private func validate(_ id: String, _ instanceID: String?, _ generation: Int32) -> KafkaError? {
    if let instanceID, let known = members.values.first(where: { $0.instanceID == instanceID }),
      known.id != id
    {
      return known.errorForOtherIDs
    }
    guard members[id] != nil else { return .unknownMemberID }
    return generation == self.generation ? nil : .illegalGeneration
  }

  mutating func heartbeat(_ request: HeartbeatRequest, now: MonotonicInstant) -> KafkaError {
    if let error = validate(request.memberID, request.groupInstanceID, request.generationID) { return error }
    members[request.memberID]?.extendSession(now)
    return state == .preparingRebalance ? .rebalanceInProgress : .none
  }

  /// Checks whether offsets may be committed. A consumer that is no member commits with generation -1.
  mutating func validateCommit(
    memberID: String, instanceID: String?, generation: Int32, now: MonotonicInstant
  ) -> KafkaError {
    if generation < 0 && memberID.isEmpty { return members.isEmpty ? .none : .unknownMemberID }
    if let error = validate(memberID, instanceID, generation) { return error }
    members[memberID]?.extendSession(now)
    return state == .completingRebalance ? .rebalanceInProgress : .none
  }

  /// Removes a member that leaves, or a static one that an operator removes by its instance id.
  mutating func leave(memberID: String, instanceID: String?, now: MonotonicInstant) -> (KafkaError, Actions) {
    var actions = Actions()
    var id = memberID
    if let instanceID {
      guard let known = members.values.first(where: { $0.instanceID == instanceID }) else {
        return (.unknownMemberID, actions)
      }
      if !memberID.isEmpty && memberID != known.id { return (.fencedInstanceID, actions) }
      id = known.id
    }
    if pendingMembers.removeValue(forKey: id) != nil {
      if state == .preparingRebalance { rebalance(now, &actions) }
      return (.none, actions)
    }
    guard members[id] != nil else { return (.unknownMemberID, actions) }
    remove([id], now: now, &actions)
    return (.none, actions)
  }

  private mutating func remove(_ ids: [String], now: MonotonicInstant, _ actions: inout Actions) {
    if ids.isEmpty { return }
    for id in ids {
      guard let member = members.removeValue(forKey: id) else { continue }
      if let ticket = member.joining { actions.refuse(ticket, .unknownMemberID, memberID: id) }
      if let ticket = member.syncing { actions.refuse(ticket, .unknownMemberID) }
    }
    rebalance(now, &actions)
  }

  /// Forgets a request whose client has disconnected. Its member has a session timeout to return.
  mutating func abandon(_ ticket: Ticket, now: MonotonicInstant) {
    for member in members.values where member.joining == ticket || member.syncing == ticket {
      if member.joining == ticket { members[member.id]?.joining = nil }
      if member.syncing == ticket { members[member.id]?.syncing = nil }
      members[member.id]?.extendSession(now)
    }
  }

  /// Removes members whose session has ended, and continues a rebalance that has waited long enough.
  mutating func expire(now: MonotonicInstant) -> Actions {
    var actions = Actions()
    let pending = pendingMembers.count
    pendingMembers = pendingMembers.filter { $0.value > now }
    let expired = members.values.filter { !$0.isWaiting && $0.deadline <= now }
    remove(expired.map(\.id), now: now, &actions)
    if pendingMembers.count < pending && state == .preparingRebalance { rebalance(now, &actions) }
    if isUnstored {
      isUnstored = false
      // The end of a rebalance stores the group anyway.
      if state == .stable || state == .empty { actions.stored = metadata }
    }
    guard let deadline = rebalanceDeadline, deadline <= now else { return actions }
    switch state {
    case .preparingRebalance:
      if let delay = initialDelay, delay.hasNewMembers, now < delay.end {
        initialDelay?.hasNewMembers = false
        rebalanceDeadline = min(delay.end, now.advanced(by: limits.initialRebalanceDelay))
      } else {
        beginGeneration(now, &actions)
      }
    case .completingRebalance:
      // Those that have not requested their assignment are gone, or their leader is.
      remove(members.values.filter { $0.syncing == nil }.map(\.id), now: now, &actions)
      rebalanceDeadline = rebalanceDeadline.map { $0 <= now ? now.advanced(by: longestRebalanceTimeout) : $0 }
    case .empty, .stable:
      rebalanceDeadline = nil
    }
    return actions
  }
}

extension ClassicGroup {
  // MARK: Storage

  /// The group as it is stored, with the assignments of the generation that begins.
  var metadata: GroupMetadataValue {
    GroupMetadataValue {
      $0.protocolType = protocolType ?? ""
      $0.generation = generation
      $0.protocolName = protocolName
      $0.leader = leader
      $0.members = members.values.sorted { $0.number < $1.number }.map { member in
        GroupMetadataValue.Member {
          $0.memberID = member.id
          $0.groupInstanceID = member.instanceID
          $0.clientID = member.clientID
          $0.clientHost = member.clientHost
          $0.rebalanceTimeoutMs = Int32(clamping: member.rebalanceTimeout.milliseconds)
          $0.sessionTimeoutMs = Int32(clamping: member.sessionTimeout.milliseconds)
          $0.subscription = member.protocols.first { $0.name == protocolName }?.metadata ?? ByteBuffer()
          $0.assignment = newAssignments.map { $0[member.id] ?? ByteBuffer() } ?? member.assignment
        }
      }
    }
  }

  /// Restores a group after a restart. Its members continue without a rebalance if they return in time.
  init(id: String, _ stored: GroupMetadataValue, limits: Limits, now: MonotonicInstant) {
    self.init(id: id, limits: limits)
    generation = stored.generation
    protocolType = stored.protocolType.isEmpty ? nil : stored.protocolType
    protocolName = stored.protocolName
    leader = stored.leader
    for member in stored.members {
      let session = Duration.milliseconds(Int64(member.sessionTimeoutMs))
      let supported = JoinGroupRequest.SupportedProtocol {
        $0.name = stored.protocolName ?? ""
        $0.metadata = member.subscription
      }
      members[member.memberID] = Member(
        id: member.memberID, instanceID: member.groupInstanceID, clientID: member.clientID,
        clientHost: member.clientHost, sessionTimeout: session,
        rebalanceTimeout: .milliseconds(Int64(member.rebalanceTimeoutMs)), protocols: [supported],
        assignment: member.assignment, number: nextNumber, deadline: now.advanced(by: session),
        isRestored: true)
      nextNumber += 1
    }
    state = members.isEmpty ? .empty : .stable
  }
}

extension ClassicGroup.Member {
  fileprivate mutating func extendSession(_ now: MonotonicInstant) {
    deadline = now.advanced(by: sessionTimeout)
    isRestored = false
  }

  /// The error for a client that has the instance id of this member and another member id.
  fileprivate var errorForOtherIDs: KafkaError { isRestored ? .unknownMemberID : .fencedInstanceID }
}

extension ClassicGroup.Actions {
  mutating func refuse(_ ticket: ClassicGroup.Ticket, _ error: KafkaError, memberID: String) {
    let response = JoinGroupResponse {
      $0.errorCode = error
      $0.generationID = -1
      $0.memberID = memberID
    }
    joins.append((ticket, response))
  }

  mutating func refuse(_ ticket: ClassicGroup.Ticket, _ error: KafkaError) {
    syncs.append((ticket, SyncGroupResponse { $0.errorCode = error }))
  }
}

extension [JoinGroupRequest.SupportedProtocol] {
  fileprivate func hasSameContent(as other: Self) -> Bool {
    count == other.count && zip(self, other).allSatisfy { $0.name == $1.name && $0.metadata == $1.metadata }
  }
}
