// Loops, pools and logs that exist while a closure runs, and are shut down whether it returns or throws.

import Core
import Disk
public import EventLog
public import Runtime

/// Runs `body` with a loop group of its own. A task that it leaks fails this test, and no other.
@discardableResult
public func withLoops<Output>(
  _ count: Int = 1, time: any TimeSource = SystemTime(), _ body: (EventLoopGroup) async throws -> Output
) async throws -> Output {
  var configuration = EventLoopGroup.Configuration(loops: count)
  configuration.poolThreads = 4
  configuration.name = "test"
  configuration.time = time
  let group = try EventLoopGroup(configuration)
  return try await run({ try await body(group) }, thenStop: "the loops") { await group.shutdown() }
}

/// Runs `body` with one event loop on an existing pool.
@discardableResult
public func withLoop<Output>(
  pool: BlockingPool, _ body: (EventLoop) async throws -> Output
) async throws -> Output {
  let loop = try EventLoop.start(name: "test", pool: pool)
  return try await run({ try await body(loop) }, thenStop: "the loop") { await loop.shutdown() }
}

/// Runs `body` with a pool of its own.
@discardableResult
public func withPool<Output>(
  threads: Int = 2, queueLimit: Int = 64, _ body: (BlockingPool) async throws -> Output
) async throws -> Output {
  let pool = try BlockingPool(name: "test", threads: threads, queueLimit: queueLimit)
  return try await run({ try await body(pool) }, thenStop: "the pool") { await pool.shutdown() }
}

/// Runs `body` with an open log, and closes it.
@discardableResult
public func withLog<Output>(
  _ log: EventLog, _ body: (EventLog) async throws -> Output
) async throws -> Output {
  try await run({ try await body(log) }, thenStop: "the log") { try await log.close() }
}

/// Runs `body` with the log in a folder of the local file system.
@discardableResult
public func withLog<Output>(
  at path: String, _ body: (EventLog) async throws -> Output
) async throws -> Output {
  try await withPool { pool in
    let log = try await EventLog.open(
      EventLog.Configuration(path: FilePath(path)), files: LocalFileSystem(), pool: pool)
    return try await withLog(log, body)
  }
}

private func run<Output>(
  _ body: () async throws -> Output, thenStop name: String,
  _ stop: @escaping @Sendable () async throws -> Void
) async throws -> Output {
  let output: Output
  do {
    output = try await body()
  } catch let failure {
    do {
      try await finish(name, stop)
    } catch {
      throw TestFailure("\(failure); and then: \(error)")
    }
    throw failure
  }
  try await finish(name, stop)
  return output
}

/// A shutdown that hangs does not end by cancellation, so it runs in a task that can be left behind.
private func finish(_ name: String, _ stop: @escaping @Sendable () async throws -> Void) async throws {
  let isOver = LockedValue(false)
  let stopping = Task {
    defer { isOver.withLock { $0 = true } }
    try await stop()
  }
  // A cancelled test waits too, because its files are removed next.
  let waiting = Task { try await waitUntil { isOver.withLock { $0 } } }
  guard case .success = await waiting.result else {
    throw TestFailure("\(name) did not shut down within \(Patience.seconds) seconds")
  }
  try await stopping.value
}
