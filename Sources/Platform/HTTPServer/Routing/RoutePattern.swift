import Core
import HTTP

public enum RouteParameterKind: String, Hashable, Sendable, CaseIterable {
  /// Decimal digits without sign and leading zeros, within 64 bits.
  case integer = "int"
  case uuid
  /// Any non-empty segment.
  case text

  func accepts(_ segment: String) -> Bool {
    switch self {
    case .integer:
      segment.utf8.allSatisfy { $0 >= 0x30 && $0 <= 0x39 }
        && (segment.utf8.count == 1 || segment.utf8.first != 0x30)
        && Int64(segment) != nil
    case .uuid: UUID(segment) != nil
    case .text: !segment.isEmpty
    }
  }
}

/// The path pattern of a route: `/files/{id:int}/{path...}`. A malformed pattern is a programming error.
public struct RoutePattern: Hashable, Sendable {
  enum Segment: Hashable, Sendable {
    case literal(String)
    case parameter(String, RouteParameterKind)
    /// All remaining segments.
    case rest(String)
  }

  let segments: [Segment]
  public let text: String

  /// Parses a pattern of literal, unescaped segments and parameters: `{name}` for any segment, `{name:int}`,
  /// `{name:uuid}`, and at the end `{name...}` for one or more segments.
  public init(_ text: String) {
    precondition(text.hasPrefix("/"), "a pattern begins with a slash: \(text)")
    let parts = text.dropFirst().split(separator: "/", omittingEmptySubsequences: false)
    var segments: [Segment] = []
    for (index, part) in parts.enumerated() {
      let segment = Self.segment(part, in: text)
      if case .rest = segment {
        precondition(index == parts.count - 1, "a {name...} parameter must be last: \(text)")
      }
      segments.append(segment)
    }
    self.segments = segments
    self.text = text
    precondition(Set(parameters.map(\.name)).count == parameters.count, "duplicate parameter name: \(text)")
  }

  private static func segment(_ part: Substring, in text: String) -> Segment {
    guard part.hasPrefix("{"), part.hasSuffix("}") else {
      precondition(!part.contains("{") && !part.contains("}"), "a parameter must be a whole segment: \(text)")
      return .literal(String(part))
    }
    var name = part.dropFirst().dropLast()
    var kind = RouteParameterKind.text
    var isRest = false
    if name.hasSuffix("...") {
      name = name.dropLast(3)
      isRest = true
    } else if let colon = name.firstIndex(of: ":") {
      guard let named = RouteParameterKind(rawValue: String(name[name.index(after: colon)...])) else {
        preconditionFailure("parameters are int, uuid or text: \(text)")
      }
      kind = named
      name = name[..<colon]
    }
    precondition(
      !name.isEmpty && name.utf8.allSatisfy { ($0 | 0x20) &- 0x61 < 26 || $0 &- 0x30 < 10 || $0 == 0x5f },
      "a parameter name has only letters, digits and underscores: \(text)")
    return isRest ? .rest(String(name)) : .parameter(String(name), kind)
  }

  var parameters: [(name: String, kind: RouteParameterKind, isRest: Bool)] {
    segments.compactMap { segment in
      switch segment {
      case .literal: nil
      case .parameter(let name, let kind): (name, kind, false)
      case .rest(let name): (name, .text, true)
      }
    }
  }

  func prefixed(by prefix: String) -> RoutePattern { prefix.isEmpty ? self : RoutePattern(prefix + text) }
}

extension RoutePattern: ExpressibleByStringLiteral {
  public init(stringLiteral value: String) { self.init(value) }
}

extension RoutePattern: CustomStringConvertible {
  public var description: String { text }
}

/// A trie that maps path patterns to values.
///
/// In each segment a literal has precedence over `int`, `uuid`, any text and `{name...}`, in this order.
/// Lookup backtracks, but visits each node at most once.
struct RouteTree: Sendable {
  private struct Node: Sendable {
    var literals: [String: Int] = [:]
    /// Indexed by `RouteParameterKind.allCases`.
    var parameters: [Int?] = Array(repeating: nil, count: RouteParameterKind.allCases.count)
    var rest: Int?
    var value: Int?
  }

  private var nodes = [Node()]
  /// Paths without parameters and escapes, sorted, for lookups without decoding.
  private var plain: [(path: [UInt8], value: Int)] = []

  /// Inserts `value`, or returns the existing value of a pattern with the same shape.
  mutating func insert(_ pattern: RoutePattern, _ value: Int) -> Int {
    var node = 0
    for segment in pattern.segments {
      switch segment {
      case .literal(let text):
        if nodes[node].literals[text] == nil { nodes[node].literals[text] = append() }
        node = nodes[node].literals[text] ?? node
      case .parameter(_, let kind):
        let index = RouteParameterKind.allCases.firstIndex(of: kind) ?? 0
        let child = nodes[node].parameters[index] ?? append()
        nodes[node].parameters[index] = child
        node = child
      case .rest:
        let child = nodes[node].rest ?? append()
        nodes[node].rest = child
        node = child
      }
    }
    if let existing = nodes[node].value { return existing }
    nodes[node].value = value
    let path = Array(pattern.text.utf8)
    let isPlain = path.allSatisfy { HTTPByte.isUnreserved($0) || $0 == UInt8(ascii: "/") }
    if pattern.parameters.isEmpty && isPlain {
      let index = plain.firstIndex { path.lexicographicallyPrecedes($0.path) } ?? plain.count
      plain.insert((path, value), at: index)
    }
    return value
  }

  private mutating func append() -> Int {
    nodes.append(Node())
    return nodes.count - 1
  }

  /// The value of a pattern that equals `path` byte by byte.
  func value(plain path: UnsafeRawBufferPointer) -> Int? {
    var low = 0
    var high = plain.count
    while low < high {
      let middle = (low + high) / 2
      if plain[middle].path.elementsEqual(path) { return plain[middle].value }
      if plain[middle].path.lexicographicallyPrecedes(path) { low = middle + 1 } else { high = middle }
    }
    return nil
  }

  /// The value of the best match.
  func value(_ segments: [String]) -> Int? { value(segments, 0, 0) }

  // The recursion depth is limited by the longest pattern.
  private func value(_ segments: [String], _ index: Int, _ node: Int) -> Int? {
    let node = nodes[node]
    guard index < segments.count else { return node.value }
    let segment = segments[index]
    if let child = node.literals[segment], let found = value(segments, index + 1, child) { return found }
    for (kind, child) in zip(RouteParameterKind.allCases, node.parameters) {
      guard let child, kind.accepts(segment) else { continue }
      if let found = value(segments, index + 1, child) { return found }
    }
    // `{name...}` needs a non-empty segment: a path that ends with a slash does not match.
    guard let rest = node.rest, !segment.isEmpty else { return nil }
    return nodes[rest].value
  }
}
