package import AdminGateway
import CommandLine
import HTTP
import Log
import MySQLCapture
import Observability
package import Runtime

/// Background work that an operator can pause. Each has the name of its feature.
package enum Worker: String, Codable, CaseIterable, Sendable {
  case capture = "canal"
  case canal = "bangumi-canal"
  case timeline = "bangumi-timeline"

  /// The consumer that exists while the worker is paused, so that the pause outlasts a restart and a failover. Its position is in the
  /// audit, which every node with a log has, and which retention hardly ever needs to shorten.
  fileprivate var marker: ConsumerName {
    get throws { try ConsumerName("\(consumer):paused") }
  }

  fileprivate var consumer: String { rawValue.replacing("-", with: ":") }

  /// Returns a function that checks whether the worker is paused. In a process without a log it never is.
  func pauseCheck(in scope: FeatureScope) throws -> @Sendable () -> Bool {
    let (log, marker, partition) = (
      scope.features.started(LogFeature.self), try marker, try AuditTopic.partition
    )
    return { log?.position(of: marker, in: partition) != nil }
  }
}

/// The operations on the capture and on Bangumi's workers.
package enum WorkerOperations {
  static let all: [AnyNodeOperation] = [list, pause, resume]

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
    /// The offsets that it has yet to read; null unless it reads this node's log.
    package var backlog: Int64?
    /// The messages that could not be processed; null unless they are in this node's log.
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
    let (log, partition) = (try await call.node.log(), try AuditTopic.partition)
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
    let (log, marker) = (try await call.node.log(), try request.worker.marker)
    if log.position(of: marker, in: try AuditTopic.partition) != nil { try await log.removeConsumer(marker) }
    return Nothing()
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
    let capture = worker == .capture ? features.started(CaptureFeature.self)?.state : nil
    if log.position(of: try worker.marker, in: try AuditTopic.partition) != nil {
      status.state = .paused
    } else if capture?.phase != .streaming {
      switch features.context.health.component(worker.rawValue).state {
      case .ready: break
      case .degraded(let reason), .notReady(let reason), .failed(let reason):
        (status.state, status.reason) = (.waiting, reason)
      }
    }
    if let capture, capture.lastChange > 0 {
      status.lastChange = Timestamp(nanoseconds: Int64(clamping: Int128(capture.lastChange) * 1_000_000))
      status.delayMs = capture.delay
    }
    let (metric, topic, letters): (String, String, String)
    switch worker {
    case .capture:
      status.processed = capture?.rows
      return status
    case .canal:
      (metric, topic, letters) = (
        "varve_canal_worker_changes_total", "canal", BangumiConfiguration.canalDeadLetterTopic
      )
    case .timeline:
      (metric, topic, letters) = (
        "varve_timeline_worker_actions_total", BangumiConfiguration.timelineTopic,
        BangumiConfiguration.timelineDeadLetterTopic
      )
    }
    status.processed = features.context.metrics.read([metric])[metric]?.first.map { Int($0.value) }
    if configuration.bangumi.kafka.isEnabled { return status }
    let consumer = try ConsumerName(worker.consumer)
    func unread(_ topic: String) throws -> Int64 {
      let partitions: [Partition]
      do { partitions = try log.topic(try TopicName(topic)).partitions } catch {
        if case .unknownTopic = error { return 0 }
        throw error
      }
      return partitions.reduce(0) { sum, partition in
        let (extent, position) = (
          partition.extent(), log.position(of: consumer, in: partition.id)?.position ?? .zero
        )
        return sum + max(0, extent.end.value - max(extent.first, position).value)
      }
    }
    (status.backlog, status.deadLetters, status.deadLetterTopic) = (
      try unread(topic), try unread(letters), letters
    )
    return status
  }
}
