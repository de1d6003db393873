import Observability

/// A number that the node samples for its charts. It is computed from one metric, as its PromQL expression would be.
package struct Series: Sendable {
  enum Rule {
    case sum, maximum
    /// The increase per second, of the series whose last label `status` has this value, or of all.
    case rate(status: String?)
    case averageRate
    case quantile(Double)
  }

  package let name: String
  let metric: String
  let rule: Rule

  init(_ name: String, _ metric: String, _ rule: Rule = .rate(status: nil)) {
    self.name = name
    self.metric = metric
    self.rule = rule
  }

  static let appends = Series("appends", "varve_log_records_in_total")
  static let projectionLag = Series("projection_lag", "varve_projection_lag_events", .maximum)
  static let freeBytes = Series("free_bytes", "varve_data_free_bytes", .sum)
  static let filesFreeBytes = Series("files_free_bytes", "varve_files_disk_free_bytes", .sum)

  package static let all: [Series] = [
    appends,
    Series("deliveries", "varve_log_records_out_total"),
    Series("append_p50", "varve_log_append_seconds", .quantile(0.5)),
    Series("append_p99", "varve_log_append_seconds", .quantile(0.99)),
    Series("sync_p50", "varve_log_sync_seconds", .quantile(0.5)),
    Series("sync_p99", "varve_log_sync_seconds", .quantile(0.99)),
    Series("bytes_in", "varve_log_bytes_in_total"),
    Series("bytes_out", "varve_log_bytes_out_total"),
    projectionLag,
    Series("follower_lag", "varve_cluster_follower_lag", .maximum),
    Series("requests_2xx", "varve_http_requests_total", .rate(status: "2xx")),
    Series("requests_4xx", "varve_http_requests_total", .rate(status: "4xx")),
    Series("requests_5xx", "varve_http_requests_total", .rate(status: "5xx")),
    Series("connections", "varve_client_connections", .sum),
    Series("loops_busy", "varve_loop_busy_seconds_total", .averageRate),
    Series("cpu", "process_cpu_seconds_total"),
    Series("memory_bytes", "process_resident_memory_bytes", .sum),
    Series("descriptors", "process_open_fds", .sum),
    freeBytes,
    filesFreeBytes,
  ]

  var promQL: String {
    switch rule {
    case .sum: "sum by (instance) (\(metric))"
    case .maximum: "max by (instance) (\(metric))"
    case .rate(nil): "sum by (instance) (rate(\(metric)[1m]))"
    case .rate(let status?): "sum by (instance) (rate(\(metric){status=\"\(status)\"}[1m]))"
    case .averageRate: "avg by (instance) (rate(\(metric)[1m]))"
    case .quantile(let share):
      "histogram_quantile(\(share), sum by (instance, le) (rate(\(metric)_bucket[1m])))"
    }
  }

  /// Returns nil if the node lacks the metric, or a histogram has no new observations.
  func value(_ now: [MetricReading], after before: [MetricReading], seconds: Double) -> Double? {
    func sum(_ readings: [MetricReading], _ status: String? = nil) -> Double {
      readings.reduce(0) { status == nil || $1.labels.last == status ? $0 + $1.value : $0 }
    }
    guard !now.isEmpty, seconds > 0 else { return nil }
    switch rule {
    case .sum: return sum(now)
    case .maximum: return now.map(\.value).max()
    case .rate(let status): return max(0, sum(now, status) - sum(before, status)) / seconds
    case .averageRate: return max(0, sum(now) - sum(before)) / seconds / Double(now.count)
    case .quantile(let share):
      return Self.quantile(share, now.compactMap(\.histogram), before.compactMap(\.histogram))
    }
  }

  /// Interpolates within a bucket, like Prometheus. The result is in seconds.
  private static func quantile(_ share: Double, _ now: [HistogramSnapshot], _ before: [HistogramSnapshot])
    -> Double?
  {
    guard let bounds = now.first?.buckets.bounds.map({ Double($0) / 1e9 }) else { return nil }
    func count(_ histograms: [HistogramSnapshot], _ bucket: Int) -> Double {
      histograms.reduce(0) { $0 + Double($1.counts[bucket]) }
    }
    let counts = (0...bounds.count).map { count(now, $0) - count(before, $0) }
    var rank = counts.reduce(0, +) * share
    var lower = 0.0
    guard rank > 0 else { return nil }
    for (count, upper) in zip(counts, bounds) {
      if rank <= count { return lower + (upper - lower) * rank / count }
      rank = rank - count
      lower = upper
    }
    return lower
  }
}
