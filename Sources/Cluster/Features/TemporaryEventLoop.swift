package import Runtime

/// An event loop with a thread pool for work that blocks its threads.
package enum TemporaryEventLoop {
  package static func with<Result: Sendable>(_ body: (EventLoop) async throws -> Result) async throws
    -> Result
  {
    let pool = try BlockingPool(name: "tables-pool", threads: 2, queueLimit: 64)
    return try await withCleanup {
      let loop = try EventLoop.start(name: "tables", pool: pool)
      return try await withCleanup {
        try await body(loop)
      } cleanup: {
        await loop.shutdown()
      }
    } cleanup: {
      await pool.shutdown()
    }
  }
}
