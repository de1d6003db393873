import HTTP
public import Observability
import Runtime

/// Metrics of the HTTP ports, under SeaweedFS's names. docs/reference/protocols/volume-http.md lists them.
public struct VolumeHTTPMetrics: Sendable {
  /// The events that `handler_total` counts.
  enum Event: String {
    case downloadLimit = "downloadLimitCondition"
    case uploadLimit = "uploadLimitCondition"
    case notFound = "errorGetNotFound"
    case readFailed = "errorGetInternal"
    case checksum = "errorCRC"
    case sizeMismatch = "errorSizeMismatch"
    case outOfRange = "errorIndexOutOfRange"
    case writeFailed = "errorWriteToLocalDisk"
    case replicationFailed = "errorWriteToReplicas"
    case proxied = "readProxyRequest"
    case redirected = "readRedirectRequest"
    case lookupFailed = "emptyReadProxyLocaction"
    case proxyFailed = "failedReadProxyRequest"
    case pairs = "errorUnmarshalPairs"
    case readDeleted = "readDeletedNeedle"
  }

  private let requests: MetricFamily<Counter>
  private let seconds: MetricFamily<Histogram>
  private let events: MetricFamily<Counter>
  private let replications: MetricFamily<Counter>
  private let replicationFailures: MetricFamily<Counter>
  private let replicationSeconds: MetricFamily<Histogram>
  private let replicationTargets: Histogram
  private let readFailures: Counter
  private let unknownNeedles: Counter
  private let writeFailures: Counter
  /// The gauges of the supported methods.
  private let inFlight: [(method: HTTPMethod, gauge: Gauge)]
  private let otherInFlight: Gauge
  /// The metrics of the most common responses, looked up once.
  private let common: [(method: HTTPMethod, status: Int, requests: Counter, seconds: Histogram)]
  let uploadBytes: Gauge
  let downloadBytes: Gauge

  public init(_ registry: MetricRegistry, _ configuration: VolumeServerConfiguration) {
    requests = registry.counter(
      "SeaweedFS_volumeServer_request_total", help: "HTTP requests, by method and status.",
      labels: ["type", "code"])
    seconds = registry.histogram(
      "SeaweedFS_volumeServer_request_seconds", help: "Duration of HTTP requests, by method.",
      labels: ["type"],
      buckets: .exponential(.seconds, first: 100_000, factor: 2, count: 24))
    events = registry.counter(
      "SeaweedFS_volumeServer_handler_total", help: "Events while handling HTTP requests, by type.",
      labels: ["type"])
    replications = registry.counter(
      "SeaweedFS_volumeServer_replication_operations_total",
      help: "Changes replicated to other servers, by operation and result.",
      labels: ["operation", "result"])
    replicationFailures = registry.counter(
      "SeaweedFS_volumeServer_replication_failures_total",
      help: "Failed replications, by operation and reason.",
      labels: ["operation", "reason"])
    replicationSeconds = registry.histogram(
      "SeaweedFS_volumeServer_replication_seconds", help: "Duration of replications, by operation.",
      labels: ["operation"], buckets: .exponential(.seconds, first: 100_000, factor: 2, count: 24))
    replicationTargets = registry.histogram(
      "SeaweedFS_volumeServer_replication_targets", help: "Number of replicas of each change.",
      buckets: HistogramBuckets(.count, bounds: [1, 2, 3, 4, 5]))
    readFailures = registry.counter(
      "SeaweedFS_volumeServer_file_read_failures", help: "Failed reads.", naming: .foreign)
    unknownNeedles = registry.counter(
      "SeaweedFS_volumeServer_file_read_invalid_needles", help: "Reads of needles that do not exist.",
      naming: .foreign)
    writeFailures = registry.counter(
      "SeaweedFS_volumeServer_file_write_failures", help: "Failed uploads and deletions.",
      naming: .foreign)
    let gauges = registry.gauge(
      "SeaweedFS_volumeServer_in_flight_requests", help: "HTTP requests in flight, by method.",
      labels: ["type"])
    inFlight = [.get, .post, .put, .delete, .head, .options].map { ($0, gauges.with($0.name)) }
    otherInFlight = gauges.with("INVALID")
    let requests = requests
    let seconds = seconds
    let commonResponses: [(HTTPMethod, Int)] = [
      (.get, 200), (.post, 201), (.put, 201), (.delete, 202), (.get, 206),
    ]
    common = commonResponses.map { ($0, $1, requests.with($0.name, "\($1)"), seconds.with($0.name)) }
    uploadBytes = registry.gauge(
      "SeaweedFS_volumeServer_in_flight_upload_size", help: "Bytes of uploads in flight.")
    downloadBytes = registry.gauge(
      "SeaweedFS_volumeServer_in_flight_download_size", help: "Bytes of downloads in flight.")
    registry.gauge(
      "SeaweedFS_volumeServer_concurrent_upload_limit",
      help: "Limit on the bytes of uploads in flight; 0 for none."
    )
    .set(Int64(configuration.uploads.bytesMaximum ?? 0))
    registry.gauge(
      "SeaweedFS_volumeServer_concurrent_download_limit",
      help: "Limit on the bytes of downloads in flight; 0 for none."
    )
    .set(Int64(configuration.downloads.bytesMaximum ?? 0))
  }

  /// The gauge of the requests in flight with a method.
  func inFlight(_ method: HTTPMethod) -> Gauge {
    inFlight.first { $0.method == method }?.gauge ?? otherInFlight
  }

  /// Counts a response.
  ///
  /// - Parameter isKnown: false for an unsupported method.
  func countResponse(_ method: HTTPMethod, isKnown: Bool, _ status: Int, in nanoseconds: UInt64) {
    if let metrics = common.first(where: { $0.status == status && $0.method == method }) {
      metrics.requests.increment()
      return metrics.seconds.observe(nanoseconds)
    }
    // Clients may invent any number of methods: unsupported ones share a label.
    let name = isKnown ? method.name : "INVALID"
    requests.with(name, "\(status)").increment()
    seconds.with(name).observe(nanoseconds)
    if method == .get || method == .head {
      if status == 404 || status >= 500 { readFailures.increment() }
    } else if isKnown && (status == 400 || status >= 500) {
      writeFailures.increment()
    }
  }

  func countUnknownNeedle() { unknownNeedles.increment() }

  func count(_ event: Event) { events.with(event.rawValue).increment() }

  /// Counts a change that was replicated to `count` servers.
  func countReplication(_ operation: String, to count: Int, in duration: Duration, failure: ReplicationError?)
  {
    replicationTargets.observe(UInt64(count))
    replications.with(operation, failure == nil ? "success" : "failure").increment()
    replicationSeconds.with(operation).observe(duration)
    if let failure { replicationFailures.with(operation, failure.reason).increment() }
  }
}
