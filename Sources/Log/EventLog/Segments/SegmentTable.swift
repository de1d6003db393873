import Core
import Disk
import Runtime

/// The segments of a partition that this process has open, and the readers that wait at its end. The writer
/// thread updates it; readers share it.
final class SegmentTable: BatchSource {
  let directory: SegmentDirectory
  let readerFiles: ReaderFiles?
  /// Serializes the changes of the manifest by the writer and by maintenance.
  let manifestLock = LockedValue(())
  private let state: LockedValue<State>
  /// The files of sealed segments that are known to match their fingerprints, keyed by base offset.
  private let verified = LockedValue<[Int64: (inode: UInt64, modified: Timestamp)]>([:])
  let isReplicated: Bool
  let heals: Bool
  let remote: (any RemoteRecords)?
  private let onDamage: @Sendable (Corruption) -> Void

  struct State {
    var settings: TopicSettings
    /// The segments, oldest first. All but the last segment are sealed.
    var segments: ContiguousArray<SegmentInfo>
    /// The index of the active segment; nil if the partition is read-only.
    var active: ActiveIndex?
    /// The first readable offset on the local disk.
    var first: Int64
    var writtenEnd: Int64
    var highWatermark: Int64
    /// The end of a tracked partition, which hides its local segments from readers.
    var trackedEnd: Int64?
    /// The first offset of the oldest open transaction.
    var firstOpenTransaction: Int64?
    var aborted: AbortedTransactions
    /// The corruption that was found when the partition was opened.
    var damage: Corruption?
    /// The error that has kept the partition from opening; nil once it has opened.
    var failure: LogError?
    var history = ReplicaHistory()
    /// The boundaries of recent batches. They are forgotten whenever a segment's file may get other bytes.
    var recentWrites = RecentWrites()
    /// The writes that are kept in memory for followers, in the order of their offsets. All are in the active
    /// segment.
    var uncommitted: [UncommittedWrite] = []
    /// The readers that wait at the end of the partition, keyed by their tickets.
    var tails: [UInt64: TailWaiter] = [:]
    var nextTicket: UInt64 = 0
    var lastVersion = 0
    var reopenCount = 0
    var truncations = 0
    var isClosed = false
    var isRetired = false

    var remoteOffsets: Range<Int64> {
      RemoteStart.offsets(
        from: history.remoteStart, deletedBefore: history.deletedBefore, localStart: trackedEnd ?? first)
    }

    func end(_ isolation: ReadIsolation) -> Int64 {
      trackedEnd ?? (isolation == .durable ? highWatermark : writtenEnd)
    }

    /// Asserts the order of the segments. Lookups search the segments by base offset, and the writer's
    /// reports apply to the last segment.
    func checkOrder() {
      precondition(
        zip(segments, segments.dropFirst()).allSatisfy { $0.base < $1.base }, "segments are sorted")
      precondition(active == nil || active?.base == segments.last?.base, "the active segment is the last")
      precondition(highWatermark <= writtenEnd, "durable records are written")
    }
  }

  /// A reader that waits for records at the end of the partition.
  struct TailWaiter {
    let isolation: ReadIsolation
    let notification: RecordNotification
  }

  enum RecordNotification: Sendable {
    case task(Waiter<Void>)
    /// A function that is called on the writer thread, and must not block.
    case function(@Sendable () -> Void)

    func send() {
      switch self {
      case .task(let waiter): waiter.resume()
      case .function(let function): function()
      }
    }
  }

  init(
    _ directory: SegmentDirectory, settings: TopicSettings, segments: ContiguousArray<SegmentInfo>,
    active: ActiveIndex?, first: Int64, end: Int64, firstOpenTransaction: Int64? = nil,
    aborted: AbortedTransactions = AbortedTransactions(), damage: Corruption? = nil,
    failure: LogError? = nil, readerFiles: ReaderFiles? = nil, highWatermark: Int64? = nil,
    history: ReplicaHistory = ReplicaHistory(), isReplicated: Bool = false, heals: Bool = false,
    remote: (any RemoteRecords)? = nil,
    onDamage: @escaping @Sendable (Corruption) -> Void
  ) {
    self.directory = directory
    self.readerFiles = readerFiles
    self.isReplicated = isReplicated
    self.heals = heals
    self.remote = remote
    self.onDamage = onDamage
    state = LockedValue(
      State(
        settings: settings, segments: segments, active: active, first: first, writtenEnd: end,
        highWatermark: highWatermark ?? end, firstOpenTransaction: firstOpenTransaction, aborted: aborted,
        damage: damage, failure: failure, history: history))
    state.withLock { $0.checkOrder() }
  }

  // MARK: For readers

  func extent(_ isolation: ReadIsolation) -> OffsetRange {
    state.withLock { state in
      OffsetRange(
        first: LogOffset(state.remoteOffsets.lowerBound),
        end: LogOffset(max(state.end(isolation), state.first)))
    }
  }

  /// The offset before which all transactions have ended.
  var lastStableOffset: LogOffset {
    state.withLock { state in
      LogOffset(max(state.first, min(state.firstOpenTransaction ?? .max, state.end(.durable))))
    }
  }

  var remoteOffsets: Range<Int64> { state.withLock { $0.remoteOffsets } }
  var remoteStart: Int64? { state.withLock { $0.history.remoteStart } }

  var failure: LogError? { state.withLock { $0.failure } }

  var progress: ReplicaProgress {
    state.withLock {
      ReplicaProgress(
        first: $0.first, end: $0.writtenEnd, highWatermark: $0.highWatermark,
        deletedBefore: $0.history.deletedBefore,
        purgedEnd: $0.history.purgedEnd, epochs: $0.history.epochs)
    }
  }

  func leaderEpoch(at offset: Int64) -> Int32? {
    state.withLock { $0.history.epochs.epoch(before: offset + 1) }
  }

  var hasAdjacentSegments: Bool { true }

  var abortedTransactions: AbortedTransactions { state.withLock { $0.aborted } }

  func segment(of offset: Int64) -> ReadableSegment? {
    state.withLock { state in
      let index = state.segments.partitionPoint { $0.base <= offset }
      return index == 0 || state.trackedEnd != nil ? nil : Self.readable(index - 1, in: state)
    }
  }

  func segment(after base: Int64) -> ReadableSegment? {
    state.withLock { state in
      let index = state.segments.partitionPoint { $0.base <= base }
      return index == state.segments.count ? nil : Self.readable(index, in: state)
    }
  }

  func segment(notBefore timestamp: Int64) throws(LogError) -> ReadableSegment? {
    for info in segments {
      guard let segment = segment(of: info.base) else { continue }
      let latest = try latestTimestamp(of: segment)
      // If damage hides the timestamp, the reader must meet that damage.
      if latest.map({ $0 >= timestamp }) ?? (info.bytes > 0) { return segment }
    }
    return nil
  }

  /// The latest timestamp of all records; nil without records.
  func latestTimestamp() throws(LogError) -> Int64? {
    var latest: Int64?
    for info in segments {
      guard let segment = segment(of: info.base), let found = try latestTimestamp(of: segment) else {
        continue
      }
      latest = max(latest ?? found, found)
    }
    return latest
  }

  var latestActiveTimestamp: Int64? { state.withLock { $0.active }?.latestTimestamp }

  func latestTimestamp(of segment: ReadableSegment) throws(LogError) -> Int64? {
    if let active = segment.activeIndex { return active.latestTimestamp }
    return try LogError.wrapFileErrors { () throws(FileError) in
      try SegmentIndexReader(directory: directory, base: segment.base).latestTimestamp()
    }
  }

  func note(_ damage: Corruption) { onDamage(damage) }

  func damage(inSegment base: Int64) -> Corruption? {
    guard let damage = state.withLock({ $0.damage }) else { return nil }
    // An offset before the first segment is only requested if its segment is lost.
    let isLost = state.withLock { base < $0.segments.first?.base ?? .max }
    return isLost || damage.segment == directory.log(base) ? damage : nil
  }

  func verify(sealed base: Int64, _ status: FileStatus) throws(FileError) -> Corruption? {
    let file = (inode: status.inode, modified: status.modified)
    guard isReplicated, verified.withLock({ $0[base].map { $0 != file } ?? true }) else { return nil }
    func damage() throws(FileError) -> Corruption? {
      try Fingerprints(of: directory).damage(ofSegment: base, in: directory)
    }
    // A compaction may have replaced the segment during the first check.
    if try damage() != nil { return try damage() }
    let count = state.withLock { $0.segments.count }
    verified.withLock { verified in
      if verified.count > 2 * count { verified = [:] }
      verified[base] = file
    }
    return nil
  }

  private static func readable(_ index: Int, in state: State) -> ReadableSegment {
    let info = state.segments[index]
    let isActive = state.active?.base == info.base
    return ReadableSegment(
      base: info.base, bytes: isActive ? nil : info.bytes, activeIndex: isActive ? state.active : nil,
      version: info.version, isSwap: info.isSwap)
  }

  /// The size of the segment at `base`; nil if that segment is not active.
  func activeBytes(of base: Int64) -> Int? {
    state.withLock { state in state.active?.base == base ? state.segments.last?.bytes : nil }
  }

  func recentRun(from offset: Int64, before end: Int64, bytes: ClosedRange<Int>, now: MonotonicInstant)
    -> (first: RecentWrites.Boundary, end: RecentWrites.Boundary)?
  {
    state.withLock {
      $0.isClosed ? nil : $0.recentWrites.run(from: offset, before: end, bytes: bytes, now: now)
    }
  }

  /// The consecutive writes that begin exactly at an offset. Only the first write may exceed the limit.
  func uncommittedWrites(from offset: Int64, bytesMaximum: Int) -> [UncommittedWrite] {
    state.withLock { state in
      var found = [UncommittedWrite]()
      var next = offset
      var bytes = 0
      for write in state.uncommitted[state.uncommitted.partitionPoint { $0.offsets.lowerBound < offset }...] {
        bytes += write.batches.count
        guard write.offsets.lowerBound == next, found.isEmpty || bytes <= bytesMaximum else { break }
        found.append(write)
        next = write.offsets.upperBound
      }
      return found
    }
  }

  /// The segments, oldest first.
  var segments: [SegmentInfo] { state.withLock { Array($0.segments) } }

  var storedBytes: Int { state.withLock { $0.segments.reduce(0) { $0 + $1.bytes } } }

  // MARK: For the writer

  /// Notes that the records up to `end` are written, and that the active segment has `bytes` bytes.
  func recordWritten(end: Int64, bytes: Int, keeping write: UncommittedWrite? = nil) {
    let woken = state.withLock { state in
      precondition(end > state.writtenEnd, "a write adds records")
      state.writtenEnd = end
      if let write { state.uncommitted.append(write) }
      state.segments[state.segments.count - 1].bytes = bytes
      return Self.wake(.written, in: &state)
    }
    for notification in woken { notification.send() }
  }

  func record(_ boundary: RecentWrites.Boundary) { state.withLock { $0.recentWrites.add(boundary) } }

  func forgetRecentWrites() { state.withLock { $0.recentWrites = RecentWrites() } }

  /// Raises the high watermark to `end`. The caller sends the returned notifications.
  func recordDurable(
    end: Int64, firstOpenTransaction: Int64?, _ aborted: [AbortedTransaction]
  ) -> ContiguousArray<RecordNotification> {
    state.withLock { state in
      precondition(end > state.highWatermark, "the high watermark only advances")
      state.highWatermark = end
      state.uncommitted.removeAll { $0.offsets.upperBound <= end }
      // A roll in the middle of a write makes records durable before the write is reported.
      state.writtenEnd = max(state.writtenEnd, end)
      state.firstOpenTransaction = firstOpenTransaction
      if !aborted.isEmpty { state.aborted.append(aborted) }
      return Self.wake(.durable, in: &state)
    }
  }

  /// Notes that the active segment was sealed, and that a new segment has begun.
  func recordRoll(to active: ActiveIndex, sealedBytes: Int) {
    state.withLock { state in
      state.segments[state.segments.count - 1].bytes = sealedBytes
      state.segments.append(SegmentInfo(base: active.base, bytes: 0))
      state.active = active
      precondition(state.writtenEnd == state.highWatermark, "a segment is durable before the next one begins")
      state.checkOrder()
    }
  }

  /// Notes that the partition is about to be reopened, which truncates records that are not durable.
  func recordTruncation() {
    state.withLock { state in
      state.writtenEnd = state.highWatermark
      state.uncommitted = []
      state.truncations += 1
      state.recentWrites = RecentWrites()
    }
  }

  /// Takes over the state that recovery has found for a reopened partition.
  func recordReopened(_ recovered: RecoveredPartition) {
    let woken = state.withLock { state in
      // Readers with an open file must look up its segment again.
      state.reopenCount += 1
      state.recentWrites = RecentWrites()
      state.lastVersion += 1
      state.segments = ContiguousArray(
        recovered.segments.map { SegmentInfo(base: $0.base, bytes: $0.bytes, version: state.lastVersion) })
      state.active = recovered.writer?.index
      // Records may have been deleted since recovery read the log start. A reset may move the first offset
      // back.
      state.first = min(max(state.first, recovered.first), recovered.end)
      state.writtenEnd = recovered.end
      state.highWatermark = recovered.highWatermark
      state.firstOpenTransaction = recovered.firstOpenTransaction
      state.history = recovered.history
      state.aborted = recovered.aborted
      state.damage = recovered.damage
      state.failure = recovered.failure
      state.truncations += 1
      state.checkOrder()
      // The last sync may have succeeded although its result was lost.
      return Self.wake(.durable, in: &state) + Self.wake(.written, in: &state)
    }
    for notification in woken { notification.send() }
  }

  var truncations: Int { state.withLock { $0.truncations } }

  /// Removes the oldest segment, which begins at `base`.
  ///
  /// - Returns: the new first offset; nil if the segment is not the oldest, or is active.
  func recordDeleted(_ base: Int64) -> Int64? {
    state.withLock { state in
      guard state.segments.count > 1, state.segments[0].base == base else { return nil }
      state.segments.removeFirst()
      state.first = max(state.first, state.segments[0].base)
      state.aborted.removeAll(before: state.segments[0].base)
      return state.first
    }
  }

  func storeRemoteStart(_ offset: Int64?) throws(FileError) {
    if offset == remoteStart { return }
    try RemoteStart.replace(with: offset, in: directory)
    state.withLock { $0.history.remoteStart = offset }
  }

  /// Hides the records before `offset`.
  func recordLogStart(_ offset: Int64) {
    state.withLock {
      $0.first = max($0.first, offset)
      $0.history.deletedBefore = offset
    }
  }

  func record(_ epochs: LeaderEpochCheckpoint) { state.withLock { $0.history.epochs = epochs } }

  /// Replaces the sealed segments in `range` by one segment, whose file has its `.swap` name until
  /// `recordInstalled`.
  func recordCompacted(_ range: Range<Int64>, bytes: Int, purgedEnd: Int64) {
    state.withLock { state in
      state.recentWrites = RecentWrites()
      state.history.purgedEnd = max(state.history.purgedEnd, purgedEnd)
      guard let index = state.segments.firstIndex(where: { range.contains($0.base) }) else { return }
      state.lastVersion += 1
      state.segments.removeAll { range.contains($0.base) }
      state.segments.insert(
        SegmentInfo(base: range.lowerBound, bytes: bytes, version: state.lastVersion, isSwap: true), at: index
      )
      state.checkOrder()
    }
  }

  /// Notes that healing has replaced the file of a segment.
  func recordRebuilt(_ base: Int64, bytes: Int) {
    state.withLock { state in
      guard let index = state.segments.firstIndex(where: { $0.base == base }) else { return }
      state.recentWrites = RecentWrites()
      state.lastVersion = state.lastVersion + 1
      state.segments[index] = SegmentInfo(base: base, bytes: bytes, version: state.lastVersion)
    }
  }

  /// Number of times that the partition was reopened.
  var reopenCount: Int { state.withLock { $0.reopenCount } }

  /// Notes that the file of a compacted segment was renamed from its `.swap` name.
  func recordInstalled(_ base: Int64) {
    state.withLock { state in
      guard let index = state.segments.firstIndex(where: { $0.base == base }) else { return }
      state.segments[index].isSwap = false
    }
  }

  func note(_ settings: TopicSettings) { state.withLock { $0.settings = settings } }

  private static func wake(
    _ isolation: ReadIsolation, in state: inout State
  ) -> ContiguousArray<RecordNotification> {
    if state.tails.isEmpty { return [] }
    var woken: ContiguousArray<RecordNotification> = []
    var remaining: [UInt64: TailWaiter] = [:]
    for (ticket, tail) in state.tails {
      if tail.isolation == isolation {
        woken.append(tail.notification)
      } else {
        remaining[ticket] = tail
      }
    }
    state.tails = remaining
    return woken
  }

  // MARK: Tracking

  var trackedEnd: Int64? { state.withLock { $0.trackedEnd } }

  func beginTracking() { state.withLock { $0.trackedEnd = $0.highWatermark } }

  func endTracking() { state.withLock { $0.trackedEnd = nil } }

  /// Raises the end of a tracked partition. The caller sends the returned notifications.
  func recordTracked(end: Int64) -> ContiguousArray<RecordNotification> {
    state.withLock { state in
      guard end > state.trackedEnd ?? .max else { return [] }
      state.trackedEnd = end
      return Self.wake(.durable, in: &state) + Self.wake(.written, in: &state)
    }
  }

  /// Hides the records before `offset` if the partition is tracked, and returns false otherwise. Only the remote store keeps the offset.
  func recordTrackedLogStart(_ offset: Int64) -> Bool {
    state.withLock { state in
      if state.trackedEnd != nil { state.history.deletedBefore = max(state.history.deletedBefore, offset) }
      return state.trackedEnd != nil
    }
  }

  // MARK: Waiting at the end

  /// Maximum number of waiting readers.
  static let tailsMaximum = 65_536

  /// Waits until there is a record at or after `offset`, the partition is closed, or the task is cancelled.
  func awaitRecords(from offset: LogOffset, _ isolation: ReadIsolation) async throws(LogError) {
    let ticket = state.withLock { state in
      state.nextTicket += 1
      return state.nextTicket
    }
    let failure = LockedValue<LogError?>(nil)
    await withTaskCancellationHandler {
      await suspend { (waiter: Waiter<Void>) in
        let mustWait = state.withLock { state in
          if state.end(isolation) > offset.value || state.isClosed || Task.isCancelled { return false }
          if state.tails.count >= Self.tailsMaximum {
            failure.withLock { $0 = .overloaded(directory.partition, queuedBytesMaximum: 0) }
            return false
          }
          state.tails[ticket] = TailWaiter(isolation: isolation, notification: .task(waiter))
          return true
        }
        if !mustWait { waiter.resume() }
      }
    } onCancel: {
      state.withLock { $0.tails.removeValue(forKey: ticket) }?.notification.send()
    }
    if let error = failure.withLock({ $0 }) { throw error }
    if Task.isCancelled { throw .cancelled }
    if state.withLock({ $0.isClosed && $0.end(.durable) <= offset.value }) { throw .closed }
  }

  /// Calls `function` once there is a durable record at or after `offset`, or the partition is closed.
  ///
  /// - Returns: a ticket for `cancelNotification`; nil if there is no need to wait, or too many readers wait
  ///   already.
  func notify(from offset: Int64, _ function: @escaping @Sendable () -> Void) -> UInt64? {
    state.withLock { state in
      if state.end(.durable) > offset || state.isClosed || state.tails.count >= Self.tailsMaximum {
        return nil
      }
      state.nextTicket += 1
      state.tails[state.nextTicket] = TailWaiter(isolation: .durable, notification: .function(function))
      return state.nextTicket
    }
  }

  func cancelNotification(_ ticket: UInt64) {
    state.withLock { _ = $0.tails.removeValue(forKey: ticket) }
  }

  /// Number of waiting readers.
  var waiting: Int { state.withLock { $0.tails.count } }

  var isRetired: Bool { state.withLock { $0.isRetired } }

  /// Closes the table of a deleted topic.
  func retire() {
    state.withLock { $0.isRetired = true }
    close()
  }

  /// Resumes all waiting readers.
  func close() {
    let woken = state.withLock { state in
      state.isClosed = true
      state.uncommitted = []
      defer { state.tails.removeAll() }
      return state.tails.values.map(\.notification)
    }
    for notification in woken { notification.send() }
  }
}
