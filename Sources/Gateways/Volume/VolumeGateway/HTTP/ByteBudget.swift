import Observability
import Runtime

/// A limit on the bytes in flight. Requests above it wait until others have ended, or until their timeout.
///
/// One request may exceed the limit by itself: only the bytes that were in flight before it count.
final class ByteBudget: Sendable {
  private struct WaitingRequest {
    let number: UInt64
    let count: Int
    let waiter: Waiter<Bool>
  }

  private struct State {
    var bytes = 0
    var waiting: [WaitingRequest] = []
    var lastNumber: UInt64 = 0
  }

  /// The maximum number of waiting requests; more are refused at once.
  static let waitingMaximum = 16_384

  private let limit: InFlightLimit
  private let level: Gauge?
  private let state = LockedValue(State())

  /// - Parameter level: the gauge of bytes in flight.
  init(_ limit: InFlightLimit, level: Gauge? = nil) {
    self.limit = limit
    self.level = level
  }

  /// True while new requests have to wait.
  var isExceeded: Bool {
    guard let maximum = limit.bytesMaximum else { return false }
    return state.withLock { $0.bytes > maximum }
  }

  var waitingCount: Int { state.withLock { $0.waiting.count } }

  /// The bytes in flight and the limit, for error texts.
  var excess: String { "\(state.withLock { $0.bytes }) > \(limit.bytesMaximum ?? 0)" }

  /// Adds `count` bytes without waiting.
  func enter(_ count: Int) {
    level?.increment(by: Int64(count))
    if limit.bytesMaximum != nil { state.withLock { $0.bytes += count } }
  }

  /// Adds `count` bytes as soon as the limit allows it.
  ///
  /// - Returns: false after the timeout.
  func enter(_ count: Int, waitingOn loop: EventLoop) async -> Bool {
    guard let maximum = limit.bytesMaximum else {
      enter(count)
      return true
    }
    let deadline = loop.deadline(in: limit.timeout)
    var timer: Task<Void, Never>?
    let hasEntered = await suspend { (waiter: Waiter<Bool>) in
      let (number, result) = state.withLock { state -> (UInt64, Bool?) in
        if state.bytes <= maximum {
          state.bytes += count
          return (0, true)
        }
        if state.waiting.count >= Self.waitingMaximum { return (0, false) }
        state.lastNumber += 1
        state.waiting.append(WaitingRequest(number: state.lastNumber, count: count, waiter: waiter))
        return (state.lastNumber, nil)
      }
      if let result { return waiter.resume(returning: result) }
      timer = loop.spawn { [self] in
        do throws(CancellationError) {
          try await loop.sleep(until: deadline)
        } catch {
          return
        }
        expire(number)
      }
    }
    timer?.cancel()
    if hasEntered { level?.increment(by: Int64(count)) }
    return hasEntered
  }

  /// Subtracts `count` bytes, and resumes the waiting requests that now fit.
  func leave(_ count: Int) {
    level?.decrement(by: Int64(count))
    guard let maximum = limit.bytesMaximum else { return }
    let released = state.withLock { state -> [WaitingRequest] in
      state.bytes -= count
      var released = 0
      while released < state.waiting.count, state.bytes <= maximum {
        state.bytes += state.waiting[released].count
        released += 1
      }
      defer { state.waiting.removeFirst(released) }
      return Array(state.waiting[..<released])
    }
    for waiting in released { waiting.waiter.resume(returning: true) }
  }

  private func expire(_ number: UInt64) {
    let expired = state.withLock { state -> WaitingRequest? in
      guard let index = state.waiting.firstIndex(where: { $0.number == number }) else { return nil }
      return state.waiting.remove(at: index)
    }
    expired?.waiter.resume(returning: false)
  }
}
