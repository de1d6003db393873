import Glibc

/// An incremental scanner for lines that end in CRLF. Each byte is searched once, however the input is split.
struct LineScanner: Sendable {
  /// The offset of the current line.
  private(set) var lineStart = 0
  private var searched = 0

  /// The range of the next line without its CRLF; nil when its end has not arrived.
  ///
  /// - Parameters:
  ///   - bytes: all bytes since the message began.
  ///   - maximum: the limit on the line without its CRLF; `tooLong` is thrown beyond it.
  @inline(__always)
  mutating func next(
    in bytes: UnsafeRawBufferPointer, maximum: Int, tooLong: @autoclosure () -> HTTP1Error
  ) throws(HTTP1Error) -> Range<Int>? {
    // The line feed of a line with the maximum length is the last byte of the window.
    let window = min(bytes.count, lineStart + maximum + 2)
    guard let base = bytes.baseAddress, window > searched,
      let found = memchr(base + searched, Int32(HTTPByte.lineFeed), window - searched)
    else {
      if window == lineStart + maximum + 2 { throw tooLong() }
      searched = window
      return nil
    }
    let end = UnsafeRawPointer(found) - base
    guard end > lineStart, bytes[end - 1] == HTTPByte.carriageReturn else {
      throw .malformed("a line ends in a bare line feed")
    }
    defer {
      lineStart = end + 1
      searched = lineStart
    }
    return lineStart..<end - 1
  }
}

/// A strict parser for field lines, `name: value`. Whatever other parsers may interpret differently is an
/// error.
enum FieldLine {
  /// Parses a line that is not empty.
  @inline(__always)
  static func parse(
    _ bytes: UnsafeRawBufferPointer, _ line: Range<Int>
  ) throws(HTTP1Error) -> HTTPFields.Entry {
    var index = line.lowerBound
    if HTTPByte.isBlank(bytes[index]) {
      throw .malformed("a field line begins with a blank (folded lines are refused)")
    }
    while index < line.upperBound, HTTPByte.isToken(bytes[index]) { index &+= 1 }
    guard index > line.lowerBound, index < line.upperBound, bytes[index] == UInt8(ascii: ":") else {
      throw .malformed("a field name is empty, has a forbidden character or is not followed by a colon")
    }
    let name = HTTPHeadRange(line.lowerBound, index)
    var start = index &+ 1
    var end = line.upperBound
    while start < end, HTTPByte.isBlank(bytes[start]) { start &+= 1 }
    while end > start, HTTPByte.isBlank(bytes[end &- 1]) { end &-= 1 }
    let value = UnsafeRawBufferPointer(rebasing: bytes[start..<end])
    guard HTTPByte.firstNotFieldValue(in: value) == nil else {
      throw .malformed("a field value has a control character")
    }
    return HTTPFields.Entry(name: name, value: HTTPHeadRange(start, end))
  }
}
