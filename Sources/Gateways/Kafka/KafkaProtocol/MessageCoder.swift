public import Core

/// A structure of the Kafka protocol. One function reads and writes it, so that both have the same layout.
public protocol MessageStructure: Sendable {
  init()
  mutating func code(_ coder: inout MessageCoder) throws(MessageCodingError)
}

extension MessageStructure {
  /// Creates a structure with default values and changes some of them.
  public init(_ change: (inout Self) -> Void) {
    self.init()
    change(&self)
  }
}

public enum MessageCodingError: Error, Equatable, Sendable {
  /// A field ends after the message.
  case truncated
  case negativeLength(Int)
  /// A field is null that must not be.
  case unexpectedNull
  case malformedVarint
  case tooManyMarks
  case tooManyElements(maximum: Int)
  /// A tagged field has another size than it says.
  case malformedTag(UInt32)
  /// A number or a length in a request is outside its limits.
  case outOfRange(subject: String, found: Int64, allowed: ClosedRange<Int64>)
}

extension MessageCodingError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .truncated: "a field ends after the message"
    case .negativeLength(let length): "a field has the length \(length)"
    case .unexpectedNull: "a required field is null"
    case .tooManyMarks: "a string has \(CombiningMarks.excess)"
    case .malformedVarint: "a varint has more than 5 bytes"
    case .tooManyElements(let maximum): "the message has more than \(maximum) array elements"
    case .malformedTag(let tag): "the size of tagged field \(tag) is wrong"
    case .outOfRange(let subject, let found, let allowed):
      "\(subject) is \(found), which is not within \(allowed.lowerBound) to \(allowed.upperBound)"
    }
  }
}

/// Reads or writes the fields of a message in one version.
public struct MessageCoder: ~Copyable {
  public let version: Int16
  /// Strings and arrays have the compact form, and structures end in tagged fields.
  public let isFlexible: Bool
  public let isWriting: Bool
  /// Set while a server reads a request.
  var limits: RequestLimits?

  private var input = ByteBuffer()
  private var position = 0
  private var elementsLeft = Self.elementsMaximum

  /// Complete parts of the output. Large byte fields are parts of their own, which saves a copy.
  private var parts: [ByteBuffer] = []
  private var output = ByteBuffer()

  /// Limit of all arrays and tagged fields of a message together, because an element takes more memory than bytes on the wire.
  public static let elementsMaximum = 100_000
  /// Shorter byte fields are copied.
  private static let partBytesMinimum = 4096

  public init(reading input: ByteBuffer, version: Int16, isFlexible: Bool) {
    self.input = input
    self.version = version
    self.isFlexible = isFlexible
    isWriting = false
  }

  public init(writingVersion version: Int16, isFlexible: Bool) {
    self.version = version
    self.isFlexible = isFlexible
    isWriting = true
  }

  // MARK: Integers

  private mutating func integer<Value: FixedWidthInteger & BitwiseCopyable>(
    _ value: inout Value
  ) throws(MessageCodingError) {
    if isWriting { return output.append(bigEndian: value) }
    let size = MemoryLayout<Value>.size
    guard input.count - position >= size else { throw .truncated }
    value = input.withReadableBytes {
      Value(bigEndian: $0.loadUnaligned(fromByteOffset: position, as: Value.self))
    }
    position += size
  }

  public mutating func int8(_ value: inout Int8) throws(MessageCodingError) { try integer(&value) }
  public mutating func int16(_ value: inout Int16) throws(MessageCodingError) { try integer(&value) }
  public mutating func int32(_ value: inout Int32) throws(MessageCodingError) { try integer(&value) }
  public mutating func int64(_ value: inout Int64) throws(MessageCodingError) { try integer(&value) }

  public mutating func bool(_ value: inout Bool) throws(MessageCodingError) {
    var byte: Int8 = value ? 1 : 0
    try integer(&byte)
    value = byte != 0
  }

  public mutating func error(_ value: inout KafkaError) throws(MessageCodingError) {
    var code = value.rawValue
    try integer(&code)
    value = KafkaError(rawValue: code)
  }

  public mutating func uuid(_ value: inout UUID) throws(MessageCodingError) {
    var high = value.high
    var low = value.low
    try integer(&high)
    try integer(&low)
    value = UUID(high: high, low: low)
  }

  private mutating func varint(_ value: inout UInt32) throws(MessageCodingError) {
    if isWriting { return output.append(varint: UInt64(value)) }
    var result: UInt64 = 0
    for shift in stride(from: 0, to: 35, by: 7) {
      guard position < input.count else { throw .truncated }
      let byte = input[position]
      position += 1
      result |= UInt64(byte & 0x7f) << UInt64(shift)
      if byte < 0x80 {
        guard let exact = UInt32(exactly: result) else { throw .malformedVarint }
        value = exact
        return
      }
    }
    throw .malformedVarint
  }

  // MARK: Lengths

  private enum LengthForm {
    /// Strings have 2 bytes, everything else 4.
    case short, long
  }

  /// Reads or writes a length; nil stands for null.
  private mutating func length(_ value: inout Int?, _ form: LengthForm) throws(MessageCodingError) {
    if isFlexible {
      var plusOne = UInt32(truncatingIfNeeded: value.map { $0 + 1 } ?? 0)
      try varint(&plusOne)
      value = plusOne == 0 ? nil : Int(plusOne) - 1
    } else if form == .short {
      var number = Int16(truncatingIfNeeded: value ?? -1)
      try integer(&number)
      value = number == -1 ? nil : Int(number)
    } else {
      var number = Int32(truncatingIfNeeded: value ?? -1)
      try integer(&number)
      value = number == -1 ? nil : Int(number)
    }
    if let value, value < 0 { throw .negativeLength(value) }
  }

  // MARK: Strings and bytes

  /// - Parameter from: the first version in which the field may be null. Earlier ones have an empty string.
  public mutating func nullableString(
    _ value: inout String?, from: Int16 = 0
  ) throws(MessageCodingError) {
    if isWriting {
      var text = value ?? (version < from ? "" : nil)
      // Clients of newer versions can name groups that older ones cannot receive.
      if let long = text, !isFlexible { text = long.truncated(toBytes: Int(Int16.max)) }
      var count = text?.utf8.count
      try length(&count, .short)
      if let text { output.append(text) }
      return
    }
    var count: Int?
    try length(&count, .short)
    guard let count else {
      if version < from { throw .unexpectedNull }
      value = nil
      return
    }
    guard input.count - position >= count else { throw .truncated }
    try limits?.countString(bytes: count)
    // Clients may send any bytes as their name.
    value = input.withReadableBytes {
      String(decoding: UnsafeRawBufferPointer(rebasing: $0[position..<position + count]), as: UTF8.self)
    }
    if limits != nil, let value, CombiningMarks.exceedLimit(in: value) { throw .tooManyMarks }
    position += count
  }

  public mutating func string(_ value: inout String) throws(MessageCodingError) {
    var text: String? = value
    try nullableString(&text, from: .max)
    value = text ?? ""
  }

  public mutating func nullableBytes(_ value: inout ByteBuffer?) throws(MessageCodingError) {
    var count = value?.count
    try length(&count, .long)
    if isWriting {
      guard let value else { return }
      if value.count < Self.partBytesMinimum { return output.append(value) }
      parts.append(output)
      parts.append(value)
      output = ByteBuffer()
      return
    }
    guard let count else {
      value = nil
      return
    }
    guard input.count - position >= count else { throw .truncated }
    value = input.slice(from: position, count: count)
    position += count
  }

  public mutating func bytes(_ value: inout ByteBuffer) throws(MessageCodingError) {
    var buffer: ByteBuffer? = value
    try nullableBytes(&buffer)
    guard let buffer else { throw .unexpectedNull }
    value = buffer
  }

  // MARK: Arrays

  private mutating func nullableElements<Element>(
    _ value: inout [Element]?, from: Int16, empty: Element,
    _ code: (inout Element, inout MessageCoder) throws(MessageCodingError) -> Void
  ) throws(MessageCodingError) {
    if isWriting && value == nil && version < from { value = [] }
    var count = value?.count
    try length(&count, .long)
    if isWriting {
      guard var elements = value else { return }
      // Elements are not copied while they are written.
      value = nil
      for index in elements.indices { try code(&elements[index], &self) }
      value = elements
      return
    }
    guard let count else {
      if version < from { throw .unexpectedNull }
      value = nil
      return
    }
    // Each element takes at least a byte, so a false count reserves no memory.
    guard count <= input.count - position else { throw .truncated }
    guard count <= elementsLeft else { throw .tooManyElements(maximum: Self.elementsMaximum) }
    elementsLeft -= count
    var elements: [Element] = []
    elements.reserveCapacity(count)
    for _ in 0..<count {
      var element = empty
      try code(&element, &self)
      elements.append(element)
    }
    value = elements
  }

  private mutating func elements<Element>(
    _ value: inout [Element], empty: Element,
    _ code: (inout Element, inout MessageCoder) throws(MessageCodingError) -> Void
  ) throws(MessageCodingError) {
    var optional: [Element]? = value
    value = []
    try nullableElements(&optional, from: .max, empty: empty, code)
    value = optional ?? []
  }

  public mutating func array<Element: MessageStructure>(
    _ value: inout [Element]
  ) throws(MessageCodingError) {
    try elements(&value, empty: Element()) { element, coder throws(MessageCodingError) in
      try element.code(&coder)
    }
  }

  public mutating func nullableArray<Element: MessageStructure>(
    _ value: inout [Element]?, from: Int16 = 0
  ) throws(MessageCodingError) {
    try nullableElements(&value, from: from, empty: Element()) { element, coder throws(MessageCodingError) in
      try element.code(&coder)
    }
  }

  public mutating func strings(_ value: inout [String]) throws(MessageCodingError) {
    try elements(&value, empty: "") { element, coder throws(MessageCodingError) in
      try coder.string(&element)
    }
  }

  public mutating func nullableStrings(_ value: inout [String]?) throws(MessageCodingError) {
    try nullableElements(&value, from: 0, empty: "") { element, coder throws(MessageCodingError) in
      try coder.string(&element)
    }
  }

  public mutating func int8s(_ value: inout [Int8]) throws(MessageCodingError) {
    try elements(&value, empty: 0) { element, coder throws(MessageCodingError) in try coder.int8(&element) }
  }

  public mutating func int32s(_ value: inout [Int32]) throws(MessageCodingError) {
    try elements(&value, empty: 0) { element, coder throws(MessageCodingError) in
      try coder.int32(&element)
    }
  }

  public mutating func nullableInt32s(_ value: inout [Int32]?) throws(MessageCodingError) {
    try nullableElements(&value, from: 0, empty: 0) { element, coder throws(MessageCodingError) in
      try coder.int32(&element)
    }
  }

  public mutating func int64s(_ value: inout [Int64]) throws(MessageCodingError) {
    try elements(&value, empty: 0) { element, coder throws(MessageCodingError) in
      try coder.int64(&element)
    }
  }

  // MARK: Structures and tagged fields

  public mutating func structure(_ value: inout some MessageStructure) throws(MessageCodingError) {
    try value.code(&self)
  }

  public mutating func nullableStructure<Value: MessageStructure>(
    _ value: inout Value?
  ) throws(MessageCodingError) {
    var marker: Int8 = value == nil ? -1 : 1
    try integer(&marker)
    if marker < 0 {
      value = nil
      return
    }
    var present = value ?? Value()
    try present.code(&self)
    value = present
  }

  /// The end of a structure without tagged fields.
  public mutating func tags() throws(MessageCodingError) {
    try tags([]) { _, _ in false }
  }

  /// The tagged fields at the end of a structure.
  ///
  /// - Parameters:
  ///   - fields: each known tag, in order, and whether the field is to be written.
  ///   - code: reads or writes the field with a tag; false if it is unknown, so that it is skipped.
  public mutating func tags(
    _ fields: [(tag: UInt32, isPresent: Bool)],
    _ code: (UInt32, inout MessageCoder) throws(MessageCodingError) -> Bool
  ) throws(MessageCodingError) {
    if !isFlexible { return }
    if isWriting {
      let present = fields.filter(\.isPresent)
      output.append(varint: UInt64(present.count))
      for (tag, _) in present {
        var field = MessageCoder(writingVersion: version, isFlexible: true)
        _ = try code(tag, &field)
        output.append(varint: UInt64(tag))
        output.append(varint: UInt64(field.outputCount))
        for part in field.parts { output.append(part) }
        output.append(field.output)
      }
      return
    }
    var count: UInt32 = 0
    try varint(&count)
    // Each field takes at least two bytes.
    guard Int(count) <= input.count - position else { throw .truncated }
    guard Int(count) <= elementsLeft else { throw .tooManyElements(maximum: Self.elementsMaximum) }
    elementsLeft -= Int(count)
    for _ in 0..<count {
      var tag: UInt32 = 0
      var size: UInt32 = 0
      try varint(&tag)
      try varint(&size)
      guard Int(size) <= input.count - position else { throw .truncated }
      let end = position + Int(size)
      if try !code(tag, &self) { position = end }
      if position != end { throw .malformedTag(tag) }
    }
  }

  // MARK: Frames

  /// The bytes that are not read yet.
  var unread: ByteBuffer { input.slice(from: position, count: input.count - position) }

  /// Writes the header of a response. `finishFrame` sets its length.
  mutating func beginFrame(correlationID: Int32, isTagged: Bool) {
    output.append(bigEndian: 0 as Int32)
    output.append(bigEndian: correlationID)
    if isTagged { output.append(0 as UInt8) }
  }

  private var outputCount: Int { parts.reduce(output.count) { $0 + $1.count } }

  /// The written bytes, in one or more buffers.
  public consuming func finish() -> [ByteBuffer] {
    if parts.isEmpty { return [output] }
    return output.isEmpty ? parts : parts + [output]
  }

  /// The written bytes, which begin with an int32 that becomes the number of bytes after it.
  consuming func finishFrame() -> [ByteBuffer] {
    let length = Int32(clamping: outputCount - 4)
    func store(_ buffer: inout ByteBuffer) {
      buffer.withMutableReadableBytes { $0.storeBytes(of: length.bigEndian, as: Int32.self) }
    }
    if parts.isEmpty { store(&output) } else { store(&parts[0]) }
    return finish()
  }
}

extension String {
  /// The characters that end within a number of bytes.
  fileprivate func truncated(toBytes maximum: Int) -> String {
    if utf8.count <= maximum { return self }
    var end = utf8.index(startIndex, offsetBy: maximum)
    while end.samePosition(in: unicodeScalars) == nil { end = utf8.index(before: end) }
    return String(self[..<end])
  }
}
