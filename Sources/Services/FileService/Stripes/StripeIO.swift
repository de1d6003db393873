import Chunks
import Core
import FileInterface
import Runtime
import Synchronization

/// Reads and writes the content of single stripes, through a cache and within limits of memory. It knows neither files nor tables.
///
/// 1. A version of a stripe never gets other content, so the cache needs no invalidation.
/// 2. A read that holds memory of `loading` waits for nothing but the disks.
final class StripeIO: Sendable {
  static let smallReadBytes = 32 << 10

  private let chunks: ChunkStore
  private let counters: FileCounters
  private let time: any TimeSource
  private let cache: ContentCache
  private let loading = StripeMemory()
  private let lastVersion = LockedValue<UInt64>(0)
  /// Limits the stripes that are written in the background.
  let encoding: AsyncSemaphore
  let readAhead = LockedValue(ReadAhead())
  let isReadingAhead = Atomic(false)

  init(
    _ configuration: FileService.Configuration, chunks: ChunkStore, counters: FileCounters,
    time: any TimeSource
  ) {
    self.chunks = chunks
    self.counters = counters
    self.time = time
    cache = ContentCache(bytesMaximum: configuration.cachedBytesMaximum)
    encoding = AsyncSemaphore(permits: configuration.encodedStripesMaximum)
  }

  // MARK: Writing

  /// Returns a stripe version that is higher than `former` and all versions returned before, even if the
  /// clock was set back.
  @discardableResult
  func newVersion(after former: UInt64) -> UInt64 {
    let now = UInt64(clamping: time.wall.nanoseconds / 1000)
    return lastVersion.withLock { last in
      last = max(last + 1, former + 1, now)
      return last
    }
  }

  /// - Parameter defers: true to let the journal carry the content, and write the chunks later.
  func write(_ buffer: StripeBuffer, as stripe: NewStripe, defers: Bool) async throws(ChunkError)
    -> UnsyncedStripe
  {
    precondition(
      !defers || buffer.count <= ChunkStore.deferredBytesMaximum, "the journal takes only small content")
    var buffer = buffer
    let deferred =
      defers ? await chunks.deferWriting(buffer.slice(clamped: 0..<buffer.count), of: stripe) : nil
    let written =
      if let deferred { deferred } else { try await chunks.writeUnsynced(buffer.pieces, of: stripe) }
    counters.writtenBytes.add(buffer.count, ordering: .relaxed)
    if buffer.count < stripe.coding.stripeBytes {
      // A partial stripe is cached, since programs that sync after every write will extend it again.
      cache.insert(buffer.slice(clamped: 0..<buffer.count), ContentCache.Key(written.stripe))
    }
    return written
  }

  // MARK: Reading

  /// Returns the bytes that a stripe has in a range, and the damage that the read had to work around. The
  /// damage is nil after a cache hit.
  ///
  /// - Parameter isSmall: true to fetch only the range, and not all of the stripe for the cache.
  func read(_ range: Range<Int>, of stripe: StoredStripe, isSmall: Bool) async throws(ChunkError) -> (
    content: ByteBuffer, damage: [ChunkDamage]?
  ) {
    let key = ContentCache.Key(stripe)
    func part(of bytes: ByteBuffer) -> ByteBuffer {
      let clamped = range.clamped(to: 0..<bytes.count)
      return bytes.slice(from: clamped.lowerBound, count: clamped.count).detached
    }
    func cachedPart() -> ByteBuffer? {
      guard let bytes = cache.value(key) else { return nil }
      counters.cacheHits.add(1, ordering: .relaxed)
      return part(of: bytes)
    }
    if let cached = cachedPart() { return (cached, nil) }
    do { try await loading.acquire(stripe.contentBytes) } catch { throw .notRun(.cancelled) }
    defer { loading.release(stripe.contentBytes) }
    // Another reader may have loaded the stripe during the wait.
    if let cached = cachedPart() { return (cached, nil) }
    // Reading a short stripe whole costs no more than reading a piece of it.
    let readsPart = isSmall && stripe.contentBytes > 2 * Self.smallReadBytes
    let (bytes, damage) =
      readsPart ? try await chunks.read(stripe, range: range) : try await chunks.read(stripe)
    if !damage.isEmpty { counters.degradedReads.add(1, ordering: .relaxed) }
    counters.readBytes.add(bytes.count, ordering: .relaxed)
    if readsPart { return (bytes.detached, damage) }
    cache.insert(bytes, key)
    return (part(of: bytes), damage)
  }

  /// Puts a small stripe into the cache. Errors and damage are left to the read that needs the stripe, which reports them.
  func preload(_ stripe: StoredStripe) async {
    let key = ContentCache.Key(stripe)
    guard cache.value(key) == nil, let (bytes, damage) = try? await chunks.read(stripe), damage.isEmpty else {
      return
    }
    counters.readBytes.add(bytes.count, ordering: .relaxed)
    cache.insert(bytes, key)
  }
}
