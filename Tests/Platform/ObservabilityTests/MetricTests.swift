import Core
import Foundation
import Glibc
import Runtime
import Synchronization
import TestKit
import Testing

@testable import Observability

@Suite("Metrics") struct MetricTests {
  @Test func countersOnlyGoUp() {
    let counter = Counter()
    counter.increment()
    counter.increment(by: 41)
    #expect(counter.value == 42)
  }

  @Test func gaugesMoveBothWaysAndBelowZero() {
    let gauge = Gauge()
    gauge.set(5)
    gauge.increment(by: 2)
    gauge.decrement(by: 10)
    #expect(gauge.value == -3)
  }

  @Test(
    "A bucket's bound is inclusive",
    arguments: [
      (0, 0), (9, 0), (10, 0), (11, 1), (20, 1), (21, 2), (30, 2), (31, 3), (UInt64.max, 3),
    ] as [(UInt64, Int)])
  func bucketOf(amount: UInt64, bucket: Int) {
    let histogram = Histogram(buckets: HistogramBuckets(.count, bounds: [10, 20, 30]))
    histogram.observe(amount)
    var expected: [UInt64] = [0, 0, 0, 0]
    expected[bucket] = 1
    #expect(histogram.snapshot.counts == expected)
    #expect(histogram.snapshot.sum == amount)
    #expect(histogram.snapshot.count == 1)
  }

  @Test func durationsAreRecordedInNanoseconds() {
    let histogram = Histogram(buckets: .seconds)
    histogram.observe(.milliseconds(3))
    #expect(histogram.snapshot.sum == 3_000_000)
  }

  @Test func defaultBucketsRiseExponentially() {
    #expect(HistogramBuckets.seconds.bounds.first == 16_000)
    #expect(HistogramBuckets.seconds.bounds.last == 16_777_216_000)
    #expect(HistogramBuckets.bytes.bounds.first == 64)
    #expect(HistogramBuckets.bytes.bounds.last == 1 << 30)
    for (buckets, factor) in [(HistogramBuckets.seconds, 2), (.bytes, 4), (.counts, 2)]
      as [(HistogramBuckets, UInt64)]
    {
      #expect(zip(buckets.bounds, buckets.bounds.dropFirst()).allSatisfy { $0 * factor == $1 })
    }
  }

  @Test func concurrentObservationsAreAllCounted() throws {
    let histogram = Histogram(buckets: .counts)
    let counter = Counter()
    let threads = try (0..<4).map { number in
      try SystemThread.start(name: "observe-\(number)") {
        for amount in 0..<10_000 as Range<UInt64> {
          histogram.observe(amount)
          counter.increment()
        }
      }
    }
    for thread in threads { thread.join() }
    #expect(histogram.snapshot.count == 40_000)
    #expect(histogram.snapshot.sum == 4 * (9_999 * 10_000 / 2))
    #expect(counter.value == 40_000)
  }

  @Test func equalLabelsGiveSameSeries() {
    let family = MetricRegistry().counter("requests_total", help: "Requests.", labels: ["method", "code"])
    family.with("GET", "200").increment()
    family.with("GET", "200").increment()
    family.with("GET", "404").increment()
    #expect(family.with("GET", "200").value == 2)
    #expect(family.with("GET", "404").value == 1)
  }

  @Test func seriesOverLimitShareOverflowSeries() {
    let registry = MetricRegistry()
    let family = registry.counter("requests_total", help: "Requests.", labels: ["path"], seriesMaximum: 2)
    for path in ["/a", "/b", "/c", "/d", "/a"] { family.with(path).increment() }
    let text = exposition(registry)
    #expect(text.contains("requests_total{path=\"/a\"} 2\n"))
    #expect(text.contains("requests_total{path=\"/b\"} 1\n"))
    #expect(text.contains("requests_total{path=\"other\"} 2\n"))
    #expect(!text.contains("/c"))
    #expect(text.contains("varve_metrics_series_overflow_total{family=\"requests_total\"} 2\n"))
  }

  @Test func truncatesLongLabelValues() {
    let registry = MetricRegistry()
    let long = String(repeating: "x", count: MetricLimits.labelValueBytesMaximum - 1)
    registry.counter("requests_total", help: "Requests.", labels: ["path"]).with(long + "é").increment()
    #expect(exposition(registry).contains("requests_total{path=\"\(long)\"} 1\n"))
  }

  @Test func registeringAgainGivesTheSameFamily() {
    let registry = MetricRegistry()
    registry.counter("requests_total", help: "Requests.").increment()
    registry.counter("requests_total", help: "Requests.").increment()
    #expect(registry.counter("requests_total", help: "Requests.").value == 2)
    let histogram = registry.histogram("size_bytes", help: "Sizes.", buckets: .bytes)
    #expect(histogram === registry.histogram("size_bytes", help: "Sizes.", buckets: .bytes))
  }

  @Test func registeringAnotherKindFails() async {
    await #expect(processExitsWith: .failure) {
      let registry = MetricRegistry()
      _ = registry.gauge("things", help: "Things.")
      _ = registry.histogram("things", help: "Things.", buckets: .counts)
    }
  }

  @Test func registeringOtherLabelsFails() async {
    await #expect(processExitsWith: .failure) {
      let registry = MetricRegistry()
      _ = registry.counter("things_total", help: "Things.", labels: ["a"])
      _ = registry.counter("things_total", help: "Things.", labels: ["b"])
    }
  }

  @Test func registeringOtherBucketsFails() async {
    await #expect(processExitsWith: .failure) {
      let registry = MetricRegistry()
      _ = registry.histogram("things", help: "Things.", buckets: .counts)
      _ = registry.histogram("things", help: "Things.", buckets: .bytes)
    }
  }

  @Test func secondCallbackFails() async {
    await #expect(processExitsWith: .failure) {
      let registry = MetricRegistry()
      registry.gauge("things", help: "Things.") { 1 }
      registry.gauge("things", help: "Things.") { 2 }
    }
  }

  @Test func wrongNumberOfLabelValuesFails() async {
    await #expect(processExitsWith: .failure) {
      _ = MetricRegistry().counter("things_total", help: "Things.", labels: ["a", "b"]).with("1")
    }
  }

  @Test func callbackWithoutValueIsOmitted() {
    let registry = MetricRegistry()
    registry.gauge("known", help: "Known.") { 1.5 }
    registry.gauge("unknown", help: "Unknown.") { nil }
    let text = exposition(registry)
    #expect(text.contains("known 1.5\n"))
    #expect(text.contains("# TYPE unknown gauge\n"))
    #expect(!text.contains("\nunknown "))
  }

  @Test func hooksRunBeforeEveryScrape() {
    let registry = MetricRegistry()
    let gauge = registry.gauge("scrapes", help: "Scrapes.")
    registry.beforeScrape { gauge.increment() }
    #expect(exposition(registry).contains("scrapes 1\n"))
    #expect(exposition(registry).contains("scrapes 2\n"))
  }
}

/// The text of a scrape.
func exposition(_ registry: MetricRegistry, _ format: ExpositionFormat = .prometheus) -> String {
  var buffer = ByteBuffer()
  registry.render(format, into: &buffer)
  return String(validating: buffer) ?? "not UTF-8"
}

@Suite struct ProcessMetricsTests {
  @Test func readsOwnProcess() throws {
    let reading = ProcessMetrics.read(proc: "/proc")
    #expect(try #require(reading.residentBytes) > 1_000_000)
    #expect(try #require(reading.virtualBytes) >= 1_000_000)
    #expect(try #require(reading.cpuSeconds) >= 0)
    #expect(try #require(reading.threads) >= 1)
    #expect(try #require(reading.openDescriptors) >= 3)
    #expect(try #require(reading.descriptorsMaximum) >= 3)
    let started = try #require(reading.startSeconds)
    #expect(started > 1_600_000_000 && started <= Double(time(nil)) + 1)
  }

  @Test func parsesStatWithSpecialProcessName() throws {
    let proc = try TemporaryFolder()
    #expect(mkdir(proc.path + "/self", 0o700) == 0)
    let tail = "S 1 2 3 4 5 6 7 8 9 10 250 50 13 14 15 16 7 18 1000 4096000 3 21"
    try put("12 (a) b (c) \(tail)\n", at: proc.path + "/self/stat")
    try put("cpu 1 2 3\nbtime 1700000000\nprocesses 5\n", at: proc.path + "/stat")
    let reading = ProcessMetrics.read(proc: proc.path)
    let ticks = Double(sysconf(Int32(_SC_CLK_TCK)))
    #expect(reading.cpuSeconds == 300 / ticks)
    #expect(reading.threads == 7)
    #expect(reading.startSeconds == 1_700_000_000 + 1000 / ticks)
    #expect(reading.virtualBytes == 4_096_000)
    #expect(reading.residentBytes == 3 * Double(sysconf(Int32(_SC_PAGESIZE))))
    #expect(reading.openDescriptors == nil)
    unlink(proc.path + "/self/stat")
    rmdir(proc.path + "/self")
  }

  @Test("Omits unreadable values", arguments: ["", "12 (a) S 1", ")", "12 (a) S x y z", "(((("])
  func malformed(stat: String) throws {
    let proc = try TemporaryFolder()
    #expect(mkdir(proc.path + "/self", 0o700) == 0)
    try put(stat, at: proc.path + "/self/stat")
    let registry = MetricRegistry()
    ProcessMetrics(registry: registry, proc: proc.path)
    let text = exposition(registry)
    for name in ["process_resident_memory_bytes", "process_cpu_seconds_total", "process_start_time_seconds"] {
      #expect(text.contains("# TYPE \(name) ") && !text.contains("\n\(name) "))
    }
    unlink(proc.path + "/self/stat")
    rmdir(proc.path + "/self")
  }

  private func put(_ text: String, at path: String) throws {
    let file = open(path, O_WRONLY | O_CREAT, 0o600)
    try #require(file >= 0)
    #expect(write(file, text, text.utf8.count) == text.utf8.count)
    close(file)
  }
}

// docs/reference/metrics.md must list every metric registered in the sources, with the same name, kind and labels.

@Suite("Metrics catalogue") struct BangumiTests {
  struct Entry: Hashable {
    let name: String
    let kind: String
    let labels: [String]
  }

  static let root = Repository.root

  /// Rows that begin with a name in backticks: name, kind, labels, meaning.
  static func documented() throws -> Set<Entry> {
    let page = try String(
      contentsOf: root.appendingPathComponent("docs/reference/metrics.md"), encoding: .utf8)
    let rows = page.matches(
      of: /(?m)^\| `([A-Za-z0-9_]+)` \| (counter|gauge|histogram) \|([^|]*)\| [^|]+ \|$/)
    #expect(Set(rows.map(\.1)).count == rows.count, "a metric has two rows")
    return Set(
      rows.map { row in
        Entry(
          name: String(row.1), kind: String(row.2), labels: row.3.matches(of: /`(\w+)`/).map { String($0.1) })
      })
  }

  /// Registrations with a literal name, the only form that the sources use.
  static func registered() throws -> Set<Entry> {
    let sources = root.appendingPathComponent("Sources")
    let walk = try #require(FileManager.default.enumerator(at: sources, includingPropertiesForKeys: nil))
    let call =
      /[.\s](counter|gauge|histogram)\(\s*"([A-Za-z0-9_]+)",\s*help:\s*"[^"]*"\s*(?:,\s*labels:\s*\[([^\]]*)\])?/
    var entries: Set<Entry> = []
    for case let file as URL in walk where file.pathExtension == "swift" {
      let text = try String(contentsOf: file, encoding: .utf8)
      // Skips files without registrations.
      guard text.range(of: "help:") != nil else { continue }
      let found = text.matches(of: call)
      let begun = text.matches(of: /[.\s](?:counter|gauge|histogram)\(\s*"/)
      #expect(
        found.count == begun.count,
        "\(file.lastPathComponent) registers a metric in a way this test cannot read")
      for match in found {
        let labels = (match.3 ?? "").matches(of: /"(\w+)"/).map { String($0.1) }
        entries.insert(Entry(name: String(match.2), kind: String(match.1), labels: labels))
      }
    }
    return entries
  }

  @Test func everyMetricIsListed() throws {
    let registered = try Self.registered()
    #expect(registered.count >= 15, "the sources could not be read")
    for entry in registered.subtracting(try Self.documented()) {
      Issue.record(
        "docs/reference/metrics.md has no row, or another, for \(entry.kind) \(entry.name) \(entry.labels)")
    }
  }

  @Test func everyListedMetricExists() throws {
    for entry in try Self.documented().subtracting(Self.registered()) {
      Issue.record(
        "docs/reference/metrics.md lists \(entry.kind) \(entry.name) \(entry.labels), which nothing registers"
      )
    }
  }
}
