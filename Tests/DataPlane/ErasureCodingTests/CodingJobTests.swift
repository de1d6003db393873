import Core
import ErasureCoding
import Runtime
import TestKit
import Testing

@Suite("Coding jobs") struct PassTests {
  private enum Failure: Error, Equatable {
    case broken(Int)
    case refused(PoolError)
  }

  @Test(arguments: [1, 4096, 5000, 100_000])
  func rangesEqualWholeShards(rangeBytes: Int) async throws {
    let code = try ReedSolomon(dataShards: 4, parityShards: 2)
    let whole = try shards(of: code, byteCount: rangeBytes == 1 ? 50 : 100_000)
    let byteCount = whole[0].count
    let output = LockedValue([[UInt8]](repeating: [UInt8](repeating: 0, count: byteCount), count: 2))
    let buffers = LockedValue<Set<ObjectIdentifier>>([])
    try await withPool(threads: 3, queueLimit: 8) { pool in
      try await CodingJob(shardBytes: byteCount, shards: 6, rangeBytes: rangeBytes).run(
        on: pool, refusal: { Failure.refused($0) }
      ) { range, memory throws(Failure) in
        buffers.withLock { _ = $0.insert(ObjectIdentifier(memory)) }
        for shard in 0..<4 {
          whole[shard].withReadableBytes {
            memory.bytes(of: shard, count: range.count).copyMemory(
              from: UnsafeRawBufferPointer(rebasing: $0[range]))
          }
        }
        memory.apply(code.parity, from: [0, 1, 2, 3], to: [4, 5], count: range.count)
        output.withLock { output in
          for row in 0..<2 {
            output[row].replaceSubrange(range, with: memory.bytes(of: 4 + row, count: range.count))
          }
        }
      }
    }
    #expect(output.withLock { $0 }.map { ByteBuffer($0) } == Array(whole[4...]))
    #expect(buffers.withLock { $0.count } <= 2)
  }

  @Test func failureEndsJob() async throws {
    let done = LockedValue(0)
    try await withPool(threads: 3, queueLimit: 8) { pool in
      await #expect(throws: Failure.broken(30)) {
        try await CodingJob(shardBytes: 100_000, shards: 1, rangeBytes: 10).run(
          on: pool, refusal: { Failure.refused($0) }
        ) { range, _ throws(Failure) in
          done.withLock { $0 += 1 }
          if range.lowerBound == 30 { throw .broken(30) }
        }
      }
    }
    #expect(done.withLock { $0 } < 10)
  }

  @Test func refusesClosedPoolAndAcceptsEmptyShards() async throws {
    let pool = try BlockingPool(name: "shards", threads: 1, queueLimit: 8)
    await pool.shutdown()
    await #expect(throws: Failure.refused(.shutDown)) {
      try await CodingJob(shardBytes: 10, shards: 1).run(on: pool, refusal: { Failure.refused($0) }) {
        _, _ throws(Failure) in
      }
    }
    try await CodingJob(shardBytes: 0, shards: 1).run(on: pool, refusal: { Failure.refused($0) }) {
      _, _ throws(Failure) in
    }
  }

  @Test func usesOneThreadWhileOthersWait() async throws {
    let pool = try BlockingPool(name: "shards", threads: 1, queueLimit: 8)
    // The only thread is busy and other work is queued, so the job may enqueue one task only.
    let gate = ThreadSemaphore()
    async let busy: Void = pool.run { gate.wait() }
    async let waiting: Void = pool.run(whenFull: .wait) {}
    try await waitUntil { pool.statistics.running > 0 && pool.statistics.queued > 0 }
    async let job: Void = CodingJob(shardBytes: 100, shards: 1, rangeBytes: 10, threadsMaximum: 4).run(
      on: pool, refusal: { Failure.refused($0) }
    ) { _, _ throws(Failure) in }
    try await waitUntil { pool.statistics.queued >= 2 }
    #expect(pool.statistics.queued == 2)
    gate.signal()
    _ = try await (busy, waiting, job)
    await pool.shutdown()
  }
}
