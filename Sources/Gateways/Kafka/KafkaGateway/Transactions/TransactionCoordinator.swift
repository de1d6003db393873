import Core
import Disk
import EventLog
import KafkaProtocol
import Observability
import Runtime

/// The coordinator of all transactions. It stores their state in the topic `__transaction_state`, in Kafka's format, and
/// writes the markers that end them.
final class TransactionCoordinator: Sendable {
  static let topicName = "__transaction_state"
  /// Kafka's `transaction.max.timeout.ms`.
  private static let timeoutMaximumMs: Int32 = 900_000
  private static let checkInterval = Duration.seconds(1)

  /// The version of the transaction protocol in a request, which decides how a late request is recognized.
  enum Version: Equatable {
    /// By its connection.
    case one(ProducerConnections.ID)
    /// By its epoch.
    case two
  }

  /// The producer of a transactional id. Its requests are handled one after the other.
  final class Producer: Sendable {
    let mutex = AsyncMutex()
    /// Appends to the partitions of a transaction happen under this lock, so that none follows the end marker.
    let state: LockedValue<ProducerTransaction>
    let connections = LockedValue(ProducerConnections())
    /// The partitions that have the marker of the decided transaction already.
    let marked = LockedValue<Set<TopicPartition>>([])
    let lastDecisionTime = LockedValue<Int64>(0)
    /// Changed under the mutex. It keeps the size of the largest transaction, so that the next ones never lack memory.
    let memory: MemoryBudget.Reservation

    init(_ state: ProducerTransaction, _ memory: MemoryBudget.Reservation) {
      self.state = LockedValue(state)
      self.memory = memory
    }
  }

  private let loadFailure = LockedValue<LogError?>(nil)
  private let log: EventLog
  private let groups: GroupCoordinator
  private let memory: CoordinatorMemory
  private let owners: ResourceOwners
  private let topic: CoordinatorTopic
  private let producers = LockedValue<[String: Producer]>([:])
  private let gate = LockedValue(TransactionGate())
  private let loop: EventLoop
  private let pool: BlockingPool
  private let timer = LockedValue<Task<Void, Never>?>(nil)
  private let time: any TimeSource
  private let logger: Logger

  init(
    _ log: EventLog, _ groups: GroupCoordinator, _ memory: CoordinatorMemory, _ owners: ResourceOwners,
    on group: EventLoopGroup,
    time: any TimeSource, logger: Logger
  ) {
    self.log = log
    self.groups = groups
    self.memory = memory
    self.owners = owners
    self.time = time
    self.logger = logger
    loop = group.next()
    pool = group.pool
    topic = CoordinatorTopic(Self.topicName, in: log)
  }

  /// Reads the transactions that the log has.
  func open() async throws(LogError) {
    try await topic.open()
    do throws(LogError) { try await load() } catch {
      guard topic.partitions[0].damage != nil else { throw error }
      logger.error("transactions are unavailable", ["cause": .error(error)])
      loadFailure.withLock { $0 = error }
      owners.setRead(.transactions, false)
    }
  }

  /// The reason why the stored transactions could not be read. They then stay as they are until their topic opens or is repaired.
  var failure: LogError? { loadFailure.withLock { $0 } }

  /// Requests must be refused until this has succeeded.
  private func load() async throws(LogError) {
    let restored = try await Self.restore(topic, logger: logger).mapValues {
      Producer($0, memory.count($0.byteCount, for: owners.owner(of: .transactionalID($0.id))))
    }
    for producer in restored.values { owners.addTransactional(producer.state.withLock { $0.producerID }) }
    producers.withLock { $0 = restored }
    owners.setRead(.transactions, true)
    await abortUnknownTransactions()
    loadFailure.withLock { $0 = nil }
  }

  /// Ends the transactions whose outcome was decided before a crash, and starts the timer of timeouts.
  func start() {
    let task = loop.spawn { [self] in
      let job = PeriodicJob(
        "kafka-transactions", every: Self.checkInterval, after: .zero, time: time, on: loop)
      await job.run(logger: logger) {
        if failure != nil && topic.partitions[0].damage == nil { try await load() }
        findProjections()
        await finishDue()
      }
    }
    timer.withLock { $0 = task }
  }

  func stop() { timer.withLock { $0 }?.cancel() }

  // MARK: Producers

  /// Gives a transactional id to a producer. An open transaction of a former instance is aborted.
  func initProducer(
    _ request: InitProducerIdRequest, id: String, user: String?, on connection: ProducerConnections.ID
  ) async -> Result<(producerID: Int64, epoch: Int16), CallFailure> {
    if id.isEmpty { return .failure(CallFailure(.invalidRequest)) }
    guard (1...Self.timeoutMaximumMs).contains(request.transactionTimeoutMs) else {
      return .failure(CallFailure(.invalidTransactionTimeout))
    }
    let now = time.wall.milliseconds
    let new = ProducerTransaction(
      id: id, producerID: Self.newProducerID, timeoutMs: request.transactionTimeoutMs, now: now)
    let found = producers.withLock { (producers: inout [String: Producer]) -> (Producer, isNew: Bool)? in
      if let known = producers[id] { return (known, false) }
      guard let reservation = memory.reserve(new.byteCount, for: user, of: .transactionalID(id)) else {
        return nil
      }
      let producer = Producer(new, reservation)
      producers[id] = producer
      return (producer, true)
    }
    guard let (producer, isNew) = found else { return .failure(CallFailure(.policyViolation)) }
    await producer.mutex.lock()
    defer { producer.mutex.unlock() }
    let state = producer.state.withLock { $0 }
    if isNew { return await begin(state, of: producer, on: connection) }
    if request.producerID >= 0 {
      // The client repeats a request whose response was lost, or recovers from an error.
      if request.producerID == state.producerID && request.producerEpoch == state.epoch - 1
        && state.status == .empty
      {
        return .success((state.producerID, state.epoch))
      }
      if let error = state.validate(producerID: request.producerID, epoch: request.producerEpoch) {
        return .failure(CallFailure(error))
      }
    }
    if let failure = await fence(producer) { return .failure(failure) }
    var next = producer.state.withLock { $0 }
    next.begin(newProducerID: Self.newProducerID, timeoutMs: request.transactionTimeoutMs, now: now)
    return await begin(next, of: producer, on: connection)
  }

  /// No id is assigned twice, whatever node assigns it and whatever a restart or a failover has lost: it is one of more than 2^62. None
  /// is among those that `varve log import` and bridges take.
  static var newProducerID: Int64 { Int64.random(in: 1 << 40..<ReservedNames.producerIDs.lowerBound) }

  private func begin(
    _ state: ProducerTransaction, of producer: Producer, on connection: ProducerConnections.ID
  ) async -> Result<(producerID: Int64, epoch: Int16), CallFailure> {
    if let failure = await store(state) { return .failure(failure) }
    publish(state, of: producer)
    producer.connections.withLock { $0 = ProducerConnections(initializedOn: connection) }
    return .success((state.producerID, state.epoch))
  }

  /// Replaces the state by one that may have another producer ID.
  private func publish(_ state: ProducerTransaction, of producer: Producer) {
    owners.addTransactional(state.producerID)
    let formerID = producer.state.withLock { exchange(&$0, with: state).producerID }
    if formerID != state.producerID { owners.removeTransactional(formerID) }
  }

  private func producer(_ id: String) -> Producer? { producers.withLock { $0[id] } }

  // MARK: Transactions

  /// Adds partitions to a transaction, and begins it if none is open. Nil on success.
  func add(
    _ partitions: Set<TopicPartition>, to id: String, producerID: Int64, epoch: Int16, _ version: Version
  ) async -> KafkaError? {
    guard let producer = producer(id) else { return .invalidProducerIDMapping }
    await producer.mutex.lock()
    defer { producer.mutex.unlock() }
    var state = producer.state.withLock { $0 }
    if let error = state.validate(producerID: producerID, epoch: epoch) { return error }
    if case .one(let connection) = version {
      let hasOffsets = partitions.contains { $0.topic == GroupStorage.topicName }
      guard producer.connections.withLock({ $0.admitAddition(on: connection, ofOffsets: hasOffsets) }) else {
        return .concurrentTransactions
      }
    }
    if state.isDecided { return .concurrentTransactions }
    guard state.add(partitions, now: time.wall.milliseconds) else { return nil }
    let growth = state.byteCount - producer.memory.bytes
    if growth > 0 {
      if memory.reserve(growth, for: producer.memory.user, of: .transactionalID(id)) == nil {
        return .policyViolation
      }
      producer.memory.resize(to: producer.memory.bytes + growth)
    }
    let topics = Set(partitions.map(\.topic))
    while !gate.withLock({ $0.enter(id, topics: topics, now: time.monotonic) }) {
      do { try await time.sleep(for: .milliseconds(2)) } catch { return .concurrentTransactions }
    }
    if let failure = await store(state) {
      if producer.state.withLock({ $0.status != .ongoing }) { gate.withLock { $0.leave(id) } }
      return failure.error
    }
    let changed = state
    producer.state.withLock { $0 = changed }
    return nil
  }

  /// Commits or aborts a transaction, and returns the producer ID and the epoch for the next one.
  func end(
    _ id: String, producerID: Int64, epoch: Int16, committing: Bool, _ version: Version
  ) async -> Result<(producerID: Int64, epoch: Int16), CallFailure> {
    guard let producer = producer(id) else { return .failure(CallFailure(.invalidProducerIDMapping)) }
    await producer.mutex.lock()
    defer { producer.mutex.unlock() }
    let state = producer.state.withLock { $0 }
    let step: ProducerTransaction.End
    switch version {
    case .one(let connection):
      if let error = state.validate(producerID: producerID, epoch: epoch) {
        return .failure(CallFailure(error))
      }
      let isCurrent = producer.connections.withLock { $0.admitEnd(on: connection) }
      step = isCurrent ? state.end(committing: committing) : .refused(.concurrentTransactions)
    case .two: step = state.end(committing: committing, producerID: producerID, epoch: epoch)
    }
    switch step {
    case .done: break
    case .refused(let error): return .failure(CallFailure(error))
    case .decide:
      if let failure = await decide(producer, committing: committing, raisingEpoch: version == .two) {
        // The outcome is open again.
        producer.state.withLock { $0 = state }
        return .failure(failure)
      }
      if let failure = await complete(producer) { return .failure(failure) }
    }
    return .success(producer.state.withLock { ($0.producerID, $0.epoch) })
  }

  /// Runs an append of a transaction, if its partition belongs to it.
  ///
  /// - Parameter connection: that of a request with offsets, which have no sequence numbers.
  /// - Returns: the error of a producer whose transaction is not open.
  func append<Output>(
    to partition: TopicPartition, of id: String, producerID: Int64, epoch: Int16,
    on connection: ProducerConnections.ID? = nil, _ append: () -> Output
  ) -> Result<Output, CallFailure> {
    guard let producer = producer(id) else { return .failure(CallFailure(.invalidProducerIDMapping)) }
    return producer.state.withLock { state in
      if producerID != state.producerID { return .failure(CallFailure(.invalidProducerIDMapping)) }
      if epoch != state.epoch { return .failure(CallFailure(.invalidProducerEpoch)) }
      guard state.status == .ongoing && state.partitions.contains(partition) else {
        return .failure(CallFailure(.invalidTransactionState, "the partition is in no open transaction"))
      }
      if let connection, !producer.connections.withLock({ $0.admitOffsets(on: connection) }) {
        return .failure(CallFailure(.coordinatorLoadInProgress))
      }
      return .success(append())
    }
  }

  /// Appends a batch of a transaction and waits until it is durable.
  func append(
    _ batch: RecordBatch, to partition: Partition, of id: String, producerID: Int64, epoch: Int16,
    on connection: ProducerConnections.ID? = nil
  ) async -> Result<AppendReceipt, CallFailure> {
    let target = TopicPartition(topic: partition.id.topic.text, partition: Int32(partition.id.index))
    let admitted: AdmittedBatch
    do throws(LogError) { admitted = try await partition.admit(batch) } catch {
      return .failure(CallFailure(coordinating: error))
    }
    do throws(CallFailure) {
      while true {
        let result: Result<AppendReceipt, CallFailure>? = await suspend { waiter in
          let attempt = append(to: target, of: id, producerID: producerID, epoch: epoch, on: connection) {
            partition.enqueue(admitted) {
              waiter.resume(returning: $0.mapError { CallFailure(coordinating: $0) })
            }
          }
          switch attempt {
          case .success(.queued): break
          case .success(.noCapacity): waiter.resume(returning: nil)
          case .success(.refused(let error)):
            waiter.resume(returning: .failure(CallFailure(coordinating: error)))
          case .failure(let failure): waiter.resume(returning: .failure(failure))
          }
        }
        if let result { return .success(try result.get()) }
        do throws(LogError) { try await partition.awaitCapacity() } catch {
          throw CallFailure(coordinating: error)
        }
      }
    } catch {
      return .failure(error)
    }
  }

  // MARK: Ending, with the producer's mutex held

  /// Stores the outcome of a transaction. No append can follow, even if that fails.
  private func decide(_ producer: Producer, committing: Bool, raisingEpoch: Bool) async -> CallFailure? {
    // The markers have this time, by which projections find the parts of a transaction. So the next transaction needs another time.
    let now = producer.lastDecisionTime.withLock { last in
      let now = time.wall.milliseconds
      last = (0..<1000).contains(last - now) ? last + 1 : now
      return last
    }
    let decided = producer.state.withLock { state in
      if raisingEpoch { state.raiseEpoch(newProducerID: Self.newProducerID) }
      state.decide(committing: committing, now: now)
      return state
    }
    return await store(decided)
  }

  /// Aborts an open transaction so that its producer cannot go on with it, or completes a decided one.
  private func fence(_ producer: Producer) async -> CallFailure? {
    if producer.state.withLock({ $0.status == .ongoing }),
      let failure = await decide(producer, committing: false, raisingEpoch: true)
    {
      return failure
    }
    return await complete(producer)
  }

  /// Carries out the outcome of a transaction, if it is decided.
  private func complete(_ producer: Producer) async -> CallFailure? {
    var state = producer.state.withLock { $0 }
    guard state.isDecided else { return nil }
    gate.withLock { $0.leave(state.id) }
    log.setCommitted(state.status == .prepareCommit, producer: state.producerID)
    // The outcome holds. If a partition cannot take its marker now, the timer tries again.
    guard await writeMarkers(of: state, producer) else {
      return CallFailure(
        .concurrentTransactions, "a partition does not accept the end of the transaction yet")
    }
    log.setCommitted(false, producer: state.producerID)
    state.complete(now: time.wall.milliseconds)
    producer.marked.withLock { $0 = [] }
    publish(state, of: producer)
    // Without this record, a restart writes the markers again, which changes nothing.
    return await store(state, durability: .written)
  }

  // MARK: Markers

  /// Writes the end of a transaction to the partitions that lack it; false if one of them fails.
  private func writeMarkers(of state: ProducerTransaction, _ producer: Producer) async -> Bool {
    let committing = state.status == .prepareCommit
    let unmarked = state.partitions.subtracting(producer.marked.withLock { $0 })
    return await withTaskGroup(of: Bool.self) { tasks in
      for partition in unmarked {
        tasks.addTask { [self] in
          let isWritten = await writeMarker(
            committing, to: partition, producerID: state.producerID, epoch: state.epoch,
            decidedAt: state.updatedAt)
          if isWritten { producer.marked.withLock { _ = $0.insert(partition) } }
          return isWritten
        }
      }
      return await tasks.reduce(true) { $0 && $1 }
    }
  }

  private func writeMarker(
    _ committing: Bool, to partition: TopicPartition, producerID: Int64, epoch: Int16, decidedAt: Int64? = nil
  ) async -> Bool {
    // The groups would miss the end of a transaction that comes while they are read.
    if partition.topic == GroupStorage.topicName && groups.failure != nil { return false }
    do throws(LogError) {
      let target = try log.partition(PartitionID(TopicName(partition.topic), Int(partition.partition)))
      let marker = try RecordBatch(
        ending: committing ? .commit : .abort, producerID: producerID, producerEpoch: epoch,
        coordinatorEpoch: 0,
        timestamp: decidedAt ?? time.wall.milliseconds)
      try await target.append(target.admit(marker))
      if partition.topic == GroupStorage.topicName {
        groups.endTransaction(producerID, committing: committing)
      }
      return true
    } catch {
      // A deleted topic needs no marker. It may have been created again, with fewer partitions.
      if case .unknownTopic = error { return true }
      if case .unknownPartition = error { return true }
      logger.error(
        "writing the end of a transaction failed",
        ["partition": .string("\(partition.topic)-\(partition.partition)"), "cause": .error(error)])
      return false
    }
  }

  // MARK: Timer

  private func findProjections() {
    if producers.withLock({ $0.isEmpty }) { return }
    var readers: [String: Set<String>] = [:]
    for consumer in log.consumers where consumer.name.text.hasPrefix(ConsumerName.projectionPrefix) {
      readers[consumer.partition.topic.text, default: []].insert(consumer.name.text)
    }
    gate.withLock { $0.readers = readers }
  }

  /// Aborts transactions that have timed out, finishes decided ones, and forgets unused ids.
  private func finishDue() async {
    let now = time.wall.milliseconds
    for (id, producer) in producers.withLock({ $0 }) {
      let state = producer.state.withLock { $0 }
      if state.hasExpired(now: time.earliest.milliseconds) {
        await forget(id, producer)
      } else if state.hasTimedOut(now: now) || state.isDecided {
        await producer.mutex.lock()
        let current = producer.state.withLock { $0 }
        if current.hasTimedOut(now: now) {
          logger.info("transaction timed out", ["transactional_id": .string(id)])
          _ = await fence(producer)
        } else {
          _ = await complete(producer)
        }
        producer.mutex.unlock()
      }
    }
  }

  private func forget(_ id: String, _ producer: Producer) async {
    await producer.mutex.lock()
    defer { producer.mutex.unlock() }
    let state = producer.state.withLock { $0 }
    guard state.hasExpired(now: time.earliest.milliseconds) else { return }
    if await append(Record(key: Self.key(of: id), value: nil), .durable) == nil {
      producers.withLock { $0[id] = nil }
      owners.removeTransactional(state.producerID)
    }
  }

  /// Aborts transactions in partitions where their producers have none open, as after a repair that lost a marker or a state.
  /// Otherwise they would hold back readers of committed records for good. No request is served meanwhile.
  private func abortUnknownTransactions() async {
    var known: [Int64: Producer] = [:]
    for producer in producers.withLock({ $0 }).values {
      known[producer.state.withLock { $0.producerID }] = producer
    }
    var unknown: [Int64: [TopicPartition: Int16]] = [:]
    for partition in log.topics.flatMap(\.partitions) {
      let target = TopicPartition(topic: partition.id.topic.text, partition: Int32(partition.id.index))
      for entry in partition.producers where entry.currentTransactionFirstOffset >= 0 {
        let state = known[entry.producerID]?.state.withLock { $0 }
        if let state, state.partitions.contains(target), entry.epoch <= state.epoch { continue }
        logger.warning(
          "transaction without a coordinator aborted",
          ["partition": .string(partition.id.description), "producer": .int(Int(entry.producerID))])
        if await hasLostOnlyMarker(in: partition, after: entry.currentTransactionFirstOffset) {
          // These records belong to an earlier transaction, and the producer's present one is whole.
          _ = await writeMarker(false, to: target, producerID: entry.producerID, epoch: entry.epoch)
        } else {
          unknown[entry.producerID, default: [:]][target] = entry.epoch
        }
      }
    }
    for (producerID, epochs) in unknown {
      let state = known[producerID]?.state.withLock { state in
        state.abandon(
          foundIn: Set(epochs.keys), foundEpoch: epochs.values.reduce(0, max), now: time.wall.milliseconds)
        return state
      }
      // The producer is fenced even if this fails. The timer writes the markers of the state's partitions.
      if let state { _ = await store(state) }
      for (target, epoch) in epochs where state?.partitions.contains(target) != true {
        _ = await writeMarker(false, to: target, producerID: producerID, epoch: epoch)
      }
    }
  }

  /// True if a repair has dropped records of a partition after an offset, and none has dropped a state.
  private func hasLostOnlyMarker(in partition: Partition, after offset: Int64) async -> Bool {
    let records = partition.directory
    let states = topic.partitions[0].directory
    do throws(LogError) {
      return try await pool.perform { () throws(LogError) in
        do throws(FileError) {
          guard try KnownGaps.load(states) == .missing else { return false }
          return try KnownGaps.load(records).gaps.ranges.contains { $0.lowerBound.value > offset }
        } catch {
          throw .file(error)
        }
      }
    } catch {
      logger.warning("reading the gaps of a repair failed", ["cause": .error(error)])
      return false
    }
  }

  // MARK: Storage

  private static let keyVersion: Int16 = 0
  private static let valueVersion: Int16 = 1

  private static func key(of id: String) -> ByteBuffer {
    TransactionLogKey { $0.transactionalID = id }.encoded(version: keyVersion)
  }

  private func store(_ state: ProducerTransaction, durability: Durability = .durable) async -> CallFailure? {
    let value = state.stored.encoded(version: Self.valueVersion)
    return await append(Record(key: Self.key(of: state.id), value: value), durability)
  }

  private func append(_ record: Record, _ durability: Durability) async -> CallFailure? {
    do throws(LogError) {
      try await topic.partitions[0].append(record, AppendOptions(durability: durability))
      return nil
    } catch {
      logger.error("storing transaction failed", ["cause": .error(error)])
      return CallFailure(coordinating: error)
    }
  }

  private static func restore(_ topic: CoordinatorTopic, logger: Logger) async throws(LogError) -> [String:
    ProducerTransaction]
  {
    var states: [String: ProducerTransaction] = [:]
    try await topic.partitions[0].forEachRecord { record, _ in
      do throws(MessageCodingError) {
        guard let key = record.record.key, let key = try TransactionLogKey(decoding: key) else { return }
        states[key.transactionalID] = nil
        if let value = record.record.value, let value = try TransactionLogValue(decoding: value) {
          states[key.transactionalID] = ProducerTransaction(id: key.transactionalID, value)
        }
      } catch {
        logger.warning(
          "unreadable transaction ignored", ["offset": .int(Int(record.offset)), "cause": .error(error)])
      }
    }
    return states
  }

  // MARK: Descriptions

  /// The topics of the open transaction of a transactional id.
  func topics(of id: String) -> Set<String> {
    producer(id)?.state.withLock { Set($0.partitions.map(\.topic)) } ?? []
  }

  /// All transactions, by their ids.
  func descriptions() -> [ProducerTransaction] {
    producers.withLock { $0.values.map { $0.state.withLock { $0 } } }.sorted { $0.id < $1.id }
  }
}
