import Disk
import Observability
import Runtime

/// The log's metrics. Series are labelled by topic, because there are few topics and may be many partitions.
struct EventLogMetrics: Sendable {
  private let appendSeconds: MetricFamily<Histogram>
  private let batchBytes: MetricFamily<Histogram>
  private let syncSeconds: MetricFamily<Histogram>
  private let recordsIn: MetricFamily<Counter>
  private let bytesIn: MetricFamily<Counter>
  private let recordsOut: MetricFamily<Counter>
  private let bytesOut: MetricFamily<Counter>
  private let deletedBytes: MetricFamily<Counter>
  private let compactedBytes: MetricFamily<Counter>
  let openFiles: Gauge
  let stalledSeconds: Gauge
  let scrubbedBytes: Counter
  let barriers: Counter
  let scrubPasses: Counter

  init(_ registry: MetricRegistry) {
    scrubbedBytes = registry.counter(
      "varve_log_scrubbed_bytes_total", help: "Bytes of batches that were scrubbed.")
    scrubPasses = registry.counter("varve_log_scrub_passes_total", help: "Complete passes of the scrubber.")
    barriers = registry.counter(
      "varve_log_barriers_total", help: "Waits of readers for the commits of the cluster.")
    openFiles = registry.gauge(
      "varve_log_open_files", help: "Files that the log keeps open for writers and readers.")
    stalledSeconds = registry.gauge(
      "varve_log_write_stalled_seconds", help: "Time for which a write or sync has hung; 0 if none does.")
    appendSeconds = registry.histogram(
      "varve_log_append_seconds", help: "Time from an append until its records are durable.",
      labels: ["topic"], buckets: .seconds)
    batchBytes = registry.histogram(
      "varve_log_batch_bytes", help: "Size of the batches written.", labels: ["topic"], buckets: .bytes)
    syncSeconds = registry.histogram(
      "varve_log_sync_seconds", help: "Time of one sync of a partition's records.", labels: ["topic"],
      buckets: .seconds)
    recordsIn = registry.counter(
      "varve_log_records_in_total", help: "Records appended.", labels: ["topic"])
    bytesIn = registry.counter(
      "varve_log_bytes_in_total", help: "Bytes of batches appended.", labels: ["topic"])
    recordsOut = registry.counter(
      "varve_log_records_out_total", help: "Records delivered to subscribers.", labels: ["topic"])
    bytesOut = registry.counter(
      "varve_log_bytes_out_total", help: "Bytes of batches delivered to subscribers.", labels: ["topic"])
    deletedBytes = registry.counter(
      "varve_log_deleted_bytes_total", help: "Bytes of segments that retention deleted.", labels: ["topic"])
    compactedBytes = registry.counter(
      "varve_log_compacted_bytes_total", help: "Bytes that compaction saved.", labels: ["topic"])
  }

  func partitionMetrics(for topic: TopicName) -> PartitionMetrics {
    PartitionMetrics(
      appendSeconds: appendSeconds.with(topic.text), batchBytes: batchBytes.with(topic.text),
      syncSeconds: syncSeconds.with(topic.text), recordsIn: recordsIn.with(topic.text),
      bytesIn: bytesIn.with(topic.text), recordsOut: recordsOut.with(topic.text),
      bytesOut: bytesOut.with(topic.text), deletedBytes: deletedBytes.with(topic.text),
      compactedBytes: compactedBytes.with(topic.text))
  }

  func removeSeries(of topic: TopicName) {
    for family in [appendSeconds, batchBytes, syncSeconds] { family.remove(topic.text) }
    for family in [recordsIn, bytesIn, recordsOut, bytesOut, deletedBytes, compactedBytes] {
      family.remove(topic.text)
    }
  }
}

struct PartitionMetrics: Sendable {
  let appendSeconds: Histogram
  let batchBytes: Histogram
  let syncSeconds: Histogram
  let recordsIn: Counter
  let bytesIn: Counter
  let recordsOut: Counter
  let bytesOut: Counter
  let deletedBytes: Counter
  let compactedBytes: Counter
}

/// Services shared by the partitions of a log.
struct EventLogDependencies: Sendable {
  let files: any FileSystem
  let time: any TimeSource
  let pool: BlockingPool
  let logger: Logger
  let writer: WriterThread
  let writeAhead: WriteAheadLog
  let scheduler: MaintenanceScheduler
  let metrics: EventLogMetrics
  let readerFiles: ReaderFiles
  /// The state of replication; nil outside a cluster.
  let replica: ReplicaState?
  let epochs: EpochFile
  /// The leader epoch outside a cluster.
  var restoredEpoch: Int32 = 0
  var sharedTopics: Set<TopicName> = []
  var remote: (any RemoteRecords)?
  var externalTopics: [TopicName: any ExternalTopic] = [:]
  var cacheBytes: Int?
  var backup: (any BackupCopy)?
  let hooks = LockedValue(BackupHooks())
  /// Held while a high watermark rises, so that a cut can read the high watermarks of all partitions at one
  /// instant.
  let committing = LockedValue(CommitState())
  let moments = MomentState()
  let maintenanceHold = Hold()
  let readers = ReaderCache()
  let quota = EnforcedQuota()

  /// True if damaged segments can be replaced from another copy.
  var heals: Bool { replica != nil || backup != nil }

  func stopThreads() {
    scheduler.stop()
    writer.stop()
    writeAhead.close()
  }
}
