import Core
import Observability
import Runtime
import TestKit
import Testing

@Suite struct PeriodicJobTests {
  private let time = ManualTime()
  private let registry = PeriodicJobRegistry()

  /// Moves the clock second by second, each time after the job has gone to sleep.
  private func pass(seconds: Int) async throws {
    for _ in 0..<seconds {
      try await waitUntil { time.sleeperCount == 1 }
      time.advance(by: .seconds(1))
    }
    try await waitUntil { time.sleeperCount == 1 }
  }

  /// The seconds at which runs of one second begin, with an interval of three.
  @Test(
    arguments: [(nil, false, [3, 7, 11]), (0, false, [0, 4, 8]), (1, true, [1, 4, 7])]
      as [(Int?, Bool, [Int])])
  func runsFollowTheInterval(firstDelay: Int?, includesRun: Bool, expected: [Int]) async throws {
    let start = time.monotonic
    let begun = LockedValue<[Duration]>([])
    let job = PeriodicJob(
      "sweep", every: .seconds(3), after: firstDelay.map { .seconds($0) }, includesRun: includesRun,
      time: time,
      registry: registry)
    let task = Task {
      await job.run {
        begun.withLock { $0.append(time.monotonic.since(start)) }
        time.advance(by: .seconds(1))
      }
    }
    while begun.withLock({ $0.count }) < 3 { try await pass(seconds: 1) }
    task.cancel()
    await task.value
    #expect(begun.withLock { $0 } == expected.map { .seconds($0) })
    withExtendedLifetime(job) { #expect(registry.jobs.map(\.lastDuration) == [.seconds(1)]) }
  }

  @Test(arguments: [(250, 250), (1000, 1000), (7000, 1000)] as [(UInt64, UInt64)])
  func jobsShareTheirWakeups(interval: UInt64, grid: UInt64) {
    let before = SystemTime().monotonic
    let tick = SystemTime().tick(in: .milliseconds(interval))
    #expect(tick.nanoseconds.isMultiple(of: grid * 1_000_000))
    #expect(tick >= before.advanced(by: .milliseconds(interval - grid / 2)))
  }

  @Test func anIdleJobRunsOnCommonTicksAndWhenItIsWoken() async throws {
    try await withLoops(time: time) { group in
      let start = time.monotonic
      let begun = LockedValue<[Duration]>([])
      let job = PeriodicJob(
        "sweep", every: .milliseconds(250), after: .zero, time: time, on: group.loops[0], registry: registry)
      group.loops[0].spawn {
        await job.run(logger: .disabled, isIdle: { true }) {
          begun.withLock { $0.append(time.monotonic.since(start)) }
        }
      }
      func pass(milliseconds: Int, expectingRuns runs: Int) async throws {
        try await time.advance(by: .milliseconds(milliseconds), settling: group.loops)
        try await waitUntil { begun.withLock { $0.count } >= runs }
        await group.loops[0].run {}
      }
      try await pass(milliseconds: 0, expectingRuns: 1)
      try await pass(milliseconds: 750, expectingRuns: 1)
      try await pass(milliseconds: 250, expectingRuns: 2)
      // The next run still waits for the interval.
      job.wake()
      try await pass(milliseconds: 100, expectingRuns: 2)
      try await pass(milliseconds: 150, expectingRuns: 3)
      try await pass(milliseconds: 500, expectingRuns: 3)
      job.wake()
      try await pass(milliseconds: 0, expectingRuns: 4)
      #expect(begun.withLock { $0 } == [0, 1000, 1250, 1750].map { .milliseconds($0) })
    }
  }

  @Test func failuresAreCountedAndLoggedOnceAndDoNotEndTheJob() async throws {
    let sink = MemorySink()
    let logging = try LoggingPipeline(sink: sink, levels: try LogLevels(parsing: "debug"))
    let job = PeriodicJob("sweep", every: .seconds(1), time: time, registry: registry)
    #expect(registry.jobs.map(\.lastRun) == [nil])
    let task = Task {
      var outcomes: [String?] = ["disk full", "disk full", "disk gone", nil]
      await job.run(logger: logging.logger("test")) {
        if outcomes.isEmpty { throw CancellationError() }
        if let cause = outcomes.removeFirst() { throw TestFailure(cause) }
      }
    }
    try await pass(seconds: 4)
    let status = try #require(registry.jobs.first)
    #expect(status.runs == 4 && status.failures == 3 && status.lastRun == time.wall)
    #expect(status.lastError == "disk gone" && status.lastErrorAt?.seconds == time.wall.seconds - 1)

    let metrics = MetricRegistry()
    registry.register(in: metrics)
    var page = ByteBuffer()
    metrics.render(into: &page)
    let lines = try #require(String(validating: page)).split(separator: "\n")
    #expect(lines.contains("varve_periodic_job_failures_total{name=\"sweep\"} 3"))
    #expect(lines.contains("varve_periodic_job_interval_seconds{name=\"sweep\"} 1"))

    time.advance(by: .seconds(1))
    await task.value
    withExtendedLifetime(job) { #expect(registry.jobs.map(\.runs) == [4]) }
    #expect(logging.flush(within: .seconds(Patience.seconds)))
    #expect(sink.lines.count { $0.contains("periodic job failed") } == 2)
  }

  @Test func jobsOfOneNameAreListedAsOneWhileAnyExists() {
    var jobs = ["b", "a", "b"].map { PeriodicJob($0, every: .seconds(1), time: time, registry: registry) }
    for job in jobs { job.runOnce {} }
    #expect(registry.jobs.map { "\($0.name) \($0.runs)" } == ["a 1", "b 2"])
    jobs.removeLast(2)
    withExtendedLifetime(jobs) { #expect(registry.jobs.map(\.name) == ["b"]) }
    jobs.removeAll()
    #expect(registry.jobs.isEmpty)
  }
}
