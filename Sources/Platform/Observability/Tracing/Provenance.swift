/// The facts about a request that are recorded with the events which it causes.
public struct Provenance: Hashable, Sendable {
  /// The innermost span of the request.
  public var trace: TraceParent?
  /// The principal that has made the request, as the audit names it.
  public var actor: String?

  public init(trace: TraceParent? = nil, actor: String? = nil) {
    self.trace = trace
    self.actor = actor
  }

  /// The provenance of the request that the current task serves.
  public static var current: Provenance { LoggingContext.current?.provenance ?? Provenance() }

  /// The same request, once its principal is known.
  public func by(_ actor: String?) -> Provenance { Provenance(trace: trace, actor: actor) }

  /// Makes this the current provenance during `operation`, in a task that continues the request of another task or node.
  public func bind<Output, Failure: Error>(_ operation: () async throws(Failure) -> Output)
    async throws(Failure) -> Output
  {
    if trace == nil && actor == nil { return try await operation() }
    var context = LoggingContext.current ?? LoggingContext()
    context.boundProvenance = self
    return try await context.bind(operation)
  }
}
