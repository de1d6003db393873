import Glibc
public import Runtime

/// Processes equally long shards range by range on a thread pool, for shards that do not fit in memory. The
/// caller reads and writes the ranges.
public struct CodingJob: Sendable {
  public var shardBytes: Int
  /// Number of shards that a `StripeBuffer` has to hold.
  public var shards: Int
  /// Bytes of each shard per work item: few, so that other users of the pool soon get a thread.
  public var rangeBytes: Int
  /// Limit of concurrent work items. Only one runs while other work is queued in the pool.
  public var threadsMaximum: Int

  /// A stripe of 10+4 ranges of this length roughly fits into the caches of a core.
  public static let defaultRangeBytes = 256 << 10

  public init(
    shardBytes: Int, shards: Int, rangeBytes: Int = defaultRangeBytes, threadsMaximum: Int = 2
  ) {
    precondition(rangeBytes > 0 && threadsMaximum > 0, "rangeBytes and threadsMaximum must be positive")
    self.shardBytes = shardBytes
    self.shards = shards
    self.rangeBytes = rangeBytes
    self.threadsMaximum = threadsMaximum
  }

  /// Calls `work` for each range, in any order and concurrently. After a failure no further range is started,
  /// and the first error is thrown when the running ones have ended.
  ///
  /// - Parameters:
  ///   - pool: threads that `work` may block.
  ///   - refusal: converts an error of the pool, or a cancellation, to the caller's error type.
  ///   - work: receives the range, and a buffer that it owns until it returns.
  public func run<Failure: Error>(
    on pool: BlockingPool, refusal: @escaping @Sendable (PoolError) -> Failure,
    _ work: @escaping @Sendable (Range<Int>, StripeBuffer) throws(Failure) -> Void
  ) async throws(Failure) {
    let freeBuffers = LockedValue<[StripeBuffer]>([])
    let failure = await withTaskGroup(of: Failure?.self) { group in
      var offset = 0
      var running = 0
      var failure: Failure?
      while true {
        // Queued work belongs to requests, which have priority.
        let limit = pool.statistics.queued > 0 ? 1 : threadsMaximum
        while running < limit, offset < shardBytes, failure == nil {
          let range = offset..<min(offset + rangeBytes, shardBytes)
          offset = range.upperBound
          running += 1
          group.addTask {
            do throws(Failure) {
              try await pool.perform(whenFull: .wait, refusal: refusal) { () throws(Failure) in
                let buffer =
                  freeBuffers.withLock { $0.popLast() }
                  ?? StripeBuffer(shards: shards, bytesEach: min(rangeBytes, shardBytes))
                defer { freeBuffers.withLock { $0.append(buffer) } }
                try work(range, buffer)
              }
              return nil
            } catch {
              return error
            }
          }
        }
        guard let finished = await group.next() else { return failure }
        running -= 1
        if let finished, failure == nil { failure = finished }
        if failure == nil, Task.isCancelled { failure = refusal(.cancelled) }
      }
    }
    if let failure { throw failure }
  }
}

/// Aligned memory for the same range of several shards, which are read into it, coded in place and written
/// from it.
///
/// `@unchecked Sendable`: `CodingJob` gives each buffer to one work item at a time.
public final class StripeBuffer: @unchecked Sendable {
  /// Number of shards that fit.
  public let shards: Int
  /// Capacity per shard.
  public let bytesEach: Int
  private let base: UnsafeMutableRawPointer
  /// Distance between the starts of two neighbouring shards, in bytes.
  private let shardStride: Int

  /// The width of the widest vector registers.
  private static let alignment = 64
  /// Additional distance between shards. All shards are accessed at the same offset: with starts a multiple
  /// of a page apart they would compete for the same cache sets.
  private static let staggerBytes = 5 * alignment

  /// Allocates uninitialized memory.
  public init(shards: Int, bytesEach: Int) {
    precondition(shards > 0 && bytesEach > 0, "shards and bytesEach must be positive")
    self.shards = shards
    self.bytesEach = bytesEach
    shardStride = (bytesEach + Self.alignment - 1) / Self.alignment * Self.alignment + Self.staggerBytes
    base = .allocate(byteCount: shards * shardStride, alignment: Self.alignment)
  }

  deinit { base.deallocate() }

  /// The first `count` bytes of a shard, valid as long as this buffer.
  public func bytes(of shard: Int, count: Int) -> UnsafeMutableRawBufferPointer {
    precondition(shard >= 0 && shard < shards && count >= 0 && count <= bytesEach, "out of bounds")
    return UnsafeMutableRawBufferPointer(start: base + shard * shardStride, count: count)
  }

  /// Computes shards from others in this buffer.
  public func apply(_ codingPlan: CodingPlan, from sources: [Int], to targets: [Int], count: Int) {
    guard count > 0 else { return }
    precondition(
      sources.count == codingPlan.sources && targets.count == codingPlan.targets, "an index for each shard")
    withExtendedLifetime(self) {
      codingPlan.apply(byteCount: count) { index in
        let shard = index < sources.count ? sources[index] : targets[index - sources.count]
        precondition(shard >= 0 && shard < shards && count <= bytesEach, "out of bounds")
        return base + shard * shardStride
      }
    }
  }

  /// Computes one shard from the first shards in this buffer, in order, into other memory.
  public func apply(_ codingPlan: CodingPlan, into target: UnsafeMutableRawBufferPointer) {
    guard let start = target.baseAddress else { return }
    precondition(
      codingPlan.targets == 1 && codingPlan.sources <= shards,
      "one target, and sources that are in this buffer")
    precondition(target.count <= bytesEach, "out of bounds")
    withExtendedLifetime(self) {
      codingPlan.apply(byteCount: target.count) { $0 < codingPlan.sources ? base + $0 * shardStride : start }
    }
  }

  /// Compares the first `count` bytes of two shards.
  public func hasSame(_ shard: Int, as other: Int, count: Int) -> Bool {
    let others = bytes(of: other, count: count)
    let bytes = bytes(of: shard, count: count)
    guard let start = bytes.baseAddress, let other = others.baseAddress else { return true }
    return withExtendedLifetime(self) { memcmp(start, other, count) == 0 }
  }
}
