public import Core

/// The part of a representation that a Range field selects (RFC 9110 section 14).
///
/// A range set that costs more than the whole representation selects the whole, so that small requests cannot
/// cause large responses.
public enum ByteRangeSelection: Hashable, Sendable {
  /// Limit on the ranges of one response.
  public static let partsMaximum = 16

  /// There is no Range field, its unit is not bytes, or the ranges are too many or longer in total than the
  /// representation, which overlapping ranges can be.
  case whole
  /// For 206 with Content-Range.
  case part(Range<Int64>)
  /// In the requested order, for 206 with multipart/byteranges.
  case parts([Range<Int64>])
  /// Malformed or outside the representation, for 416.
  case unsatisfiable

  /// Evaluates the value of Range for a representation of `length` bytes.
  public init(_ field: String?, length: Int64, partsMaximum: Int = partsMaximum) {
    precondition(length >= 0, "a length is not negative")
    guard let field else {
      self = .whole
      return
    }
    var scanner = FieldScanner(field)
    guard let unit = scanner.token(), scanner.take("="), unit.lowercasedASCII == "bytes" else {
      self = .whole
      return
    }
    var parts = [Range<Int64>]()
    var total = Int64(0)
    var isEmptySuffix = false
    var members = 0
    repeat {
      scanner.skipBlanks()
      if scanner.isAtEnd || scanner.next == UInt8(ascii: ",") { continue }
      guard let spec = Self.spec(&scanner) else {
        self = .unsatisfiable
        return
      }
      members += 1
      // A suffix range is satisfiable for an empty representation, but selects no byte that a part could
      // hold.
      if case .last(let count) = spec, count > 0, length == 0 { isEmptySuffix = true }
      guard let part = spec.range(within: length) else { continue }
      parts.append(part)
      let size = part.upperBound - part.lowerBound
      // The sum could overflow: compare with what is left.
      if parts.count > partsMaximum || size > length - total {
        self = .whole
        return
      }
      total += size
    } while scanner.take(",")
    self =
      if !scanner.isAtEnd || members == 0 {
        .unsatisfiable
      } else if parts.isEmpty {
        isEmptySuffix ? .whole : .unsatisfiable
      } else if parts.count == 1 {
        .part(parts[0])
      } else {
        .parts(parts)
      }
  }

  /// One member of a range set.
  private enum Spec {
    case from(Int64, through: Int64)
    case last(Int64)

    /// The selected bytes of a representation with `length` bytes; nil when there are none.
    func range(within length: Int64) -> Range<Int64>? {
      switch self {
      case .from(let first, let last):
        first < length ? first..<(last < length ? last + 1 : length) : nil
      case .last(let count):
        count > 0 && length > 0 ? max(0, length - count)..<length : nil
      }
    }
  }

  private static func spec(_ scanner: inout FieldScanner) -> Spec? {
    var spec: Spec?
    if scanner.take("-") {
      spec = scanner.number().map { .last($0) }
    } else if let first = scanner.number(), scanner.take("-") {
      let last = scanner.number() ?? .max
      spec = first <= last ? .from(first, through: last) : nil
    }
    scanner.skipBlanks()
    return spec
  }
}

/// Values of Content-Range.
public enum ContentRange {
  /// `bytes 0-4/10`
  public static func part(_ range: Range<Int64>, of length: Int64) -> String {
    "bytes \(range.lowerBound)-\(range.upperBound - 1)/\(length)"
  }

  /// `bytes */10`, for 416.
  public static func unsatisfied(length: Int64) -> String { "bytes */\(length)" }
}

/// The framing of a multipart/byteranges body (RFC 9110 section 14.6). Its length is known before it is sent.
public struct MultipartByteRanges: Sendable {
  public let parts: [Range<Int64>]
  private let length: Int64
  private let partType: String
  private let boundary: String

  /// - Parameters:
  ///   - length: the length of the representation.
  ///   - contentType: the media type of the representation.
  ///   - boundary: text that does not occur in the parts; see `randomBoundary()`.
  public init(_ parts: [Range<Int64>], of length: Int64, contentType: String, boundary: String) {
    self.parts = parts
    self.length = length
    self.boundary = boundary
    partType = contentType
  }

  /// A boundary that cannot be guessed and therefore not be planted in a file.
  public static func randomBoundary() -> String {
    var random = SystemRandomNumberGenerator()
    let text = String(random.next(), radix: 36) + String(random.next(), radix: 36)
    return "varve-" + text
  }

  /// The Content-Type of the response.
  public var contentType: String { "multipart/byteranges; boundary=\(boundary)" }

  /// The delimiter and header of the part at `index`.
  public func head(of index: Int) -> ByteBuffer {
    var head = ByteBuffer()
    head.append(index == 0 ? "--" : "\r\n--")
    head.append(boundary)
    head.append("\r\nContent-Type: ")
    head.append(partType)
    head.append("\r\nContent-Range: ")
    head.append(ContentRange.part(parts[index], of: length))
    head.append("\r\n\r\n")
    return head
  }

  /// The closing delimiter.
  public var tail: ByteBuffer { ByteBuffer("\r\n--\(boundary)--\r\n") }

  /// The length of the whole body.
  public var count: Int {
    parts.indices.reduce(tail.count) { $0 + head(of: $1).count + parts[$1].count }
  }
}
