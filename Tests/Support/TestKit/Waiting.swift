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

  /// Checks the time, and lets other tasks run.
  public mutating func pause() async throws {
    try check()
    try Task.checkCancellation()
    if let loop = EventLoop.current {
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

extension ManualTime {
  /// Advances in steps until `condition` holds. Every loop gets a turn after each step, so that the clock cannot run
  /// away from a loop whose thread has no core.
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
