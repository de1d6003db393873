import CommandLine
import Core
package import Disk
import Features
import Glibc
import Membership
import OTLP
package import Observability
import Projections
package import Runtime

extension NodeContext {
  /// Starts logging and the event loops.
  package init(
    logging: LoggingConfiguration, loops: EventLoopGroup.Configuration = .server,
    data: FilePath = FilePath("."), isInCluster: Bool = false
  ) throws {
    try self.init(
      logs: Self.pipeline(logging), loops: loops, data: data, isInCluster: isInCluster,
      leaderPatience: Failover.waitMaximum)
  }

  package init(_ configuration: NodeConfiguration) throws {
    var loops = EventLoopGroup.Configuration.server
    if configuration.runtime.loops > 0 { loops.loops = configuration.runtime.loops }
    loops.poolThreads = configuration.runtime.blockingThreads
    loops.poolQueueLimit = RuntimeConfiguration.blockingQueue
    try self.init(
      logging: configuration.logging, loops: loops, data: FilePath(configuration.data),
      isInCluster: configuration.isInCluster)
  }

  /// Creates the life cycle of the process and installs the crash report. Call it on the main thread.
  ///
  /// - Parameters:
  ///   - services: they start in this order, after the event loops, and stop in reverse.
  ///   - acceptsClients: false if the limit of connections is of no interest.
  package func serviceGroup(
    _ services: [any Service], stopWithin: Duration = ServiceGroup.Limits().stopWithin,
    acceptsClients: Bool = true
  ) throws -> ServiceGroup {
    try CrashReport.install(logs: logs)
    var limits = ServiceGroup.Limits()
    limits.stopWithin = stopWithin
    let eventLoops = EventLoopService(
      loops, watchedFrom: monitorLoop, metrics: metrics, logger: acceptsClients ? logger("node") : .disabled)
    let manager = try ServiceManager(
      loops: { loops.loops + provided(EventLoop.self) }, isRestarting: { isRestarting },
      logger: logger("lifecycle"))
    let renewal: [any Service] = provided(ListenerTLS.self).isEmpty ? [] : [CertificateRenewal(context: self)]
    let group = try ServiceGroup(
      services: [eventLoops] + tracing() + renewal + services, logs: logs, health: health, limits: limits,
      manager: manager)
    for step in reloadSteps { group.onReload(step.name) { _ = try await loops.pool.perform(step.run) } }
    return group
  }

  /// Like `serviceGroup(_:stopWithin:)`, for a process with the section `shutdown`.
  package func serviceGroup(_ services: [any Service], shutdown: ShutdownConfiguration) throws -> ServiceGroup
  {
    let drain: [any Service] =
      shutdown.drainDelay > .zero ? [DrainDelay(delay: shutdown.drainDelay, context: self)] : []
    return try serviceGroup(services + drain, stopWithin: shutdown.drainDelay + shutdown.deadline)
  }

  /// The exporter of spans, if the environment names a collector.
  ///
  /// A mistake in the variables only turns tracing off, because an orchestrator may set the variables for all its programs.
  private func tracing() -> [any Service] {
    let logger = logger("tracing")
    do {
      guard var settings = try TracingSettings(reading: { getenv($0).map { String(cString: $0) } }) else {
        return []
      }
      let defaults = [
        "service.name": "varve", "service.version": VarveVersion.text,
        "service.instance.id": "\(UUID.random())",
        "host.name": LockHolder.current(time: time).host,
      ]
      settings.resource.merge(defaults) { given, _ in given }
      return [try SpanExporter(settings, of: .process, on: loops, metrics: metrics, logger: logger)]
    } catch {
      logger.error("tracing is off", ["cause": .error(error)])
      return []
    }
  }

  /// True while a leader stops in order to come back as a follower.
  fileprivate var isRestarting: Bool { provided(ProcessRestart.self).first?.successor != nil }

  private static func pipeline(_ configuration: LoggingConfiguration) throws -> LoggingPipeline {
    let format: LoggingFormat = configuration.format == .json ? .json : .logfmt
    guard let file = configuration.file else {
      return try LoggingPipeline(
        sink: DescriptorSink.standardError(), format: format, levels: configuration.level)
    }
    do {
      return try LoggingPipeline(sink: try FileSink(path: file), format: format, levels: configuration.level)
    } catch let error as LoggingSinkError {
      throw CommandFailure(
        .cannotCreate, "opening the log file failed: \(error)", hint: "see the key logging.file")
    }
  }
}

/// The service that stops first. While it waits, the node reports that it is not ready but serves all requests, so that load
/// balancers can take it out before it closes a port.
private struct DrainDelay: Service {
  let name = "drain"
  let delay: Duration
  let context: NodeContext

  func stop(deadline: MonotonicInstant) async {
    // A node that has failed cannot serve, and the caller of a transfer is waiting for the new leader.
    guard context.health.report.isLive, !context.isRestarting else { return }
    context.logger("lifecycle").info("waiting for load balancers", ["delay": .duration(delay)])
    do { try await context.time.sleep(for: delay) } catch { return }
  }
}
