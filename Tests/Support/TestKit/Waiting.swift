// Waiting for a state that nothing announces. Every wait has a limit, and its failure names the line that waited.

import Foundation
import Glibc
public import Runtime

/// The time that one wait has left.
public struct Patience {
  /// The limit of a wait. It is long because only a failing test reaches it, however busy the machine is.
  public static let seconds = 180

  private let file: String
  private let line: Int
  private var spent = Duration.zero
  private var lastCheck = ContinuousClock.now
  /// The pauses on an event loop that only yield. They are counted, so that the load of the machine does not change what they see.
  private var turnsLeft = 1000

  public init(file: String = #filePath, line: Int = #line) {
    self.file = file
    self.line = line
  }

  /// Throws when the time is used up.
  public mutating func check() throws(TestFailure) {
    let now = ContinuousClock.now
    // Other tests can occupy all threads for minutes, during which this test makes no progress either.
    spent += min(now - lastCheck, .seconds(1))
    lastCheck = now
    if spent > .seconds(Self.seconds) {
      throw TestFailure("gave up after \(Self.seconds) seconds at \(file):\(line): \(sourceLine)")
    }
  }

  /// Checks the time, and lets other tasks run. A task of an event loop continues on that loop, whose clock plays no part.
  public mutating func pause() async throws {
    try check()
    try Task.checkCancellation()
    if let loop = EventLoop.current, turnsLeft > 0 {
      turnsLeft -= 1
      await loop.yield()
    } else if spent < .milliseconds(1) {
      await Task.yield()
    } else {
      try await Task.sleep(for: interval)  // lint:allow-sleep: the awaited work needs the core
    }
  }

  /// Checks the time, and lets other threads run.
  mutating func block() throws(TestFailure) {
    try check()
    usleep(UInt32(interval / .microseconds(1)))  // lint:allow-sleep: the awaited work needs the core
  }

  /// Grows with the wait, so that a short wait stays short and a long one costs little.
  private var interval: Duration { min(spent / 10, .milliseconds(50)) }

  private var sourceLine: String {
    let lines = (try? String(contentsOfFile: file, encoding: .utf8))?.components(separatedBy: "\n") ?? []
    return lines.dropFirst(line - 1).first?.trimmingCharacters(in: .whitespaces) ?? "(no source)"
  }
}

/// Suspends until `condition` holds. On an event loop, the condition is evaluated on that loop.
public func waitUntil(
  file: String = #filePath, line: Int = #line, _ condition: () async throws -> Bool
) async throws {
  var patience = Patience(file: file, line: line)
  while try await !condition() { try await patience.pause() }
}

/// Blocks the thread until `condition` holds.
public func blockUntil(file: String = #filePath, line: Int = #line, _ condition: () throws -> Bool) throws {
  var patience = Patience(file: file, line: line)
  while try !condition() { try patience.block() }
}

/// Runs blocking `body` on a new thread.
public func blocking<Output: Sendable>(_ body: @escaping @Sendable () throws -> Output) async throws -> Output
{
  try await withCheckedThrowingContinuation { continuation in
    Thread.detachNewThread { continuation.resume(with: Result { try body() }) }
  }
}

/// Suspends until the loops have nothing left to do: their tasks wait for a timer, a socket or another thread. The
/// caller is not on one of them.
public func settle(_ loops: [EventLoop], file: String = #filePath, line: Int = #line) async throws {
  var patience = Patience(file: file, line: line)
  var last = UInt64.max
  var quietRounds = 0
  // A loop needs one turn to see an event or the clock, one to fire the timer, and one to run and count its task.
  while quietRounds < 3 {
    try patience.check()
    var work: UInt64 = 0
    for loop in loops {
      // A posted closure is no job, so it does not count itself.
      let statistics: EventLoopStatistics = await suspend { waiter in
        if !loop.post({ waiter.resume(returning: $0.statistics) }) {
          waiter.resume(returning: loop.statistics)
        }
      }
      work += statistics.jobs + statistics.inlineReceives
    }
    quietRounds = work == last ? quietRounds + 1 : 0
    last = work
  }
}

extension ManualTime {
  /// Advances once, after the loops have set their timers, and returns when they have handled those that are due.
  public func advance(
    by duration: Duration, settling loops: [EventLoop], file: String = #filePath, line: Int = #line
  ) async throws {
    try await settle(loops, file: file, line: line)
    advance(by: duration)
    try await settle(loops, file: file, line: line)
  }

  /// Advances in steps until `condition` holds. Every loop gets a turn after each step, so that the clock cannot run
  /// away from a loop whose thread has no core. It does run away from other threads and processes, so the number of steps
  /// has no upper bound, and no later timer may change the outcome.
  public func advance(
    by step: Duration, on loops: [EventLoop], file: String = #filePath, line: Int = #line,
    until condition: () -> Bool
  ) async throws {
    var patience = Patience(file: file, line: line)
    while !condition() {
      try patience.check()
      advance(by: step)
      for loop in loops { await loop.run { await loop.yield() } }
    }
  }
}
