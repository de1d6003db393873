import HTTP

/// The ranges that a Range field selects, by the rules of SeaweedFS.
///
/// They differ from RFC 9110, and so from `ByteRangeSelection`: ranges that are together longer than the file
/// select nothing, and a malformed field is an error.
public enum RangeRequest: Hashable, Sendable {
  /// The maximum number of ranges. More are treated like ranges that are too long: each costs a hundred bytes
  /// of framing.
  public static let partsMaximum = 1024

  /// One range, which may be empty at the end of the file.
  case part(Range<Int>)
  /// Several ranges, in the requested order.
  case parts([Range<Int>])
  /// No range, or ranges that are together longer than the file. The response is 200 without a body.
  case nothing
  /// Only ranges beyond the end of the file. The response is 416 with its length.
  case outside
  /// A malformed field. The response is 416.
  case malformed

  public init(_ field: UnsafeRawBufferPointer, length: Int) {
    let unit = "bytes=".utf8
    guard field.starts(with: unit) else {
      self = .malformed
      return
    }
    var parts = [Range<Int>]()
    var remaining = length
    var isTooLong = false
    var hasOutside = false
    for member in field[unit.count...].split(separator: UInt8(ascii: ",")) {
      let text = HTTPByte.trimmingBlanks(UnsafeRawBufferPointer(rebasing: member))
      if text.isEmpty { continue }
      switch Self.part(text, length) {
      case .part(let part):
        // The syntax of the remaining ranges is still checked.
        isTooLong = isTooLong || part.count > remaining
        if !isTooLong { remaining -= part.count }
        if parts.count <= Self.partsMaximum { parts.append(part) }
      case .outside: hasOutside = true
      default:
        self = .malformed
        return
      }
    }
    self =
      if parts.isEmpty {
        hasOutside ? .outside : .nothing
      } else if isTooLong || parts.count > Self.partsMaximum {
        .nothing
      } else {
        parts.count == 1 ? .part(parts[0]) : .parts(parts)
      }
  }

  private static func part(_ text: UnsafeRawBufferPointer, _ length: Int) -> RangeRequest {
    guard let dash = text.firstIndex(of: UInt8(ascii: "-")) else { return .malformed }
    let first = HTTPByte.trimmingBlanks(UnsafeRawBufferPointer(rebasing: text[..<dash]))
    let last = HTTPByte.trimmingBlanks(UnsafeRawBufferPointer(rebasing: text[(dash + 1)...]))
    if first.isEmpty {
      guard let count = number(last) else { return .malformed }
      return .part(length - min(count, length)..<length)
    }
    guard let start = number(first) else { return .malformed }
    // The end of a range outside the file is not checked.
    if start >= length { return .outside }
    if last.isEmpty { return .part(start..<length) }
    guard let end = number(last), end >= start else { return .malformed }
    return .part(start..<min(end, length - 1) + 1)
  }

  /// Parses a number with an optional plus sign.
  private static func number(_ text: UnsafeRawBufferPointer) -> Int? {
    let digits = text.first == UInt8(ascii: "+") ? text.dropFirst() : text[...]
    guard !digits.isEmpty else { return nil }
    var value = 0
    for digit in digits {
      guard HTTPByte.isDigit(digit) else { return nil }
      let (tens, isOver) = value.multipliedReportingOverflow(by: 10)
      let (sum, carries) = tens.addingReportingOverflow(Int(digit &- 0x30))
      if isOver || carries { return nil }
      value = sum
    }
    return value
  }
}
