import Access
import Bangumi
import Capture
import Configuration
import FileService
package import Lifecycle
package import Log
import Namespace
import NodeTables
import Observability
import Projections
import Runtime
import Sync
import Topology
import Volumes

/// The time for which each domain keeps its events.
struct HistoryConfiguration: ConfigurationSection {
  var sync = Limit<Duration>.unlimited
  var files = Limit<Duration>.unlimited
  var canal = Limit<Duration>.unlimited
  var timeline = Limit<Duration>.unlimited
  var volumes = Limit<Duration>.unlimited
  var cluster = Limit<Duration>.unlimited
  var access = Limit<Duration>.unlimited

  static func declare(_ section: inout SectionDeclaration<Self>) {
    let format = ValueFormat<Duration>.duration(.seconds(1) ... .seconds(3650 * 86_400)).orUnlimited("all")
    section.key("sync", \.sync, format, "History of the sync server.")
    section.key("files", \.files, format, "History of the file system's names and attributes.")
    section.key("canal", \.canal, format, "History of captured tables and of Bangumi's catalogue.")
    section.key("timeline", \.timeline, format, "History of Bangumi's timeline.")
    section.key(
      "volumes", \.volumes, format, "History of the volume map that volume servers report to this node.")
    section.key("cluster", \.cluster, format, "History of nodes, disks and storage policies.")
    section.key("access", \.access, format, "History of the principals that were added and revoked.")
  }

  /// The topics whose history can be limited.
  var limits: [String: Limit<Duration>] {
    [
      SyncDomain.topicText: sync, NamespaceDomain.topicText: files, CaptureTopic.canal.rawValue: canal,
      CaptureTopic.separate.rawValue: canal, TimelineDomain.topicText: timeline,
      VolumesDomain.topicText: volumes, TopologyDomain.topicText: cluster, AccessDomain.topicText: access,
    ]
  }

  var isLimited: Bool { limits.values.contains { $0 != .unlimited } }
}

/// Deletes the events that are older than `history` allows, and their traces in the tables. It also runs without that setting,
/// because the leader of its cluster may have it.
package struct HistoryFeature: NodeFeature {
  package static let name = "history"
  package static let loggingModule = "projections"

  private let configuration: NodeConfiguration
  private let histories = LockedValue<[TopicHistory]>([])

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) {
    self.configuration = configuration
    context.metrics.gauge(
      "varve_history_held_back",
      help: "1 while events or tables are kept beyond the limit of a topic's history.",
      labels: ["topic"]
    ) { [histories] in histories.withLock { $0 }.map { ([$0.topic.text], $0.problems.isEmpty ? 0 : 1) } }
  }

  /// Returns the hold with which a backup keeps trims from beginning.
  package func start(_ scope: FeatureScope) async throws -> Hold {
    let trims = Hold()
    guard scope.isServing else { return trims }
    let all = try configuration.history.limits.sorted { $0.key < $1.key }.map { topic, limit in
      TopicHistory(of: try TopicName(topic), limit: limit.amount.map(HistoryLimit.init), trims: trims, scope)
    }
    histories.withLock { $0 = all }
    scope.every(.seconds(1), "history") {
      guard let projections = scope.features.started(ProjectionsFeature.self) else { return }
      for history in all { await history.maintain(projections) }
    }
    scope.reportHealth {
      let problems = all.flatMap(\.problems)
      return problems.isEmpty ? .ready : .degraded(reason: problems.joined(separator: "; "))
    }
    return trims
  }
}

/// The schedule of the work on one topic.
private final class TopicHistory: Sendable {
  private enum Work: CaseIterable {
    case check, trim, renewal
  }

  private struct Failure {
    let reason: String
    let count: Int
    let retry: MonotonicInstant
  }

  let topic: TopicName
  private let limit: HistoryLimit?
  private let trims: Hold
  private let scope: FeatureScope
  private let failures = LockedValue<[Work: Failure]>([:])
  /// The start of the log for which all tables are renewed.
  private let renewed = LockedValue(LogOffset.zero)

  init(of topic: TopicName, limit: HistoryLimit?, trims: Hold, _ scope: FeatureScope) {
    (self.topic, self.limit, self.trims, self.scope) = (topic, limit, trims, scope)
  }

  var problems: [String] {
    failures.withLock { failures in Work.allCases.compactMap { failures[$0]?.reason } }
  }

  @Sendable private func projections() throws -> [any Projection] {
    try Features.projections.filter { $0.topic == topic }
  }

  func maintain(_ open: OpenProjections) async {
    let log = open.engine.log
    if let limit, scope.mayLead, log.hasTopic(topic) {
      await trim(
        HistoryTrimmer(of: topic, to: limit, in: log, engine: open.engine, projections: projections), open)
    }
    // The projections report a log that cannot be read.
    guard open.engine.statuses.contains(where: { $0.partition.topic == topic }),
      let start = try? await log.events.boundedStart(of: topic), start != renewed.withLock({ $0 })
    else { return }
    await attempt(.renewal, Backoff(.seconds(1), upTo: .seconds(600))) {
      for projection in try projections() { try await renew(projection, from: start, open) }
      renewed.withLock { $0 = start }
    }
  }

  /// It takes all steps before the next trim, or former tables would pile up on a node that trims all the time.
  private func renew(_ projection: some Projection, from start: LogOffset, _ open: OpenProjections)
    async throws
  {
    // An operator's rebuild may be waiting for its swap; then come this rebuild, and the removal of the former tables.
    for _ in 0..<3 {
      if try await onOwnThread({ try await open.engine.renewTables(of: projection, from: start, on: $0) }) {
        return
      }
      try await open.maintain()
      // Other nodes that share tables in PostgreSQL look for new ones every second.
      if open.engine.readModels.snapshotStore == nil { try await scope.time.sleep(for: .seconds(2)) }
    }
    throw HistoryObstacle("\(projection.name) has not switched to its rebuilt tables")
  }

  private func trim(_ trimmer: HistoryTrimmer, _ open: OpenProjections) async {
    var due: HistoryTrimmer.Work?
    await attempt(.check, Backoff(.seconds(1), upTo: .seconds(4))) {
      // No feature opens this domain before a volume server reports.
      if topic.text == VolumesDomain.topicText {
        _ = try await open.open(try VolumesDomain(), isShared: true)
      }
      due = try await trimmer.due(dependent: dependent())
      if case .trim? = due, trims.isHeld {
        due = nil
        throw HistoryObstacle("a backup is copying the log")
      }
      if due == nil { failures.withLock { $0[.trim] = nil } }
    }
    guard let due else { return }
    // An attempt reads all rows several times, and may leave records behind.
    await attempt(.trim, Backoff(trimmer.limit.step / 8, upTo: trimmer.limit.age)) {
      let dependent = try dependent()
      try await onOwnThread { try await trimmer.run(due, dependent: dependent, on: $0) }
    }
  }

  private func dependent() throws -> (any HistoryDependent)? {
    let isFiles = topic.text == NamespaceDomain.topicText
    let isCopied =
      topic.text == TopologyDomain.topicText
      && scope.features.configuration.map(FilesFeature.isEnabled) == true
    guard isFiles || isCopied else { return nil }
    guard let files = scope.features.started(FilesFeature.self) else {
      throw HistoryObstacle("the file system is not running")
    }
    return isFiles ? files.service : files.service.logCopies
  }

  private func onOwnThread<Output: Sendable>(_ body: @escaping @Sendable (EventLoop) async throws -> Output)
    async throws
    -> Output
  {
    try await TemporaryEventLoop.with { loop in try await loop.run { try await body(loop) } }
  }

  private func attempt(_ work: Work, _ backoff: Backoff, _ body: () async throws -> Void) async {
    let earlier = failures.withLock { $0[work] }
    if let earlier, scope.time.monotonic < earlier.retry { return }
    do {
      try await body()
      failures.withLock { $0[work] = nil }
    } catch {
      if Task.isCancelled { return }
      let reason = "old \(work == .renewal ? "tables" : "events") of \(topic) are kept: \(error)"
      let count = (earlier?.count ?? 0) + 1
      let retry = scope.time.monotonic.advanced(by: backoff.delay(after: count))
      failures.withLock { $0[work] = Failure(reason: reason, count: count, retry: retry) }
      if reason != earlier?.reason { scope.logger.warning("history held back", ["cause": .string(reason)]) }
    }
  }
}
