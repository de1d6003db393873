/// The header `traceparent` of W3C Trace Context, which names the caller's trace and span.
public struct TraceParent: Hashable, Sendable, CustomStringConvertible {
  public static let headerName = "traceparent"
  private static let byteCount = 55

  /// The header in version 00: `00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01`.
  public let description: String

  /// Returns nil for an invalid header, which the standard says to ignore. Fields that a later version adds are dropped.
  public init?(_ header: some Collection<UInt8>) {
    let hyphen = UInt8(ascii: "-")
    let zero = UInt8(ascii: "0")
    let known = Array(header.prefix(Self.byteCount))
    let fields = known.split(separator: hyphen, omittingEmptySubsequences: false)
    guard fields.map(\.count) == [2, 32, 16, 2], fields.joined().allSatisfy(Self.isHexDigit),
      !known.starts(with: "ff".utf8), fields[1...2].allSatisfy({ id in id.contains { $0 != zero } })
    else { return nil }
    if let next = header.dropFirst(Self.byteCount).first, next != hyphen || known.starts(with: "00".utf8) {
      return nil
    }
    description = "00" + String(decoding: known.dropFirst(2), as: UTF8.self)
  }

  public var traceID: String { String(decoding: description.utf8.dropFirst(3).prefix(32), as: UTF8.self) }

  private static func isHexDigit(_ byte: UInt8) -> Bool {
    (0x30...0x39).contains(byte) || (0x61...0x66).contains(byte)
  }
}

/// The facts about a request that are recorded with the events which it causes.
public struct Provenance: Hashable, Sendable {
  public var trace: TraceParent?
  /// The caller of an admin operation, as the audit names it.
  public var actor: String?

  public init(trace: TraceParent? = nil, actor: String? = nil) {
    self.trace = trace
    self.actor = actor
  }

  /// The provenance of the request that the current task serves.
  public static var current: Provenance { LoggingContext.current?.provenance ?? Provenance() }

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

extension Provenance: Codable {
  private enum CodingKeys: CodingKey { case traceparent, actor }

  public init(from decoder: any Decoder) throws {
    let values = try decoder.container(keyedBy: CodingKeys.self)
    trace = try values.decodeIfPresent(String.self, forKey: .traceparent).flatMap { TraceParent($0.utf8) }
    actor = try values.decodeIfPresent(String.self, forKey: .actor)
  }

  public func encode(to encoder: any Encoder) throws {
    var values = encoder.container(keyedBy: CodingKeys.self)
    try values.encodeIfPresent(trace?.description, forKey: .traceparent)
    try values.encodeIfPresent(actor, forKey: .actor)
  }
}
