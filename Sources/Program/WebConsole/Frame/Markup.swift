import Core
import Glibc
import HTTP
import Runtime

/// A piece of HTML. Only the literal parts of a string literal become markup, and everything that is interpolated is escaped, so a
/// string from outside cannot become an element: `"<p title='\(name)'>\(text)</p>"`. Attributes must be quoted.
struct Markup: ExpressibleByStringInterpolation, Equatable, Sendable {
  /// Stands for the path from the page to the console's root until the page is sent. Escaped text has no control characters.
  private static let rootMarker: UInt8 = 1

  private var html = ""

  init() {}
  init(stringLiteral literal: StaticString) { html = literal.description }
  init(stringInterpolation: StringInterpolation) { html = stringInterpolation.html }

  static func text(_ text: String) -> Markup { "\(text)" }

  var isEmpty: Bool { html.isEmpty }

  static func += (left: inout Markup, right: Markup) { left.html += right.html }
  static func + (left: Markup, right: Markup) -> Markup { "\(left)\(right)" }

  /// This markup if the condition holds, and otherwise nothing.
  static func when(_ condition: Bool, _ markup: @autoclosure () -> Markup) -> Markup {
    condition ? markup() : Markup()
  }

  /// - Parameter root: the relative path from the page to the console's root, such as `../`.
  func rendered(root: String) -> ByteBuffer {
    var html = html
    var output = ByteBuffer(capacity: html.utf8.count)
    html.withUTF8 { bytes in
      guard var start = UnsafeRawPointer(bytes.baseAddress) else { return }
      let end = start + bytes.count
      while let marker = UnsafeRawPointer(memchr(start, Int32(Self.rootMarker), end - start)) {
        output.append(UnsafeRawBufferPointer(start: start, count: marker - start))
        output.append(root)
        start = marker + 1
      }
      output.append(UnsafeRawBufferPointer(start: start, count: end - start))
    }
    return output
  }

  struct StringInterpolation: StringInterpolationProtocol {
    fileprivate var html = ""

    init(literalCapacity: Int, interpolationCount: Int) {}

    mutating func appendLiteral(_ literal: StaticString) { html += literal.description }
    mutating func appendInterpolation(_ text: String) { html += text.visible.escapedForHTML }
    mutating func appendInterpolation(_ text: Substring) { appendInterpolation(String(text)) }
    mutating func appendInterpolation(_ text: String?) { appendInterpolation(text ?? "") }
    mutating func appendInterpolation(_ number: some BinaryInteger) { html += number.description }
    @_disfavoredOverload mutating func appendInterpolation(_ markup: Markup?) { html += markup?.html ?? "" }

    mutating func appendInterpolation(_ parts: [Markup]) {
      for part in parts { html += part.html }
    }

    mutating func appendInterpolation(_ link: Link) {
      html.unicodeScalars.append(Unicode.Scalar(Markup.rootMarker))
      html += link.target.escapedForHTML
    }

    /// The value of a field, which must come back as it is.
    mutating func appendInterpolation(value: String) {
      for scalar in value.escapedForHTML.unicodeScalars {
        if scalar.value < 0x20 { html += "&#\(scalar.value);" } else { html.unicodeScalars.append(scalar) }
      }
    }
  }
}

extension String {
  /// The text with a code such as `\u{202E}` for each character that is invisible or reorders its neighbours.
  var visible: String {
    var text = self
    // This module is not optimized, and a loop over a pointer is many times as fast as an iterator.
    let isPrintableASCII = text.withUTF8 { bytes in
      guard let base = bytes.baseAddress else { return true }
      var left = bytes.count
      while left > 0, base[left - 1] >= 0x20, base[left - 1] < 0x7F { left -= 1 }
      return left == 0
    }
    if isPrintableASCII { return self }
    text = ""
    for scalar in unicodeScalars {
      switch scalar.properties.generalCategory {
      // Emoji and several scripts need the two joiners.
      case .control where scalar != "\n" && scalar != "\t", .format where !scalar.properties.isJoinControl,
        .lineSeparator, .paragraphSeparator:
        text += "\\u{\(String(scalar.value, radix: 16, uppercase: true))}"
      default: text.unicodeScalars.append(scalar)
      }
    }
    return text
  }
}

extension [Markup] {
  func joined(separator: Markup = "") -> Markup {
    dropFirst().reduce(into: first ?? "") { $0 += separator + $1 }
  }
}

// MARK: Numbers, sizes and times

extension Markup.StringInterpolation {
  private static let missing = "<span class='muted'>–</span>"

  /// A coordinate, with at most two decimal places.
  mutating func appendInterpolation(_ number: Double) {
    let rounded = (number * 100).rounded() / 100
    html += rounded.isFinite ? Int(exactly: rounded)?.description ?? rounded.description : "0"
  }

  mutating func appendInterpolation(number: (some BinaryInteger)?) {
    guard let number else { return html += Self.missing }
    var digits = number.magnitude.description[...]
    var groups = ""
    while digits.count > 3 {
      groups = ",\(digits.suffix(3))\(groups)"
      digits = digits.dropLast(3)
    }
    html += "\(number < 0 ? "-" : "")\(digits)\(groups)"
  }

  mutating func appendInterpolation(bytes: (some BinaryInteger)?) {
    guard let bytes else { return html += Self.missing }
    html += (bytes < 0 ? "-" : "") + ByteSize(bytes: Int(clamping: bytes.magnitude)).approximate
  }

  /// A rate without its unit, with one decimal place if it is below 100.
  mutating func appendInterpolation(rate: Double?) {
    guard let rate, rate.magnitude < 100 else {
      return appendInterpolation(number: rate.flatMap { Int(exactly: $0.rounded()) })
    }
    appendInterpolation((rate * 10).rounded() / 10)
  }

  mutating func appendInterpolation(duration: Duration?) {
    guard let duration else { return html += Self.missing }
    html += DurationFormat.approximate(min(max(duration, .zero), DurationFormat.longest)).escapedForHTML
  }

  mutating func appendInterpolation(_ time: Timestamp) { appendInterpolation(time: time) }
  mutating func appendInterpolation(time: Timestamp?) { append(time, clockLength: 8) }
  mutating func appendInterpolation(preciseTime: Timestamp?) { append(preciseTime, clockLength: 15) }

  private mutating func append(_ time: Timestamp?, clockLength: Int) {
    guard let text = time?.description else { return html += Self.missing }
    let date = text.prefix(10)
    let clock = text.dropFirst(11).prefix(clockLength)
    html += "<time datetime='\(date)T\(clock)Z'>\(date) \(clock)Z</time>"
  }

  /// A message in which backticks enclose commands and keys.
  mutating func appendInterpolation(prose: String) {
    let parts = prose.split(separator: "`", omittingEmptySubsequences: false)
    guard parts.count % 2 == 1 else { return appendInterpolation(prose) }
    for (index, part) in parts.enumerated() {
      let text = String(part).visible.escapedForHTML
      html += index % 2 == 0 ? text : "<code>\(text)</code>"
    }
  }
}

/// An address within the console. It is written relative to the page, so that a proxy can serve the console under any prefix.
struct Link: Equatable, Sendable {
  private struct Parameter: Equatable {
    let name, value: String
  }

  private(set) var segments: [String]
  private var query: [Parameter] = []

  init(_ segments: String...) { self.init(segments: segments) }

  init(segments: [String], query: HTTPQuery = HTTPQuery()) {
    // Browsers resolve such segments, which could lead out of the console.
    self.segments = segments.filter { !$0.isEmpty && $0 != "." && $0 != ".." }
    self.query = query.parameters.map { Parameter(name: $0.name, value: $0.value) }
  }

  /// Parses a `target`. Whatever the text is, the result is within the console.
  init?(target: String) {
    let parts = target.utf8.split(
      separator: UInt8(ascii: "?"), maxSplits: 1, omittingEmptySubsequences: false)
    let segments = parts[0].split(separator: UInt8(ascii: "/")).map { segment in
      Array(segment).withUnsafeBytes { PercentEncoding.decode($0) }
    }
    // The caller has a default for a malformed address, and no use for the reason.
    let query = Array(parts.dropFirst().joined()).withUnsafeBytes { try? HTTPQuery($0) }
    guard let query, !segments.contains(nil) else { return nil }
    self.init(segments: segments.compactMap { $0 }, query: query)
  }

  /// The encoded path and query, without a leading slash.
  var target: String {
    let path = segments.map(PercentEncoding.encode).joined(separator: "/")
    if query.isEmpty { return path }
    let pairs = query.map { "\(PercentEncoding.encode($0.name))=\(PercentEncoding.encode($0.value))" }
    return "\(path)?\(pairs.joined(separator: "&"))"
  }

  var parameterNames: [String] { query.map(\.name) }
  var withoutQuery: Link { Link(segments: segments) }

  /// Sets a parameter of the query, or removes it for nil.
  func with(_ name: String, _ value: String?) -> Link {
    var link = self
    link.query.removeAll { $0.name == name }
    if let value { link.query.append(Parameter(name: name, value: value)) }
    return link
  }

  func appending(_ segment: String) -> Link {
    var link = self
    link.segments += Link(segment).segments
    return link
  }
}
