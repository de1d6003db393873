import Testing

@testable import BangumiGateway

@Suite("Limit on requests") struct RequestCountsTests {
  private static let limits: RateLimiter.Limits = {
    var limits = RateLimiter.Limits()
    limits.requestsMaximum = 2
    limits.windowSeconds = 10
    limits.refusalSeconds = 60
    return limits
  }()

  @Test("A client is refused after too many requests in a window, and accepted again later")
  func window() {
    var counts = RequestCounts()
    #expect(
      [0, 1, 2, 61, 62].map { counts.isRefused("a", Self.limits, at: $0) } == [
        false, false, true, true, false,
      ])
    #expect(
      [0, 5, 10, 15, 19].map { counts.isRefused("b", Self.limits, at: $0) } == [
        false, false, false, false, true,
      ])
    #expect([19].map { counts.isRefused("c", Self.limits, at: $0) } == [false])
  }
}
