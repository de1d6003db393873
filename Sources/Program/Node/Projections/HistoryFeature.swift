import Access
import Bangumi
import Capture
import Configuration
package import EventLog
package import Features
import FileService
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

  /// The topics whose history can be limited, and their keys.
  static let keys = [
    SyncDomain.topicText: "sync", NamespaceDomain.topicText: "files", CaptureTopic.canal.rawValue: "canal",
    CaptureTopic.separate.rawValue: "canal", TimelineDomain.topicText: "timeline",
    VolumesDomain.topicText: "volumes", TopologyDomain.topicText: "cluster", AccessDomain.topicText: "access",
  ]

  var limits: [String: Limit<Duration>] {
    [
      "sync": sync, "files": files, "canal": canal, "timeline": timeline, "volumes": volumes,
      "cluster": cluster, "access": access,
    ]
  }

  func isLimited(_ topic: String) -> Bool { Self.keys[topic].flatMap { limits[$0]?.amount } != nil }
}

/// Deletes the events that are older than the `history` in force allows, and their traces in the tables.
package struct HistoryFeature: NodeFeature {
  package static let name = "history"
  package static let loggingModule = "projections"

  private let histories = LockedValue<[TopicHistory]>([])

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) {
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
    let settings = try await scope.need(SettingsFeature.self)
    let all = try HistoryConfiguration.keys.keys.sorted().map { try TopicName($0) }.map { topic in
      TopicHistory(
        of: topic, trims: trims, scope,
        projections: { try Features.projections.filter { $0.topic == topic } },
        prepare: { try await Self.prepareTrim(of: topic, $0, scope) })
    }
    histories.withLock { $0 = all }
    scope.every(.seconds(1), "history") {
      guard let projections = scope.features.started(ProjectionsFeature.self) else { return }
      for history in all {
        let age = try await settings.inForce()?.history(of: history.topic.text)
        await history.maintain(projections, limit: age.map(HistoryLimit.init))
      }
    }
    scope.reportHealth {
      let problems = all.flatMap(\.problems)
      return problems.isEmpty ? .ready : .degraded(reason: problems.joined(separator: "; "))
    }
    return trims
  }

  private static func prepareTrim(of topic: TopicName, _ open: OpenProjections, _ scope: FeatureScope)
    async throws -> (any HistoryDependent)?
  {
    if topic.text == VolumesDomain.topicText { try await open.openVolumeMap() }
    let isFiles = topic.text == NamespaceDomain.topicText
    let isCopied =
      topic.text == TopologyDomain.topicText
      && scope.features.configuration.map(FilesFeature.isEnabled) == true
    guard isFiles || isCopied else { return nil }
    guard let files = scope.features.started(FilesFeature.self) else {
      throw HistoryObstacle("the file system is not running")
    }
    return isFiles ? files.service : files.service.durability.logCopies
  }
}
