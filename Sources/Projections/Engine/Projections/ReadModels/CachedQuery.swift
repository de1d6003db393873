import EventLog
import Runtime

/// The result of a query that a periodic job repeats. The query runs again only after its domain has changed, so an idle node wakes
/// neither a reader nor the other nodes.
///
/// A cached result has not passed the barrier of a cluster, so it must not be the response to a request.
public final class CachedQuery<Value: Sendable>: Sendable {
  private struct Version: Equatable {
    let generation: Generation
    let positions: [ConsistencyToken]
  }

  private let last = LockedValue<(version: Version, value: Value)?>(nil)

  public init() {}

  /// Returns the last result if neither the tables nor the log of the domain have changed since, and otherwise runs the query.
  public func value<Failure: Error>(
    in domain: DomainService<some Domain>, _ query: () async throws(Failure) -> Value
  ) async throws(Failure) -> Value {
    let version = Version(generation: domain.generation, positions: domain.positions)
    if let last = last.withLock({ $0 }), last.version == version, await hasWholeLog(version, of: domain) {
      return last.value
    }
    let value = try await query()
    last.withLock { $0 = (version, value) }
    return value
  }

  /// Makes the next call run the query, after a change that the domain's topic does not show.
  public func invalidate() { last.withLock { $0 = nil } }

  private func hasWholeLog(_ version: Version, of domain: DomainService<some Domain>) async -> Bool {
    for position in version.positions {
      // The query reports a log that cannot be read.
      guard let extent = try? await domain.source.extent(of: position.partition), extent.end <= position.next
      else { return false }
    }
    return true
  }
}
