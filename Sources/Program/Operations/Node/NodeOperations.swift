package import AdminGateway
import CommandLine
import Configuration
import EventLog
package import Features
import HTTP
package import JSON
package import Node
import Observability
package import Runtime

/// The operations on the node itself: its state, its configuration, its jobs and its audit.
package enum NodeOperations {
  static let all: [AnyNodeOperation] = [
    overview, attention, configuration, configurationSources, reloadCertificates, listJobs, showJob, stopJob,
    listPeriodicJobs,
    audit,
  ]

  package static let overview = NodeOperation(
    "status", .get, "/overview", right: .describe, "Show the node with its services and their addresses.",
    example: Nothing(), isAlwaysAvailable: true
  ) { _, call in try await NodeOverview(call.node, jobs: call.jobs) }

  package static let attention = NodeOperation(
    "attention", .get, "/attention", right: .describe, "List what needs an operator, the worst first.",
    example: ListRequest(), isAlwaysAvailable: true
  ) { request, call in
    try Page(try await NodeOverview(call.node).attention, request) {
      "\($0.severity == .error ? 0 : 1) \($0.subject)"
    }
  }

  // MARK: Configuration

  package struct ConfigurationQuery: Codable, Sendable {
    package enum Format: String, Codable, CaseIterable, Sendable {
      case text, yaml, json
    }

    /// Also requests the configuration as `varve config show` prints it.
    let format: Format?

    package init(format: Format?) { self.format = format }
  }

  package struct ConfigurationReport: Codable, Sendable {
    package struct Entry: Codable, Sendable {
      package let key: String
      package let value: JSONValue
      package let source: String
      package let `default`: JSONValue
      package let meaning: String
    }

    package struct Certificate: Codable, Sendable {
      package let listener, subject: String
      package let notAfter: Timestamp
      /// The reason why the current files are not in use.
      package let failure: String?
    }

    package let entries: [Entry]
    package let certificates: [Certificate]
    package let document: String?
  }

  // Even without its secrets, a configuration names the principals and the servers behind the node.
  package static let configuration = NodeOperation(
    "config show", .get, "/configuration", right: .manage,
    "Show every key with its value and source. Secrets are masked.",
    example: ConfigurationQuery(format: nil), isAlwaysAvailable: true
  ) { request, call in
    let loaded = try call.node.started().loaded
    let entries = try loaded.entries.map { entry in
      ConfigurationReport.Entry(
        key: entry.description.key, value: try JSONValue(parsing: entry.value.json),
        source: entry.source.description,
        default: try JSONValue(parsing: entry.description.defaultValue?.json ?? "null"),
        meaning: entry.description.meaning)
    }
    let document = request.format.map { $0 == .text ? loaded.text : $0 == .yaml ? loaded.yaml : loaded.json }
    let certificates = try call.node.requireRunning().context.provided(ListenerTLS.self).flatMap(\.report).map
    {
      ConfigurationReport.Certificate(
        listener: $0.listener, subject: $0.subject, notAfter: $0.notAfter, failure: $0.failure)
    }
    return ConfigurationReport(entries: entries, certificates: certificates, document: document)
  }

  package struct Reloaded: Codable, Sendable {
    /// The keys that have changed, but keep their old values until a restart.
    package var needRestart: [String] = []
  }

  package static let reloadCertificates = NodeOperation(
    "certificates reload", .post, "/certificates/reload", right: .manage,
    "Read certificates, keys, tokens and other secrets again, as SIGHUP does.", example: Nothing(),
    audit: .attempted
  ) { _, call in
    let context = try call.node.requireRunning().context
    let logger = context.logger("lifecycle")
    var reloaded = Reloaded()
    var failures = [String]()
    for step in context.reloadSteps {
      do {
        reloaded.needRestart += try await call.node.blocking { try step.run() }
        logger.info("reloaded", ["what": .string(step.name)])
      } catch {
        logger.error("reload failed", ["what": .string(step.name), "cause": .error(error)])
        failures.append("\(step.name): \(error)")
      }
    }
    if failures.isEmpty { return reloaded }
    throw CommandFailure(
      .configuration, failures.joined(separator: "; "),
      hint: "where the reload has failed, the earlier certificates, tokens and secrets stay in use")
  }

  package static let configurationSources = NodeOperation(
    "config sources", .get, "/configuration/sources", right: .owner,
    "Get the file, variables and flags of the configuration, for commands that read the node's files.",
    example: Nothing(), isAlwaysAvailable: true
  ) { _, call in try call.node.started().sources }

  // MARK: Jobs

  package struct JobName: Codable, Sendable {
    let id: String

    package init(id: String) { self.id = id }
  }

  package struct JobQuery: Codable, Sendable {
    let id: String
    /// The time for which the response may wait for the end of the job.
    let waitMs: UInt32?

    package init(id: String, waitMs: UInt32? = nil) {
      self.id = id
      self.waitMs = waitMs
    }
  }

  package static let listJobs = NodeOperation(
    "jobs list", .get, "/jobs", right: .describe, scope: .checkedByWork,
    "List the running and the latest jobs.",
    example: ListRequest(), isAlwaysAvailable: true
  ) { request, call in
    _ = try call.node.requireRunning()
    return try Page(call.jobs.all(for: call.caller), request) { "\($0.startedAt) \($0.id)" }
  }

  package static let showJob = NodeOperation(
    "jobs show", .get, "/jobs/{id}", right: .describe, scope: .checkedByWork,
    "Show the progress or the outcome of a job.",
    example: JobQuery(id: "5d41402abc4b", waitMs: 200), isAlwaysAvailable: true
  ) { request, call in
    try await call.jobs.job(request.id, for: call.caller, waiting: .milliseconds(request.waitMs ?? 0))
  }

  package static let stopJob = NodeOperation(
    "jobs stop", .delete, "/jobs/{id}", right: .describe, scope: .checkedByWork,
    "Stop a job. It needs the right of the job's operation.", example: JobName(id: "5d41402abc4b"),
    audit: .attempted
  ) { request, call in
    try call.jobs.stop(request.id, for: call.caller)
    return try await call.jobs.job(request.id, for: call.caller)
  }

  package struct PeriodicJobReport: Codable, Sendable {
    package let name: String
    package let intervalMs, runs, failures: Int
    package let lastRunAt: Timestamp?
    package let lastDurationMs: Int?
    package let lastError: String?
    package let lastErrorAt: Timestamp?
  }

  package static let listPeriodicJobs = NodeOperation(
    "jobs periodic", .get, "/periodic-jobs", right: .describe, "List the background work that repeats.",
    example: ListRequest(), isAlwaysAvailable: true
  ) { request, call in
    _ = try call.node.requireRunning()
    let jobs = PeriodicJobRegistry.process.jobs.map { job in
      PeriodicJobReport(
        name: job.name, intervalMs: Int(job.interval / .milliseconds(1)), runs: job.runs,
        failures: job.failures,
        lastRunAt: job.lastRun, lastDurationMs: job.lastDuration.map { Int($0 / .milliseconds(1)) },
        lastError: job.lastError, lastErrorAt: job.lastErrorAt)
    }
    return try Page(jobs, request, sortedBy: \.name)
  }

  // MARK: Audit

  package static let audit = NodeOperation(
    "audit", .get, "/audit", right: .manage, "List the changes that were made or refused, the newest first.",
    example: ListRequest(limit: 20)
  ) { request, call in
    let node = call.node
    // The subject of an operation on private data may be private too, such as the path of a file.
    let routes =
      call.caller.seesPrivateData
      ? [] : OperatedNode.operations.map { $0.bound(to: node).route }
    let hidden = Set(routes.filter { $0.right == .node }.map(\.name))
    return try await node.blocking {
      do {
        let partition = try node.logDirectory().partition(AuditTopic.partition)
        return try AuditTopic.page(request, of: partition.extent(), hidingSubjectsOf: hidden) {
          try partition.reader(from: .offset($0))
        }
      } catch LogError.unknownTopic {
        return try Page([AuditEntry](), request, sortedBy: \.requestID)
      }
    }
  }
}

extension OperatedNode {
  /// Returns the features of the running node, for operations that have no meaning without one.
  package func requireRunning() throws -> Features {
    if let serving { return serving }
    throw CommandFailure(
      .unavailable, "no node is running on \(configuration.data)",
      hint: "`varve serve` starts one, and its log says what a start is waiting for; "
        + "--data names another directory, and --node a node on another machine",
      reason: "not_running")
  }

  fileprivate func started() throws -> StartedConfiguration {
    guard let started = try requireRunning().context.provided(StartedConfiguration.self).first else {
      preconditionFailure("a node is started with its configuration")
    }
    return started
  }
}
