import Core
import EventLog
import KafkaClient
import Observability
import Runtime

/// The bridge that copies topics of a Kafka cluster to the local log.
struct InboundBridge {
  /// Events taken from the client at once.
  private static let eventsMaximum = 10_000
  private static let pollTimeout = Duration.milliseconds(200)
  /// The interval in which positions are stored for a faster start.
  private static let storingInterval = Duration.seconds(1)
  /// The interval in which positions are committed to the cluster, for lag monitors.
  private static let commitInterval = Duration.seconds(10)

  private let configuration: KafkaBridge.Configuration
  private let log: EventLog
  private let clusters: BridgedClusters
  private let administrator: KafkaAdministrator
  private let consumer: KafkaConsumer
  private let positions: LocalPositions
  private let offsets: Partition
  private let progress: BridgeProgress
  private let logger: Logger
  private let time: any TimeSource

  /// The partitions that are read.
  private var partitions: [BridgeProgress.Partition: InboundPartition] = [:]
  /// The times from which failed partitions are tried again.
  private var retries: [BridgeProgress.Partition: MonotonicInstant] = [:]
  /// The source positions that are stored in the local log.
  private var stored: [BridgeProgress.Partition: Int64] = [:]

  /// Runs until the task is cancelled.
  static func run(
    _ configuration: KafkaBridge.Configuration, log: EventLog, clusters: BridgedClusters,
    administrator: KafkaAdministrator, progress: BridgeProgress, logger: Logger, time: any TimeSource
  ) async throws(BridgeError) {
    let positions = try await local { () throws(LogError) in try await LocalPositions(log) }
    let offsets = try await local { () throws(LogError) in try await log.bridgeTopic(BridgeNames.offsets) }
    let consumer = try await kafka { () throws(KafkaClientError) in
      try KafkaConsumer(configuration.client, group: "varve-bridge-\(configuration.name)")
    }
    var bridge = InboundBridge(
      configuration: configuration, log: log, clusters: clusters, administrator: administrator,
      consumer: consumer, positions: positions, offsets: offsets, progress: progress, logger: logger,
      time: time)
    var failure: BridgeError?
    do { try await bridge.copy() } catch { failure = error }
    await consumer.close()
    if let failure { throw failure }
  }

  private mutating func copy() async throws(BridgeError) {
    var refresh = time.monotonic
    var storing = refresh
    var commit = refresh
    while !Task.isCancelled {
      let now = time.monotonic
      if now >= refresh {
        try await update()
        refresh = now.advanced(by: configuration.refreshInterval)
      }
      if partitions.isEmpty {
        do { try await time.sleep(for: Self.pollTimeout) } catch { break }
        continue
      }
      let events = try await kafka { () throws(KafkaClientError) in
        try await consumer.poll(maximum: Self.eventsMaximum, within: Self.pollTimeout)
      }
      try await take(events)
      if now >= storing {
        try await storePositions()
        await reportEnds(of: partitions.keys)
        storing = now.advanced(by: Self.storingInterval)
      }
      if now >= commit {
        await commitPositions()
        commit = now.advanced(by: Self.commitInterval)
      }
    }
    try await storePositions()
  }

  // MARK: Records

  private mutating func take(_ events: [KafkaConsumer.Event]) async throws(BridgeError) {
    var records: [BridgeProgress.Partition: [StoredRecord]] = [:]
    var ends: [BridgeProgress.Partition: Int64] = [:]
    var failures: [BridgeProgress.Partition: BridgeError] = [:]
    for event in events {
      switch event {
      case .record(let record):
        records[.init(topic: record.topic, index: record.partition), default: []].append(record.stored)
      case .end(let position): ends[.init(topic: position.topic, index: position.partition)] = position.offset
      case .failed(let topic, let index, let error):
        failures[.init(topic: topic, index: index)] = await cause(of: error, topic: topic, index: index)
      }
    }
    let outcomes = await append(records)
    for outcome in outcomes {
      partitions[outcome.partition.id] = outcome.partition
      if let error = outcome.error { failures[outcome.partition.id] = error }
    }
    for (id, end) in ends where failures[id] == nil { partitions[id]?.skip(to: end) }
    // The consumer's end is that of the committed records, which an open transaction holds back.
    if !ends.isEmpty { await reportEnds(of: ends.keys) }
    for id in Set(records.keys).union(ends.keys) { report(id, readableEnd: ends[id]) }
    if failures.isEmpty { return }
    try await storePositions()
    for (id, error) in failures { stop(id, error) }
    try await assign()
  }

  /// A partition after an attempt to append to it.
  private struct AppendOutcome: Sendable {
    var partition: InboundPartition
    var error: BridgeError?
  }

  /// Appends to all partitions at the same time, so that they share syncs.
  private func append(_ records: [BridgeProgress.Partition: [StoredRecord]]) async -> [AppendOutcome] {
    await withTaskGroup(of: AppendOutcome.self) { group in
      for (id, records) in records {
        guard let partition = partitions[id] else { continue }
        group.addTask {
          var outcome = AppendOutcome(partition: partition)
          do throws(BridgeError) { try await outcome.partition.append(records) } catch {
            outcome.error = error
          }
          return outcome
        }
      }
      var outcomes: [AppendOutcome] = []
      for await outcome in group { outcomes.append(outcome) }
      return outcomes
    }
  }

  private mutating func report(_ id: BridgeProgress.Partition, readableEnd: Int64?) {
    guard let partition = partitions[id] else { return }
    progress.update(id) { state in
      state.position = partition.position.source
      state.end = max(state.end, state.position)
      state.records += partition.copied
      state.bytes += partition.bytes
      state.skipped += partition.skipped
      state.isAtEnd = readableEnd != nil && state.lag == 0
      state.awaitsTransaction = readableEnd == state.position && state.lag > 0
      state.error = nil
    }
    partitions[id]?.copied = 0
    partitions[id]?.bytes = 0
    partitions[id]?.skipped = 0
  }

  // MARK: Failures

  private func cause(of error: KafkaClientError, topic: String, index: Int) async -> BridgeError {
    guard error.isOffsetOutOfRange,
      let position = partitions[.init(topic: topic, index: index)]?.position.source
    else { return .kafka(error) }
    do {
      let extent = try await administrator.extent(topic: topic, partition: index)
      return .offsetsMissing(
        topic: topic, partition: index, position: position, first: extent.first, end: extent.end)
    } catch {
      return .kafka(error)
    }
  }

  private mutating func stop(_ id: BridgeProgress.Partition, _ error: BridgeError) {
    partitions[id] = nil
    retries[id] = time.monotonic.advanced(by: configuration.retryDelay)
    if Task.isCancelled || !progress.fail(id, with: error) { return }
    logger.log(
      error.needsOperator ? .error : .warning, "copying failed, retrying",
      ["partition": .string("\(id.topic)-\(id.index)"), "cause": .error(error)])
  }

  // MARK: Topics

  /// Finds new topics and partitions, and failed partitions to try again.
  private mutating func update() async throws(BridgeError) {
    let listings = try await kafka { () throws(KafkaClientError) in try await administrator.topics() }
    var known: [String: BridgePosition]?
    var isChanged = false
    for listing in listings.values.sorted(by: { $0.name < $1.name })
    where configuration.topics.contains(listing.name) {
      let ids = (0..<listing.partitions).map { BridgeProgress.Partition(topic: listing.name, index: $0) }
      let topic: Topic
      do {
        topic = try await localTopic(for: listing)
      } catch {
        for id in ids where partitions[id] == nil || error.needsOperator { stop(id, error) }
        continue
      }
      for id in ids where partitions[id] == nil && retries[id].map({ $0 <= time.monotonic }) ?? true {
        do {
          if known == nil { known = try await local { () throws(LogError) in try await positions.all() } }
          partitions[id] = try await open(id, in: topic.partitions[id.index], known ?? [:])
          retries[id] = nil
          stored[id] = known?[partitions[id]?.key.description ?? ""]?.source
          progress.update(id) { $0.isAtEnd = false }
          isChanged = true
        } catch {
          stop(id, error)
        }
      }
    }
    for id in partitions.keys where listings[id.topic] == nil {
      stop(
        id, .kafka(KafkaClientError(code: 3, name: "UNKNOWN_TOPIC_OR_PART", message: "the topic was deleted"))
      )
      isChanged = true
    }
    if isChanged { try await assign() }
    progress.noteListed()
  }

  private func localTopic(for listing: KafkaAdministrator.TopicListing) async throws(BridgeError) -> Topic {
    let text = configuration.topics.target(of: listing.name)
    if configuration.reserved.contains(topic: text) || log.changeSources(of: text) != nil {
      throw .domainTopic(text)
    }
    let name = try await local { () throws(LogError) in try TopicName(text) }
    let existing = log.topics.first { $0.name == name }
    if let existing, !configuration.copiesSettings, existing.partitions.count >= listing.partitions {
      return existing
    }
    let source = try await kafka { () throws(KafkaClientError) in
      try await administrator.settings(of: listing.name).compactMapValues(\.value)
    }
    return try await local { () throws(LogError) in
      guard let existing else {
        var settings = TopicSettings()
        settings.partitions = listing.partitions
        settings.apply(kafka: source, addedBytes: BridgeNames.headerBytesMaximum)
        logger.info("topic created", ["topic": .string(text), "partitions": .int(settings.partitions)])
        return try await log.topic(name, creating: settings)
      }
      let copiesSettings = configuration.copiesSettings
      var settings = existing.settings
      settings.partitions = max(settings.partitions, listing.partitions)
      if copiesSettings { settings.apply(kafka: source) }
      do throws(LogError) { try await log.requireRebuilds(from: name, with: settings) } catch {
        let own = existing.settings
        settings.cleanup = own.cleanup
        settings.retentionAge = own.retentionAge
        settings.retentionBytes = own.retentionBytes
        logger.debug("topic keeps its retention", ["topic": .string(text), "cause": .error(error)])
      }
      if settings == existing.settings { return existing }
      let changed = settings
      logger.info("topic settings copied", ["topic": .string(text), "partitions": .int(settings.partitions)])
      return try await log.alterTopic(name) { $0 = changed }
    }
  }

  /// Finds the position of a partition.
  private func open(
    _ id: BridgeProgress.Partition, in partition: Partition, _ known: [String: BridgePosition]
  ) async throws(BridgeError) -> InboundPartition {
    let key = BridgeKey(
      log: clusters.localID, bridge: configuration.name, topic: id.topic, partition: id.index)
    let latest = try await local { () throws(LogError) in
      try await LocalPositions.latest(of: key, in: partition, after: known[key.description])
    }
    let extent = try await kafka { () throws(KafkaClientError) in
      try await administrator.extent(topic: id.topic, partition: id.index)
    }
    guard let latest else {
      if partition.nextOffset > .zero { throw .positionUnknown(topic: id.topic, partition: id.index) }
      return InboundPartition(
        key, in: partition, offsets: offsets, clusters: clusters,
        from: BridgePosition(source: extent.first, target: 0))
    }
    guard latest.source >= extent.first && latest.source <= extent.end else {
      throw .offsetsMissing(
        topic: id.topic, partition: id.index, position: latest.source, first: extent.first, end: extent.end)
    }
    var opened = InboundPartition(key, in: partition, offsets: offsets, clusters: clusters, from: latest)
    if let last = latest.last, last.offset >= extent.first { opened.unconfirmed = last }
    return opened
  }

  private func assign() async throws(BridgeError) {
    let positions = partitions.map { KafkaPosition(topic: $0.topic, partition: $0.index, offset: $1.start) }
    try await kafka { () throws(KafkaClientError) in try await consumer.assign(positions) }
  }

  private var sourcePositions: [KafkaPosition] {
    partitions.map { KafkaPosition(topic: $0.topic, partition: $0.index, offset: $1.position.source) }
  }

  // MARK: Positions

  private mutating func storePositions() async throws(BridgeError) {
    for (id, partition) in partitions where stored[id] != partition.position.source {
      try await local { () throws(LogError) in
        try await positions.store(partition.position, of: partition.key)
      }
      stored[id] = partition.position.source
    }
  }

  private func reportEnds(of ids: some Sequence<BridgeProgress.Partition>) async {
    let positions = ids.map { KafkaPosition(topic: $0.topic, partition: $0.index, offset: 0) }
    do {
      for end in try await consumer.knownEnds(of: positions) {
        progress.update(.init(topic: end.topic, index: end.partition)) {
          $0.end = max($0.position, end.offset)
        }
      }
    } catch {
      logger.debug("reading the ends of partitions failed", ["cause": .error(error)])
    }
  }

  private func commitPositions() async {
    let positions = sourcePositions
    do {
      try await consumer.commit(positions)
    } catch {
      // The failure is harmless, because only lag monitors read these positions.
      logger.debug("committing positions failed", ["cause": .error(error)])
    }
  }
}
