public import Core
import Runtime

/// All metrics of a process, by name. Components register their metrics when they are created; the admin port
/// renders the registry on each scrape.
///
/// Registering a name again with the same kind, labels and buckets returns the existing family; any
/// difference is a programmer error and fails a precondition.
public final class MetricRegistry: Sendable {
  private struct State {
    var families: [String: any ExposedFamily] = [:]
    var hooks: [@Sendable () -> Void] = []
  }

  private let state = LockedValue(State())

  /// The registry starts with the count of series overflows.
  public init() {
    counter(
      "varve_metrics_series_overflow_total",
      help: "Lookups beyond a family's series limit, counted in the series named other.",
      labels: ["family"]
    ) { [weak self] in self?.overflows() ?? [] }
  }

  // MARK: Counters

  public func counter(
    _ name: String, help: String, naming: MetricDescription.NamingConvention = .prometheus
  ) -> Counter {
    counter(name, help: help, labels: [], naming: naming).with()
  }

  public func counter(
    _ name: String, help: String, labels: [String], seriesMaximum: Int = MetricLimits.seriesMaximum,
    naming: MetricDescription.NamingConvention = .prometheus
  ) -> MetricFamily<Counter> {
    let description = MetricDescription(
      name: name, help: help, kind: .counter, labels: labels, naming: naming)
    return register(description) {
      MetricFamily(description, seriesMaximum: seriesMaximum, make: { Counter() }) { series, labels, writer in
        writer.sample(description, labels: labels, value: series.value)
      }
    }
  }

  /// A counter that `read` returns at scrape time; nil omits it.
  public func counter(_ name: String, help: String, read: @escaping @Sendable () -> Double?) {
    counter(name, help: help, labels: []) { read().map { [([], $0)] } ?? [] }
  }

  /// Counters that `read` returns at scrape time. `read` must bound their number.
  public func counter(
    _ name: String, help: String, labels: [String],
    read: @escaping @Sendable () -> [(labels: [String], value: Double)]
  ) {
    add(CallbackMetric(MetricDescription(name: name, help: help, kind: .counter, labels: labels), read: read))
  }

  // MARK: Gauges

  public func gauge(_ name: String, help: String) -> Gauge {
    gauge(name, help: help, labels: []).with()
  }

  public func gauge(
    _ name: String, help: String, labels: [String], seriesMaximum: Int = MetricLimits.seriesMaximum
  ) -> MetricFamily<Gauge> {
    let description = MetricDescription(name: name, help: help, kind: .gauge, labels: labels)
    return register(description) {
      MetricFamily(description, seriesMaximum: seriesMaximum, make: { Gauge() }) { series, labels, writer in
        writer.sample(description, labels: labels, value: series.value)
      }
    }
  }

  /// A gauge that `read` returns at scrape time; nil omits it.
  public func gauge(_ name: String, help: String, read: @escaping @Sendable () -> Double?) {
    gauge(name, help: help, labels: []) { read().map { [([], $0)] } ?? [] }
  }

  /// Gauges that `read` returns at scrape time. `read` must bound their number.
  public func gauge(
    _ name: String, help: String, labels: [String], naming: MetricDescription.NamingConvention = .prometheus,
    read: @escaping @Sendable () -> [(labels: [String], value: Double)]
  ) {
    let description = MetricDescription(name: name, help: help, kind: .gauge, labels: labels, naming: naming)
    add(CallbackMetric(description, read: read))
  }

  // MARK: Histograms

  public func histogram(_ name: String, help: String, buckets: HistogramBuckets) -> Histogram {
    histogram(name, help: help, labels: [], buckets: buckets).with()
  }

  public func histogram(
    _ name: String, help: String, labels: [String], buckets: HistogramBuckets,
    seriesMaximum: Int = MetricLimits.seriesMaximum
  ) -> MetricFamily<Histogram> {
    let description = MetricDescription(name: name, help: help, kind: .histogram, labels: labels)
    let family = register(description) {
      MetricFamily(
        description, seriesMaximum: seriesMaximum, make: { Histogram(buckets: buckets) }
      ) { series, labels, writer in
        writer.histogram(description, labels: labels, series.snapshot)
      }
    }
    precondition(family.other.buckets == buckets, "\(name) is registered with other buckets")
    return family
  }

  // MARK: Scraping

  /// Runs `hook` before every scrape, for sources that update several metrics from one reading.
  public func beforeScrape(_ hook: @escaping @Sendable () -> Void) {
    state.withLock { $0.hooks.append(hook) }
  }

  /// The registered metrics, sorted by name.
  public var descriptions: [MetricDescription] {
    state.withLock { $0.families.values.map(\.description) }.sorted { $0.name < $1.name }
  }

  /// Appends all families, sorted by name, and their series, sorted by label values.
  public func render(_ format: ExpositionFormat = .prometheus, into buffer: inout ByteBuffer) {
    let (hooks, families) = state.withLock { ($0.hooks, Array($0.families.values)) }
    for hook in hooks { hook() }
    // Move the buffer into the writer, so that appending does not copy it.
    var writer = ExpositionWriter(format: format, output: buffer)
    buffer = ByteBuffer()
    for family in families.sorted(by: { $0.description.name < $1.description.name }) {
      writer.begin(family.description)
      family.expose(to: &writer)
    }
    writer.finish()
    buffer = writer.output
  }

  /// Scrapes some families for the process's own use. Those that are not registered are left out.
  public func read(_ names: Set<String>) -> [String: [MetricReading]] {
    let (hooks, families) = state.withLock { ($0.hooks, $0.families.filter { names.contains($0.key) }) }
    for hook in hooks { hook() }
    return families.mapValues(\.readings)
  }

  // MARK: Registration

  private func register<Series>(
    _ description: MetricDescription, _ make: () -> MetricFamily<Series>
  ) -> MetricFamily<Series> {
    state.withLock { state in
      guard let existing = state.families[description.name] else {
        let created = make()
        state.families[description.name] = created
        return created
      }
      guard let family = existing as? MetricFamily<Series>, existing.description.labels == description.labels
      else {
        preconditionFailure("\(description.name) is registered with another kind or other labels")
      }
      return family
    }
  }

  private func add(_ family: CallbackMetric) {
    state.withLock { state in
      precondition(
        state.families[family.description.name] == nil,
        "\(family.description.name) is registered, and a second reader would be ignored")
      state.families[family.description.name] = family
    }
  }

  private func overflows() -> [(labels: [String], value: Double)] {
    state.withLock { Array($0.families.values) }
      .filter { $0.overflowCount > 0 }
      .map { ([$0.description.name], Double($0.overflowCount)) }
  }
}
