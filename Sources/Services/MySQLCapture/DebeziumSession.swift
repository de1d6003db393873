import Capture
import EventLog
import KafkaClient
import Observability
import Runtime

/// One attempt to capture changes from the topics of a Debezium installation, until an error ends it.
final class DebeziumSession {
  private typealias Name = CapturedTables.Name

  private static let recordsMaximum = 5000
  private static let pollTimeout = Duration.milliseconds(100)
  /// The interval in which new topics are found.
  private static let discoveryInterval = Duration.seconds(10)

  private struct TopicPartition: Hashable {
    let topic: String
    let index: Int
  }

  private let configuration: MySQLCapture.Configuration
  private let source: MySQLCapture.DebeziumSource
  private let writer: ChangeWriter
  private let progress: CaptureProgress
  private let logger: Logger
  private let time: any TimeSource
  private var captured: CapturedTables
  private let requestsOffset: Int64
  /// True if an operator knows of lost messages.
  private let acceptsLoss: Bool
  private var offsets: [TopicPartition: Int64] = [:]
  private var transaction: Varve_Canal_V1_TransactionBegan?
  private var rows = 0
  /// The tables whose descriptions were compared with the configuration.
  private var described: Set<Name> = []

  init(
    _ configuration: MySQLCapture.Configuration, _ source: MySQLCapture.DebeziumSource,
    _ captured: CapturedTables,
    _ partition: Partition, on loop: EventLoop, progress: CaptureProgress, logger: Logger,
    time: any TimeSource
  ) {
    self.configuration = configuration
    self.source = source
    self.captured = captured
    self.progress = progress
    self.logger = logger
    self.time = time
    writer = ChangeWriter(partition, from: captured.next, on: loop)
    writer.isPaused = configuration.isPaused
    requestsOffset = captured.next.value
    acceptsLoss = !captured.requests.isEmpty
    for position in captured.position?.topics ?? [] {
      offsets[TopicPartition(topic: position.topic, index: Int(position.partition))] = position.offset
    }
  }

  // MARK: Running

  func run() async throws(CaptureError) {
    let administrator = try await kafka { () throws(KafkaClientError) in try KafkaAdministrator(source.kafka)
    }
    let consumer = try await kafka { () throws(KafkaClientError) in
      try KafkaConsumer(source.kafka, group: "varve-canal")
    }
    let ended = await Result { () async throws(CaptureError) in try await read(administrator, consumer) }
    await consumer.close()
    await administrator.close()
    try ended.get()
  }

  private func kafka<Output>(
    _ body: () async throws(KafkaClientError) -> Output
  ) async throws(CaptureError) -> Output {
    do { return try await body() } catch { throw .kafka(error) }
  }

  private func read(_ administrator: KafkaAdministrator, _ consumer: KafkaConsumer) async throws(CaptureError)
  {
    let cluster = "Kafka cluster " + (try await kafka(administrator.clusterID))
    if let server = captured.position?.server, server != cluster {
      if !acceptsLoss { throw .otherServer(was: server, is: cluster) }
      offsets = [:]
    }
    try restartFailedMirrors()
    if !writer.isEmpty { try await flush(cluster) }
    var assigned: Set<TopicPartition> = []
    var discovery = time.monotonic
    while true {
      if time.monotonic >= discovery {
        let selected = try await partitions(administrator)
        if selected != assigned {
          assigned = selected
          try await assign(selected, administrator, consumer)
        }
        discovery = time.monotonic.advanced(by: Self.discoveryInterval)
        progress.update { $0.phase = .streaming }
      }
      let events = try await kafka { () throws(KafkaClientError) in
        try await consumer.poll(maximum: Self.recordsMaximum, within: Self.pollTimeout)
      }
      for event in events {
        switch event {
        case .record(let record):
          try append(record)
          offsets[TopicPartition(topic: record.topic, index: record.partition)] = record.stored.offset + 1
          if writer.isFull { try await flush(cluster) }
        case .end: break
        case .failed(_, _, let error): throw .kafka(error)
        }
      }
      if !events.isEmpty && !writer.isEmpty { try await flush(cluster) }
      if events.isEmpty { try await writer.checkInterrupted() }
    }
  }

  /// Empties the failed mirrors that an operator has asked for. Only a snapshot by Debezium can fill them again.
  private func restartFailedMirrors() throws(CaptureError) {
    let requested = captured.requests.flatMap(\.event.tables)
    for (name, table) in captured.tables
    where !table.mirrorFailure.isEmpty && (captured.areAllRequested || requested.contains("\(name)")) {
      var began = Varve_Canal_V1_TableSnapshotBegan()
      var ended = Varve_Canal_V1_TableSnapshotEnded()
      began.table = table.table
      ended.table = table.table
      try writer.append(began, at: time.wall.milliseconds)
      try writer.append(ended, at: time.wall.milliseconds)
      captured.apply(.tableSnapshotBegan(began))
      logger.warning(
        "failed mirror emptied",
        ["table": .describing(name), "remedy": "let Debezium make a snapshot of the table"])
    }
  }

  private func flush(_ cluster: String) async throws(CaptureError) {
    var event = Varve_Canal_V1_PositionReached()
    event.server = cluster
    event.requestsOffset = requestsOffset
    event.topics = offsets.sorted { ($0.key.topic, $0.key.index) < ($1.key.topic, $1.key.index) }.map {
      key, offset in
      var position = Varve_Canal_V1_TopicPosition()
      position.topic = key.topic
      position.partition = UInt32(key.index)
      position.offset = offset
      return position
    }
    try await writer.flush(event, at: time.wall.milliseconds)
    captured.apply(.positionReached(event))
    progress.update { [rows] in $0.rows = rows }
  }

  // MARK: Topics

  /// The partitions of the selected tables' topics: `prefix.database.table`.
  private func partitions(_ administrator: KafkaAdministrator) async throws(CaptureError) -> Set<
    TopicPartition
  > {
    var partitions: Set<TopicPartition> = []
    for topic in try await kafka(administrator.topics).values
    where topic.name.hasPrefix(source.topicPrefix + ".") {
      let parts = topic.name.dropFirst(source.topicPrefix.count + 1).split(separator: ".", maxSplits: 1)
      guard parts.count == 2,
        configuration.tables.contains(database: String(parts[0]), table: String(parts[1]))
      else { continue }
      for index in 0..<topic.partitions { partitions.insert(TopicPartition(topic: topic.name, index: index)) }
    }
    return partitions
  }

  private func assign(
    _ partitions: Set<TopicPartition>, _ administrator: KafkaAdministrator, _ consumer: KafkaConsumer
  ) async throws(CaptureError) {
    var positions: [KafkaPosition] = []
    for partition in partitions {
      let extent = try await kafka { () throws(KafkaClientError) in
        try await administrator.extent(topic: partition.topic, partition: partition.index)
      }
      var offset = offsets[partition] ?? extent.first
      if offset < extent.first || offset > extent.end {
        let position = "offset \(offset) of \(partition.topic)/\(partition.index)"
        if !acceptsLoss { throw .messagesLost(position: position, first: extent.first) }
        logger.warning(
          "continuing after lost messages", ["position": .string(position), "first": .int(extent.first)])
        offset = extent.first
      }
      offsets[partition] = offset
      positions.append(KafkaPosition(topic: partition.topic, partition: partition.index, offset: offset))
    }
    try await kafka { [positions] () throws(KafkaClientError) in try await consumer.assign(positions) }
    logger.info("reading topics of Debezium", ["partitions": .int(positions.count)])
  }

  // MARK: Messages

  private func append(_ record: ConsumedRecord) throws(CaptureError) {
    let message = record.stored.record
    let parsed = try wellFormed(record) { () throws(DebeziumChange.Failure) in
      try DebeziumChange(key: message.key, value: message.value)
    }
    guard let change = parsed, configuration.tables.contains(database: change.database, table: change.table)
    else {
      return
    }
    let time = change.transaction.timeUs / 1000
    guard let table = try describe(change, at: time) else { return }
    if change.isTruncation {
      var event = Varve_Canal_V1_TableTruncated()
      event.table = table.table
      return try writer.append(event, at: time)
    }
    if transaction != change.transaction {
      transaction = change.transaction
      try writer.append(change.transaction, at: time)
    }
    let event = try wellFormed(record) { () throws(DebeziumChange.Failure) in
      try change.event(table: table.table, columns: table.columns)
    }
    try writer.append(event, at: time)
    rows += 1
    progress.update { state in
      state.lastChange = time
      state.delay = max(0, self.time.wall.milliseconds - time)
    }
  }

  private func wellFormed<Output>(
    _ record: ConsumedRecord, _ body: () throws(DebeziumChange.Failure) -> Output
  ) throws(CaptureError) -> Output {
    do { return try body() } catch {
      throw .malformedMessage(
        position: "offset \(record.stored.offset) of \(record.topic)/\(record.partition)",
        reason: error.reason)
    }
  }

  /// The description of the change's table, which is appended if it is new. Nil if no message has shown its columns yet.
  private func describe(
    _ change: DebeziumChange, at time: Int64
  ) throws(CaptureError) -> Varve_Canal_V1_TableDescribed? {
    let name = Name(change.database, change.table)
    let known = captured.tables[name]
    let columns = change.columns(after: known?.columns ?? [])
    if columns.isEmpty { return known }
    if let known, known.columns == columns, described.contains(name) { return known }
    described.insert(name)
    guard let event = captured.describing(name, columns: columns, mirror: configuration.mirror(name)) else {
      return known
    }
    try writer.append(event, at: time)
    captured.apply(.tableDescribed(event))
    return event
  }
}
