public import Runtime
public import Synchronization

/// Writes the log lines of one module. It is a value: copy it, attach fields and pass it on. A call below the
/// module's level costs one relaxed load and a comparison; its arguments are not evaluated.
public struct Logger: Sendable {
  @usableFromInline let channel: LoggingChannel
  var requestID: RequestID?
  var fields: LoggingFields = [:]

  init(channel: LoggingChannel) { self.channel = channel }

  public static let disabled = Logger(channel: LoggingChannel(module: "disabled", core: nil, level: nil))

  /// The current minimum level; nil when the module is off.
  public var level: LogLevel? { LogLevel(rawValue: channel.threshold.load(ordering: .relaxed)) }

  @inlinable
  public func isEnabled(_ level: LogLevel) -> Bool {
    level.rawValue >= channel.threshold.load(ordering: .relaxed)
  }

  // MARK: Fields

  /// Returns a logger that adds `fields` to every line.
  public func with(_ fields: LoggingFields) -> Logger {
    var copy = self
    copy.fields.append(fields)
    return copy
  }

  /// Returns a logger that adds a request id to every line; it takes precedence over the task's.
  public func with(requestID: RequestID) -> Logger {
    var copy = self
    copy.requestID = requestID
    return copy
  }

  /// Returns nil when `limit` suppresses the event. The line reports how many events were suppressed before.
  public func limited(by limit: LogThrottle) -> Logger? {
    guard let suppressed = limit.admit() else { return nil }
    return suppressed == 0 ? self : with(["suppressed": .uint(suppressed)])
  }

  // MARK: Levels

  @inlinable
  public func log(
    _ level: LogLevel, _ message: @autoclosure () -> String, _ fields: @autoclosure () -> LoggingFields = [:]
  ) {
    if isEnabled(level) { emit(level, message(), fields()) }
  }

  @inlinable
  public func debug(_ message: @autoclosure () -> String, _ fields: @autoclosure () -> LoggingFields = [:]) {
    if isEnabled(.debug) { emit(.debug, message(), fields()) }
  }

  @inlinable
  public func info(_ message: @autoclosure () -> String, _ fields: @autoclosure () -> LoggingFields = [:]) {
    if isEnabled(.info) { emit(.info, message(), fields()) }
  }

  @inlinable
  public func warning(_ message: @autoclosure () -> String, _ fields: @autoclosure () -> LoggingFields = [:])
  {
    if isEnabled(.warning) { emit(.warning, message(), fields()) }
  }

  @inlinable
  public func error(_ message: @autoclosure () -> String, _ fields: @autoclosure () -> LoggingFields = [:]) {
    if isEnabled(.error) { emit(.error, message(), fields()) }
  }

  @inlinable
  public func critical(_ message: @autoclosure () -> String, _ fields: @autoclosure () -> LoggingFields = [:])
  {
    if isEnabled(.critical) { emit(.critical, message(), fields()) }
  }

  // Not inlined, so that callers contain only the level check.
  @usableFromInline
  @inline(never)
  func emit(_ level: LogLevel, _ message: String, _ fields: LoggingFields) {
    channel.core?.emit(level, module: channel.module, message, fields, of: self)
  }
}

/// The name, level and queue shared by all loggers of a module. The pipeline can change the level at any
/// time.
@usableFromInline
final class LoggingChannel: Sendable {
  let module: String
  let core: LoggingCore?
  /// The raw value of the minimum level, or `off`.
  @usableFromInline let threshold: Atomic<UInt8>

  static let off: UInt8 = .max

  init(module: String, core: LoggingCore?, level: LogLevel?) {
    self.module = module
    self.core = core
    threshold = Atomic(level?.rawValue ?? Self.off)
  }

  func setLevel(_ level: LogLevel?) {
    threshold.store(level?.rawValue ?? Self.off, ordering: .relaxed)
  }
}

/// A rate limit for repeated log messages: one event per interval. It counts the suppressed ones. Each log
/// statement needs its own.
public final class LogThrottle: Sendable {
  private let interval: Duration
  private let time: any TimeSource
  private let nextNanoseconds = Atomic<UInt64>(0)
  private let suppressed = Atomic<UInt64>(0)

  public init(every interval: Duration, time: some TimeSource = SystemTime()) {
    precondition(interval > .zero, "a throttle needs an interval")
    self.interval = interval
    self.time = time
  }

  /// Returns the number of events suppressed since the last admitted one; nil when this event is suppressed.
  public func admit() -> UInt64? {
    let now = time.monotonic
    let next = nextNanoseconds.load(ordering: .relaxed)
    if now.nanoseconds >= next {
      let after = now.advanced(by: interval).nanoseconds
      // Only the thread that advances the interval logs.
      if nextNanoseconds.compareExchange(expected: next, desired: after, ordering: .relaxed).exchanged {
        return suppressed.exchange(0, ordering: .relaxed)
      }
    }
    suppressed.wrappingAdd(1, ordering: .relaxed)
    return nil
  }
}

/// Fields that are added to every line logged by a task. A task-local value: child tasks inherit it, detached
/// ones do not.
public struct LoggingContext: Sendable {
  /// The request that the task serves.
  public var requestID: RequestID?
  public var fields: LoggingFields
  /// The current request of a task that serves one after another, when `requestID` is nil.
  public var serving: CurrentRequest?
  var boundProvenance: Provenance?

  var provenance: Provenance { boundProvenance ?? serving?.provenance ?? Provenance() }

  public init(requestID: RequestID? = nil, fields: LoggingFields = [:]) {
    self.requestID = requestID
    self.fields = fields
  }

  @TaskLocal public static var current: LoggingContext?

  /// Runs `operation` and adds the current id of `request` to every line logged by it.
  public static func with<Result>(
    _ request: CurrentRequest, _ operation: () async -> Result
  ) async -> Result {
    var context = current ?? LoggingContext()
    context.serving = request
    return await $current.withValue(context) { await operation() }
  }

  /// Runs `operation` and adds the request id to every line logged by it.
  public static func with<Result, Failure: Error>(
    requestID: RequestID, trace: TraceParent? = nil, _ operation: () async throws(Failure) -> Result
  ) async throws(Failure) -> Result {
    var context = current ?? LoggingContext()
    context.requestID = requestID
    if let trace { context.boundProvenance = Provenance(trace: trace) }
    return try await context.bind(operation)
  }

  func bind<Result, Failure: Error>(_ operation: () async throws(Failure) -> Result) async throws(Failure)
    -> Result
  {
    // `withValue` rethrows untyped errors; a `Result` keeps the error's type.
    let outcome: Swift.Result<Result, Failure> = await Self.$current.withValue(self) {
      do throws(Failure) { return .success(try await operation()) } catch { return .failure(error) }
    }
    return try outcome.get()
  }
}

/// The current request of a task that serves many, such as a connection's. Binding a task-local value per
/// request costs too much, so it is bound once per connection and this reference changes.
public final class CurrentRequest: Sendable {
  private let current = LockedValue<(id: RequestID?, provenance: Provenance)>((nil, Provenance()))

  public init() {}

  /// Nil before the first request; keeps the previous request until the next one begins.
  public var id: RequestID? { current.withLock { $0.id } }
  public var provenance: Provenance { current.withLock { $0.provenance } }

  public func begin(_ id: RequestID?, trace: TraceParent? = nil) {
    current.withLock { $0 = (id, Provenance(trace: trace)) }
  }

  /// Names the principal of the request that the current task serves, for the rest of that request.
  public static func attribute(to actor: String) {
    LoggingContext.current?.serving?.current.withLock { $0.provenance.actor = actor }
  }
}
