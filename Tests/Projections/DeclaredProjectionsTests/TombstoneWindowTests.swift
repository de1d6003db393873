import EventLog
import Projections
import Testing

@testable import DeclaredProjections

struct TombstoneWindowTests {
  private static let retention = Duration.seconds(80)

  @Test(arguments: [
    (80, 80_000, false), (80, 80_001, true), (80, -1_000_000, false), (0, 5000, false), (0, 5001, true),
  ])
  func closesAfterTheRetention(seconds: Int, now: Int, isClosed: Bool) {
    #expect(TombstoneWindow(start: 0).isClosed(at: Int64(now), retention: .seconds(seconds)) == isClosed)
  }

  /// Each second, the topic and the tables move by some offsets, and the result is the first second with a closed window.
  @Test(arguments: [
    (lag: 0, written: 0, applied: 0, closing: Int?.none), (0, 10, 10, nil), (300, 10, 10, nil), (1, 0, 0, 81),
    (900, 10, 10, 81),
  ])
  func staysOpenWhileTheTablesKeepUp(lag: Int, written: Int, applied: Int, closing: Int?) throws {
    let partition = PartitionID(try TopicName("customers"), 0)
    var window = TombstoneWindow(start: 0)
    var closed: Int?
    for second in 1...1000 where closed == nil {
      let now = Int64(second) * 1000
      if window.needsSample(at: now, retention: Self.retention) {
        window.addSample(of: [partition: Int64(lag + written * second)], at: now)
      }
      _ = window.advance(to: [partition: Int64(applied * second)])
      if window.isClosed(at: now, retention: Self.retention) { closed = second }
    }
    #expect(closed == closing)
  }
}
