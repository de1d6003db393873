package import AdminGateway
import BangumiWorkers
import CommandLine
import EventLog
import Features
import HTTP
import MySQLCapture
package import Node
import Observability
package import Runtime

/// The operations on the capture and on Bangumi's workers.
package enum WorkerOperations {
  static let all: [AnyNodeOperation] = [list, pause, resume, retry, searchIndexes]

  package struct WorkerName: Codable, Sendable {
    let worker: Worker

    package init(_ worker: Worker) { self.worker = worker }
  }

  package struct Status: Codable, Sendable {
    package enum State: String, Codable, CaseIterable, Sendable {
      case running, paused, waiting, off
    }

    package let worker: Worker
    package var state = State.running
    /// The reason for waiting.
    package var reason: String?
    package var keyToEnable: String?
    /// The messages or changed rows since the node began to run the worker.
    package var processed: Int?
    /// Between the node's last two samples.
    package var processedPerSecond: Double?
    /// The offsets that it has yet to read; null unless it reads this node's log.
    package var backlog: Int64?
    /// The messages that could not be processed and have not been retried; null unless they are in this node's log.
    package var deadLetters: Int64?
    package var deadLetterTopic: String?
    /// For the capture: the time of the last change in the source, and how long it took to become an event.
    package var lastChange: Timestamp?
    package var delayMs: Int64?
  }

  package static let list = NodeOperation(
    "jobs workers", .get, "/workers", right: .describe,
    "List the capture and Bangumi's workers with their progress.",
    example: ListRequest()
  ) { (request, call) -> Page<Status> in
    let features = try call.node.requireRunning()
    if let refusal = call.node.notLeader { throw refusal }
    let log = try await call.node.log()
    let workers = try Worker.allCases.map { try status(of: $0, features, log, call.node.configuration) }
    return try Page(workers, request) { $0.worker.rawValue }
  }

  package static let pause = NodeOperation(
    "jobs pause", .post, "/workers/{worker}/pause", right: .manage,
    "Pause the capture or a worker until it is resumed.",
    example: WorkerName(.timeline)
  ) { (request, call) -> Nothing in
    _ = try call.node.requireRunning()
    if let refusal = call.node.notLeader { throw refusal }
    if let key = keyToEnable(request.worker, in: call.node.configuration) {
      throw CommandFailure(.configuration, "\(request.worker.rawValue) is off", hint: "set \(key)")
    }
    let log = try await call.node.log()
    let partition = try AuditTopic.partition
    try await log.commit(
      try request.worker.marker, partition, position: try log.partition(partition).extent(.durable).end)
    return Nothing()
  }

  package static let resume = NodeOperation(
    "jobs resume", .delete, "/workers/{worker}/pause", right: .manage,
    "Resume the capture or a worker where it was paused.",
    example: WorkerName(.timeline)
  ) { (request, call) -> Nothing in
    if let refusal = call.node.notLeader { throw refusal }
    let log = try await call.node.log()
    let marker = try request.worker.marker
    if log.position(of: marker, in: try AuditTopic.partition) != nil { try await log.removeConsumer(marker) }
    return Nothing()
  }

  package struct Retry: Codable, Sendable {
    package var retried = 0
    /// Letters that were cut short, or that no attempt can change.
    package var skipped = 0
  }

  package static let retry = NodeOperation(
    "jobs retry", .post, "/workers/{worker}/retry", right: .manage,
    "Give a worker its dead letters again. Those that fail again become new letters.",
    example: WorkerName(.timeline), kind: .job
  ) { (request, call) -> Retry in
    let features = try call.node.requireRunning()
    let worker = request.worker
    if let refusal = call.node.notLeader { throw refusal }
    let log = try await call.node.log()
    let status = try status(of: worker, features, log, call.node.configuration)
    guard let topic = try status.deadLetterTopic.map({ try TopicName($0) }) else {
      throw CommandFailure(
        .configuration, "\(worker.rawValue) keeps no dead letters in this node's log",
        hint: status.keyToEnable.map { "it is off; set \($0)" }
          ?? "the capture has none, and with bangumi.kafka they are in that cluster")
    }
    var result = Retry()
    if status.deadLetters == 0 { return result }
    let letters = try log.partition(PartitionID(topic, 0))
    let consumer = try ConsumerName(worker.consumer)
    let extent = letters.extent()
    let first = max(extent.first, log.position(of: consumer, in: letters.id)?.position ?? .zero)
    let progress = call.progress(
      ProgressState("retrying", unit: .items("letters"), total: Int(extent.end.value - first.value)))
    var subscription = try await letters.subscribe(from: .offset(first))
    while let batch = try await subscription.nextIfAny() {
      for stored in try batch.records() where stored.offset >= first.value {
        // Later letters include those that have just failed again.
        if stored.offset >= extent.end.value { return result }
        try Task.checkCancellation()
        if try await give(stored.record, to: worker, call.node) {
          result.retried += 1
        } else {
          result.skipped += 1
        }
        // A job that is stopped here must not leave the letter to be given again.
        _ = try await call.node.loop.runUncancelled {
          try await log.commit(consumer, letters.id, position: LogOffset(stored.offset + 1))
        }
        progress.advance(by: 1)
      }
    }
    return result
  }

  /// Returns false if the worker has no use for the letter.
  private static func give(_ letter: Record, to worker: Worker, _ node: OperatedNode) async throws -> Bool {
    if worker == .canal { return try await withCanalWorker(of: node) { try await $0.retry(letter) } }
    guard let message = DeadLetter.message(in: letter) else { return false }
    let topic = try await node.log().topic(try TopicName(BangumiConfiguration.timelineTopic))
    try await (message.key.map(topic.partition(forKey:)) ?? topic.partitions[0]).append(message)
    return true
  }

  package struct SearchIndex: Codable, Sendable {
    /// The state is `ready`, `building`, `failed` or `missing`.
    package let index, state: String
    package let documents: Int64?
  }

  package static let searchIndexes = NodeOperation(
    "bangumi search-indexes", .get, "/bangumi/search-indexes", right: .describe,
    "List the search indexes that the canal worker keeps.", example: ListRequest()
  ) { (request, call) -> Page<SearchIndex> in
    _ = try call.node.requireRunning()
    if let refusal = call.node.notLeader { throw refusal }
    let indexes = try await withCanalWorker(of: call.node) { try await $0.indexes() }
    return try Page(
      indexes.map { SearchIndex(index: $0.index, state: $0.state.rawValue, documents: $0.documents) },
      request, sortedBy: \.index)
  }

  private static func withCanalWorker<Output: Sendable>(
    of node: OperatedNode, _ body: @escaping @Sendable (CanalWorker) async throws -> Output
  ) async throws -> Output {
    let (worker, loop) = try await node.running(CanalWorkerFeature.self)
    do { return try await loop.run { try await body(worker) } } catch let error as any ConsumerError {
      throw CommandFailure(.unavailable, "\(error)")
    }
  }

  private static func keyToEnable(_ worker: Worker, in configuration: NodeConfiguration) -> String? {
    Features.all.first { $0.name == worker.rawValue }?.keyToEnable(in: configuration)
  }

  private static func status(
    of worker: Worker, _ features: Features, _ log: EventLog, _ configuration: NodeConfiguration
  ) throws -> Status {
    if let key = keyToEnable(worker, in: configuration) {
      return Status(worker: worker, state: .off, keyToEnable: key)
    }
    var status = Status(worker: worker)
    status.processed = worker.processed(in: features)
    status.processedPerSecond = features.context.provided(Monitor.self).first?.rate(of: worker)
    let capture = worker == .capture ? features.started(CaptureFeature.self)?.state : nil
    if log.position(of: try worker.marker, in: try AuditTopic.partition) != nil {
      status.state = .paused
    } else if capture?.phase != .streaming {
      switch features.context.health.component(worker.rawValue).state {
      case .ready: break
      case .degraded(let reason), .notReady(let reason), .failed(let reason):
        status.state = .waiting
        status.reason = reason
      }
    }
    if let capture, capture.lastChange > 0 {
      status.lastChange = Timestamp(nanoseconds: Int64(clamping: Int128(capture.lastChange) * 1_000_000))
      status.delayMs = capture.delay
    }
    let (topic, letters): (String, String)
    switch worker {
    case .capture:
      return status
    case .canal:
      topic = "canal"
      letters = BangumiConfiguration.canalDeadLetterTopic
    case .timeline:
      topic = BangumiConfiguration.timelineTopic
      letters = BangumiConfiguration.timelineDeadLetterTopic
    }
    if configuration.bangumi.kafka.isEnabled { return status }
    let consumer = try ConsumerName(worker.consumer)
    func unread(_ topic: String) throws -> Int64 {
      let partitions: [Partition]
      do { partitions = try log.topic(try TopicName(topic)).partitions } catch {
        if case .unknownTopic = error { return 0 }
        throw error
      }
      return partitions.reduce(0) { sum, partition in
        let extent = partition.extent()
        let position = log.position(of: consumer, in: partition.id)?.position ?? .zero
        return sum + max(0, extent.end.value - max(extent.first, position).value)
      }
    }
    status.backlog = try unread(topic)
    status.deadLetters = try unread(letters)
    status.deadLetterTopic = letters
    return status
  }
}
