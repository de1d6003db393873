import AdminGateway
import Backup
import CommandLine
import DeclaredProjections
import Disk
import EventLog
import Features
import FileService
package import Node
import NodeTables
import Observability
import Projections
import Publishing
package import Runtime

/// The state of a running node at a glance.
package struct NodeOverview: Codable, Sendable {
  package struct Service: Codable, Sendable {
    package enum State: String, Codable, CaseIterable, Sendable {
      case ready, degraded
      case notReady = "not ready"
      case failed, off
    }

    package let name: String
    package let state: State
    package let reason: String?
    /// URLs, addresses or mounted directories.
    package let addresses: [String]
    /// The key of the configuration that would turn the service on.
    package let keyToEnable: String?
  }

  /// Something that needs an operator.
  package struct Finding: Codable, Equatable, Sendable {

    package typealias Severity = AlertsConfiguration.Severity

    package let severity: Severity
    package let subject, text, remedy: String
    /// True if all nodes of a cluster find the same.
    package var concernsCluster = false
  }

  package static let certificateNotice = 14 * 86_400 as Int64

  /// The name in the cluster, or else that of the machine.
  package let name: String?
  /// The names of the nodes that `X-Varve-Node` can choose; empty outside a cluster, and on a witness.
  package let dataNodes: [String]
  package let version: String
  package let startedAt: Timestamp
  package let ready: Bool
  package let data: String
  package let totalBytes, freeBytes: UInt64
  /// The rate at which the free space shrinks, and the time at which it ends; nil unless that is within a year.
  package private(set) var growthBytesPerDay: Int?
  package private(set) var fullAt: Timestamp?
  /// The setting that says where the events of the domains are.
  package let log: String
  /// Nil until the log is open.
  package let topics: Int?
  /// The location of the read models, and the largest number of events that one of them lacks; nil until they are open.
  package let tables: String?
  package let lagMaximum: Int64?
  package let runningJobs: Int
  /// False on a follower, since the leader makes the backups.
  package let makesBackups: Bool
  /// The time at which this node began its last complete backup, and the seconds since then.
  package let lastBackupAt: Timestamp?
  package let backupAgeSeconds: Int64?
  /// The whole seconds by which the records or the content in the backup are behind the log; nil unless this node ships them.
  package let backupLagSeconds: Int64?
  /// The stripes of the file system that cannot be read; nil while it is not open.
  package let lostStripes: Int?
  package let services: [Service]
  package private(set) var attention: [Finding] = []

  init(_ node: OperatedNode, jobs: JobTable? = nil) async throws {
    let features = try node.requireRunning()
    name = features.nodeName
    dataNodes = features.dataNodeNames
    let context = features.context
    let path = node.dataPath
    let space = try await node.blocking { try LocalFileSystem().space(at: path) }
    let report = context.health.report
    let engine = features.started(ProjectionsFeature.self)?.engine
    version = VarveVersion.text
    startedAt = node.startedAt
    ready = report.isReady
    data = path.string
    totalBytes = space.totalBytes
    freeBytes = space.availableBytes
    log = node.configuration.logSetting
    topics = features.started(LogFeature.self)?.topicCount
    tables = engine?.readModels.location
    lagMaximum = engine.map { $0.statuses.map { Int64($0.backlog) }.max() ?? 0 }
    runningJobs = jobs?.all(for: .owner(at: "")).count { $0.state == .running } ?? 0
    let backup = features.started(BackupFeature.self)?.last
    makesBackups = features.isLeading
    lastBackupAt = backup
    backupAgeSeconds = backup.map { max(0, context.time.wall.seconds - $0.seconds) }
    backupLagSeconds = features.started(ShippingFeature.self)?.lag.map {
      max($0.records, $0.content).components.seconds
    }
    lostStripes = features.started(FilesFeature.self).map { RedundancyMonitor($0.service).lostStripes }
    services = Self.services(of: features, report, node.configuration)
    let forecast = try node.monitor().forecast(.freeBytes, free: freeBytes, total: totalBytes)
    if let trend = forecast.trend {
      growthBytesPerDay = trend.bytesPerDay
      fullAt = Timestamp(seconds: context.time.wall.seconds + trend.secondsLeft, nanoseconds: 0)
    }
    attention = findings(
      unreachable: features.unreachableNodes, shortages: try node.monitor().shortages(data: forecast),
      certificates: context.provided(ListenerTLS.self).flatMap(\.report), at: context.time.wall)
    for projection in features.started(DeclaredFeature.self)?.catalogue.projections ?? [] {
      let condition = projection.condition(following: nil)
      let hasTables = projection.statuses.contains { !$0.isBuild }
      guard condition == .stopped || condition == .behind && hasTables else { continue }
      let finding = Finding(
        severity: condition == .stopped ? .error : .warning, subject: "projection \(projection.name)",
        text:
          "it \(condition == .stopped ? "has stopped" : "is behind the log"), so its readers get "
          + (hasTables ? "outdated rows" : "no rows"),
        remedy: "`varve projections list` shows its lag and any error")
      attention.insert(finding, at: condition == .stopped ? 0 : attention.count)
    }
    if context.provided(SecretReloader.self).first?.hasFailed == true {
      attention.append(
        Finding(
          severity: .warning, subject: "secrets",
          text: "the last reload failed, so the earlier tokens and secrets are in use",
          remedy: "correct the configuration or the file of the secret, and send the node SIGHUP"))
    }
    if let held = node.startedLog?.heldTopics, let first = held.first {
      attention.append(
        Finding(
          severity: .warning, subject: "retention",
          text:
            "a repair or a restore has suspended the retention and compaction of \(held.count.counted("topic")), first \(first)",
          remedy: "let your consumers read what they need; "
            + "then change the topic's retention or cleanup with `varve log topic alter`, or keep them with `varve log retention \(first) --resume`"
        ))
    }
    attention += try node.monitor().laggingConsumers
    for found in node.startedLog?.consumers.compactMap(UnfinishedImport.init) ?? [] {
      attention.append(
        Finding(severity: .warning, subject: "topic \(found.topic)", text: found.text, remedy: found.remedy))
    }
  }

  /// The features in the order of their start, and then the other components that report their health, such as bridges.
  private static func services(
    of features: Features, _ report: HealthReport, _ configuration: NodeConfiguration
  ) -> [Service] {
    let listeners = features.listeners
    let names = Features.all.map { $0.name }
    return
      (names + report.components.map(\.name).filter { !(names + ["node", "loops", "drain"]).contains($0) })
      .map {
        name in
        let feature = Features.all.first { $0.name == name }
        let (state, reason): (Service.State, String?) =
          switch report.components.first(where: { $0.name == name })?.state {
          case nil: (.off, nil)
          case .ready: (.ready, nil)
          case .degraded(let reason): (.degraded, reason)
          case .notReady(let reason): (.notReady, reason)
          case .failed(let reason): (.failed, reason)
          }
        return Service(
          name: name, state: state, reason: reason,
          addresses: listeners.first { $0.name == feature?.listener?.name }?.locations ?? [],
          keyToEnable: feature?.keyToEnable(in: configuration))
      }
  }

  private func findings(
    unreachable: [String], shortages: [Finding], certificates: [CertificateReport], at now: Timestamp
  )
    -> [Finding]
  {
    var findings: [Finding] = []
    func add(
      _ severity: Finding.Severity, _ subject: String, _ text: String, remedy: String,
      concernsCluster: Bool = false
    ) {
      findings.append(
        Finding(
          severity: severity, subject: subject, text: text, remedy: remedy, concernsCluster: concernsCluster))
    }
    if let lostStripes, lostStripes > 0 {
      add(
        .error, "file system", "\(lostStripes.counted("stripe")) cannot be read",
        remedy:
          "bring back the disks that `varve files disk list` shows as offline, or move the disks of a removed node to a new node; "
          + "`varve files verify` names the files"
      )
    }
    for name in unreachable {
      add(
        .warning, "node \(name)", "there is no connection to it",
        remedy: "start it or repair its network; if it is lost, see docs/operating/recovery.md",
        concernsCluster: true)
    }
    for service in services {
      guard let reason = service.reason else { continue }
      let remedy =
        switch service.state {
        case .failed: "remove the cause, and restart the node"
        case .degraded: "the service is still running, but fix this problem soon"
        default: "fix this problem; the node then continues without a restart"
        }
      add(
        service.state == .degraded ? .warning : .error, service.name, reason, remedy: remedy,
        concernsCluster: reason.hasPrefix(ReplicationFeature.notInSync))
    }
    findings += shortages
    for (index, certificate) in certificates.enumerated() {
      let subject =
        "certificate \(certificates[...index].count { $0.listener == certificate.listener }) of \(certificate.listener)"
      let remedy = "replace the files that the key tls names, and send the node SIGHUP"
      let left = certificate.notAfter.seconds - now.seconds
      if left < Self.certificateNotice {
        add(
          left < 0 ? .error : .warning, subject,
          "\(certificate.subject) is valid until \(certificate.notAfter)", remedy: remedy)
      } else if let failure = certificate.failure {
        add(.warning, subject, "loading the current files failed: \(failure)", remedy: remedy)
      }
    }
    for job in PeriodicJobRegistry.process.jobs where job.lastErrorAt == job.lastRun {
      guard let error = job.lastError else { continue }
      add(
        .warning, "periodic job \(job.name)", error,
        remedy: "the job will be retried at its next run; `varve jobs periodic` shows its runs")
    }
    return findings.filter { $0.severity == .error } + findings.filter { $0.severity != .error }
  }
}
