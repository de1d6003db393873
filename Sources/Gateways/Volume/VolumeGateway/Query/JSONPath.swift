public import Core
import JSON

/// A path to a value in a JSON document, such as `address.city` or `scores.0`.
///
/// A backslash escapes a dot in a name. `*` and `?` are wildcards, and the first matching name is taken.
public struct JSONPath: Sendable {
  private struct Step: Sendable {
    let name: LikePattern
    /// The index when the step leads into an array; nil for a name.
    let index: Int?

    init(_ text: [UInt8]) {
      name = LikePattern(text)
      let isNumber = text.allSatisfy { UInt8(ascii: "0")...UInt8(ascii: "9") ~= $0 }
      index = isNumber ? Int(String(decoding: text, as: UTF8.self)) : nil
    }
  }

  private let steps: [Step]

  /// An empty path leads to no value.
  public init(_ text: String) {
    var steps: [Step] = []
    var step: [UInt8] = []
    var isEscaped: Bool = false
    for byte in text.utf8 {
      if byte == UInt8(ascii: "."), !isEscaped {
        steps.append(Step(step))
        step = []
        continue
      }
      step.append(byte)
      isEscaped = byte == UInt8(ascii: "\\") && !isEscaped
    }
    self.steps = text.isEmpty ? [] : steps + [Step(step)]
  }

  /// The JSON text of the value; nil when there is none.
  public func find(in document: ByteBuffer) -> ByteBuffer? {
    if steps.isEmpty { return nil }
    do {
      var reader = try JSONReader(document.readable, limits: .ofNeedles)
      for step in steps {
        switch try reader.peek() {
        case .object: guard try Self.enterObject(&reader, step) else { return nil }
        case .array: guard try Self.enterArray(&reader, step) else { return nil }
        default: return nil
        }
      }
      _ = try reader.peek()
      let start = reader.offset
      try reader.skipValue()
      return document.slice(from: start, count: reader.offset - start)
    } catch {
      // Malformed JSON has no values.
      return nil
    }
  }

  private static func enterObject(_ reader: inout JSONReader, _ step: Step) throws(JSONError) -> Bool {
    try reader.beginObject()
    while try reader.nextKey() {
      if reader.withText({ step.name.matches($0) }) { return true }
      try reader.skipValue()
    }
    return false
  }

  private static func enterArray(_ reader: inout JSONReader, _ step: Step) throws(JSONError) -> Bool {
    guard let index = step.index else { return false }
    try reader.beginArray()
    for _ in 0..<index {
      guard try reader.nextElement() else { return false }
      try reader.skipValue()
    }
    return try reader.nextElement()
  }
}

extension JSONLimits {
  /// Stored documents may have any length.
  static let ofNeedles = JSONLimits(
    documentBytesMaximum: .max, depthMaximum: JSONLimits.deepestPossible, stringBytesMaximum: .max,
    numberBytesMaximum: .max, valuesMaximum: .max)
}

/// A reader of consecutive JSON values. Usually each has a line of its own, but a value may span lines, and a
/// line may have several.
public struct JSONSequence: Sendable {
  private let data: ByteBuffer
  /// The number of bytes read.
  public private(set) var offset = 0

  public init(_ data: ByteBuffer) { self.data = data }

  /// The JSON text of the next value; nil at the end. Malformed lines are skipped.
  public mutating func next() -> ByteBuffer? {
    while offset < data.count {
      let remaining = data.slice(from: offset, count: data.count - offset)
      do {
        var reader = try JSONReader(remaining.readable, limits: .ofNeedles)
        _ = try reader.peek()
        let start = reader.offset
        try reader.skipValue()
        offset += reader.offset
        return remaining.slice(from: start, count: reader.offset - start)
      } catch {
        offset += Self.restart(in: remaining, after: error.position.offset)
      }
    }
    return nil
  }

  /// The offset at which to continue after malformed JSON.
  ///
  /// A truncated value is detected only in the next line, which may have a value of its own. Otherwise the
  /// rest of the line is skipped. No line is read more than twice.
  private static func restart(in data: ByteBuffer, after failure: Int) -> Int {
    data.withReadableBytes { bytes in
      let failure = min(failure, bytes.count)
      if let newline = bytes[..<failure].lastIndex(of: UInt8(ascii: "\n")),
        bytes[..<newline].contains(where: { $0 > 0x20 })
      {
        return newline + 1
      }
      return bytes[failure...].firstIndex(of: UInt8(ascii: "\n")).map { $0 + 1 } ?? bytes.count
    }
  }
}
