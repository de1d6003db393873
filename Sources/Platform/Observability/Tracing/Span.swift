public import Runtime

/// One step of a traced request, in OpenTelemetry's model. A span that is not recorded costs no allocation, and only passes its
/// parent's context on.
///
/// Spans leave the node. Their names and attributes must therefore have no secret, no path, and no key or value of a record.
public struct Span: Sendable {
  public enum Kind: Sendable {
    case `internal`, server, client, producer, consumer
  }

  public enum Value: Hashable, Sendable {
    case string(String)
    case int(Int)
  }

  public typealias Attributes = [String: Value]

  /// The data of a span that is recorded.
  public struct Record: Sendable {
    public var name: String
    public let kind: Kind
    public let context: TraceParent
    /// Nil for the first span of a trace.
    public let parentID: UInt64?
    public let start: Timestamp
    public var end: Timestamp
    public var attributes: Attributes = [:]

    public var hasFailed: Bool { attributes[Span.errorAttribute] != nil }
  }

  private static let errorAttribute = "error.type"

  /// The parent for the further steps of the request; nil if the request has no trace.
  public let context: TraceParent?
  /// The record is nil once the span has ended.
  private let recording: (tracer: Tracer, record: LockedValue<Record?>)?

  /// A span that is not recorded.
  public init(passing context: TraceParent?) {
    self.context = context
    recording = nil
  }

  init(recording record: Record, for tracer: Tracer) {
    context = record.context
    recording = (tracer, LockedValue(record))
  }

  public var isRecorded: Bool { recording != nil }

  public func rename(_ name: @autoclosure () -> String) {
    recording?.record.withLock { $0?.name = name() }
  }

  public func add(_ attributes: @autoclosure () -> Attributes) {
    recording?.record.withLock { $0?.attributes.merge(attributes()) { $1 } }
  }

  /// - Parameter type: a code from a small set. The message of an error may quote a record, and does not belong here.
  public func fail(_ type: @autoclosure () -> String) { add([Self.errorAttribute: .string(type())]) }

  /// Queues the span for export. Later calls do nothing.
  public func end() {
    guard let (tracer, record) = recording, let ended = record.withLock({ $0.take() }) else { return }
    tracer.finish(ended)
  }
}

extension Span.Value: ExpressibleByStringInterpolation {
  public init(stringLiteral value: String) { self = .string(value) }
}
