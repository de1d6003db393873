import Database
import EventLog
import Runtime
import TestKit
import Testing

@testable import Projections

@Suite("Consistency tokens and waiting") struct PositionTests {
  @Test func parsesTokens() throws {
    let token = ConsistencyToken(PartitionID(try TopicName("cluster"), 3), next: 1234)
    #expect(token.description == "cluster-3@1234")
    #expect(ConsistencyToken(token.description) == token)
    for text in [
      "", "@", "cluster@1", "cluster-3@", "cluster-3@-1", "cluster-3@01", "cluster-3@1@2x", "-1@0",
      "a-0@99999999999999999999",
    ] {
      #expect(ConsistencyToken(text) == nil, "\(text)")
    }
  }

  @Test func measuresLagSinceOldestMissingEvent() {
    var tracker = LagTracker()
    // Seconds, the tables' position, the log's end, and the expected lag in seconds.
    let samples: [(UInt64, position: Int64, end: Int64, Int64)] = [
      (0, 0, 0, 0), (1, 5, 5, 0), (2, 5, 6, 0), (3, 5, 9, 1), (4, 5, 9, 2),
      // The event of second 2 is applied, those of second 3 are not.
      (5, 6, 9, 2), (6, 9, 9, 0),
      // Always a few events behind, but never for long.
      (7, 9, 11, 0), (8, 11, 13, 0), (9, 13, 15, 0), (10, 15, 15, 0),
      // The tables are ahead of this node's log.
      (11, 20, 15, 0), (12, 20, 21, 0), (13, 20, 21, 1),
    ]
    for (second, position, end, expected) in samples {
      let now = MonotonicInstant(nanoseconds: second * 1_000_000_000)
      #expect(tracker.record(position: position, end: end, at: now) == .seconds(expected), "second \(second)")
    }
  }

  @Test func limitsMemoryOfLongLag() {
    var tracker = LagTracker()
    for second in 0..<UInt64(10 * LagTracker.countMaximum) {
      let now = MonotonicInstant(nanoseconds: second * 1_000_000_000)
      #expect(tracker.record(position: 0, end: Int64(second) + 1, at: now) == .seconds(Int64(second)))
      #expect(tracker.count <= LagTracker.countMaximum)
    }
  }

  @Test func wakesWaitersAtTheirPosition() async {
    let watch = PositionNotifier(5, time: SystemTime())
    #expect(await watch.wait(for: 5, timeout: .zero))
    async let six = watch.wait(for: 6, timeout: .seconds(60))
    async let eight = watch.wait(for: 8, timeout: .seconds(60))
    watch.advance(to: 7)
    #expect(await six)
    watch.close()
    #expect(await !eight)
    #expect(watch.next == 7)
  }

  @Test func waitEndsByTimeoutOrCancellation() async throws {
    let time = ManualTime()
    let watch = PositionNotifier(0, time: time)
    async let late = watch.wait(for: 1, timeout: .seconds(1))
    // The clock wakes only tasks that sleep already.
    try await waitUntil { time.sleeperCount > 0 }
    time.advance(by: .seconds(1))
    #expect(await !late)
    let task = Task { await watch.wait(for: 1, timeout: .seconds(60)) }
    task.cancel()
    #expect(await !task.value)
  }
}

@Suite("Retry state") struct RetryStateTests {
  static let partition = PartitionID(OperatorDecision.topic, 0)

  @Test(
    arguments: [
      // Another node may use the same tables; its log may catch up.
      (.ahead(partition, tables: 5, log: 3), true), (.behind(partition, tables: 3, log: 5), false),
      (.log(.closed), true), (.database(.disconnected(target: "t", reason: "r")), true),
      (.database(.storage(target: "t", reason: "r")), true),
      (.database(.statement(sql: "q", reason: "r")), false),
      (.stopped(ProjectionFailure(partition: partition, offset: 3, cause: "c", time: 0)), false),
      (.otherVersion("accounts", tables: 1, program: 2), false), (.closed, false),
    ] as [(EngineError, Bool)])
  func retriesTransientErrorsOnly(_ cause: EngineError, _ isTriedAgain: Bool) {
    var retryState = RetryState(cause)
    let mayTryAgain = retryState.mayTryAgain(skips: SkippedEvents())
    #expect(mayTryAgain == isTriedAgain)
  }

  @Test func reportsEachCauseOnce() {
    let first = RetryState(.closed)
    let second = RetryState(.closed, after: first)
    #expect(first.isNewCause && !second.isNewCause)
    #expect(RetryState(.ahead(Self.partition, tables: 5, log: 3), after: second).isNewCause)
  }
}
