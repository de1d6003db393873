import CommandLine
import Core
import Database

/// An error or a warning with its place in a file.
public struct Diagnostic: Codable, Hashable, Sendable {
  public enum Severity: String, Codable, CaseIterable, Sendable { case error, warning }

  static let countMaximum = 20
  /// The number of characters that an excerpt shows on each side of the place.
  private static let contextMaximum = 120

  public let severity: Severity
  /// Counted from 1.
  public let line: Int
  /// Counted from 1, in Unicode code points.
  public let column: Int
  public let message: String
  public let hint: String?
  /// The line of the file, and a second line with a caret under the place; empty if the line is.
  public let excerpt: String

  init(_ severity: Severity, _ error: SourceError, in text: String) {
    func printable(_ scalars: some Sequence<Unicode.Scalar>) -> String {
      TerminalText.sanitized(String(String.UnicodeScalarView(scalars.map { $0 == "\t" ? " " : $0 })))
    }
    let bytes = Array(text.utf8)
    let offset = min(max(error.offset, 0), bytes.count)
    let start = bytes[..<offset].lastIndex(of: .lineFeed).map { $0 + 1 } ?? 0
    let end = bytes[offset...].firstIndex { $0 == .lineFeed || $0 == .carriageReturn } ?? bytes.count
    let before = String(decoding: bytes[start..<offset], as: UTF8.self).unicodeScalars.drop {
      $0 == "\u{FEFF}"
    }
    let after = String(decoding: bytes[offset..<end], as: UTF8.self).unicodeScalars
    let left = printable(before.suffix(Self.contextMaximum))
    let right = printable(after.prefix(Self.contextMaximum))
    self.severity = severity
    line = bytes[..<start].count { $0 == .lineFeed } + 1
    column = before.count + 1
    message = error.message
    hint = error.hint
    excerpt =
      start == end ? "" : "\(left)\(right)\n\(String(repeating: " ", count: TerminalText.width(left)))^"
  }

  /// Returns the first diagnostics in the order of the file.
  static func list(_ severity: Severity, _ errors: [SourceError], in text: String) -> [Diagnostic] {
    errors.sorted { $0.offset < $1.offset }.prefix(countMaximum).map { Diagnostic(severity, $0, in: text) }
  }

  /// Formats it as compilers do, so that editors can jump to the place.
  public func rendered(file: String) -> String {
    let details = (excerpt + "\n" + (hint ?? "")).split(separator: "\n").map { "  " + $0 }
    return (["\(file):\(line):\(column): \(severity.rawValue): \(message)"] + details)
      .map(TerminalText.sanitized).joined(separator: "\n")
  }
}

/// The errors of a declaration or of its test file.
public struct DeclarationError: Error, Hashable, Sendable, CustomStringConvertible {
  /// The name of the file without `.sql`.
  public let name: String
  public let diagnostics: [Diagnostic]
  /// True if there are more errors than `diagnostics` may hold.
  public let hasMore: Bool

  init(_ name: String, _ errors: [SourceError], in text: String) {
    self.name = name
    diagnostics = Diagnostic.list(.error, errors, in: text)
    hasMore = errors.count > diagnostics.count
  }

  public var description: String {
    diagnostics.map { $0.rendered(file: name + ".sql") }.joined(separator: "\n")
  }
}

/// Returns a hint that names the nearest candidate, if one is close enough.
func suggestion(for name: String, among candidates: some Sequence<String>) -> String? {
  NameSuggestions.nearest(to: name, among: candidates).map { "did you mean \($0)?" }
}
