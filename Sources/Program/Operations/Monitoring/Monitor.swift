import AdminGateway
import ClusterCalls
import Core
import Disk
import EventLog
import Features
import KafkaGateway
import LogReplication
import Node
import Observability
import Projections
import RecordStreams
import Runtime

/// The part of a running node that watches the node itself. It takes samples, sends alerts, and reports to the other nodes.
final class Monitor: Sendable {
  private typealias Readings = (metrics: [String: [MetricReading]], time: MonotonicInstant)

  /// The numbers whose cost grows with the log. All callers share them for a moment.
  struct Totals {
    let log: LogSummary?
    let files: NodeActivity.Files?
    let recordsPerSecond: Double
    let lag: Int
    fileprivate let appended: [MetricReading]
    fileprivate let time, expiry: MonotonicInstant
  }

  /// The response to another node of the cluster.
  struct Report: Codable {
    let findings: [NodeOverview.Finding]
    let files: NodeActivity.Files?
  }

  private struct State {
    var samples = Samples()
    var unsaved = 0
    var readings: Readings?
    var freeBytes, totalBytes, heapBytes: Double?
    /// The shortages of space that were logged, by their subjects.
    var shortages: [String: (severity: NodeOverview.Finding.Severity, time: MonotonicInstant)] = [:]
    var totals: Totals?
    var lagTrend = LagTrend()
    var workers: [Worker: (processed: Int, perSecond: Double)] = [:]
    var levelsReset: (task: Task<Void, Never>, time: Timestamp)?
  }

  private static let unsavedMaximum = 60
  private static let shortageReminder = Duration.seconds(3600)

  let webhook: Webhook?
  let traffic: TrafficMeter
  /// The newest records of the active topics. They are read again only when a topic has changed.
  let latestRecords = LockedValue<[LogSummary.ActiveTopic: [RecordPreview]]>([:])
  private let node: OperatedNode
  private let features: Features
  private let logger: Logger
  private let reports: PeerMethod<Nothing, Report>
  private let state = LockedValue(State())

  private var context: NodeContext { features.context }
  private var samplesPath: FilePath { context.data / "samples" }

  static func start(for node: OperatedNode, _ scope: FeatureScope) throws {
    let monitor = try Monitor(node, scope)
    scope.context.provide(monitor)
    monitor.reports.serve { _, _ in try await monitor.ownReport() }
    scope.metrics.gauge("varve_data_free_bytes", help: "Free space of the data directory's file system.") {
      monitor.state.withLock { $0.freeBytes }
    }
    scope.metrics.gauge("varve_data_size_bytes", help: "Size of the data directory's file system.") {
      monitor.state.withLock { $0.totalBytes }
    }
    scope.metrics.gauge("varve_heap_used_bytes", help: "Memory that is allocated and not yet freed.") {
      monitor.state.withLock { $0.heapBytes }
    }
    scope.metrics.gauge(
      "varve_log_consumer_lag",
      help: "Records between the position of a consumer or a consumer group and the end.",
      labels: ["kind", "consumer", "topic", "partition"]
    ) {
      monitor.largestLags().map { consumer, partition, lag in
        ([consumer.kind, consumer.name, partition.topic.text, String(partition.index)], Double(lag))
      }
    }
    scope.every(.seconds(30), "consumer-lag") { try await node.blocking { monitor.sampleLags() } }
    ScrubOperations.addMetrics(of: scope.features, node.configuration)
    scope.every(.seconds(30), "release-memory") { try await node.blocking { Allocator.releaseFreeMemory() } }
    scope.onStop { _ in await monitor.save() }
    let job = PeriodicJob(
      "samples", every: .seconds(Samples.fineStep), after: .zero, includesRun: true, time: scope.time)
    scope.spawn {
      await monitor.load()
      await job.run(logger: monitor.logger) { try await node.blocking { try monitor.sample() } }
    }
  }

  private init(_ node: OperatedNode, _ scope: FeatureScope) throws {
    reports = PeerMethod("monitor", scope.context.calls)
    self.node = node
    features = scope.features
    logger = scope.logger
    webhook = try Webhook(for: node, scope)
    traffic = TrafficMeter(scope)
  }

  // MARK: Samples

  var samples: Samples { state.withLock { $0.samples } }

  private func sample() throws {
    traffic.sample()
    let space = try LocalFileSystem().space(at: context.data)
    let heapBytes = Allocator.usedBytes
    state.withLock {
      $0.heapBytes = Double(heapBytes)
      $0.freeBytes = Double(space.availableBytes)
      $0.totalBytes = Double(space.totalBytes)
    }
    log(shortages(data: forecast(.freeBytes, free: space.availableBytes, total: space.totalBytes)))
    let now: Readings = (context.metrics.read(Set(Series.all.map(\.metric))), context.time.monotonic)
    guard let before = state.withLock({ exchange(&$0.readings, with: now) }) else { return }
    let seconds = now.time.since(before.time) / .seconds(1)
    let time = Int(context.time.wall.seconds)
    sampleWorkers(after: seconds)
    let values = Series.all.map {
      $0.value(now.metrics[$0.metric] ?? [], after: before.metrics[$0.metric] ?? [], seconds: seconds)
    }
    let unsaved = state.withLock { state in
      state.samples.append(values, at: time)
      state.unsaved += 1
      return state.unsaved
    }
    if unsaved >= Self.unsavedMaximum { try write() }
  }

  func rate(of worker: Worker) -> Double? { state.withLock { $0.workers[worker]?.perSecond } }

  private func sampleWorkers(after seconds: Double) {
    for worker in Worker.allCases {
      let processed = worker.processed(in: features)
      state.withLock { state in
        let before = state.workers[worker]?.processed ?? 0
        state.workers[worker] = processed.map { ($0, Double(max(0, $0 - before)) / max(1, seconds)) }
      }
    }
  }

  private func load() async {
    var samples = Samples()
    do {
      samples = try await node.blocking { [samplesPath] in
        let files = LocalFileSystem()
        guard try files.exists(samplesPath) else { return Samples() }
        return try Samples(
          decoding: try files.contents(of: samplesPath, bytesMaximum: Samples.fileBytesMaximum))
      }
    } catch {
      if !Task.isCancelled { logger.info("earlier samples discarded", ["cause": .error(error)]) }
    }
    let time = Int(node.startedAt.seconds)
    samples.recordStart(at: time)
    state.withLock { $0.samples = samples }
  }

  private func save() async {
    guard state.withLock({ $0.unsaved > 0 }) else { return }
    do { try await node.blocking { try self.write() } } catch {
      logger.warning("saving samples failed", ["cause": .error(error)])
    }
  }

  /// The file is not synced, because a stop must not wait for charts. One that a crash has torn is discarded.
  private func write() throws {
    state.withLock { $0.unsaved = 0 }
    let bytes = try samples.encoded()
    let file = try LocalFileSystem().open(samplesPath, [.write, .create, .truncate])
    try file.write(bytes.readable, at: 0)
    try file.close()
  }

  // MARK: Consumers

  var laggingConsumers: [NodeOverview.Finding] { state.withLock { $0.lagTrend }.findings }

  /// The limit on series must not hide a consumer that falls behind.
  private func largestLags() -> [(consumer: ConsumerState, partition: PartitionID, lag: Int)] {
    guard let log = node.startedLog else { return [] }
    var all: [(consumer: ConsumerState, partition: PartitionID, lag: Int)] = []
    for consumer in ConsumerList.inMemory(log, broker: features.started(KafkaFeature.self)) {
      if let partition = consumer.partition, let lag = consumer.lag { all.append((consumer, partition, lag)) }
    }
    return Array(all.sorted { $0.lag > $1.lag }.prefix(MetricLimits.seriesMaximum))
  }

  private func sampleLags() {
    var lags: [LagTrend.Reader: Int] = [:]
    // The lag of a snapshot always grows until the next one is taken.
    for (consumer, partition, lag) in largestLags() where consumer.kind != ConsumerKind.snapshot.rawValue {
      lags[LagTrend.Reader(kind: consumer.kind, name: consumer.name, partition: partition.description)] = lag
    }
    state.withLock { $0.lagTrend.record(lags, at: context.time.monotonic) }
  }

  // MARK: Space

  func forecast(_ series: Series, free: UInt64, total: UInt64) -> SpaceForecast {
    SpaceForecast(
      freeBytes: free, totalBytes: total,
      dailyGrowth: samples.dailyGrowth(of: series.name, at: Int(context.time.wall.seconds)))
  }

  /// The findings about the data directory, and about the disks of the file system taken together.
  func shortages(data: SpaceForecast) -> [NodeOverview.Finding] {
    let free = Series.filesFreeBytes.metric
    let size = "varve_files_disk_size_bytes"
    let disks = context.metrics.read([free, size]).mapValues {
      UInt64(min($0.reduce(0) { $0 + $1.value }, 1e19))
    }
    let files = forecast(.filesFreeBytes, free: disks[free] ?? 0, total: disks[size] ?? 0)
    return [
      data.finding(
        about: "data directory",
        remedy:
          "enlarge the disk, or shorten the retention of topics; `varve log stat` shows their sizes\(largestTopics)"
      ),
      files.finding(
        about: "disks of the file system", remedy: "delete files, or add a disk with `varve files disk add`"),
    ].compactMap(\.self)
  }

  private var largestTopics: String {
    let sizes = context.metrics.read(["varve_log_size_bytes"]).values.joined().sorted { $0.value > $1.value }
    let names = sizes.prefix(3).map { "\($0.labels[0]) (\(ByteSize(bytes: Int($0.value)).approximate))" }
    return names.isEmpty ? "" : ", and the largest are \(names.joined(separator: ", "))"
  }

  /// Logs a shortage when it begins or changes its severity, and repeats that while it lasts.
  private func log(_ shortages: [NodeOverview.Finding]) {
    let now = context.time.monotonic
    for shortage in shortages {
      if let last = state.withLock({ $0.shortages[shortage.subject] }), last.severity == shortage.severity,
        now.since(last.time) < Self.shortageReminder
      {
        continue
      }
      state.withLock { $0.shortages[shortage.subject] = (shortage.severity, now) }
      logger.log(
        shortage.severity == .error ? .error : .warning, "disk space is running out",
        [
          "subject": .string(shortage.subject), "detail": .string(shortage.text),
          "hint": .string(shortage.remedy),
        ])
    }
  }

  // MARK: Totals

  func totals() async throws -> Totals {
    if let last = state.withLock({ $0.totals }), context.time.monotonic < last.expiry { return last }
    return try await node.blocking { self.count() }
  }

  private func count() -> Totals {
    let appends = Series.appends.metric
    let disks = "varve_files_disk_online"
    let content = "varve_files_stripe_bytes"
    let (last, sampled) = state.withLock { ($0.totals, $0.readings) }
    let metrics = context.metrics.read([appends, disks, content, Series.projectionLag.metric])
    let now = context.time.monotonic
    let summary = node.startedLog.map { LogSummary(of: $0, activeMaximum: 32) }
    // The pause keeps the counting of a very large log below half a percent of a core.
    let pause = min(max(context.time.monotonic.since(now) * 200, .seconds(1)), .seconds(10))

    var before = (readings: sampled?.metrics[appends] ?? [], time: sampled?.time ?? now)
    if let last, now.since(last.time) < .seconds(Samples.fineStep) { before = (last.appended, last.time) }
    let appended = metrics[appends] ?? []
    let rate = Series.appends.value(
      appended, after: before.readings, seconds: max(1, now.since(before.time) / .seconds(1)))
    let files = metrics[disks].map { disks in
      NodeActivity.Files(
        bytes: (metrics[content] ?? []).reduce(0) { $0 + Int($1.value) }, disks: disks.count,
        disksOnline: disks.count { $0.value > 0 })
    }
    let lag = metrics[Series.projectionLag.metric]?.map(\.value).max() ?? 0
    let totals = Totals(
      log: summary, files: files, recordsPerSecond: rate ?? 0, lag: Int(exactly: max(0, lag)) ?? .max,
      appended: appended, time: now,
      expiry: now.advanced(by: pause))
    state.withLock { $0.totals = totals }
    return totals
  }

  // MARK: Other nodes

  private func ownReport() async throws -> Report {
    let findings = try await NodeOverview(node).attention.filter { !$0.concernsCluster }
    return Report(findings: findings, files: try await totals().files)
  }

  /// Returns the reports of the connected data nodes by their names. A node that does not respond in time is left out.
  func reportsOfOthers() async -> [String: Report] {
    await reports.callOthers(Nothing(), within: .seconds(1), logger: logger).mapValues(\.response)
  }

  // MARK: Log levels

  /// The time at which the configured levels return; nil while they apply.
  var levelsResetAt: Timestamp? { state.withLock { $0.levelsReset?.time } }

  /// - Parameter levels: nil for those of the configuration.
  func setLevels(_ levels: LogLevels?, forSeconds seconds: Int) {
    let logs = context.logs
    let time = context.time
    let configured = node.configuration.logging.level
    state.withLock { state in
      state.levelsReset.take()?.task.cancel()
      logs.levels = levels ?? configured
      if levels == nil { return }
      let task = node.loop.spawn {
        do { try await time.sleep(for: .seconds(seconds)) } catch { return }
        self.state.withLock {
          if !Task.isCancelled {
            logs.levels = configured
            $0.levelsReset = nil
          }
        }
      }
      state.levelsReset = (
        task, Timestamp(nanoseconds: time.wall.nanoseconds + Int64(seconds) * 1_000_000_000)
      )
    }
  }
}

extension OperatedNode {
  func monitor() throws -> Monitor {
    guard let monitor = try requireRunning().context.provided(Monitor.self).first else {
      preconditionFailure("the monitor starts before the admin port opens")
    }
    return monitor
  }
}
