import Core
import Observability
import Runtime
import Testing

@testable import Node
@testable import Operations

@Suite struct SamplesTests {
  private func samples(seconds: Int, step: Int = 10, _ value: (Int) -> Int) -> Samples {
    var samples = Samples()
    for time in stride(from: 0, through: seconds, by: step) {
      samples.append(Array(repeating: Double(value(time)), count: Series.all.count), at: time)
    }
    return samples
  }

  @Test func stepsAreAveragesAndMissingSamplesAreGaps() {
    let samples = samples(seconds: 240) { $0 }
    #expect(samples.values(of: "appends", from: 220, step: 20, count: 3) == [225, 240, nil])
    #expect(samples.values(of: "appends", from: 0, step: 120, count: 100).prefix(4) == [55, 175, 240, nil])
  }

  @Test func aFullHistoryStaysBoundedAndSurvivesItsFile() throws {
    let bytes = try samples(seconds: 50 * 3600, step: 120) { $0 }.encoded()
    let read = try Samples(decoding: bytes)
    #expect(read.fine.count == 720 && read.coarse.count == 1440 && bytes.count < Samples.fileBytesMaximum)
    #expect(read.fine.last?.values[0] == 180_000)
  }

  @Test func aClockThatIsSetBackDropsLaterSamples() {
    var samples = samples(seconds: 100) { $0 }
    samples.append(Series.all.map { _ in nil }, at: 15)
    #expect(samples.fine.map(\.time) == [0, 10, 15])
  }

  @Test func onlySteadyGrowthOfAnHourIsForecast() {
    #expect(samples(seconds: 7200) { 10_000 - $0 }.dailyGrowth(at: 7200) == 86_400)
    #expect(samples(seconds: 1800) { 10_000 - $0 }.dailyGrowth(at: 1800) == nil)
    #expect(samples(seconds: 7200) { $0 < 6000 ? 10_000 : 10 }.dailyGrowth(at: 7200) == nil)
  }

  @Test func aQuantileCountsOnlyNewObservations() {
    let registry = MetricRegistry()
    let buckets = HistogramBuckets(.seconds, bounds: [1_000_000_000, 2_000_000_000])
    let histogram = registry.histogram("time_seconds", help: "Time.", buckets: buckets)
    func read() -> [MetricReading] { registry.read(["time_seconds"])["time_seconds"] ?? [] }
    histogram.observe(.milliseconds(1))
    let median = Series("median", "time_seconds", .quantile(0.5))
    let before = read()
    #expect(median.value(read(), after: before, seconds: 10) == nil)
    histogram.observe(.milliseconds(1100))
    #expect(median.value(read(), after: before, seconds: 10) == 1.5)
  }
}

@Suite struct AlertTrackerTests {
  /// Each character is one second. A condition is a warning, an error, or a warning of the cluster on a leader or a follower. A notice is
  /// firing or resolved, and in upper case if the webhook refuses it.
  @Test(arguments: [
    ("wwww....", "..f...r."), ("ww.ww...", "........"), ("www..www", "..f....."), ("wwweeee.", "..f..f.."),
    ("wwwww...", "..FFf..r"), ("www.....", "..F....."), ("ffffllll", "......f."), ("lllff...", "..f....r"),
  ])
  func noticesFollowLastingChanges(conditions: String, expected: String) {
    var tracker = AlertTracker(delay: .seconds(2))
    for (second, (condition, outcome)) in zip(conditions, expected).enumerated() {
      let finding = NodeOverview.Finding(
        severity: condition == "e" ? .error : .warning, subject: "disk", text: "\(second)", remedy: "",
        concernsCluster: "lf".contains(condition))
      let now = MonotonicInstant(nanoseconds: 0).advanced(by: .seconds(second))
      let notices = tracker.notices(
        for: condition == "." ? [] : [finding], isLeading: condition == "l", at: now)
      let sent = notices.first.map { String($0.status.rawValue.prefix(1)) } ?? "."
      #expect(sent == outcome.lowercased(), "second \(second)")
      if let notice = notices.first, outcome.isLowercase { tracker.delivered(notice) }
    }
  }
}

@Suite struct LagTrendTests {
  /// The lags are those of every five minutes.
  @Test(
    arguments: [
      (Array(1...16), true), (Array(1...15), false), (Array(repeating: 5000, count: 30), false),
      (Array(1...16) + [0], false), ((1...30).map { $0.isMultiple(of: 3) ? 0 : $0 }, false),
    ] as [([Int], Bool)])
  func onlyALagThatKeepsGrowingIsReported(lags: [Int], isReported: Bool) {
    var trend = LagTrend()
    var now = MonotonicInstant(nanoseconds: 0)
    let readers = ["t-0", "t-1"].map { LagTrend.Reader(kind: "group", name: "billing", partition: $0) }
    for lag in lags {
      trend.record([readers[0]: lag, readers[1]: lag], at: now)
      now = now.advanced(by: .seconds(300))
    }
    #expect(trend.findings.map(\.subject) == (isReported ? ["group billing"] : []))
    trend.record([:], at: now)
    #expect(trend.findings.isEmpty)
  }
}
