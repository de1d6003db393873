import CLinux
import Core
import Glibc
import Runtime

/// The bounded queue of a pipeline and its writer thread.
///
/// Callers copy whole lines into one of two buffers under a short lock; the writer swaps the buffers and
/// writes the full one. Logging never waits for the sink: when the buffer is full, lines are dropped, and a
/// later line reports their number. The buffers are published to the crash handler (clinux_crash.h), which
/// writes queued lines without a lock.
///
/// `@unchecked Sendable`: `state` is accessed only with `mutex` held, through its pointer and field by field,
/// since a condition wait releases the lock. A buffer's bytes below its `end` are written before `end` is
/// advanced under the lock, and read only by the writer after it swapped the buffers under the same lock. The
/// allocations live until `deinit`, or for the process's life once published.
final class LoggingQueue: @unchecked Sendable {
  /// Line counters, by level.
  struct Counts: Equatable {
    var accepted = [UInt64](repeating: 0, count: LogLevel.allCases.count)
    var dropped = [UInt64](repeating: 0, count: LogLevel.allCases.count)
    /// Queued lines that the sink failed to write.
    var lost: UInt64 = 0
    var writeErrors: UInt64 = 0
    var lastError: LoggingSinkError?
  }

  private struct State {
    var open = 0
    var fill = 0
    var queued: UInt64 = 0
    var handled: UInt64 = 0
    var counts = Counts()
    /// The drop counts when the writer last swapped the buffers, to be reported after those lines.
    var droppedBefore = Counts().dropped
    var reportedDropped = Counts().dropped
    var reportedLost: UInt64 = 0
    var isWriterAsleep = false
    /// Write at once, without waiting for more lines.
    var isUrgent = false
    var isClosing = false
    var hasEnded = false
  }

  let recent = RecentLines()
  private let limits: LoggingLimits
  private let sink: any LoggingSink
  /// Renders the line that reports dropped and lost lines.
  private let report: @Sendable (_ dropped: [UInt64], _ lost: UInt64, LoggingSinkError?) -> ByteBuffer
  private let state = UnsafeMutablePointer<State>.allocate(capacity: 1)
  private let buffers: [UnsafeMutableRawPointer]
  private let mutex = UnsafeMutablePointer<pthread_mutex_t>.allocate(capacity: 1)
  private let hasWork = UnsafeMutablePointer<pthread_cond_t>.allocate(capacity: 1)
  private let hasHandled = UnsafeMutablePointer<pthread_cond_t>.allocate(capacity: 1)
  private let crashLines = UnsafeMutablePointer<clinux_crash_lines>.allocate(capacity: 1)

  init(
    sink: any LoggingSink, limits: LoggingLimits,
    report: @escaping @Sendable ([UInt64], UInt64, LoggingSinkError?) -> ByteBuffer
  ) throws(ThreadError) {
    self.sink = sink
    self.limits = limits
    self.report = report
    buffers = (0..<2).map { _ in .allocate(byteCount: limits.queueBytesMaximum, alignment: 64) }
    state.initialize(to: State())
    mutex.initialize(to: pthread_mutex_t())
    pthread_mutex_init(mutex, nil)
    var attributes = pthread_condattr_t()
    pthread_condattr_init(&attributes)
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC)
    for condition in [hasWork, hasHandled] {
      condition.initialize(to: pthread_cond_t())
      pthread_cond_init(condition, &attributes)
    }
    pthread_condattr_destroy(&attributes)
    clinux_crash_lines_init(crashLines, sink.descriptor ?? -1, buffers[0], buffers[1])
    _ = try SystemThread.start(name: "log-writer") { [self] in run() }
  }

  deinit {
    pthread_cond_destroy(hasWork)
    pthread_cond_destroy(hasHandled)
    pthread_mutex_destroy(mutex)
    for buffer in buffers { buffer.deallocate() }
    state.deinitialize(count: 1)
    state.deallocate()
    mutex.deallocate()
    hasWork.deallocate()
    hasHandled.deallocate()
    crashLines.deallocate()
  }

  // MARK: Any thread

  /// Queues a line, or drops and counts it when the queue is too full for its level.
  func append(_ line: UnsafeRawBufferPointer, level: LogLevel) {
    pthread_mutex_lock(mutex)
    defer { pthread_mutex_unlock(mutex) }
    let fill = state.pointee.fill
    let available = limits.queueBytes(for: level) - fill
    guard !state.pointee.isClosing, line.count <= available, let source = line.baseAddress else {
      state.pointee.counts.dropped[Int(level.rawValue)] += 1
      return
    }
    let open = state.pointee.open
    (buffers[open] + fill).copyMemory(from: source, byteCount: line.count)
    state.pointee.fill = fill + line.count
    state.pointee.queued += 1
    state.pointee.counts.accepted[Int(level.rawValue)] += 1
    clinux_crash_lines_set_end(crashLines, Int32(open), fill + line.count)
    // Waking the writer costs more than the copy: only the first line of a batch and errors do it.
    if state.pointee.isWriterAsleep {
      state.pointee.isWriterAsleep = false
      pthread_cond_signal(hasWork)
    }
    if level >= .error || fill + line.count >= limits.queueBytesMaximum / 4 { wakeWriter() }
  }

  /// Ends the writer's wait for more lines. Call it with the lock held.
  private func wakeWriter() {
    if !state.pointee.isUrgent {
      state.pointee.isUrgent = true
      pthread_cond_signal(hasWork)
    }
  }

  /// Waits until all queued lines are written; false on timeout.
  func flush(within limit: Duration) -> Bool {
    pthread_mutex_lock(mutex)
    defer { pthread_mutex_unlock(mutex) }
    let target = state.pointee.queued
    wakeWriter()
    return wait(within: limit) { state.pointee.handled >= target }
  }

  /// Rejects further lines and waits for the writer's end; false on timeout.
  func close(within limit: Duration) -> Bool {
    pthread_mutex_lock(mutex)
    defer { pthread_mutex_unlock(mutex) }
    state.pointee.isClosing = true
    wakeWriter()
    return wait(within: limit) { state.pointee.hasEnded }
  }

  var counts: Counts {
    pthread_mutex_lock(mutex)
    defer { pthread_mutex_unlock(mutex) }
    return state.pointee.counts
  }

  /// Queued bytes that the writer has not taken.
  var queuedBytes: Int {
    pthread_mutex_lock(mutex)
    defer { pthread_mutex_unlock(mutex) }
    return state.pointee.fill
  }

  /// Lets the crash handler write the queued lines. Leaks the queue, which must stay in memory.
  func publishForCrash() {
    guard sink.descriptor != nil else { return }
    _ = Unmanaged.passRetained(self)
    clinux_crash_publish(crashLines)
  }

  /// Waits for `isDone` or a timeout, with the lock held on entry and return.
  private func wait(within limit: Duration, until isDone: () -> Bool) -> Bool {
    var until = Self.deadline(after: limit)
    while !isDone() {
      if pthread_cond_timedwait(hasHandled, mutex, &until) == ETIMEDOUT { return isDone() }
    }
    return true
  }

  private static func deadline(after limit: Duration) -> timespec {
    let nanoseconds = SystemTime().monotonic.advanced(by: limit).nanoseconds
    var deadline = timespec()
    deadline.tv_sec = Int(min(nanoseconds / 1_000_000_000, UInt64(Int32.max)))
    deadline.tv_nsec = Int(nanoseconds % 1_000_000_000)
    return deadline
  }

  // MARK: Writer thread

  private nonisolated(unsafe) static let newline: UnsafeRawBufferPointer = {
    // Safe: a literal's bytes are constant and never freed.
    let literal: StaticString = "\n"
    return UnsafeRawBufferPointer(start: literal.utf8Start, count: literal.utf8CodeUnitCount)
  }()

  /// The maximum size of a write, in whole lines unless a line is longer.
  private static let writeBytesMaximum = 64 << 10

  private func run() {
    // True when the sink last accepted part of a line: then a newline precedes the next one.
    var isTorn = false
    while let (buffer, count, queued) = takeBuffer() {
      let lines = UnsafeRawBufferPointer(start: buffers[buffer], count: count)
      recent.append(lines, last: Int(queued))
      write(lines, buffer: buffer, &isTorn)
      clinux_crash_lines_set_end(crashLines, Int32(buffer), 0)
      clinux_crash_lines_set_begin(crashLines, Int32(buffer), 0)
      reportLosses(&isTorn)
      pthread_mutex_lock(mutex)
      state.pointee.handled = queued
      pthread_cond_broadcast(hasHandled)
      pthread_mutex_unlock(mutex)
    }
  }

  /// The time for which lines below level error wait for others, to be written together.
  private static let batchDelay = Duration.milliseconds(2)

  /// Waits for lines and swaps the buffers; nil when the queue is closed and empty.
  private func takeBuffer() -> (buffer: Int, count: Int, queued: UInt64)? {
    pthread_mutex_lock(mutex)
    defer { pthread_mutex_unlock(mutex) }
    while state.pointee.fill == 0 {
      if state.pointee.isClosing {
        state.pointee.hasEnded = true
        pthread_cond_broadcast(hasHandled)
        return nil
      }
      state.pointee.isUrgent = false
      state.pointee.isWriterAsleep = true
      pthread_cond_wait(hasWork, mutex)
      state.pointee.isWriterAsleep = false
    }
    // More lines usually follow soon; together they cost one wakeup and one write.
    var end = Self.deadline(after: Self.batchDelay)
    while !state.pointee.isUrgent {
      if pthread_cond_timedwait(hasWork, mutex, &end) == ETIMEDOUT { break }
    }
    state.pointee.isUrgent = false
    let buffer = state.pointee.open
    let count = state.pointee.fill
    state.pointee.open = 1 - buffer
    state.pointee.fill = 0
    state.pointee.droppedBefore = state.pointee.counts.dropped
    clinux_crash_lines_set_older(crashLines, Int32(buffer))
    return (buffer, count, state.pointee.queued)
  }

  /// Writes whole lines. After an error the remaining lines count as lost.
  private func write(_ lines: UnsafeRawBufferPointer, buffer: Int?, _ isTorn: inout Bool) {
    var offset = 0
    do throws(LoggingSinkError) {
      if isTorn {
        _ = try sink.write(Self.newline)
        isTorn = false
      }
      while offset < lines.count {
        // The crash handler writes the remaining lines; a second writer would duplicate them.
        while clinux_crash_has_begun() != 0 { pause() }
        offset += try sink.write(Self.next(of: lines, from: offset))
        if let buffer { clinux_crash_lines_set_begin(crashLines, Int32(buffer), offset) }
      }
    } catch {
      isTorn = isTorn || (offset > 0 && lines[offset - 1] != UInt8(ascii: "\n"))
      let lost = lines[offset...].reduce(into: UInt64(0)) { $0 += $1 == UInt8(ascii: "\n") ? 1 : 0 }
      pthread_mutex_lock(mutex)
      // A report that failed is not a lost line: it is written again later.
      if buffer != nil { state.pointee.counts.lost += lost }
      state.pointee.counts.writeErrors += 1
      state.pointee.counts.lastError = error
      pthread_mutex_unlock(mutex)
    }
  }

  private static func next(of lines: UnsafeRawBufferPointer, from offset: Int) -> UnsafeRawBufferPointer {
    let whole = min(lines.count, offset + writeBytesMaximum)
    var end = whole
    while whole < lines.count && end > offset && lines[end - 1] != UInt8(ascii: "\n") { end -= 1 }
    return UnsafeRawBufferPointer(rebasing: lines[offset..<(end > offset ? end : whole)])
  }

  /// Reports the lines dropped or lost since the last report.
  private func reportLosses(_ isTorn: inout Bool) {
    pthread_mutex_lock(mutex)
    let snapshot = state.pointee
    pthread_mutex_unlock(mutex)
    guard snapshot.droppedBefore != snapshot.reportedDropped || snapshot.counts.lost != snapshot.reportedLost
    else { return }
    let dropped = zip(snapshot.droppedBefore, snapshot.reportedDropped).map { $0 - $1 }
    let line = report(dropped, snapshot.counts.lost - snapshot.reportedLost, snapshot.counts.lastError)
    line.withReadableBytes { write($0, buffer: nil, &isTorn) }
    pthread_mutex_lock(mutex)
    // Mark as reported only after a successful write.
    if state.pointee.counts.writeErrors == snapshot.counts.writeErrors {
      state.pointee.reportedDropped = snapshot.droppedBefore
      state.pointee.reportedLost = snapshot.counts.lost
    }
    pthread_mutex_unlock(mutex)
  }
}
