import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite struct GroupCommitDelayTests {
  /// A commit, and the callers' behaviour after it.
  private struct Commit {
    var acknowledged = 8
    var queued = 0
    var syncTime = Duration.microseconds(160)
    /// The number of callers that are queued again when the delay ends.
    var returned = 8
    /// The expected delay of the next batch when no caller returns earlier.
    let delay: Duration
  }

  private func isPending(_ delay: inout GroupCommitDelay, queued: Int, now: MonotonicInstant) -> Bool {
    delay.isPending(queued: queued, now: now)
  }

  private func check(_ commits: [Commit], _ location: SourceLocation = #_sourceLocation) {
    var delay = GroupCommitDelay()
    var now = MonotonicInstant(nanoseconds: 1_000_000)
    for (index, commit) in commits.enumerated() {
      delay.noteCommit(
        acknowledged: commit.acknowledged, queued: commit.queued, syncTime: commit.syncTime, at: now)
      let end = now.advanced(by: commit.delay)
      if commit.delay > .zero {
        let before = MonotonicInstant(nanoseconds: end.nanoseconds - 1)
        #expect(isPending(&delay, queued: 0, now: before), "commit \(index)", sourceLocation: location)
      }
      #expect(
        !isPending(&delay, queued: commit.returned, now: end), "commit \(index)", sourceLocation: location)
      #expect(!isPending(&delay, queued: 0, now: now), "it is over", sourceLocation: location)
      now = end.advanced(by: commit.syncTime)
    }
  }

  @Test func equalsSyncTimeWithinLimit() {
    check([
      Commit(delay: .microseconds(160)), Commit(syncTime: .microseconds(90), delay: .microseconds(90)),
      Commit(syncTime: .milliseconds(10), delay: GroupCommitDelay.maximum),
      Commit(syncTime: .zero, delay: .zero),
    ])
    var delay = GroupCommitDelay()
    let now = MonotonicInstant(nanoseconds: 0)
    delay.noteCommit(acknowledged: 5, queued: 3, syncTime: .microseconds(100), at: now)
    #expect(isPending(&delay, queued: 7, now: now), "those who were queued are to have company")
    #expect(!isPending(&delay, queued: 8, now: now))
  }

  @Test func adaptsToReturningCallers() {
    check([
      Commit(returned: 7, delay: .microseconds(160)), Commit(returned: 0, delay: .microseconds(80)),
      Commit(returned: 1, delay: .microseconds(40)), Commit(returned: 1, delay: .microseconds(20)),
      Commit(returned: 1, delay: .microseconds(20)), Commit(delay: .microseconds(20)),
      Commit(delay: .microseconds(40)), Commit(returned: 7, delay: .microseconds(80)),
      Commit(delay: .microseconds(40)), Commit(delay: .microseconds(80)), Commit(delay: .microseconds(160)),
      Commit(delay: .microseconds(160)),
    ])
  }

  @Test func doesNotDelayLoneProducer() {
    var delay = GroupCommitDelay()
    let now = MonotonicInstant(nanoseconds: 0)
    #expect(!isPending(&delay, queued: 1, now: now), "no commit was acknowledged yet")
    for _ in 0..<3 {
      delay.noteCommit(acknowledged: 1, queued: 0, syncTime: .microseconds(100), at: now)
      #expect(!isPending(&delay, queued: 1, now: now))
    }
  }

  // MARK: On a writer thread

  /// A clock that advances only during syncs, so that a delay never expires.
  private final class SyncClock: TimeSource {
    private let now = LockedValue<UInt64>(1)

    var isManual: Bool { false }
    var monotonic: MonotonicInstant { MonotonicInstant(nanoseconds: now.withLock { $0 }) }
    var wall: Timestamp { Timestamp(nanoseconds: 1) }
    func advance() { now.withLock { $0 += 1_000_000 } }
    func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {}
  }

  /// Commits the first of two callers' records, which delays the second. `body` must end the delay.
  private func withDelayedAppend(
    _ body:
      @Sendable (_ log: EventLog, _ partition: Partition, _ second: Task<Void, any Error>) async throws ->
      Void
  ) async throws {
    let clock = SyncClock()
    let isShut = LockedValue(true)
    let gate = ThreadSemaphore()
    let files = FaultyFileSystem(
      wrapping: SimulatedFileSystem(), random: SeededRandom(seed: 1),
      delay: { _ in
        clock.advance()
        if isShut.withLock({ $0 }) { gate.wait() }
      })
    let fixture = try LogFixture(files)
    let log = try await EventLog.open(
      .init(path: fixture.path), files: files, pool: fixture.pool, time: clock)
    let partition = try await log.createTopic(TopicName("events")).partitions[0]
    files.faults.add(FaultRule(.slow(.seconds(1)), on: [.syncData], of: .containing("/events-0/")))
    let first = Task { _ = try await partition.append(Record("first")) }
    try await waitUntil {
      files.faults.record.contains { $0.operation == .syncData && $0.path.string.contains("/events-0/") }
    }
    let second = Task { _ = try await partition.append(Record("second")) }
    try await waitUntil { partition.queue.withLock { $0.waitingCount } == 1 }
    isShut.withLock { $0 = false }
    gate.signal()
    try await first.value
    try await body(log, partition, second)
  }

  @Test(.timeLimit(.minutes(10)))
  func endsWhenCallerReturns() async throws {
    try await withDelayedAppend { log, partition, second in
      try await partition.append(Record("again"))
      try await second.value
      #expect(try partition.contents().map(\.text) == ["first", "second", "again"])
      try await log.close()
    }
  }

  @Test(.timeLimit(.minutes(10)))
  func endsWhenOtherPartitionHasWork() async throws {
    try await withDelayedAppend { log, _, second in
      let other = try await log.createTopic(TopicName("others")).partitions[0]
      // One append might end before the second caller has notified the thread, and so before the delay begins.
      let isDone = LockedValue(false)
      let work = Task { while !isDone.withLock({ $0 }) { try await other.append(Record("other")) } }
      try await second.value
      isDone.withLock { $0 = true }
      try await work.value
      try await log.close()
    }
  }

  @Test(.timeLimit(.minutes(10)))
  func endsWhenLogCloses() async throws {
    try await withDelayedAppend { log, partition, second in
      try await log.close()
      try await second.value
      #expect(partition.nextOffset == 2)
    }
  }
}
