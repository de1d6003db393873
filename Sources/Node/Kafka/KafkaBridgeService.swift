import KafkaBridge
package import Log
package import Observability
package import Runtime

/// The bridges between the node's event log and Kafka clusters.
package final class KafkaBridgeService: Service {
  private static let healthInterval = Duration.seconds(1)

  package let name = "bridges"
  private let configurations: [KafkaBridge.Configuration]
  private let log: EventLogService
  private let health: Health
  private let logger: Logger
  private let time: any TimeSource
  private let bridges = LockedValue<[KafkaBridge]>([])
  private let isRunning = LockedValue(false)
  /// Closed to stop the bridges, and after they have stopped.
  private let (stopping, stopped) = (AsyncChannel<Never>(), AsyncChannel<Never>())

  /// - Parameter log: must be open when this service starts.
  package init(
    _ bridges: [EntryName: BridgeConfiguration], reserved: ReservedNames, log: EventLogService,
    health: Health, metrics: MetricRegistry, logger: Logger, time: some TimeSource
  ) {
    configurations = bridges.sorted { $0.key < $1.key }.map { name, bridge in
      bridge.bridge(name: name, reserved: reserved, logger: logger)
    }
    self.log = log
    self.health = health
    self.logger = logger
    self.time = time
    if !configurations.isEmpty {
      KafkaBridge.register(in: metrics) { [bridges = self.bridges] in bridges.withLock { $0 } }
    }
  }

  package func start() async throws {
    guard let log = log.log else { preconditionFailure("the event log must start first") }
    let created = configurations.map { KafkaBridge($0, log: log, logger: logger, time: time) }
    bridges.withLock { $0 = created }
  }

  package func run() async throws {
    isRunning.withLock { $0 = true }
    await withTaskGroup(of: Void.self) { group in
      for bridge in bridges.withLock({ $0 }) { group.addTask { await bridge.run() } }
      if !configurations.isEmpty { group.addTask { await self.reportHealth() } }
      _ = await stopping.receive()
      group.cancelAll()
    }
    stopped.end()
  }

  /// A bridge that has stopped leaves the node ready, since its clients are served.
  private func reportHealth() async {
    while true {
      let causes = bridges.withLock { $0 }.flatMap { bridge in
        bridge.progress.partitions.values.compactMap(\.error).filter(\.needsOperator)
          .map { "bridge \(bridge.configuration.name): \($0)" }
      }
      health.component(name).state = causes.min().map { .degraded(reason: $0) } ?? .ready
      do throws(CancellationError) { try await time.sleep(for: Self.healthInterval) } catch { return }
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    stopping.end()
    // Another service may have failed before this one ran.
    guard isRunning.withLock({ $0 }) else { return }
    _ = await stopped.receive()
  }
}
