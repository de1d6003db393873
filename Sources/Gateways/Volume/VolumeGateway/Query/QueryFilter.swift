import Core

/// A filter that compares one value of each record with a constant.
struct QueryFilter: Sendable {
  private enum Operand: String {
    case exists = ""
    case equal = "="
    case unequal = "!="
    case less = "<"
    case atMost = "<="
    case greater = ">"
    case atLeast = ">="
    case like = "%"
    case unlike = "!%"
  }

  private let field: QueryField
  private let operand: Operand
  private let text: ByteBuffer
  private let number: Double?
  private let pattern: LikePattern

  init(_ field: String, _ operand: String, _ value: String) throws(RequestError) {
    guard let operand = Operand(rawValue: operand) else {
      throw RequestError("unknown filter operand \"\(operand)\"; known are = != < <= > >= % !% and none")
    }
    self.field = QueryField(field)
    self.operand = operand
    text = ByteBuffer(value)
    number = Double(value)
    pattern = LikePattern(value.utf8)
  }

  /// Returns whether a record matches. One without the value never does.
  func matches(_ record: QueryRecord) -> Bool {
    guard let value = record.value(of: field) else { return false }
    if operand == .exists { return true }
    switch value {
    case .json(let json): return matches(json, value)
    case .field(let field):
      // CSV fields have no type: when both sides are numbers, they are compared as numbers.
      if let number, number.isFinite, let other = Self.number(field), other.isFinite, !isPattern {
        return compare(other, number)
      }
      return matches(text: field)
    }
  }

  private func matches(_ json: ByteBuffer, _ value: QueryValue) -> Bool {
    switch json[0] {
    case UInt8(ascii: "\""): return value.string.map(matches(text:)) ?? false
    case UInt8(ascii: "t"), UInt8(ascii: "f"):
      let isTrue = json[0] == UInt8(ascii: "t")
      switch operand {
      case .equal: return json == text
      case .unequal: return json != text
      default:
        let other = text == ByteBuffer("true") ? 1 : text == ByteBuffer("false") ? 0 : nil
        return other.map { compare(isTrue ? 1 : 0, $0) } ?? false
      }
    // As in SeaweedFS, an operand that is not a number counts as 0.
    case UInt8(ascii: "-"), UInt8(ascii: "0")...UInt8(ascii: "9"):
      return compare(Self.number(json) ?? 0, number ?? 0)
    default: return false
    }
  }

  private static func number(_ text: ByteBuffer) -> Double? {
    text.withReadableBytes { Double(String(decoding: $0, as: UTF8.self)) }
  }

  private var isPattern: Bool { operand == .like || operand == .unlike }

  private func matches(text other: ByteBuffer) -> Bool {
    switch operand {
    case .like: other.withReadableBytes { pattern.matches($0) }
    case .unlike: !other.withReadableBytes { pattern.matches($0) }
    default: compare(Self.order(other, text), 0)
    }
  }

  /// The order of two texts by their bytes: negative, 0 or positive.
  private static func order(_ left: ByteBuffer, _ right: ByteBuffer) -> Int {
    if left == right { return 0 }
    return left.withReadableBytes { left in
      right.withReadableBytes { right in left.lexicographicallyPrecedes(right) ? -1 : 1 }
    }
  }

  private func compare<Value: Comparable>(_ value: Value, _ other: Value) -> Bool {
    switch operand {
    case .exists: true
    case .equal: value == other
    case .unequal: value != other
    case .less: value < other
    case .atMost: value <= other
    case .greater: value > other
    case .atLeast: value >= other
    case .like, .unlike: false
    }
  }
}

/// A pattern for UTF-8 text with the wildcards `*` for any characters and `?` for one. A backslash escapes
/// them.
struct LikePattern: Hashable, Sendable {
  private enum Part: Hashable, Sendable {
    case byte(UInt8)
    case character
    case anything
  }

  private let parts: [Part]

  init(_ text: some Sequence<UInt8>) {
    var parts: [Part] = []
    var isEscaped: Bool = false
    for byte in text {
      switch byte {
      case UInt8(ascii: "\\") where !isEscaped:
        isEscaped = true
        continue
      case UInt8(ascii: "*") where !isEscaped: if parts.last != .anything { parts.append(.anything) }
      case UInt8(ascii: "?") where !isEscaped: parts.append(.character)
      default: parts.append(.byte(byte))
      }
      isEscaped = false
    }
    if isEscaped { parts.append(.byte(UInt8(ascii: "\\"))) }
    self.parts = parts
  }

  /// Returns whether `text` matches. The number of steps is at most the length of the text times that of the
  /// pattern.
  func matches(_ text: UnsafeRawBufferPointer) -> Bool {
    var position = 0
    var index = 0
    // The state to return to when the text after the last `*` does not match.
    var retry: (position: Int, index: Int)?
    while index < text.count {
      if position < parts.count {
        switch parts[position] {
        case .anything:
          retry = (position, index)
          position += 1
          continue
        case .character:
          index = Self.end(ofCharacterAt: index, in: text)
          position += 1
          continue
        case .byte(let byte) where byte == text[index]:
          position = position + 1
          index = index + 1
          continue
        case .byte: break
        }
      }
      guard let last = retry else { return false }
      retry = (last.position, last.index + 1)
      position = last.position + 1
      index = last.index + 1
    }
    return parts[position...].allSatisfy { $0 == .anything }
  }

  private static func end(ofCharacterAt index: Int, in text: UnsafeRawBufferPointer) -> Int {
    var end = index + 1
    while end < text.count, text[end] & 0xc0 == 0x80 { end += 1 }
    return end
  }
}
