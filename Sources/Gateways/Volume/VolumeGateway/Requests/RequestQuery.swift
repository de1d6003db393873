import Core
import HTTP

/// The query parameters of a request, in order.
///
/// Malformed parameters are skipped, because they must not make a read fail. Uploads check `error`.
public struct RequestQuery: Sendable {
  /// The maximum number of parameters. Further ones are skipped.
  public static let parametersMaximum = 10_000

  public private(set) var parameters: [(name: String, value: String)] = []
  /// The error in the first malformed parameter.
  public private(set) var error: RequestError?

  public init() {}

  public init(_ text: UnsafeRawBufferPointer) { append(text) }

  /// Adds the parameters of a form in the body, which take precedence over those in the path.
  mutating func prepend(_ text: UnsafeRawBufferPointer) {
    let form = RequestQuery(text)
    parameters.insert(contentsOf: form.parameters, at: 0)
    error = error ?? form.error
  }

  private mutating func append(_ text: UnsafeRawBufferPointer) {
    for part in text.split(separator: UInt8(ascii: "&")) {
      if parameters.count == Self.parametersMaximum {
        record(RequestError("the query has more than \(Self.parametersMaximum) parameters"))
        return
      }
      if part.contains(UInt8(ascii: ";")) {
        record(RequestError("invalid semicolon separator in query"))
        continue
      }
      let equals = part.firstIndex(of: UInt8(ascii: "=")) ?? part.endIndex
      let name = part[..<equals]
      let value = part[equals...].dropFirst()
      guard let name = decoded(name), let value = decoded(value) else { continue }
      parameters.append((name, value))
    }
  }

  private mutating func record(_ error: RequestError) { self.error = self.error ?? error }

  /// Decodes escapes and plus signs. Invalid UTF-8 becomes U+FFFD.
  private mutating func decoded(_ part: Slice<UnsafeRawBufferPointer>) -> String? {
    var bytes = ByteBuffer(capacity: part.count)
    var index = part.startIndex
    while index < part.endIndex {
      switch part[index] {
      case UInt8(ascii: "%"):
        guard index + 2 < part.endIndex, let high = HTTPByte.hexValue(part[index + 1]),
          let low = HTTPByte.hexValue(part[index + 2])
        else {
          let escape = String(decoding: part[index...].prefix(3), as: UTF8.self)
          record(RequestError("invalid URL escape \"\(escape)\""))
          return nil
        }
        bytes.append(high << 4 | low)
        index += 3
      case UInt8(ascii: "+"):
        bytes.append(0x20)
        index += 1
      case let byte:
        bytes.append(byte)
        index += 1
      }
    }
    let text = bytes.withReadableBytes { String(decoding: $0, as: UTF8.self) }
    guard CombiningMarks.exceedLimit(in: text) else { return text }
    record(RequestError("the query has \(CombiningMarks.excess)"))
    return nil
  }

  /// The first value of a parameter; empty when it is missing.
  public subscript(name: String) -> String { parameters.first { $0.name == name }?.value ?? "" }

  /// True if the change must survive a power failure before it is confirmed.
  var isDurable: Bool { self["fsync"] == "true" }

  /// Returns whether a parameter has one of the values that Go's `strconv.ParseBool` takes for true.
  func isTrue(_ name: String) -> Bool {
    switch self[name] {
    case "1", "t", "T", "true", "TRUE", "True": true
    default: false
    }
  }
}
