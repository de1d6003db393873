import Runtime
import TestKit
import Testing

@Suite struct BlockingBatcherTests {
  @Test func callsThatBeginTogetherAreOneJobOfThePool() async throws {
    try await withLoops(time: ManualTime()) { group in
      let loop = group.next()
      let batcher = BlockingBatcher(on: loop)
      let results = try await loop.run {
        try await withThrowingTaskGroup(of: Int.self) { tasks in
          for number in 0..<5 { tasks.addTask { try await batcher.perform { number } } }
          return try await tasks.reduce(into: []) { $0.append($1) }.sorted()
        }
      }
      #expect(results == [0, 1, 2, 3, 4])
      try await waitUntil { group.pool.statistics.running == 0 }
      #expect(group.pool.statistics.completed == 1)
    }
  }

  @Test func aCallThatHangsDelaysTheOthersOnlyUntilThePatienceEnds() async throws {
    let time = ManualTime()
    try await withLoops(time: time) { group in
      let loop = group.next()
      let batcher = BlockingBatcher(on: loop, patience: .seconds(1))
      let gate = ThreadSemaphore()
      let hanging = TestCounter()
      let returned = LockedValue<Set<Int>>([])
      await loop.run {
        for number in 0..<3 {
          loop.spawn {
            let result = try? await batcher.perform {
              guard number == 1 else { return number }
              hanging.add()
              gate.wait()
              return number
            }
            returned.withLock { _ = $0.insert(result ?? -1) }
          }
        }
      }
      try await waitUntil { hanging.value == 1 }
      #expect(returned.withLock { $0.isEmpty })
      time.advance(by: .seconds(1))
      try await waitUntil { returned.withLock { $0 } == [0, 2] }
      gate.signal()
      try await waitUntil { returned.withLock { $0 } == [0, 1, 2] }
    }
  }

  @Test func errorsReachTheirCallers() async throws {
    struct Refused: Error {}
    let batcher = try await withLoops { group in
      let batcher = BlockingBatcher(on: group.next())
      await #expect(throws: Refused.self) { try await batcher.perform { () -> Int in throw Refused() } }
      return batcher
    }
    await #expect(throws: PoolError.shutDown) { try await batcher.perform { 1 } }
  }
}
