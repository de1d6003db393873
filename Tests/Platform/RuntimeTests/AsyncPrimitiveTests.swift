import TestKit
import Testing

@testable import Runtime

@Suite struct AsyncConditionTests {
  @Test func wakeResumesCurrentWaiterOnly() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let loop = group.next()
      let outcomes = try await loop.run { () async throws -> [AsyncCondition.Outcome] in
        let condition = AsyncCondition(loop)
        // Lost, since no task waits.
        condition.wake()
        loop.spawn {
          do { try await waitUntil { condition.isAwaited } } catch { Issue.record(error) }
          condition.wake()
          condition.wake()
        }
        let first = await condition.wait(until: loop.deadline(in: .seconds(5)))
        loop.spawn {
          do { try await waitUntil { condition.isAwaited } } catch { Issue.record(error) }
          time.advance(by: .seconds(5))
        }
        let second = await condition.wait(until: loop.deadline(in: .seconds(5)))
        return [first, second, await condition.wait(until: loop.now)]
      }
      #expect(outcomes == [.woken, .timedOut, .timedOut])
      try await waitUntil { loop.statistics.timers == 0 }
    }
  }

  @Test func cancellationEndsWait() async throws {
    try await withLoops { group in
      let loop = group.next()
      let outcome = LockedValue<AsyncCondition.Outcome?>(nil)
      try await loop.run { () async throws in
        let condition = AsyncCondition(loop)
        let task = loop.spawn {
          let ended = await condition.wait(until: MonotonicInstant(nanoseconds: .max))
          outcome.withLock { $0 = ended }
        }
        try await waitUntil { condition.isAwaited }
        task.cancel()
        await task.value
        #expect(!condition.isAwaited)
      }
      #expect(outcome.withLock { $0 } == .cancelled)
    }
  }

  @Test func cancellationEndsWaitOfChildTask() async throws {
    try await withLoops { group in
      let loop = group.next()
      let outcomes = try await loop.run { () async throws -> [AsyncCondition.Outcome] in
        let condition = AsyncCondition(loop)
        return await withTaskGroup(of: AsyncCondition.Outcome.self) { tasks in
          tasks.addTask { await condition.wait(until: MonotonicInstant(nanoseconds: .max)) }
          do { try await waitUntil { condition.isAwaited } } catch { Issue.record(error) }
          tasks.cancelAll()
          return await tasks.reduce(into: []) { $0.append($1) }
        }
      }
      #expect(outcomes == [.cancelled])
    }
  }
}

@Suite struct AsyncSemaphoreTests {
  @Test func admitsPermitsThenWaitersInOrder() async throws {
    let semaphore = AsyncSemaphore(permits: 2)
    let order = LockedValue<[Int]>([])
    try await semaphore.acquire()
    try await semaphore.acquire()
    var tasks: [Task<Void, any Error>] = []
    for index in 0..<3 {
      tasks.append(
        Task {
          try await semaphore.acquire()
          order.withLock { $0.append(index) }
        })
      try await waitUntil { semaphore.waiting == index + 1 }
    }
    for index in 0..<3 {
      #expect(order.withLock { $0.count } == index)
      semaphore.release()
      try await tasks[index].value
    }
    #expect(order.withLock { $0 } == [0, 1, 2])
  }

  @Test func largeRequestIsNotOvertaken() async throws {
    let semaphore = AsyncSemaphore(permits: 10)
    try await semaphore.acquire(6)
    let large = Task { try await semaphore.acquire(7) }
    try await waitUntil { semaphore.waiting == 1 }
    let small = Task { try await semaphore.acquire(1) }
    try await waitUntil { semaphore.waiting == 2 }
    semaphore.release(6)
    try await large.value
    try await small.value
    #expect(semaphore.waiting == 0)
  }

  @Test func cancelledWaiterTakesNoPermit() async throws {
    let semaphore = AsyncSemaphore(permits: 0)
    let cancelled = Task { try await semaphore.acquire() }
    try await waitUntil { semaphore.waiting == 1 }
    let other = Task { try await semaphore.acquire() }
    try await waitUntil { semaphore.waiting == 2 }
    cancelled.cancel()
    await #expect(throws: CancellationError.self) { try await cancelled.value }
    semaphore.release()
    try await other.value
    #expect(semaphore.waiting == 0)
  }

  @Test func keepsPermitsUnderRandomCancellation() async throws {
    let semaphore = AsyncSemaphore(permits: 3)
    let inside = TestCounter()
    let random = SeededRandom(seed: 5)
    await withTaskGroup(of: Void.self) { group in
      for _ in 0..<2_000 {
        let isCancelled = random.next(below: 4) == 0
        group.addTask {
          let task = Task {
            try await semaphore.acquire()
            inside.add()
            #expect(inside.value <= 3)
            await Task.yield()
            inside.add(-1)
            semaphore.release()
          }
          if isCancelled { task.cancel() }
          _ = await task.result
        }
      }
    }
    for _ in 0..<3 { try await semaphore.acquire() }
    #expect(semaphore.waiting == 0)
  }
}

@Suite struct KeyedMutexTests {
  @Test func excludesUsersOfOneKeyOnly() async {
    let mutex = KeyedMutex<Int>()
    let counts = LockedValue([0, 0])
    await mutex.lock(2)
    await withDiscardingTaskGroup { group in
      for number in 0..<200 {
        group.addTask {
          await mutex.withLock(number % 2) {
            let count = counts.withLock { $0[number % 2] }
            await Task.yield()
            counts.withLock { $0[number % 2] = count + 1 }
          }
        }
      }
    }
    #expect(counts.withLock { $0 } == [100, 100])
    mutex.unlock(2)
    #expect(mutex.count == 0)
  }
}
