import TestKit
import Testing

@testable import Runtime

@Suite struct EventLoopTests {
  @Test func tasksStayOnTheirLoop() async throws {
    try await withLoops(2) { group in
      #expect(EventLoop.current == nil)
      for loop in group.loops {
        let places = await loop.run { () async -> [Int?] in
          var places: [Int?] = [EventLoop.current?.index]
          await loop.yield()
          places.append(EventLoop.current?.index)
          async let child = EventLoop.current?.index
          places.append(await child)
          // A hop to the pool and back.
          let away = try? await loop.pool.run { EventLoop.current == nil }
          places.append(away == true ? EventLoop.current?.index : nil)
          return places
        }
        #expect(places == [loop.index, loop.index, loop.index, loop.index])
      }
    }
  }

  @Test func aJobIsReportedByItsOwnCPUTime() {
    var detector = LoopHoldDetector(limit: .milliseconds(200))
    let rows: [(step: UInt64, cpu: Int, held: Int?)] = [
      (1, 900, nil), (1, 900, nil), (2, 2000, nil), (2, 2199, nil), (2, 2200, 200), (2, 2999, nil),
      (2, 3000, 1000), (3, 4000, nil), (3, 6000, 2000), (3, 6100, nil),
    ]
    for row in rows {
      let held = detector.observe(.init(step: row.step, cpuTime: .milliseconds(row.cpu)))
      #expect(held == row.held.map { .milliseconds($0) }, "\(row)")
    }
  }

  @Test func aLoopIsIdleWhileItUsesLittleCPUTime() {
    var detector = LoopHoldDetector(limit: .milliseconds(200))
    let rows: [(cpu: Int?, isIdle: Bool)] = [
      (900, false), (919, true), (939, false), (nil, false), (940, true),
    ]
    for row in rows {
      _ = detector.observe(row.cpu.map { .init(step: 1, cpuTime: .milliseconds($0)) })
      #expect(detector.isIdle == row.isIdle, "\(row)")
    }
  }

  @Test func aJobThatHoldsItsLoopIsFoundWhileItRuns() async throws {
    try await withLoops { group in
      let loop = group.next()
      let isFound = LockedValue(false)
      let detector = LockedValue(LoopHoldDetector(limit: .milliseconds(20)))
      loop.post { _ in while !isFound.withLock({ $0 }) {} }
      defer { isFound.withLock { $0 = true } }
      try await waitUntil { detector.withLock { $0.observe(loop.sample()) } != nil }
    }
  }

  @Test func groupSelectsLoopsRoundRobin() async throws {
    try await withLoops(3) { group in
      #expect((0..<6).map { _ in group.next().index } == [0, 1, 2, 0, 1, 2])
    }
  }

  @Test func runRethrowsErrors() async throws {
    struct Refused: Error, Equatable {}
    try await withLoops { group in
      _ = await #expect(throws: Refused()) {
        try await group.next().run { () async throws(Refused) in throw Refused() }
      }
    }
  }

  @Test func runForwardsCancellation() async throws {
    try await withLoops { group in
      let loop = group.next()
      let started = TestCounter()
      let task = Task {
        try await loop.run { () async throws(CancellationError) in
          started.add()
          try await loop.sleep(for: .seconds(3600))
        }
      }
      try await waitUntil { started.value == 1 }
      task.cancel()
      await #expect(throws: CancellationError.self) { try await task.value }
    }
  }

  /// The body cancels its own caller, which is the earliest moment at which the body is known to run.
  @Test func cancellationReachesRunningBodyAtOnce() async throws {
    try await withLoops { group in
      let loop = group.next()
      var missed = 0
      for _ in 0..<2000 {
        let caller = LockedValue<Task<Bool, Never>?>(nil)
        let task = caller.withLock { slot in
          let task = Task {
            await loop.run {
              caller.withLock { $0.take() }?.cancel()
              return Task.isCancelled
            }
          }
          slot = task
          return task
        }
        if await !task.value { missed += 1 }
      }
      #expect(missed == 0)
    }
  }

  @Test func afterReadyJobsRunsAfterReadyJobs() async throws {
    let seen = LockedValue<[String]>([])
    EventLoop.afterReadyJobs { seen.withLock { $0.append("at once, on no loop") } }
    try await withLoops { group in
      let loop = group.next()
      await loop.run {
        await withTaskGroup(of: Void.self) { tasks in
          for _ in 0..<2 {
            tasks.addTask {
              seen.withLock { $0.append("job") }
              EventLoop.afterReadyJobs {
                seen.withLock { $0.append("after") }
                EventLoop.afterReadyJobs { seen.withLock { $0.append("asked for meanwhile") } }
              }
            }
          }
        }
      }
      try await waitUntil { seen.withLock { $0.count } == 7 }
    }
    let late = ["asked for meanwhile", "asked for meanwhile"]
    #expect(seen.withLock { $0 } == ["at once, on no loop", "job", "job", "after", "after"] + late)
  }

  @Test func keepsOrderOfJobsFromEachThread() async throws {
    try await withLoops { group in
      let loop = group.next()
      let seen = LockedValue<[Int: [Int]]>([:])
      await withTaskGroup(of: Void.self) { tasks in
        for sender in 0..<4 {
          tasks.addTask {
            for number in 0..<500 {
              loop.post { _ in seen.withLock { $0[sender, default: []].append(number) } }
            }
          }
        }
      }
      await loop.run {}
      try await waitUntil { seen.withLock { seen in seen.values.reduce(0) { $0 + $1.count } } == 2_000 }
      let all = seen.withLock { $0 }
      for sender in 0..<4 { #expect(all[sender] == Array(0..<500)) }
    }
  }

  @Test func shutdownCancelsEveryTaskAndWaitsForIt() async throws {
    let ended = TestCounter()
    let cleaned = TestCounter()
    try await withLoops(2) { group in
      for _ in 0..<50 {
        let loop = group.next()
        loop.spawn {
          do { try await loop.sleep(for: .seconds(3600)) } catch { ended.add() }
          // A cancelled task can still run on the loop.
          await loop.yield()
          if loop.isCurrent { cleaned.add() }
        }
      }
    }
    #expect(ended.value == 50)
    #expect(cleaned.value == 50)
  }

  @Test func taskSpawnedDuringShutdownIsCancelled() async throws {
    let outcome = LockedValue<[Bool]>([])
    try await withLoops { group in
      let loop = group.next()
      loop.spawn {
        do { try await loop.sleep(for: .seconds(3600)) } catch {
          loop.spawn { outcome.withLock { $0.append(Task.isCancelled) } }
        }
      }
    }
    #expect(outcome.withLock { $0 } == [true])
  }

  @Test func ignoresStaleEventsOfReusedDescriptor() async throws {
    try await withLoops { group in
      let loop = group.next()
      let stale = await loop.run { () async -> (UInt64, Bool, Bool) in
        // A descriptor that is not open; only the table is used.
        let descriptor: Int32 = 5_000
        let before = loop.core.pointee.counts.staleEvents
        let first = loop.core.pointee.descriptors.open(descriptor, ready: [])
        loop.core.pointee.descriptors.close(descriptor)
        // The number is reused at once, as it may be within one batch of events.
        let second = loop.core.pointee.descriptors.open(descriptor, ready: [])
        defer { loop.core.pointee.descriptors.close(descriptor) }
        let slot = loop.core.pointee.descriptors[descriptor]
        loop.dispatch(UInt64(first) << 32 | UInt64(descriptor), 1)
        let isUntouched = slot.pointee.ready.isEmpty
        loop.dispatch(UInt64(second) << 32 | UInt64(descriptor), 1)
        let isReached = slot.pointee.ready == .read
        return (loop.core.pointee.counts.staleEvents - before, isUntouched, isReached)
      }
      #expect(stale == (1, true, true))
    }
  }

  @Test func yieldingTaskLetsTimersRun() async throws {
    try await withLoops { group in
      let loop = group.next()
      let turns = try await loop.run { () async throws(CancellationError) -> Int in
        let isOver = TestCounter()
        let turns = TestCounter()
        loop.spawn {
          // Only yields.
          while isOver.value == 0 {
            turns.add()
            await loop.yield()
          }
        }
        for _ in 0..<3 { try await loop.sleep(for: .milliseconds(2)) }
        isOver.add()
        return turns.value
      }
      #expect(turns > 3)
    }
  }

  @Test func reportsStatistics() async throws {
    try await withLoops { group in
      let loop = group.next()
      try await loop.run { () async throws(CancellationError) in
        try await loop.sleep(for: .milliseconds(1))
        await loop.yield()
      }
      await loop.run {}
      let statistics = loop.statistics
      #expect(statistics.jobs >= 3)
      #expect(statistics.turns >= 2)
      #expect(statistics.timersFired >= 1)
      #expect(statistics.yields >= 1)
      #expect(statistics.busyNanoseconds > 0)
      #expect(statistics.turnNanosecondsMaximum > 0)
    }
  }
}
