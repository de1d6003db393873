/// The header `traceparent` of W3C Trace Context, which names a trace and one span of that trace.
public struct TraceParent: Hashable, Sendable, CustomStringConvertible {
  public struct TraceID: Hashable, Sendable, CustomStringConvertible {
    public let high: UInt64
    /// The half by which traces are sampled.
    public let low: UInt64

    public var description: String { hex(high) + hex(low) }
  }

  public static let headerName = "traceparent"
  public static let byteCount = 55
  static let sampledFlag: UInt8 = 1

  public let traceID: TraceID
  public let spanID: UInt64
  let flags: UInt8

  /// True if the span is recorded.
  public var isSampled: Bool { flags & Self.sampledFlag != 0 }

  /// The header in version 00: `00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01`.
  public var description: String { "00-\(traceID)-\(hex(spanID))-\(hex(flags))" }
}

extension TraceParent {
  /// Returns nil for an invalid header, which the standard says to ignore. Fields that a later version adds are dropped.
  public init?(_ header: some Collection<UInt8>) {
    let hyphen = UInt8(ascii: "-")
    var rest = header[...]
    guard let version = rest.popHex(UInt8.self), rest.popFirst() == hyphen,
      let high = rest.popHex(UInt64.self), let low = rest.popHex(UInt64.self), rest.popFirst() == hyphen,
      let span = rest.popHex(UInt64.self), rest.popFirst() == hyphen,
      let flags = rest.popHex(UInt8.self)
    else { return nil }
    let mayContinue = version != 0 && rest.first == hyphen
    guard version != .max, rest.isEmpty || mayContinue, high | low != 0, span != 0 else { return nil }
    self.init(traceID: TraceID(high: high, low: low), spanID: span, flags: flags)
  }
}

extension Collection<UInt8> where SubSequence == Self {
  /// Removes a number that is written with all its digits, in lower case.
  fileprivate mutating func popHex<Number: FixedWidthInteger>(_: Number.Type) -> Number? {
    var number = Number.zero
    for _ in 0..<Number.bitWidth / 4 {
      guard let byte = popFirst() else { return nil }
      switch byte {
      case UInt8(ascii: "0")...UInt8(ascii: "9"): number = number << 4 | Number(byte - UInt8(ascii: "0"))
      case UInt8(ascii: "a")...UInt8(ascii: "f"): number = number << 4 | Number(byte - UInt8(ascii: "a") + 10)
      default: return nil
      }
    }
    return number
  }
}

private func hex(_ number: some FixedWidthInteger) -> String {
  let digits = String(number, radix: 16)
  return String(repeating: "0", count: number.bitWidth / 4 - digits.utf8.count) + digits
}
