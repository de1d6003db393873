import Runtime

/// A mutex for each path. It has entries only for requests in flight.
final class PathMutex: Sendable {
  private let entries = LockedValue<[ResourcePath: (mutex: AsyncMutex, users: Int)]>([:])

  func holding<Output>(_ path: ResourcePath, _ body: () async throws -> Output) async throws -> Output {
    let mutex = entries.withLock { entries in
      let entry = entries[path] ?? (AsyncMutex(), 0)
      entries[path] = (entry.mutex, entry.users + 1)
      return entry.mutex
    }
    await mutex.lock()
    defer {
      mutex.unlock()
      entries.withLock { entries in
        entries[path]?.users -= 1
        if entries[path]?.users == 0 { entries[path] = nil }
      }
    }
    return try await body()
  }

  /// Holds two different paths, always in the same order.
  func holding<Output>(
    _ one: ResourcePath, _ other: ResourcePath, _ body: () async throws -> Output
  ) async throws -> Output {
    let (first, second) = one.href() < other.href() ? (one, other) : (other, one)
    return try await holding(first) { try await holding(second, body) }
  }
}
