package import AdminGateway
import CommandLine
import Core
import Features
import HTTP
import Node
import Observability
package import Runtime

/// The operations with which operators watch a running node: its numbers, its log lines, its connections and its alerts.
package enum MonitoringOperations {
  static let all: [AnyNodeOperation] = [
    activity, traffic, series, logLines, logLevels, setLogLevels, connections, closeConnections, testAlert,
  ]

  package static let activity = NodeOperation(
    "activity", .get, "/activity", right: .describe,
    "Show the totals of the node, and the findings of the other nodes.",
    example: Nothing(), isAlwaysAvailable: true
  ) { _, call in try await NodeActivity(call.node) }

  package static let traffic = NodeOperation(
    "traffic", .get, "/traffic", right: .describe,
    "List the data nodes with their round trips, and the reads and writes of their disks.",
    example: ListRequest(), isAlwaysAvailable: true
  ) { request, call in try Page(await call.node.monitor().traffic.measure(), request, sortedBy: \.node) }

  package static let testAlert = NodeOperation(
    "alerts test", .post, "/alerts/test", right: .manage, "Post a test notice to the webhook.",
    example: Nothing(), audit: .attempted
  ) { _, call in
    guard let webhook = try call.node.monitor().webhook else {
      throw CommandFailure(.configuration, "no webhook is configured", hint: "set alerts.webhook")
    }
    let finding = NodeOverview.Finding(
      severity: .warning, subject: "alerts", text: "\(call.caller.name) has sent a test",
      remedy: "no action is needed")
    do {
      try await webhook.send(AlertTracker.Notice(status: .test, finding: finding))
    } catch let failure as Webhook.Failure {
      throw CommandFailure(.unavailable, failure.description)
    }
    return Nothing()
  }

  // MARK: Series

  package struct SeriesQuery: Codable, Sendable {
    /// Separated by commas; by default all.
    let names: String?
    let spanSeconds, stepSeconds: Int?

    package init(names: [String], spanSeconds: Int, stepSeconds: Int) {
      self.names = names.joined(separator: ",")
      self.spanSeconds = spanSeconds
      self.stepSeconds = stepSeconds
    }
  }

  package struct SeriesReport: Codable, Sendable {
    package struct Values: Codable, Sendable {
      package let name, promql: String
      /// One average for each step; null where there is no sample.
      package let values: [Double?]
    }

    package let node: String
    /// The beginning of the first step.
    package let start: Timestamp
    package let stepSeconds: Int
    package let series: [Values]
    /// The times at which the node has started.
    package let starts: [Timestamp]
  }

  package static let series = NodeOperation(
    "series", .get, "/series", right: .describe, "Get the node's own samples of its main metrics.",
    example: SeriesQuery(names: ["appends"], spanSeconds: 900, stepSeconds: 60), isAlwaysAvailable: true
  ) { request, call in
    let span = try checked(
      request.spanSeconds ?? 900, "span_seconds", in: Samples.fineStep...Samples.coarseSpan)
    let finest = span > Samples.fineSpan ? Samples.coarseStep : Samples.fineStep
    let step = try checked(request.stepSeconds ?? finest, "step_seconds", in: finest...span)
    let samples = try call.node.monitor().samples
    let features = try call.node.requireRunning()
    let names = request.names?.split(separator: ",").map(String.init) ?? samples.names
    guard names.allSatisfy(samples.names.contains) else {
      throw CommandFailure(
        .usage, "names has an unknown series", hint: "there are \(samples.names.joined(separator: ", "))")
    }
    let count = span / step
    let start = (Int(features.context.time.wall.seconds) / step + 1 - count) * step
    func time(_ seconds: Int) -> Timestamp { Timestamp(nanoseconds: Int64(seconds) * 1_000_000_000) }
    let series = Series.all.filter { names.contains($0.name) }.map {
      SeriesReport.Values(
        name: $0.name, promql: $0.promQL,
        values: samples.values(of: $0.name, from: start, step: step, count: count))
    }
    return SeriesReport(
      node: features.nodeName, start: time(start), stepSeconds: step, series: series,
      starts: samples.starts.filter { $0 >= start }.map { time(Int($0)) })
  }

  private static func checked(_ value: Int, _ member: String, in range: ClosedRange<Int>) throws -> Int {
    if range.contains(value) { return value }
    throw CommandFailure(.usage, "\(member) must be from \(range.lowerBound) to \(range.upperBound)")
  }

  // MARK: Logging

  package struct LogQuery: PageRequest {
    /// The lowest level.
    package var level: String?
    package var module, text, requestID: String?
    package var limit: Int?
    package var cursor, filter, order: String?

    package init() {}
  }

  package struct LogLine: Codable, Sendable {
    package let number: Int
    package let time: Timestamp?
    package let level, module, message: String
    package let requestID: String?
    package let fields: [String: String]
  }

  // Log lines contain private data of domains, such as the paths of files.
  package static let logLines = NodeOperation(
    "logging show", .get, "/logs", right: .node, "List the node's latest log lines, the newest first.",
    example: LogQuery(),
    isAlwaysAvailable: true
  ) { request, call in
    let recent = try call.node.requireRunning().context.logs.recent
    let limit = try request.checkedLimit()
    guard let level = LogLevel(name: request.level ?? "trace") else {
      throw CommandFailure(.usage, "level must be trace, debug, info, warning, error or critical")
    }
    guard let before = Int(try request.lastKey() ?? "\(Int.max)") else {
      throw CommandFailure.invalidCursor
    }
    var filter = RecentLines.Filter()
    filter.level = level
    filter.module = request.module
    filter.before = before
    filter.texts = [request.text, request.requestID].compactMap(\.self)
    guard filter.texts.allSatisfy({ $0.utf8.count <= 256 }) else {
      throw CommandFailure(.usage, "text and request_id may have at most 256 bytes")
    }
    let found = try await call.node.blocking { [filter] in recent.find(filter, limit: limit + 1) }
    let lines = found.prefix(limit).map { number, line in
      LogLine(
        number: number, time: Timestamp(rfc3339: line.time), level: "\(line.level.name)", module: line.module,
        message: line.message, requestID: line.requestID,
        fields: Dictionary(line.fields.map { ($0.key, $0.value) }) { $1 })
    }
    return try Page(
      part: lines, request, lastKey: found.count > limit ? "\(lines[limit - 1].number)" : nil,
      total: recent.count)
  }

  package struct Levels: Codable, Sendable {
    package let node, levels, configured: String
    /// The time at which the configured levels return.
    package let until: Timestamp?
    package let modules: [String]

    fileprivate init(_ node: OperatedNode) throws {
      let features = try node.requireRunning()
      self.node = features.nodeName
      configured = node.configuration.logging.level.description
      levels = features.context.logs.levels.description
      modules = features.context.logs.modules
      until = try node.monitor().levelsResetAt
    }
  }

  package struct LevelsChange: Codable, Sendable {
    /// In the syntax of `logging.level`. Without it, the configured levels return at once.
    let levels: String?
    let seconds: Int?

    package init(levels: String?, seconds: Int?) {
      self.levels = levels
      self.seconds = seconds
    }
  }

  package static let logLevels = NodeOperation(
    "logging levels", .get, "/logs/levels", right: .describe, "Show the current log levels.",
    example: Nothing(),
    isAlwaysAvailable: true
  ) { _, call in try Levels(call.node) }

  package static let setLogLevels = NodeOperation(
    "logging set", .put, "/logs/levels", right: .manage, "Change the log levels for a limited time.",
    example: LevelsChange(levels: "info,kafka=debug", seconds: 3600), audit: .attempted, subject: ["levels"]
  ) { request, call in
    let seconds = try checked(request.seconds ?? 3600, "seconds", in: 1...86_400)
    let levels: LogLevels?
    do { levels = try request.levels.map { try LogLevels(parsing: $0) } } catch {
      throw CommandFailure(.usage, "\(error)")
    }
    try call.node.monitor().setLevels(levels, forSeconds: seconds)
    return try Levels(call.node)
  }

  // MARK: Connections

  package struct Connection: Codable, Sendable {
    package let id, gateway, address: String
    package let user, client: String?
    package let openedAt: Timestamp
    package let subscriptions: Int?
    /// These are null for a Unix socket, and for a connection that another node relays.
    package let receivedBytes, sentBytes, queuedBytes, bytesPerSecond: UInt64?
  }

  package struct ConnectionSelection: Codable, Sendable {
    let id, user: String?

    package init(id: String?, user: String?) {
      self.id = id
      self.user = user
    }
  }

  package struct ClosedConnections: Codable, Sendable {
    package let closed: Int
  }

  package static let connections = NodeOperation(
    "connections list", .get, "/connections", right: .manage,
    "List the node's client connections, the oldest first.",
    example: ListRequest()
  ) { request, call in
    let all = await (try call.node.requireRunning()).context.loops.acceptedConnections()
    let connections = all.map { status in
      Connection(
        id: status.id, gateway: status.server, address: "\(status.peer)", user: status.client.user,
        client: status.client.software, openedAt: status.openedAt, subscriptions: status.client.subscriptions,
        receivedBytes: status.traffic?.receivedBytes, sentBytes: status.traffic?.sentBytes,
        queuedBytes: status.traffic?.queuedBytes,
        bytesPerSecond: status.traffic.flatMap { _ in UInt64(exactly: status.rate.rounded()) })
    }
    return try Page(connections, request, sortedBy: \.id)
  }

  package static let closeConnections = NodeOperation(
    "connections close", .delete, "/connections", right: .manage,
    "Close one connection, or all connections of a user.",
    example: ConnectionSelection(id: nil, user: "anna"), audit: .attempted, subject: ["id", "user"]
  ) { request, call in
    guard (request.id == nil) != (request.user == nil) else {
      throw CommandFailure(.usage, "either id or user is needed, but not both")
    }
    let closed = await (try call.node.requireRunning()).context.loops.closeConnections {
      request.id == nil ? $0.client.user == request.user : $0.id == request.id
    }
    guard closed > 0 else {
      throw CommandFailure.notFound(
        "this node has no such connection", hint: "`varve connections list` lists the open ones")
    }
    return ClosedConnections(closed: closed)
  }
}

extension AcceptedConnection.Status {
  /// It contains the time, so that it never names a connection of another node or of a later process.
  fileprivate var id: String { "\(String(openedAt.nanoseconds / 1000, radix: 36))-\(number)" }
}
