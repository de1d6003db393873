import AdminGateway
import CommandLine
import Core
import Disk
import Features
import HTTP
import HTTPClient
import JSON
import LogReplication
import Node
import Observability
import Runtime
import TLS

/// The state machine that decides which notices to send to the webhook.
struct AlertTracker {
  typealias Finding = NodeOverview.Finding

  struct Notice: Equatable {
    enum Status: String { case firing, resolved, test }

    let status: Status
    let finding: Finding
  }

  let delay: Duration
  /// The alerts that the webhook has accepted, by their subjects.
  private(set) var firing: [String: Finding]
  /// The times since which subjects have been in another state than the webhook knows.
  private var changed: [String: MonotonicInstant] = [:]

  init(delay: Duration, firing: [String: Finding] = [:]) {
    self.delay = delay
    self.firing = firing
  }

  /// Returns each notice again until it is `delivered`. A new text is no reason for a notice, but a new severity is.
  ///
  /// - Parameter isLeading: only the leader fires the alerts of the whole cluster. A former leader still resolves its own.
  mutating func notices(for findings: [Finding], isLeading: Bool, at now: MonotonicInstant) -> [Notice] {
    let own = findings.filter { isLeading || !$0.concernsCluster || firing[$0.subject] != nil }
    let current = Dictionary(own.map { ($0.subject, $0) }) { worst, _ in worst }
    let subjects = Set(current.keys).union(firing.keys).filter {
      current[$0]?.severity != firing[$0]?.severity
    }
    changed = Dictionary(uniqueKeysWithValues: subjects.map { ($0, changed[$0] ?? now) })
    return changed.filter { now.since($0.value) >= delay }.keys.sorted().compactMap { subject in
      if let finding = current[subject] { return Notice(status: .firing, finding: finding) }
      return firing[subject].map { Notice(status: .resolved, finding: $0) }
    }
  }

  mutating func delivered(_ notice: Notice) {
    firing[notice.finding.subject] = notice.status == .firing ? notice.finding : nil
    changed[notice.finding.subject] = nil
  }
}

/// Posts what needs attention to `alerts.webhook`. It does not use the event log, whose failures it has to report.
final class Webhook: Sendable {
  struct Failure: Error, CustomStringConvertible {
    let description: String
  }

  private struct Body: Encodable {
    let id, status: String
    let severity: NodeOverview.Finding.Severity
    let cluster: String?
    let node, subject, detail, remedy: String
    let time: Timestamp
    /// The member that Slack, Mattermost and Google Chat show.
    let text: String
  }

  private static let jobName = "alerts"

  private let node: OperatedNode
  private let features: Features
  private let address: Secret
  private let client: HTTPClient
  private let logger: Logger

  /// The file with the alerts that are firing, so that they are resolved after a restart.
  private var path: FilePath { features.context.data / "alerts.json" }

  /// Starts sending alerts. Returns nil if no webhook is configured.
  init?(for node: OperatedNode, _ scope: FeatureScope) throws {
    let configuration = node.configuration.alerts
    guard let address = configuration.webhook else { return nil }
    _ = try AlertsConfiguration.url(address)
    guard configuration.token?.isBearerToken ?? true else {
      throw CommandFailure(.configuration, "alerts.token must be printable ASCII without spaces")
    }
    var settings = HTTPClient.Configuration(name: "alerts")
    settings.tls = try TLSClientContext()
    settings.timeouts.request = .seconds(30)
    self.node = node
    self.address = address
    features = scope.features
    logger = scope.logger
    client = HTTPClient(settings, on: scope.loops, metrics: scope.metrics)
    scope.onStop { [client] _ in await client.shutDown(within: .zero) }
    let job = PeriodicJob(Self.jobName, every: min(configuration.delay / 2, .seconds(10)), time: scope.time)
    scope.spawn { [self] in
      var tracker = AlertTracker(delay: configuration.delay, firing: await load())
      await job.run(logger: logger) { try await check(&tracker) }
    }
  }

  private func check(_ tracker: inout AlertTracker) async throws {
    let context = features.context
    if context.health.component("node").state == .notReady(reason: "stopping") { return }
    let sendsWarnings = node.configuration.alerts.severity == .warning
    let findings = try await NodeOverview(node).attention.filter {
      (sendsWarnings || $0.severity == .error) && $0.subject != "periodic job \(Self.jobName)"
    }
    var failure: (any Error)?
    for notice in tracker.notices(for: findings, isLeading: features.isLeading, at: context.time.monotonic) {
      // One that the webhook refuses, or a full disk, must not hold back the others.
      do {
        try await send(notice)
        tracker.delivered(notice)
        try await context.fileSystem.replace(
          atomically: path, with: ByteBuffer(try JSONValue(encoding: tracker.firing).text()))
      } catch {
        failure = error
      }
    }
    if let failure { throw failure }
  }

  private func load() async -> [String: NodeOverview.Finding] {
    do {
      return try await node.blocking { [path] in
        guard try LocalFileSystem().exists(path) else { return [:] }
        let bytes = try LocalFileSystem().contents(of: path, bytesMaximum: 16 << 20)
        return try JSONValue(parsing: bytes.readable).decoded(as: [String: NodeOverview.Finding].self)
      }
    } catch {
      logger.warning("reading the firing alerts failed", ["cause": .error(error)])
      return [:]
    }
  }

  func send(_ notice: AlertTracker.Notice) async throws {
    let finding = notice.finding
    let name = features.nodeName
    let cluster = features.clusterStatus?.leadership.roster.name
    let source = finding.concernsCluster ? cluster ?? name : name
    let label = notice.status == .firing ? finding.severity.rawValue : notice.status.rawValue
    let body = Body(
      id: "\(source)/\(finding.subject)", status: notice.status.rawValue, severity: finding.severity,
      cluster: cluster,
      node: name, subject: finding.subject, detail: finding.text, remedy: finding.remedy,
      time: features.context.time.wall,
      text: "[\(label)] \(source): \(finding.subject): \(finding.text)")
    var request = HTTPClientRequest(
      .post, try AlertsConfiguration.url(address),
      body: .bytes(ByteBuffer(try JSONValue(encoding: body).text())))
    request.fields.append("content-type", "application/json")
    if let token = node.configuration.alerts.token {
      request.fields.append("authorization", "Bearer \(token.reveal())")
    }
    let response: HTTPClientResponse
    do { response = try await client.execute(request) } catch {
      throw Failure(description: "posting to alerts.webhook failed: \(error)")
    }
    await response.cancel()
    guard (200..<300).contains(response.status.code) else {
      throw Failure(description: "alerts.webhook responded with the status \(response.status.code)")
    }
    logger.info("alert sent", ["subject": .string(finding.subject), "status": .string(body.status)])
  }
}
