public import EventLog
package import Runtime
import Synchronization

/// A position in a partition for read-your-writes consistency: each reply carries one, and a read can require
/// that the tables have reached it.
public struct ConsistencyToken: Hashable, Sendable {
  public let partition: PartitionID
  /// The offset after the last event seen.
  public let next: LogOffset
  /// The topic's timeline, set in positions that are sent to clients. A client that has computed a position
  /// from an offset may not know the timeline.
  public private(set) var timeline: TopicTimeline.ID?

  public init(_ partition: PartitionID, next: LogOffset) {
    self.partition = partition
    self.next = next
  }

  /// Parses the format of `description`; nil if invalid.
  public init?(_ text: String) {
    guard text.utf8.count <= Self.bytesMaximum, let at = text.lastIndex(of: "@"),
      let partition = PartitionID(directoryName: String(text[..<at]))
    else { return nil }
    let digits = text[text.index(after: at)...].prefix { $0 != "." }
    guard let offset = Int64(digits), offset >= 0, String(offset) == digits else { return nil }
    self.init(partition, next: LogOffset(offset))
    if digits.endIndex == text.endIndex { return }
    timeline = TopicTimeline.ID(text[digits.endIndex...].dropFirst())
    if timeline == nil { return nil }
  }

  /// Returns the token as a string for a client, including the current timeline of the topic.
  public func text(in log: EventLog) -> String {
    var token = self
    token.timeline = log.timeline(of: partition.topic)?.id
    return token.description
  }

  /// Returns the error message for a client whose position includes events that the log has lost; nil if the
  /// position is still valid.
  public func loss(in log: EventLog) async throws(LogError) -> String? {
    guard let timeline, let shared = try await log.divergence(of: next, in: partition, from: timeline) else {
      return nil
    }
    return
      "the position \(self) belongs to another timeline, whose events from offset \(shared) on may be lost"
  }

  /// The maximum length of the text form.
  static let bytesMaximum = TopicName.bytesMaximum + 48
}

extension ConsistencyToken: CustomStringConvertible {
  /// `cluster-0@1234`, or `cluster-0@1234.5f0c81d2` with a timeline.
  public var description: String {
    partition.description + "@" + next.description + (timeline.map { "." + $0.description } ?? "")
  }
}

/// The durable position of a read model in one partition, with callers waiting for it to advance.
package final class PositionNotifier: Sendable {
  private struct Waiting {
    let next: Int64
    let waiter: Waiter<Bool>
  }

  private struct State: ~Copyable {
    var next: Int64
    /// The reason why the tables cannot take the newest events of the log.
    var missing: EngineError?
    /// The offset after the events that the tables failed to apply, if it is known.
    var missingEnd: Int64?
    var isClosed = false
    var serial: UInt64 = 0
    var waiting: [UInt64: Waiting] = [:]
  }

  /// The maximum number of waiting readers.
  static let waitersMaximum = 65_536

  private let state: LockedValue<State>
  /// True while `missing` applies. Reads check this flag to avoid taking the lock.
  private let isBehind = Atomic(false)
  private let time: any TimeSource

  package init(_ next: Int64, time: any TimeSource) {
    state = LockedValue(State(next: next))
    self.time = time
  }

  /// The offset after the last event that is durable and in the tables.
  package var next: Int64 { state.withLock { $0.next } }

  /// True if the tables will not change any more.
  var isClosed: Bool { state.withLock { $0.isClosed } }

  /// Advances the position, and wakes the callers that waited for it.
  package func advance(to next: Int64) {
    let reached = state.withLock { state -> [Waiter<Bool>] in
      state.next = max(state.next, next)
      if let end = state.missingEnd, state.next >= end {
        state.missingEnd = nil
        isBehind.store(false, ordering: .releasing)
      }
      let done = state.waiting.filter { $0.value.next <= state.next }
      for serial in done.keys { state.waiting[serial] = nil }
      return done.values.map(\.waiter)
    }
    EventLoop.coalescingWakeups { for waiter in reached { waiter.resume(returning: true) } }
  }

  // MARK: Tables behind the log

  /// Records that the tables have failed to apply events, or to learn of them. The failure is reported until
  /// the tables have caught up.
  ///
  /// - Parameter end: the end of the missing events. A caller that waits for it can then read as soon as it
  ///   is reached.
  func recordMissing(before end: Int64? = nil, because cause: EngineError) {
    state.withLock { state in
      state.missing = cause
      state.missingEnd = cause.hidesEvents ? nil : end ?? state.missingEnd
    }
    isBehind.store(true, ordering: .releasing)
  }

  func recordCaughtUp() { isBehind.store(false, ordering: .releasing) }

  /// The reason why the tables lack events of the log; nil unless they have failed to apply them.
  var causeOfMissing: EngineError? {
    isBehind.load(ordering: .acquiring) ? state.withLock { $0.missing } : nil
  }

  // MARK: Waiting

  /// Wakes all waiters, since the tables will not change any more.
  package func close() {
    let waiters = state.withLock { state -> [Waiter<Bool>] in
      state.isClosed = true
      defer { state.waiting = [:] }
      return state.waiting.values.map(\.waiter)
    }
    for waiter in waiters { waiter.resume(returning: false) }
  }

  /// Waits until the tables contain everything before `next`. Returns false after `timeout`, after `close`,
  /// if the task is cancelled, or if there are too many waiters.
  package func wait(for next: Int64, timeout: Duration) async -> Bool {
    if self.next >= next { return true }
    let serial = newSerial()
    return await withTaskGroup(of: Bool?.self) { group in
      group.addTask { [self] in await awaitPosition(serial, until: next) }
      group.addTask { [self] in
        do throws(CancellationError) {
          try await time.sleep(for: timeout)
        } catch {
          return nil
        }
        cancelWait(serial)
        return nil
      }
      var isReached = false
      for await outcome in group {
        guard let outcome else { continue }
        isReached = outcome
        group.cancelAll()
      }
      return isReached
    }
  }

  /// Like `wait(for:timeout:)`, without the cost of a timer and its tasks.
  func wait(for next: Int64) async -> Bool { await awaitPosition(newSerial(), until: next) }

  private func newSerial() -> UInt64 {
    state.withLock { state in
      state.serial += 1
      return state.serial
    }
  }

  private func awaitPosition(_ serial: UInt64, until next: Int64) async -> Bool {
    await withTaskCancellationHandler {
      await suspend { (waiter: Waiter<Bool>) in
        let immediate = state.withLock { state -> Bool? in
          if state.next >= next { return true }
          if state.isClosed || Task.isCancelled || state.waiting.count >= Self.waitersMaximum { return false }
          precondition(state.waiting[serial] == nil, "no waiter replaces another, which would never be woken")
          state.waiting[serial] = Waiting(next: next, waiter: waiter)
          return nil
        }
        if let immediate { waiter.resume(returning: immediate) }
      }
    } onCancel: {
      cancelWait(serial)
    }
  }

  private func cancelWait(_ serial: UInt64) {
    state.withLock { $0.waiting.removeValue(forKey: serial) }?.waiter.resume(returning: false)
  }
}
