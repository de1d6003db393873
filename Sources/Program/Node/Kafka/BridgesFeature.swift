import Features
import KafkaBridge
import Observability

/// The bridges between the node's event log and Kafka clusters.
struct BridgesFeature: NodeFeature {
  static let name = "bridges"
  static let loggingModule = "bridge"

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.bridges.isEmpty ? "bridges" : nil
  }

  private let configurations: [KafkaBridge.Configuration]

  init(_ configuration: NodeConfiguration, _ context: NodeContext) {
    configurations = configuration.bridges.sorted { $0.key < $1.key }.map { name, bridge in
      bridge.bridge(
        name: name, reserved: configuration.reservedNames, logger: context.logger(Self.loggingModule))
    }
  }

  func start(_ scope: FeatureScope) async throws -> [KafkaBridge] {
    try await scope.waitUntilLeading()
    let log = try await scope.need(LogFeature.self)
    let bridges = configurations.map { KafkaBridge($0, log: log, logger: scope.logger, time: scope.time) }
    KafkaBridge.register(in: scope.metrics) { bridges }
    for bridge in bridges { scope.run { await bridge.run() } }
    scope.reportHealth {
      let causes = bridges.flatMap { bridge in
        bridge.progress.partitions.values.compactMap(\.error).filter(\.needsOperator)
          .map { "bridge \(bridge.configuration.name): \($0)" }
      }
      // A bridge that has stopped leaves the node ready, since its clients are served.
      return causes.min().map { .degraded(reason: $0) } ?? .ready
    }
    return bridges
  }
}
