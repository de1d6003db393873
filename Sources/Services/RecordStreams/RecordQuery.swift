import Core
package import EventLog
import JSON

/// A search for records, such as `type:OrderPlaced total > 10 -cancelled`. All of its terms must hold. They only compare, so
/// nothing is executed. docs/reference/record-search.md describes the language.
package struct RecordQuery: Sendable {
  package struct Mistake: Error, Equatable, CustomStringConvertible {
    /// The bytes of the term in the query.
    package let range: Range<Int>
    package let reason: String

    package var description: String { "at byte \(range.lowerBound + 1): \(reason)" }
  }

  fileprivate enum Comparison: String, CaseIterable {
    case unequal = "!="
    case atMost = "<="
    case atLeast = ">="
    case equal = "="
    case less = "<"
    case greater = ">"

    func holds<Value: Comparable>(_ left: Value, _ right: Value) -> Bool {
      switch self {
      case .unequal: left != right
      case .atMost: left <= right
      case .atLeast: left >= right
      case .equal: left == right
      case .less: left < right
      case .greater: left > right
      }
    }
  }

  fileprivate enum Term {
    case word(Word)
    case key(Pattern)
    case type(Pattern)
    case header(String, Pattern)
    case field(path: [PathStep], Comparison, Operand)
  }

  package static let bytesMaximum = 1024
  package static let termsMaximum = 16

  package private(set) var text = ""
  private var terms: [(term: Term, isNegated: Bool)] = []

  /// Matches every record.
  package init() {}

  package init(parsing text: String) throws(Mistake) {
    guard text.utf8.count <= Self.bytesMaximum else {
      throw Mistake(range: 0..<text.utf8.count, reason: "a search has at most \(Self.bytesMaximum) bytes")
    }
    self.text = text
    var scanner = TermScanner(bytes: Array(text.utf8))
    while scanner.beginTerm() {
      let isNegated = scanner.take("-")
      terms.append((try scanner.term(), isNegated))
      if terms.count > Self.termsMaximum {
        throw scanner.mistake("a search has at most \(Self.termsMaximum) terms")
      }
    }
  }

  /// The search for the records that have the same key as this one; nil if it has none, or one that is too long.
  package static func text(forKeyOf record: Record) -> String? {
    guard let key = record.key, key.count <= bytesMaximum / 2 - 8 else { return nil }
    guard let text = String(validating: key), text.utf8.allSatisfy({ $0 >= 0x20 && $0 != 0x22 && $0 != 0x5C })
    else { return "key:0x" + Hex.encode(key.readable) }
    return "key:\"\(text)\""
  }

  /// Estimates the work of `matches` in bytes. Each term may look at the whole record.
  func cost(of record: Record) -> Int { record.searchedBytes * max(1, terms.count) }

  package func matches(_ record: Record, _ payloads: EventPayloads) -> Bool {
    var content = RecordContent(record, payloads)
    return terms.allSatisfy { Self.holds($0.term, &content) != $0.isNegated }
  }

  private static func holds(_ term: Term, _ content: inout RecordContent) -> Bool {
    let record = content.record
    switch term {
    case .word(let word):
      return word.occurs(in: record.key) || record.headers.contains { word.occurs(in: $0.value) }
        || word.occurs(in: content.value)
    case .key(let pattern): return pattern.matches(record.key)
    case .header(let name, let pattern):
      return record.headers.contains {
        $0.key.hasSameBytes(as: name) && pattern.matches($0.value ?? ByteBuffer())
      }
    case .type(let pattern):
      guard let type = content.type else { return false }
      return pattern.matches(ByteBuffer(type))
        || type.utf8.split(separator: UInt8(ascii: ".")).contains { pattern.matches(ByteBuffer($0)) }
    case .field(let path, let comparison, let operand):
      return content.json?.contains(at: path, from: 0) { operand.satisfies(comparison, with: $0) } ?? false
    }
  }
}

extension Record {
  var searchedBytes: Int {
    headers.reduce(contentBytes) {
      $0 + MemoryLayout<RecordHeader>.stride + $1.key.utf8.count + ($1.value?.count ?? 0)
    }
  }
}

/// The right side of a comparison. It is parsed once, since one record may have half a million values to compare it with.
private enum Operand {
  case text([UInt8])
  case number(integer: Int128?, Double)

  init(_ text: String, isQuoted: Bool) {
    let isNumber = !isQuoted && JSONNumber(text) != nil
    self = isNumber ? .number(integer: Int128(text), Double(text) ?? .nan) : .text(Array(text.utf8))
  }

  func satisfies(_ comparison: RecordQuery.Comparison, with value: JSONValue) -> Bool {
    switch self {
    case .text(let bytes):
      // A comparison of strings would normalize the operand again for each value.
      let found = value.comparedText.utf8
      return comparison.holds(
        found.elementsEqual(bytes) ? 0 : found.lexicographicallyPrecedes(bytes) ? -1 : 1, 0)
    case .number(let integer, let double):
      // The JSON of protobuf has 64-bit integers as strings.
      guard let found = value.number ?? value.string.flatMap({ JSONNumber($0) }) else {
        return comparison == .unequal
      }
      if let integer, let left = found.wideInteger { return comparison.holds(left, integer) }
      return comparison.holds(found.double ?? Double(found.text) ?? .nan, double)
    }
  }
}

extension JSONNumber {
  fileprivate var wideInteger: Int128? {
    // Parsing 128 bits is slow, and 18 digits always fit into 64.
    text.utf8.count > 18 ? Int128(text) : int64.map { Int128($0) }
  }
}

/// The name of a member, which may also be the index of an element.
private struct PathStep {
  let name: String
  let index: Int?

  init(_ name: String) {
    self.name = name
    index = Int(name)
  }
}

extension JSONValue {
  /// True if a value at the path satisfies the condition. An array stands for each of its elements, unless the path has an index.
  fileprivate func contains(at path: [PathStep], from step: Int, where holds: (JSONValue) -> Bool) -> Bool {
    if case .array(let array) = self {
      guard step < path.count, let index = path[step].index else {
        return array.contains { $0.contains(at: path, from: step, where: holds) }
      }
      return self[index]?.contains(at: path, from: step + 1, where: holds) ?? false
    }
    guard step < path.count else { return holds(self) }
    return self[path[step].name]?.contains(at: path, from: step + 1, where: holds) ?? false
  }

  /// The shortest values, of which a record can have the most, need no allocation.
  fileprivate var comparedText: String {
    switch self {
    case .string(let text): text
    case .number(let number): number.text
    case .null: "null"
    case .bool(let isTrue): isTrue ? "true" : "false"
    case .object(let object) where object.members.isEmpty: "{}"
    case .object, .array: text()
    }
  }
}

/// A whole key, type or header, or the beginning of one.
private struct Pattern {
  /// `0x1f` stands both for this text and for the byte.
  var forms: [ByteBuffer]
  let isPrefix: Bool

  func matches(_ bytes: ByteBuffer?) -> Bool {
    guard let bytes else { return false }
    return forms.contains {
      $0 == (isPrefix ? bytes.slice(from: 0, count: min($0.count, bytes.count)) : bytes)
    }
  }
}

/// A substring search that ignores the case of ASCII letters. Knuth-Morris-Pratt keeps it linear for any word and record.
private struct Word {
  private let bytes: [UInt8]
  private var fallbacks = [0]

  init(_ text: String) {
    bytes = text.utf8.map(Self.lowercased)
    for byte in bytes.dropFirst() { fallbacks.append(advance(fallbacks[fallbacks.count - 1], by: byte)) }
  }

  func occurs(in text: ByteBuffer?) -> Bool {
    text?.withReadableBytes { text in
      var matched = 0
      for byte in text {
        matched = advance(matched, by: Self.lowercased(byte))
        if matched == bytes.count { return true }
      }
      return false
    } ?? false
  }

  @inline(__always)
  private func advance(_ matched: Int, by byte: UInt8) -> Int {
    var matched = matched
    while matched > 0 && bytes[matched] != byte { matched = fallbacks[matched - 1] }
    return bytes[matched] == byte ? matched + 1 : 0
  }

  private static func lowercased(_ byte: UInt8) -> UInt8 {
    byte &- UInt8(ascii: "A") < 26 ? byte | 0x20 : byte
  }
}

private struct TermScanner {
  typealias Mistake = RecordQuery.Mistake

  let bytes: [UInt8]
  var position = 0
  var start = 0

  func mistake(_ reason: String) -> Mistake { Mistake(range: start..<position, reason: reason) }

  mutating func beginTerm() -> Bool {
    skipSpace()
    start = position
    return position < bytes.count
  }

  mutating func take(_ text: String) -> Bool {
    guard bytes[position...].starts(with: text.utf8) else { return false }
    position += text.utf8.count
    return true
  }

  mutating func term() throws(Mistake) -> RecordQuery.Term {
    if take("key:") { return .key(try pattern()) }
    if take("type:") { return .type(try pattern()) }
    let beginning = position
    if take("header.") {
      let name = bare(before: [":"])
      if take(":") { return .header(name, try pattern()) }
      position = beginning
    }
    let phrase = try quoted()
    let name = phrase ?? bare(before: RecordQuery.Comparison.allCases.map(\.rawValue))
    skipSpace()
    guard let comparison = RecordQuery.Comparison.allCases.first(where: { take($0.rawValue) }) else {
      if name.isEmpty { throw mistake("a word is missing") }
      return .word(Word(name))
    }
    if name.isEmpty {
      throw mistake("a field is missing before \(comparison.rawValue); quote a word that contains it")
    }
    if take("=") || take("<") || take(">") { throw mistake("the comparisons are =, !=, <, <=, > and >=") }
    let path = phrase.map { [PathStep($0)] } ?? name.split(separator: ".").map { PathStep(String($0)) }
    skipSpace()
    if let text = try quoted() { return .field(path: path, comparison, Operand(text, isQuoted: true)) }
    let operand = bare()
    if operand.isEmpty { throw mistake("a value is missing after \(comparison.rawValue)") }
    return .field(path: path, comparison, Operand(operand, isQuoted: false))
  }

  private mutating func pattern() throws(Mistake) -> Pattern {
    if let text = try quoted() { return Pattern(forms: [ByteBuffer(text)], isPrefix: take("*")) }
    let text = bare(before: ["*"])
    var pattern = Pattern(forms: [ByteBuffer(text)], isPrefix: take("*"))
    if !bare().isEmpty { throw mistake("* is only allowed at the end; quote a value that contains it") }
    if text.isEmpty && !pattern.isPrefix { throw mistake("a value is missing after the colon") }
    // If the rest is not hexadecimal, it is only text.
    if text.hasPrefix("0x"), let bytes = try? Hex.decode(String(text.dropFirst(2))) {
      pattern.forms.append(bytes)
    }
    return pattern
  }

  private mutating func quoted() throws(Mistake) -> String? {
    guard take("\"") else { return nil }
    var text: [UInt8] = []
    while !take("\"") {
      _ = take("\\")
      guard position < bytes.count else { throw mistake("the closing quotation mark is missing") }
      text.append(bytes[position])
      position += 1
    }
    return String(decoding: text, as: UTF8.self)
  }

  private mutating func bare(before stops: [String] = []) -> String {
    let beginning = position
    while position < bytes.count, bytes[position] > 0x20,
      !stops.contains(where: { bytes[position...].starts(with: $0.utf8) })
    {
      position += 1
    }
    return String(decoding: bytes[beginning..<position], as: UTF8.self)
  }

  private mutating func skipSpace() {
    while position < bytes.count && bytes[position] <= 0x20 { position += 1 }
  }
}
