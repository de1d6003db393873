import Runtime
import TestKit
import Testing

@Suite struct BackoffTests {
  @Test(arguments: [(0, 100), (1, 100), (2, 200), (3, 400), (4, 800), (5, 1000), (64, 1000), (Int.max, 1000)])
  func delayDoublesUpToTheMaximum(failures: Int, milliseconds: Int) {
    let backoff = Backoff(.milliseconds(100), upTo: .seconds(1))
    #expect(backoff.delay(after: failures) == .milliseconds(milliseconds))
  }

  @Test(arguments: [(0, 5, 0), (5, 2, 2), (1, Int.max, Int.max)])
  func oddLimitsNeitherOverflowNorExceedTheMaximum(first: Int, maximum: Int, last: Int) {
    #expect(Backoff(.seconds(first), upTo: .seconds(maximum)).delay(after: .max) == .seconds(last))
  }

  @Test func successBeginsAgain() {
    var backoff = Backoff(.seconds(1), upTo: .seconds(3))
    var delays = (0..<4).map { _ in backoff.next() }
    backoff.reset()
    delays.append(backoff.next())
    #expect(delays == [1, 2, 3, 3, 1].map { .seconds($0) })
  }

  @Test func randomDelaysSpreadOverTheUpperHalf() throws {
    let random = SeededRandom(seed: 1)
    let delays = (0..<200).map { _ in Backoff(.seconds(1), upTo: .seconds(60)).delay(after: 3, random) }
    #expect((.seconds(2)...Duration.milliseconds(2100)).contains(try #require(delays.min())))
    #expect((.milliseconds(3900)...Duration.seconds(4)).contains(try #require(delays.max())))
    #expect(Backoff(.zero, upTo: .zero).delay(after: 1, random) == .zero)
  }
}

@Suite struct TokenBucketTests {
  /// The times of events in milliseconds, and `+` for each one that passes a limit of three at once and ten a second.
  @Test(arguments: [
    ([0, 0, 0, 0], "+++-"),
    ([0, 0, 0, 99, 100, 100], "+++-+-"),
    // Refused events cost nothing, and fractions of a token add up.
    ([0, 0, 0, 60, 120, 180, 200], "+++-+-+"),
    // A long pause earns no more than the burst.
    ([0, 9000, 9000, 9000, 9000], "++++-"),
    ([0, 100, 200, 300, 400, 500], "++++++"),
  ])
  func eventsBeyondTheLimitAreRefused(times: [Int], passed: String) {
    var bucket = TokenBucket(RateLimit(burst: 3, perSecond: 10))
    let results = times.map { bucket.take(at: MonotonicInstant(nanoseconds: UInt64($0) * 1_000_000)) }
    #expect(results.map { $0 ? "+" : "-" }.joined() == passed)
  }
}

@Suite struct ThrottleTests {
  @Test(
    arguments: [(1000, 0, 0), (1000, 500, 500), (4, 10, 2500), (0, 500, 0), (nil, 500, 0)]
      as [(Int?, Int, Int)])
  func workIsDueAtTheRate(perSecond: Int?, total: Int, milliseconds: Int) {
    let throttle = Throttle(perSecond: perSecond, time: ManualTime())
    #expect(throttle.due(after: total).since(throttle.start) == .milliseconds(milliseconds))
  }

  @Test func onlyWorkThatIsAheadWaits() async throws {
    let time = ManualTime()
    let throttle = Throttle(perSecond: 100, time: time)
    time.advance(by: .seconds(1))
    try await throttle.wait(after: 100)
    let ahead = Task { try await throttle.wait(after: 200) }
    try await waitUntil { time.sleeperCount == 1 }
    time.advance(by: .milliseconds(999))
    #expect(time.sleeperCount == 1)
    time.advance(by: .milliseconds(1))
    try await ahead.value
  }
}
