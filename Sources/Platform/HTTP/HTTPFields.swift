package import Core

/// A byte range in the buffer that holds a message head.
@frozen
@usableFromInline
package struct HTTPHeadRange: Hashable, Sendable {
  @usableFromInline package var start: UInt32
  @usableFromInline package var count: UInt32

  @inlinable
  package init(_ start: Int, _ end: Int) {
    self.start = UInt32(truncatingIfNeeded: start)
    count = UInt32(truncatingIfNeeded: end &- start)
  }

  @inlinable
  package static var none: HTTPHeadRange { HTTPHeadRange(0, 0) }

  @inlinable
  package func of(_ bytes: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(rebasing: bytes[Int(start)..<Int(start) + Int(count)])
  }
}

/// Header or trailer fields: an ordered multimap on one buffer, with case-insensitive names.
///
/// A parsed head refers to the received bytes by range; nothing is copied or converted to `String` before it
/// is read.
public struct HTTPFields: Sendable {
  @frozen
  @usableFromInline
  package struct Entry: Sendable {
    @usableFromInline package var name: HTTPHeadRange
    @usableFromInline package var value: HTTPHeadRange

    @inlinable
    package init(name: HTTPHeadRange, value: HTTPHeadRange) {
      self.name = name
      self.value = value
    }
  }

  /// The buffer that all ranges refer to. It also holds the target of a request.
  package var bytes: ByteBuffer
  package var entries: ContiguousArray<Entry>
  /// True when `bytes` is the HTTP/1.1 serialization of the fields, so that writing them is one copy.
  package internal(set) var isWireForm = true
  /// True when a field is present that the server writes itself in responses: Date, Connection,
  /// Content-Length or Transfer-Encoding.
  package internal(set) var framesMessage = false

  public init() {
    bytes = ByteBuffer()
    entries = []
  }

  public var count: Int { entries.count }

  public var isEmpty: Bool { entries.isEmpty }

  /// Replaces the buffer that ranges refer to.
  package mutating func adopt(_ received: ByteBuffer) {
    bytes = received
    isWireForm = false
  }

  // MARK: Looking up

  /// The value of the first field named `name`.
  public subscript(name: StaticString) -> String? { withValue(of: name, Self.text) }

  public subscript(name: HTTPFieldName) -> String? { values(of: name).first }

  public func contains(_ name: StaticString) -> Bool { index(of: name) != nil }

  /// Calls `body` with the value of the first field named `name`, without copying. Returns nil without such a
  /// field.
  public func withValue<Result>(
    of name: StaticString, _ body: (UnsafeRawBufferPointer) -> Result
  ) -> Result? {
    guard let index = index(of: name) else { return nil }
    return bytes.withReadableBytes { body(entries[index].value.of($0)) }
  }

  public func values(of name: StaticString) -> [String] {
    bytes.withReadableBytes { all in
      entries.compactMap {
        HTTPByte.equalIgnoringCase($0.name.of(all), name) ? Self.text($0.value.of(all)) : nil
      }
    }
  }

  public func values(of name: HTTPFieldName) -> [String] {
    var text = name.text
    return text.withUTF8 { name in
      bytes.withReadableBytes { all in
        entries.compactMap {
          HTTPByte.equalIgnoringCase($0.name.of(all), UnsafeRawBufferPointer(name))
            ? Self.text($0.value.of(all)) : nil
        }
      }
    }
  }

  /// All values of fields named `name`, joined to one comma-separated list (RFC 9110 section 5.3); nil
  /// without such a field.
  public func list(of name: StaticString) -> String? {
    let values = values(of: name)
    return values.isEmpty ? nil : values.joined(separator: ", ")
  }

  /// Calls `body` with the name and value of each field in order. The pointers are valid only during the
  /// call.
  public func forEach(_ body: (UnsafeRawBufferPointer, UnsafeRawBufferPointer) -> Void) {
    bytes.withReadableBytes { all in
      for entry in entries { body(entry.name.of(all), entry.value.of(all)) }
    }
  }

  public var pairs: [(name: String, value: String)] {
    bytes.withReadableBytes { all in
      entries.map { (Self.text($0.name.of(all)), Self.text($0.value.of(all))) }
    }
  }

  func index(of name: StaticString) -> Int? {
    bytes.withReadableBytes { all in
      entries.firstIndex { HTTPByte.equalIgnoringCase($0.name.of(all), name) }
    }
  }

  /// Decodes a value. Bytes above ASCII are allowed in values; what is not UTF-8 becomes U+FFFD, and so does all but ASCII
  /// in a value that exceeds the limit of `CombiningMarks`.
  package static func text(_ bytes: UnsafeRawBufferPointer) -> String {
    let text = String(decoding: bytes, as: UTF8.self)
    guard CombiningMarks.exceedLimit(in: text) else { return text }
    return String(decoding: bytes.map { $0 < 0x80 ? $0 : 0xff }, as: UTF8.self)
  }
}

extension HTTPFields: Equatable {
  /// Compares names without case, and values and order exactly.
  public static func == (left: HTTPFields, right: HTTPFields) -> Bool {
    guard left.count == right.count else { return false }
    return left.bytes.withReadableBytes { mine in
      right.bytes.withReadableBytes { theirs in
        zip(left.entries, right.entries).allSatisfy { a, b in
          HTTPByte.equalIgnoringCase(a.name.of(mine), b.name.of(theirs))
            && a.value.of(mine).elementsEqual(b.value.of(theirs))
        }
      }
    }
  }
}

extension HTTPFields: ExpressibleByDictionaryLiteral {
  public init(dictionaryLiteral elements: (StaticString, String)...) {
    self.init()
    for (name, value) in elements { append(name, value) }
  }
}

extension HTTPFields: CustomStringConvertible {
  /// Names and value sizes only, because values may be secrets.
  public var description: String {
    pairs.map { "\($0.name)(\($0.value.utf8.count))" }.joined(separator: " ")
  }
}

extension HTTPFields {
  /// Limit on all names and values together, far above what any peer accepts.
  static let bytesMaximum = Int(UInt32.max) / 2

  /// Appends a field. `name` must be a token. Line ends and other control characters in `value` become spaces
  /// (RFC 9110 section 5.5).
  public mutating func append(_ name: StaticString, _ value: String) {
    let name = UnsafeRawBufferPointer(start: name.utf8Start, count: name.utf8CodeUnitCount)
    var value = value
    value.withUTF8 { append(name: name, value: UnsafeRawBufferPointer($0)) }
  }

  public mutating func append(_ name: HTTPFieldName, _ value: String) {
    var name = name.text
    var value = value
    name.withUTF8 { name in
      value.withUTF8 { append(name: UnsafeRawBufferPointer(name), value: UnsafeRawBufferPointer($0)) }
    }
  }

  /// Appends a field whose value `value` writes in place. The value is not validated: use it only for bytes
  /// that are known to be valid.
  @inline(__always)
  package mutating func append(_ name: StaticString, writing value: (inout ByteBuffer) -> Void) {
    let start = bytes.count
    bytes.append(name)
    bytes.append(": ")
    let valueStart = bytes.count
    value(&bytes)
    entries.append(
      Entry(
        name: HTTPHeadRange(start, valueStart - 2), value: HTTPHeadRange(valueStart, bytes.count)))
    bytes.append("\r\n")
  }

  /// Replaces all fields named `name` by one.
  public mutating func set(_ name: HTTPFieldName, _ value: String) {
    remove(name)
    append(name, value)
  }

  public mutating func remove(_ name: HTTPFieldName) {
    isWireForm = false
    var text = name.text
    text.withUTF8 { name in
      bytes.withReadableBytes { all in
        entries.removeAll { HTTPByte.equalIgnoringCase($0.name.of(all), UnsafeRawBufferPointer(name)) }
      }
    }
  }

  public mutating func append(_ other: HTTPFields) {
    other.forEach { append(name: $0, value: $1) }
  }

  /// Appends a field from raw bytes. `name` must be a token.
  package mutating func append(name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
    precondition(!name.isEmpty && name.allSatisfy(HTTPByte.isToken), "a field name must be a token")
    precondition(bytes.count + name.count + value.count <= Self.bytesMaximum, "the fields are too large")
    let start = bytes.count
    bytes.reserve(name.count + value.count + 4)
    bytes.append(name)
    bytes.append(": ")
    let value = HTTPByte.trimmingBlanks(value)
    if HTTPByte.firstNotFieldValue(in: value) == nil {
      bytes.append(value)
    } else {
      for byte in value { bytes.append(HTTPByte.isFieldValue(byte) ? byte : 0x20) }
    }
    let nameEnd = start + name.count
    entries.append(Entry(name: HTTPHeadRange(start, nameEnd), value: HTTPHeadRange(nameEnd + 2, bytes.count)))
    bytes.append("\r\n")
    if Self.framesMessage(name) { framesMessage = true }
  }

  /// Matches the fields of a response that the server writes itself.
  package static func framesMessage(_ name: UnsafeRawBufferPointer) -> Bool {
    switch name.count {
    case 4: HTTPByte.equalIgnoringCase(name, "date")
    case 10: HTTPByte.equalIgnoringCase(name, "connection")
    case 14: HTTPByte.equalIgnoringCase(name, "content-length")
    case 17: HTTPByte.equalIgnoringCase(name, "transfer-encoding")
    default: false
    }
  }

  /// Replaces all fields named `name` by one.
  public mutating func set(_ name: StaticString, _ value: String) {
    remove(name)
    append(name, value)
  }

  public mutating func remove(_ name: StaticString) {
    isWireForm = false
    bytes.withReadableBytes { all in
      entries.removeAll { HTTPByte.equalIgnoringCase($0.name.of(all), name) }
    }
  }

  /// Removes all fields but keeps uniquely owned memory for the next ones.
  public mutating func removeAll() {
    if entries.isEmpty && bytes.isEmpty { return }
    entries.removeAll(keepingCapacity: true)
    bytes.clear()
    isWireForm = true
    framesMessage = false
  }
}

/// A validated name of a header or trailer field, for names not known at compile time. Comparison ignores
/// case.
public struct HTTPFieldName: Sendable {
  public let text: String

  /// Returns nil when `text` is not a token.
  public init?(_ text: String) {
    guard !text.isEmpty, text.utf8.allSatisfy(HTTPByte.isToken) else { return nil }
    self.text = text
  }
}

extension HTTPFieldName: Hashable {
  public static func == (left: HTTPFieldName, right: HTTPFieldName) -> Bool {
    left.text.utf8.count == right.text.utf8.count
      && zip(left.text.utf8, right.text.utf8).allSatisfy {
        HTTPByte.lowercased($0) == HTTPByte.lowercased($1)
      }
  }

  public func hash(into hasher: inout Hasher) {
    for byte in text.utf8 { hasher.combine(HTTPByte.lowercased(byte)) }
  }
}

extension HTTPFieldName: CustomStringConvertible {
  public var description: String { text }
}
