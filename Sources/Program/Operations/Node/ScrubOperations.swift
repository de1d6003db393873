import AdminGateway
import CommandLine
import Core
import Database
import EventLog
import Features
import FileService
import HTTP
import Namespace
import Node
import Observability
package import Runtime

/// The operations on the two scrubbers. Each node reads its own log, and in a cluster the leader reads the chunks of all files.
package enum ScrubOperations {
  static let all: [AnyNodeOperation] = [status, change]

  package static let rates = 1024...1 << 40

  package enum Kind: String, Codable, CaseIterable, Sendable {
    case log, files
  }

  package struct Name: Codable, Sendable {
    let kind: Kind

    package init(kind: Kind) { self.kind = kind }
  }

  /// Members that are nil stay as they are.
  package struct Change: Codable, Sendable {
    let kind: Kind
    let bytesPerSecond: Int?
    let paused: Bool?

    package init(kind: Kind, bytesPerSecond: Int? = nil, paused: Bool? = nil) {
      self.kind = kind
      self.bytesPerSecond = bytesPerSecond
      self.paused = paused
    }
  }

  package struct Status: Codable, Sendable {
    package enum State: String, Codable, CaseIterable, Sendable {
      case waiting, running, paused
    }

    package let state: State
    package let bytesPerSecond: Int
    /// Of the latest pass. The end is known only if this process has seen it.
    package let beganAt, endedAt: Timestamp?
    /// Null if a pass is running or due.
    package let nextAt: Timestamp?
    /// `records` or `stripes`, which `done` and `total` count.
    package let unit: String
    package let done, total, bytes: Int
    package let secondsLeft: Int?
    /// For the log, the first hundred topics in which damage has been found.
    package let damagedTopics: [String]
  }

  package static let status = NodeOperation(
    "scrub status", .get, "/scrubs/{kind}", right: .describe, "Show the progress and the rate of a scrubber.",
    example: Name(kind: .log)
  ) { request, call in try await report(on: request.kind, call) }

  package static let change = NodeOperation(
    "scrub set", .patch, "/scrubs/{kind}", right: .manage,
    "Pause or resume a scrubber, or change its rate, until the node restarts.",
    example: Change(kind: .log, bytesPerSecond: 16 << 20), audit: .attempted
  ) { (request, call) -> Status in
    if let rate = request.bytesPerSecond, !rates.contains(rate) {
      throw CommandFailure(.usage, "the rate must be from 1 KiB to 1 TiB a second")
    }
    try await control(of: request.kind, call).change(
      bytesPerSecond: request.bytesPerSecond, isPaused: request.paused)
    return try await report(on: request.kind, call)
  }

  static func addMetrics(of features: Features, _ configuration: NodeConfiguration) {
    @Sendable func series(_ read: (ScrubControl.Status, Duration) -> Int64?) -> [(
      labels: [String], value: Double
    )] {
      let scrubbers: [(Kind, ScrubControl?, Duration)] = [
        (.log, features.context.provided(ScrubControl.self).last, configuration.eventLog.scrub.interval),
        (.files, features.started(FilesFeature.self)?.service.scrub, configuration.files.scrub.interval),
      ]
      return scrubbers.compactMap { kind, control, interval in
        control.flatMap { read($0.status, interval) }.map { ([kind.rawValue], Double($0)) }
      }
    }
    let metrics = features.context.metrics
    metrics.gauge(
      "varve_scrub_last_success_timestamp_seconds", help: "Time of the latest complete pass of a scrubber.",
      labels: ["kind"]
    ) { series { status, _ in status.lastSuccess?.seconds } }
    metrics.gauge(
      "varve_scrub_interval_seconds", help: "Configured time between two passes.", labels: ["kind"]
    ) {
      series { _, interval in interval.components.seconds }
    }
    metrics.gauge("varve_scrub_paused", help: "1 while a scrubber is paused.", labels: ["kind"]) {
      series { status, _ in status.isPaused ? 1 : 0 }
    }
  }

  private static func control(of kind: Kind, _ call: NodeCall) async throws -> ScrubControl {
    let features = try call.node.requireRunning()
    if kind == .files { return try await call.withFiles { $0.service.scrub } }
    guard let control = features.context.provided(ScrubControl.self).last else {
      throw CommandFailure(
        .configuration, "this node does not scrub its log", hint: "set event_log.scrub.rate")
    }
    return control
  }

  private static func report(on kind: Kind, _ call: NodeCall) async throws -> Status {
    let status = try await control(of: kind, call).status
    let configuration = call.node.configuration
    let pass = status.pass
    var began = pass?.began
    var isUnfinished = pass != nil && pass?.ended == nil
    var interval = configuration.eventLog.scrub.interval
    if kind == .files {
      // Its passes outlast a restart.
      let cursor = try await call.withFiles { files in
        try await FileInspector(files.service).read { queries throws(DatabaseError) in
          try await queries.scrubCursor()
        }
      }
      if cursor.began > 0 && (cursor.last != .start || !isUnfinished) {
        began = Timestamp(seconds: cursor.began / 1000, nanoseconds: 0)
      }
      isUnfinished = isUnfinished || cursor.last != .start
      interval = configuration.files.scrub.interval
    }
    let next = began.flatMap { Timestamp(seconds: $0.seconds + interval.components.seconds, nanoseconds: 0) }
    var secondsLeft: Int?
    if let pass, isUnfinished, !status.isPaused, pass.done > 0, pass.done < pass.total {
      let left = Double(pass.total - pass.done)
      var each = Double(pass.bytes) / Double(pass.done) / Double(status.bytesPerSecond)
      if kind == .files { each = max(each, 1 / Double(configuration.files.scrub.stripesPerSecond)) }
      secondsLeft = Int(exactly: (left * each).rounded(.up))
    }
    let partitions = kind == .log ? call.node.startedLog?.unsortedTopics.flatMap(\.partitions) ?? [] : []
    let damaged = Set(partitions.filter { $0.damage != nil }.map(\.id.topic.text))
    return Status(
      state: status.isPaused ? .paused : isUnfinished ? .running : .waiting,
      bytesPerSecond: status.bytesPerSecond,
      beganAt: began, endedAt: pass?.ended, nextAt: isUnfinished ? nil : next,
      unit: kind == .log ? "records" : "stripes",
      done: pass?.done ?? 0, total: pass.map { max($0.done, $0.total) } ?? 0, bytes: pass?.bytes ?? 0,
      secondsLeft: secondsLeft, damagedTopics: Array(damaged.sorted().prefix(100)))
  }
}
