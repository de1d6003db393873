import Core
import Runtime
import Synchronization

/// A metric with its series, one per combination of label values. The number of series is bounded, since
/// label values come from outside and every series makes scrapes larger.
public final class MetricFamily<Series: AnyObject & Sendable>: Sendable {
  public let description: MetricDescription
  /// The maximum number of series, without the overflow series.
  public let seriesMaximum: Int

  let overflow = Counter()
  private let series = LockedValue<[[String]: Series]>([:])
  /// The only series of a family without labels, or the overflow series of one with labels.
  let other: Series
  private let make: @Sendable () -> Series
  private let write: @Sendable (Series, [String], inout ExpositionWriter) -> Void

  init(
    _ description: MetricDescription, seriesMaximum: Int, make: @escaping @Sendable () -> Series,
    write: @escaping @Sendable (Series, [String], inout ExpositionWriter) -> Void
  ) {
    precondition(seriesMaximum > 0, "\(description.name) may have no series at all")
    self.description = description
    self.seriesMaximum = seriesMaximum
    self.make = make
    self.write = write
    other = make()
    if description.labels.isEmpty { series.withLock { $0[[]] = other } }
  }

  /// Returns the series with these label values, in the order of the labels; creates it when it is new.
  ///
  /// Each call takes a lock and hashes the values: keep the series where events are frequent. When the family
  /// is full, a new combination maps to the overflow series, whose labels all read `other`, and is counted in
  /// `varve_metrics_series_overflow_total`.
  public func with(_ values: String...) -> Series { with(values) }

  public func with(_ values: [String]) -> Series {
    precondition(
      values.count == description.labels.count,
      "\(description.name) has \(description.labels.count) labels, not \(values.count)")
    let values = values.map(MetricLimits.truncated)
    return series.withLock { series in
      if let existing = series[values] { return existing }
      guard series.count < seriesMaximum else {
        overflow.increment()
        return other
      }
      let created = make()
      series[values] = created
      return created
    }
  }

  /// Removes a series whose subject no longer exists, which frees its place.
  public func remove(_ values: String...) {
    series.withLock { $0[values.map(MetricLimits.truncated)] = nil }
  }
}

extension MetricFamily: ExposedFamily {
  var overflowCount: UInt64 { overflow.value }

  var readings: [MetricReading] {
    allSeries.map { labels, series in
      switch series {
      case let counter as Counter: MetricReading(labels: labels, value: Double(counter.value))
      case let gauge as Gauge: MetricReading(labels: labels, value: Double(gauge.value))
      default: MetricReading(labels: labels, value: 0, histogram: (series as? Histogram)?.snapshot)
      }
    }
  }

  func expose(to writer: inout ExpositionWriter) {
    // Sorting the series themselves would run unspecialized, and take half of a scrape.
    let all = allSeries
    let labels = all.map { $0.labels }
    for index in labels.indices.sorted(by: { labels[$0].lexicographicallyPrecedes(labels[$1]) }) {
      write(all[index].series, labels[index], &writer)
    }
  }

  private var allSeries: [(labels: [String], series: Series)] {
    var all = series.withLock { $0.map { (labels: $0.key, series: $0.value) } }
    if overflow.value > 0 {
      all.append((Array(repeating: MetricLimits.overflowLabel, count: description.labels.count), other))
    }
    return all
  }
}

/// A metric family whose values are read at scrape time.
final class CallbackMetric: ExposedFamily {
  let description: MetricDescription
  let read: @Sendable () -> [(labels: [String], value: Double)]

  init(
    _ description: MetricDescription, read: @escaping @Sendable () -> [(labels: [String], value: Double)]
  ) {
    self.description = description
    self.read = read
  }

  var overflowCount: UInt64 { 0 }
  var readings: [MetricReading] { read().map { MetricReading(labels: $0.labels, value: $0.value) } }

  func expose(to writer: inout ExpositionWriter) {
    let samples = read().sorted { $0.labels.lexicographicallyPrecedes($1.labels) }
    for (labels, value) in samples { writer.sample(description, labels: labels, value: value) }
  }
}

/// A metric family that the registry can render.
protocol ExposedFamily: AnyObject, Sendable {
  var description: MetricDescription { get }
  /// The number of lookups that mapped to the overflow series.
  var overflowCount: UInt64 { get }
  var readings: [MetricReading] { get }
  func expose(to writer: inout ExpositionWriter)
}

/// The current value of one series.
public struct MetricReading: Sendable {
  public let labels: [String]
  /// 0 for a histogram.
  public let value: Double
  public var histogram: HistogramSnapshot?
}

/// Limits of metric families.
public enum MetricLimits {
  /// The default limit of series per family.
  public static let seriesMaximum = 256
  /// The limit of a label value; longer ones are truncated at a character.
  public static let labelValueBytesMaximum = 128
  /// The label value of the overflow series.
  public static let overflowLabel = "other"

  static func truncated(_ value: String) -> String {
    if value.utf8.count <= labelValueBytesMaximum { return value }
    var end = value.utf8.index(value.utf8.startIndex, offsetBy: labelValueBytesMaximum)
    while end.samePosition(in: value.unicodeScalars) == nil { end = value.utf8.index(before: end) }
    return String(value[..<end])
  }
}

/// The name, type and labels of a metric family. An invalid name is a programmer error and fails a
/// precondition.
public struct MetricDescription: Hashable, Sendable {
  /// The type of a metric in the exposition formats.
  public enum Kind: String, Hashable, Sendable {
    case counter
    case gauge
    case histogram
  }

  /// The naming rules that apply to a metric.
  public enum NamingConvention: Sendable {
    /// Prometheus's rules: counters, and only they, end in `_total`, and no name ends in a suffix reserved by
    /// the exposition formats.
    case prometheus
    /// Another product's name, kept for its dashboards.
    case foreign
  }

  /// For example `varve_log_append_seconds`; a counter ends in `_total`, unless its name is foreign.
  public let name: String
  /// The HELP text.
  public let help: String
  public let kind: Kind
  /// The label names, in the order of their values.
  public let labels: [String]

  /// Checks the names against the exposition formats and the naming convention.
  init(name: String, help: String, kind: Kind, labels: [String], naming: NamingConvention = .prometheus) {
    precondition(Self.isName(name, colon: true), "not a metric name: \(name)")
    precondition(!help.isEmpty, "\(name) needs a help text")
    precondition(
      naming == .foreign || Self.isPrometheusName(name, kind),
      "\(name): counters, and only they, end in _total; \(Self.formatSuffixes) are reserved suffixes"
    )
    for label in labels {
      precondition(Self.isName(label, colon: false), "\(name): not a label name: \(label)")
      precondition(!label.hasPrefix("__"), "\(name): labels beginning with __ are reserved")
      precondition(
        label != "le" && label != "quantile", "\(name): \(label) is the exposition format's own label")
    }
    precondition(Set(labels).count == labels.count, "\(name): a label appears twice")
    self.name = name
    self.help = help
    self.kind = kind
    self.labels = labels
  }

  private static let formatSuffixes = ["_bucket", "_sum", "_count", "_created", "_info"]

  private static func isPrometheusName(_ name: String, _ kind: Kind) -> Bool {
    (kind == .counter) == name.hasSuffix("_total") && !formatSuffixes.contains { name.hasSuffix($0) }
  }

  /// True when the name follows the rules that OpenMetrics enforces.
  var isPrometheusName: Bool { Self.isPrometheusName(name, kind) }

  private static func isName(_ text: String, colon: Bool) -> Bool {
    guard let first = text.utf8.first, !(0x30...0x39).contains(first) else { return false }
    return text.utf8.allSatisfy { byte in
      switch byte {
      case 0x30...0x39, 0x41...0x5a, 0x61...0x7a, UInt8(ascii: "_"): true
      case UInt8(ascii: ":"): colon
      default: false
      }
    }
  }
}
