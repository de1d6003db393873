import Core
import EventLog
import KafkaProtocol
import Observability
import Runtime

/// The coordinator of all consumer groups. It stores generations and committed offsets in the topic
/// `__consumer_offsets`, in Kafka's format.
final class GroupCoordinator: Sendable {
  struct State: Sendable {
    var groups: [String: ClassicGroup] = [:]
    /// Groups whose partitions the coordinator assigns. Each has a member.
    var consumerGroups: [String: ConsumerGroup] = [:]
    var offsets = CommittedOffsets()
    /// Groups without members, with the time since when, in milliseconds since 1970.
    var emptySince: [String: Int64] = [:]
    /// The memory of each group.
    var reservations: [String: MemoryBudget.Reservation] = [:]
    fileprivate var joins: [ClassicGroup.Ticket: @Sendable (JoinGroupResponse) -> Void] = [:]
    fileprivate var syncs: [ClassicGroup.Ticket: @Sendable (SyncGroupResponse) -> Void] = [:]
    fileprivate var nextTicket: ClassicGroup.Ticket = 0
  }

  let state = LockedValue(State())
  let storage: GroupStorage
  let memory: CoordinatorMemory
  private let owners: ResourceOwners
  private let loadFailure = LockedValue<LogError?>(nil)
  private let limits: ClassicGroup.Limits
  let consumerLimits = ConsumerGroup.Limits()
  let log: EventLog
  let time: any TimeSource
  private let logger: Logger
  let loop: EventLoop
  /// Woken when a rebalance gets a deadline.
  private let timer: AsyncCondition
  private let tasks = LockedValue<[Task<Void, Never>]>([])

  init(
    _ log: EventLog, _ limits: ClassicGroup.Limits, _ memory: CoordinatorMemory, _ owners: ResourceOwners,
    on group: EventLoopGroup, time: any TimeSource,
    logger: Logger
  ) {
    storage = GroupStorage(log, logger: logger)
    self.limits = limits
    self.memory = memory
    self.owners = owners
    self.log = log
    self.time = time
    self.logger = logger
    loop = group.next()
    timer = AsyncCondition(loop)
  }

  /// Reads the groups and offsets that the log has.
  func open() async throws(LogError) {
    try await storage.topic.open()
    do { try await load() } catch {
      guard storage.isDamaged else { throw error }
      logger.error("consumer groups are unavailable", ["cause": .error(error)])
      loadFailure.withLock { $0 = error }
    }
  }

  /// The reason why the stored groups could not be read. All groups are then unavailable, because consumers would take
  /// a missing offset for a reason to start again.
  var failure: LogError? { loadFailure.withLock { $0 } }

  private func load() async throws(LogError) {
    let restored = try await storage.restore(
      limits, consumerLimits, now: time.monotonic, wall: time.wall.milliseconds)
    state.withLock { state in
      state = restored
      for id in Set(state.groups.keys).union(state.consumerGroups.keys) {
        recount(id, for: owners.owner(of: .group(id)), &state)
      }
    }
    loadFailure.withLock { $0 = nil }
  }

  /// Reads the groups once a topic that could not be opened at the start has opened.
  private func awaitGroups() async {
    while failure != nil {
      if await timer.wait(until: loop.deadline(in: Self.sessionCheckInterval)) == .cancelled { return }
      if storage.isDamaged { continue }
      do { try await load() } catch { loadFailure.withLock { $0 = error } }
    }
  }

  // MARK: Timer

  /// Starts the timer of sessions and rebalances, and the deletion of expired offsets.
  func start() {
    let task = loop.spawn { [self] in
      await awaitGroups()
      while await timer.wait(until: loop.deadline(in: expire())) != .cancelled {}
    }
    let deletion = loop.spawn { [self] in
      let job = PeriodicJob("kafka-offset-expiry", every: Self.deletionInterval, time: time, on: loop)
      await job.run { await deleteExpiredOffsets() }
    }
    tasks.withLock { $0 = [task, deletion] }
  }

  func stop() { for task in tasks.withLock({ $0 }) { task.cancel() } }

  /// The delay after which sessions are checked again.
  private static let sessionCheckInterval = Duration.seconds(1)
  private static let idleInterval = Duration.seconds(60)
  /// The delay after which expired offsets are deleted.
  private static let deletionInterval = Duration.seconds(600)

  /// Continues what has waited long enough.
  ///
  /// - Returns: the time until the next call.
  private func expire() -> Duration {
    let now = time.monotonic
    var delay = Self.idleInterval
    var due = [(String, ClassicGroup.Actions)]()
    state.withLock { state in
      for (id, group) in state.groups where group.hasTimer {
        var group = group
        let actions = group.expire(now: now)
        store(actions.stored, of: id)
        due.append((id, actions))
        delay = min(delay, Self.sessionCheckInterval)
        if let end = group.nextSessionEnd { delay = min(delay, end.since(now)) }
        if let deadline = group.rebalanceDeadline { delay = min(delay, deadline.since(now)) }
        state.record(group, wall: time.wall.milliseconds)
        recount(id, &state)
      }
      for group in state.consumerGroups.values {
        if let end = expire(group, now: now, &state) { delay = min(delay, end.since(now)) }
      }
    }
    for (_, actions) in due { respond(actions) }
    return max(delay, .milliseconds(1))
  }

  // MARK: Members

  /// Limit of the Unicode scalars of a client's name in the ids of its members.
  private static let namePrefixMaximum = 255

  /// Joins a group. The result comes once its members are known.
  ///
  /// - Returns: a ticket for `abandon`.
  func join(
    _ request: ClassicGroup.JoinRequest, group id: String, user: String?,
    _ completion: @escaping @Sendable (JoinGroupResponse) -> Void
  ) -> ClassicGroup.Ticket {
    let name = String((request.instanceID ?? request.clientID).unicodeScalars.prefix(Self.namePrefixMaximum))
    let newID = "\(name)-\(UUID.random())"
    let now = time.monotonic
    return change(id, for: user) { group, state in
      let ticket = state.issueTicket()
      state.joins[ticket] = completion
      var refusal = ClassicGroup.Actions()
      if state.consumerGroups[id] != nil {
        refusal.refuse(ticket, .inconsistentGroupProtocol, memberID: request.memberID)
        return (ticket, refusal)
      }
      refusal.refuse(ticket, .groupMaximumSizeReached, memberID: request.memberID)
      let actions = grow(&group, for: user, state) {
        $0.join(request, newID: newID, ticket: ticket, now: now)
      }
      return (ticket, actions ?? refusal)
    }
  }

  /// Requests the assignment of a member. The result comes once the leader has sent all assignments.
  ///
  /// - Returns: a ticket for `abandon`.
  func sync(
    _ request: SyncGroupRequest, user: String?, _ completion: @escaping @Sendable (SyncGroupResponse) -> Void
  ) -> ClassicGroup.Ticket {
    let now = time.monotonic
    return change(request.groupID, for: user) { group, state in
      let ticket = state.issueTicket()
      state.syncs[ticket] = completion
      var refusal = ClassicGroup.Actions()
      refusal.refuse(ticket, .groupMaximumSizeReached)
      return (
        ticket, grow(&group, for: user, state) { $0.sync(request, ticket: ticket, now: now) } ?? refusal
      )
    }
  }

  /// Changes a group; nil, and no change, if the result needs more memory than there is.
  private func grow(
    _ group: inout ClassicGroup, for user: String?, _ state: State,
    _ body: (inout ClassicGroup) -> ClassicGroup.Actions
  ) -> ClassicGroup.Actions? {
    var changed = group
    let actions = body(&changed)
    if reserve(changed.byteCount - group.byteCount, in: group.id, for: user, state) == nil { return nil }
    group = changed
    return actions
  }

  /// Forgets a request whose client has disconnected.
  func abandon(_ ticket: ClassicGroup.Ticket, group id: String) {
    let now = time.monotonic
    state.withLock { state in
      state.joins[ticket] = nil
      state.syncs[ticket] = nil
      state.groups[id]?.abandon(ticket, now: now)
    }
  }

  func heartbeat(_ request: HeartbeatRequest) -> KafkaError {
    let now = time.monotonic
    return state.withLock { $0.groups[request.groupID]?.heartbeat(request, now: now) ?? .unknownMemberID }
  }

  /// Removes members in one change, because each change copies the group.
  func leave(_ id: String, _ members: [LeaveGroupRequest.Member]) -> [KafkaError] {
    let now = time.monotonic
    return change(id) { (group, _) -> ([KafkaError], ClassicGroup.Actions) in
      var errors = [KafkaError]()
      var all = ClassicGroup.Actions()
      for member in members {
        let (error, actions) = group.leave(
          memberID: member.memberID, instanceID: member.groupInstanceID, now: now)
        errors.append(error)
        all.joins += actions.joins
        all.syncs += actions.syncs
        all.stored = actions.stored ?? all.stored
      }
      return (errors, all)
    }
  }

  /// Changes a group and sends what results from it. An unknown group is empty.
  private func change<Output>(
    _ id: String, for user: String? = nil,
    _ body: (inout ClassicGroup, inout State) -> (Output, ClassicGroup.Actions)
  ) -> Output {
    let wall = time.wall.milliseconds
    let (output, actions, hasNewDeadline) = state.withLock { state in
      var group = state.groups[id] ?? ClassicGroup(id: id, limits: limits)
      let deadline = group.rebalanceDeadline
      let (output, actions) = body(&group, &state)
      store(actions.stored, of: id)
      state.record(group, wall: wall)
      recount(id, for: user, &state)
      return (output, actions, group.rebalanceDeadline != nil && group.rebalanceDeadline != deadline)
    }
    if hasNewDeadline {
      let timer = timer
      loop.post { _ in timer.wake() }
    }
    respond(actions)
    return output
  }

  private func respond(_ actions: ClassicGroup.Actions) {
    for (ticket, response) in actions.joins {
      state.withLock { $0.joins.removeValue(forKey: ticket) }?(response)
    }
    for (ticket, response) in actions.syncs {
      state.withLock { $0.syncs.removeValue(forKey: ticket) }?(response)
    }
  }

  /// Starts to store a generation. Called with the lock held, so that the last one is stored last.
  private func store(_ generation: GroupMetadataValue?, of id: String) {
    guard var generation else { return }
    generation.currentStateTimestamp = time.wall.milliseconds
    loop.spawn { [self, generation] in
      let result = await storage.store(generation, of: id)
      let now = time.monotonic
      change(id) { group, _ in
        ((), group.recordStored(generation: generation.generation, result, now: now))
      }
    }
  }

  // MARK: Offsets

  /// An offset to commit.
  struct Commit: Sendable {
    let partition: TopicPartition
    let value: OffsetCommitValue
  }

  /// Checks whether a consumer may commit offsets of some partitions.
  func validateCommit(
    _ id: String, memberID: String, instanceID: String?, generation: Int32, _ partitions: [TopicPartition]
  ) -> KafkaError {
    let now = time.monotonic
    return state.withLock { state in
      if let group = state.consumerGroups[id] {
        return group.validateCommit(memberID: memberID, epoch: generation, partitions)
      }
      guard var group = state.groups[id] else { return generation < 0 ? .none : .illegalGeneration }
      let error = group.validateCommit(
        memberID: memberID, instanceID: instanceID, generation: generation, now: now)
      state.groups[id] = group
      return error
    }
  }

  /// Stores offsets durably.
  func commit(_ commits: [Commit], of id: String, user: String?) async -> KafkaError {
    if commits.isEmpty { return .none }
    guard let growth = reserve(commits, of: id, for: user, stagedBy: nil) else {
      return .invalidCommitOffsetSize
    }
    defer { growth.resize(to: 0) }
    switch await storage.store(commits, of: id) {
    case .failure(let error): return KafkaError(coordinating: error)
    case .success(let receipt):
      record(commits, receipt, of: id, for: user, stagedBy: nil)
      return .none
    }
  }

  /// Stores offsets in a transaction. They take effect when it commits.
  func commit(
    _ commits: [Commit], of id: String, user: String?, producerID: Int64, producerEpoch: Int16,
    _ append: (Partition, RecordBatch) async -> Result<AppendReceipt, CallFailure>
  ) async -> KafkaError {
    if commits.isEmpty { return .none }
    guard let growth = reserve(commits, of: id, for: user, stagedBy: producerID) else {
      return .invalidCommitOffsetSize
    }
    defer { growth.resize(to: 0) }
    let batch: RecordBatch
    do {
      batch = try RecordBatch(
        transactional: GroupStorage.records(commits, of: id), producerID: producerID,
        producerEpoch: producerEpoch, timestamp: time.wall.milliseconds)
    } catch {
      return KafkaError(error)
    }
    switch await append(storage.partition(of: id), batch) {
    case .failure(let failure): return failure.error
    case .success(let receipt):
      record(commits, receipt, of: id, for: user, stagedBy: producerID)
      return .none
    }
  }

  private func reserve(
    _ commits: [Commit], of id: String, for user: String?, stagedBy producer: Int64?
  ) -> MemoryBudget.Reservation? {
    state.withLock {
      reserve($0.offsets.growth(by: commits, of: id, stagedBy: producer), in: id, for: user, $0)
    }
  }

  /// - Parameter producer: whose open transaction has the offsets, if any.
  private func record(
    _ commits: [Commit], _ receipt: AppendReceipt, of id: String, for user: String?, stagedBy producer: Int64?
  ) {
    state.withLock { state in
      for (index, commit) in commits.enumerated() {
        let entry = CommittedOffsets.Entry(commit.value, position: receipt.first.value + Int64(index))
        if let producer {
          state.offsets.stage(entry, of: id, commit.partition, producerID: producer)
        } else {
          state.offsets.set(entry, of: id, commit.partition)
        }
      }
      state.record(state.groups[id] ?? ClassicGroup(id: id, limits: limits), wall: time.wall.milliseconds)
      recount(id, for: user, &state)
    }
  }

  /// Applies or drops the offsets of a transaction.
  func endTransaction(_ producerID: Int64, committing: Bool) {
    state.withLock { state in
      for id in state.offsets.endTransaction(producerID, committing: committing) { recount(id, &state) }
    }
  }

  /// The partitions whose offsets an open transaction may change.
  func unstableOffsets(of id: String) -> Set<TopicPartition> { state.withLock { $0.offsets.unstable(id) } }

  /// Each record repeats the group's ID, so the deletion of all offsets may exceed the size of a batch.
  private static let deletionsPerBatch = 4096

  /// Deletes those of the partitions' offsets that exist.
  func deleteOffsets(_ partitions: [TopicPartition], of id: String) async -> KafkaError {
    let known = state.withLock { state in partitions.filter { state.offsets.groups[id]?[$0] != nil } }
    for start in stride(from: 0, to: known.count, by: Self.deletionsPerBatch) {
      let batch = Array(known[start...].prefix(Self.deletionsPerBatch))
      switch await storage.delete(batch, of: id) {
      case .failure(let error): return KafkaError(coordinating: error)
      case .success(let receipt):
        state.withLock { state in
          for (index, partition) in batch.enumerated() {
            state.offsets.remove(partition, of: id, position: receipt.first.value + Int64(index))
          }
          recount(id, &state)
        }
      }
    }
    return .none
  }

  /// Deletes a group that has no members, with its offsets.
  func delete(_ id: String) async -> KafkaError {
    let partitions: Result<[TopicPartition], CallFailure> = state.withLock { state in
      guard let group = state.groups[id] else { return .failure(CallFailure(.groupIDNotFound)) }
      if !group.isEmpty || state.consumerGroups[id] != nil { return .failure(CallFailure(.nonEmptyGroup)) }
      return .success(Array((state.offsets.groups[id] ?? [:]).keys))
    }
    switch partitions {
    case .failure(let refusal): return refusal.error
    case .success(let partitions):
      let error = await deleteOffsets(partitions, of: id)
      if error != .none { return error }
      if let error = await storage.deleteGroup(id) { return error }
      state.withLock { state in
        guard state.groups[id]?.isEmpty ?? false else { return }
        state.groups[id] = nil
        state.emptySince[id] = nil
        recount(id, &state)
      }
      return .none
    }
  }

  /// Deletes the offsets of groups that have had no members and commits for a week.
  func deleteExpiredOffsets() async {
    let oldest = time.earliest.milliseconds - Self.offsetRetentionMilliseconds
    let expired = state.withLock { state in
      state.groups.values.filter { group in
        guard group.isEmpty, state.emptySince[group.id] ?? .max < oldest else { return false }
        return state.offsets.unstable(group.id).isEmpty
          && (state.offsets.groups[group.id] ?? [:]).values.allSatisfy { $0.committedAt < oldest }
      }.map(\.id)
    }
    for id in expired {
      let error = await delete(id)
      if error == .none { logger.info("expired consumer group deleted", ["group": .string(id)]) }
    }
  }

  private static let offsetRetentionMilliseconds: Int64 = 7 * 86_400_000
  /// Limit of the text that a consumer may store with an offset.
  static let metadataBytesMaximum = 4096

  /// Notes whether a group has members, which its offsets are kept for.
  private func noteMembers(of id: String, _ state: inout State) {
    state.emptySince[id] = nil
    state.record(state.groups[id] ?? ClassicGroup(id: id, limits: limits), wall: time.wall.milliseconds)
  }

  // MARK: Descriptions

  func offsets(of id: String) -> [TopicPartition: CommittedOffsets.Entry] {
    state.withLock { $0.offsets.groups[id] ?? [:] }
  }

  /// The topics whose offsets members use; nil if the group is unknown.
  func subscribedTopics(of id: String) -> Set<String>? {
    state.withLock { state in
      if let group = state.consumerGroups[id] {
        return group.members.values.reduce(into: []) { $0.formUnion($1.subscription) }
      }
      return state.groups[id].map { $0.subscribedTopics ?? [] }
    }
  }

  /// The state that unknown groups have for clients.
  static let unknownGroupState = "Dead"

  func description(of id: String) -> DescribeGroupsResponse.Group {
    state.withLock { $0.groups[id]?.description }
      ?? DescribeGroupsResponse.Group {
        $0.groupID = id
        $0.groupState = Self.unknownGroupState
      }
  }

  /// All groups whose members assign the partitions, by their ids.
  func descriptions() -> [DescribeGroupsResponse.Group] {
    state.withLock { state in
      state.groups.values.filter { state.consumerGroups[$0.id] == nil }.sorted { $0.id < $1.id }.map(
        \.description)
    }
  }
}

extension GroupCoordinator.State {
  fileprivate mutating func issueTicket() -> ClassicGroup.Ticket {
    nextTicket += 1
    return nextTicket
  }

  /// Stores a changed group, and the time at which it became empty. A group that nobody has joined is forgotten.
  mutating func record(_ group: ClassicGroup, wall: Int64) {
    let hasConsumers = consumerGroups[group.id] != nil
    if group.isEmpty && !hasConsumers && group.generation == 0 && offsets.groups[group.id] == nil
      && offsets.unstable(group.id).isEmpty
    {
      groups[group.id] = nil
      emptySince[group.id] = nil
      return
    }
    groups[group.id] = group
    if !group.isEmpty || hasConsumers {
      emptySince[group.id] = nil
    } else if emptySince[group.id] == nil {
      emptySince[group.id] = wall
    }
  }
}

// MARK: Consumer groups

/// Groups whose partitions the coordinator assigns.
extension GroupCoordinator {
  /// The response comes once everything that it says is stored.
  ///
  /// - Parameter matchingTopics: returns the topics that match a pattern and that the member may read.
  func heartbeat(
    _ request: ConsumerGroupHeartbeatRequest, clientID: String, clientHost: String, user: String?,
    matchingTopics: (TopicPattern) throws(CallFailure) -> Set<String>
  ) async throws(CallFailure) -> ConsumerGroupHeartbeatResponse {
    let newID = UUID.random().text()
    let now = time.monotonic
    let (response, storage) = state.withLock {
      (state: inout State) -> (Result<ConsumerGroupHeartbeatResponse, CallFailure>, PendingStorage?) in
      if !(state.groups[request.groupID]?.isEmpty ?? true) {
        let failure = CallFailure(
          .inconsistentGroupProtocol, "the group has members with the classic protocol")
        return (.failure(failure), nil)
      }
      var group =
        state.consumerGroups[request.groupID] ?? ConsumerGroup(id: request.groupID, limits: consumerLimits)
      let bytes = group.byteCount
      let response = Result { () throws(CallFailure) in
        try group.heartbeat(
          request, clientID: clientID, clientHost: clientHost, newID: newID, now: now, topics: topic,
          matchingTopics: matchingTopics)
      }
      // A member that leaves makes the others' targets larger, and must not be refused for that.
      if request.memberEpoch >= 0 && reserve(group.byteCount - bytes, in: group.id, for: user, state) == nil {
        return (
          .failure(CallFailure(.groupMaximumSizeReached, "the node has no more memory for the group")), nil
        )
      }
      return (response, store(&group, for: user, &state))
    }
    if let storage {
      await storage.task.value
      if storage.error.withLock({ $0 }) != .none { throw CallFailure(.coordinatorNotAvailable) }
    }
    return try response.get()
  }

  private func topic(_ name: String) -> PartitionAssignor.Topic? {
    do {
      let topic = try log.topic(TopicName(name))
      return PartitionAssignor.Topic(id: topic.id, partitions: Int32(topic.partitions.count))
    } catch {
      // It may be created later.
      return nil
    }
  }

  /// Removes silent members.
  ///
  /// - Returns: the time of the next call.
  func expire(_ group: ConsumerGroup, now: MonotonicInstant, _ state: inout State) -> MonotonicInstant? {
    guard let deadline = group.nextDeadline, deadline <= now else { return group.nextDeadline }
    var group = group
    group.expire(now: now, topic)
    _ = store(&group, &state)
    return group.nextDeadline
  }

  /// Changes that are being stored.
  private struct PendingStorage {
    let task: Task<Void, Never>
    /// Set when the task has ended.
    let error: LockedValue<KafkaError>
  }

  /// Begins to store the changes of a group; nil without changes. The lock is held, so that the last ones are stored last.
  private func store(_ group: inout ConsumerGroup, for user: String? = nil, _ state: inout State)
    -> PendingStorage?
  {
    let changes = group.takeChanges()
    let hadMembers = state.consumerGroups[group.id] != nil
    state.consumerGroups[group.id] = group.members.isEmpty ? nil : group
    if hadMembers == group.members.isEmpty { noteMembers(of: group.id, &state) }
    recount(group.id, for: user, &state)
    if changes.isEmpty { return nil }
    let records = GroupStorage.records(changes, of: group)
    let error = LockedValue(KafkaError.none)
    let task = loop.spawn { [storage, id = group.id] in
      let result = await storage.store(records, of: id)
      error.withLock { $0 = result }
    }
    return PendingStorage(task: task, error: error)
  }

  /// The error for a member that asks for offsets with an old epoch, and perhaps no longer has the partitions.
  func refusal(_ request: OffsetFetchRequest.Group) -> KafkaError? {
    guard let id = request.memberID, !id.isEmpty, let group = consumerGroup(request.groupID) else {
      return nil
    }
    let error = group.validate(memberID: id, epoch: request.memberEpoch)
    return error == .none ? nil : error
  }

  // MARK: Descriptions

  func consumerGroup(_ id: String) -> ConsumerGroup? { state.withLock { $0.consumerGroups[id] } }

  func consumerGroups() -> [ConsumerGroup] {
    state.withLock { $0.consumerGroups.values.sorted { $0.id < $1.id } }
  }
}
