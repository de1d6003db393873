public import CBOR
public import Core
import Protobuf
import Sync

/// A CBOR map of the protocol.
///
/// Optional fields may be missing, null or undefined; unknown fields are ignored. Ids of spaces in responses
/// are spelled as in the request. A field that has two names is written with both, and read by either.
///
/// Most messages are `Codable`. Those that come by the hundred thousand are `StreamedMessage`s, which take a
/// third of the time.
public protocol SyncMessage: Equatable, Sendable {
  /// A message whose required fields are not set yet.
  init()
  /// Decodes one CBOR item. Byte strings are slices of `item`, not copies.
  init(decoding item: ByteBuffer) throws(MalformedMessage)
  func append(to buffer: inout ByteBuffer)
}

/// The bytes are not the expected message.
public struct MalformedMessage: Error, Equatable, Sendable, CustomStringConvertible {
  public let description: String

  init(_ error: any Error) { description = "\(error)" }
}

/// The parameters of a request.
public protocol SyncCall: SyncMessage {
  associatedtype Result: SyncMessage
  static var method: StaticString { get }
}

/// The parameters of a notification, which has no response.
public protocol SyncNotification: SyncMessage {
  static var method: StaticString { get }
}

/// A part of a response that precedes the result.
public protocol SyncChunk: SyncMessage {
  static var name: StaticString { get }
}

extension SyncMessage {
  /// Creates a message and has `fill` set its fields.
  public init(_ fill: (inout Self) -> Void) {
    self.init()
    fill(&self)
  }
}

extension SyncMessage where Self: Codable {
  public init(decoding item: ByteBuffer) throws(MalformedMessage) {
    do {
      self = try CBORDecoder(options: .parameters).decode(from: item)
    } catch {
      throw MalformedMessage(error)
    }
  }

  public func append(to buffer: inout ByteBuffer) {
    do {
      try CBOREncoder().encode(self, into: &buffer)
    } catch {
      preconditionFailure("encoding \(Self.self) failed: \(error)")
    }
  }
}

/// A message that encodes and decodes its fields without `Codable`.
public protocol StreamedMessage: SyncMessage {
  init(from reader: inout CBORReader) throws(CBORError)
  func write(to writer: inout CBORWriter)
}

extension StreamedMessage {
  public init(decoding item: ByteBuffer) throws(MalformedMessage) {
    do {
      var reader = try CBORReader(item, options: .parameters)
      try self.init(from: &reader)
      try reader.finish()
    } catch {
      throw MalformedMessage(error)
    }
  }

  public func append(to buffer: inout ByteBuffer) {
    var writer = CBORWriter(appendingTo: &buffer)
    write(to: &writer)
    writer.finish(into: &buffer)
  }
}

extension ClientVersion {
  /// The version that has set a field by its name; nil if both names or neither have a value.
  init?<Value>(february: Value?, current: Value?) {
    if (february == nil) == (current == nil) { return nil }
    self = february == nil ? .current : .february
  }
}

extension CBORReadingOptions {
  /// For whole frames.
  static let frame = CBORReadingOptions(
    limits: CBORLimits(
      depthMaximum: SyncLimits.nestingMaximum, stringBytesMaximum: SyncLimits.receivedFrameBytesMaximum,
      messageBytesMaximum: SyncLimits.receivedFrameBytesMaximum, limitsMarks: true),
    byteStrings: .shared)

  /// For payloads, which `Frame` has already checked for duplicate keys.
  static let parameters = {
    var options = frame
    options.checksKeys = false
    return options
  }()
}

extension CBORReader {
  /// Returns false for null and undefined, which clients write for missing values, and reads them.
  @_lifetime(self: copy self)
  mutating func hasValue() throws(CBORError) -> Bool {
    switch try nextKind() {
    case .null:
      try readNull()
      return false
    case .undefined:
      try readUndefined()
      return false
    default: return true
    }
  }

  /// Reads an integer. JavaScript clients encode large ones as floats.
  @_lifetime(self: copy self)
  mutating func readInt64() throws(CBORError) -> Int64 {
    guard try nextKind() == .float else { return try readInteger() }
    let start = position
    guard let value = Int64(exactly: try readDouble()) else { throw .outOfRange(at: start) }
    return value
  }

  @_lifetime(self: copy self)
  mutating func readList<Message: StreamedMessage>() throws(CBORError) -> [Message] {
    var list: [Message] = []
    // The reader has checked the count against the remaining bytes, so this reserves no more than they need.
    if let count = try beginArray() { list.reserveCapacity(count) }
    while try hasNext() { list.append(try Message(from: &self)) }
    return list
  }

  /// Unwraps a required field.
  func required<Value>(_ value: Value?) throws(CBORError) -> Value {
    guard let value else { throw .endOfContainer(at: position) }
    return value
  }
}

extension CBORWriter {
  /// Opens a map of `required` fields and the optional ones that are present.
  mutating func beginMap(_ required: Int, and others: Bool...) {
    beginMap(count: others.reduce(required) { $1 ? $0 + 1 : $0 })
  }

  mutating func field(_ key: StaticString, _ text: String) {
    write(literal: key)
    write(text)
  }

  mutating func field(_ key: StaticString, _ bytes: ByteBuffer) {
    write(literal: key)
    write(bytes)
  }

  mutating func field(_ key: StaticString, _ value: Bool) {
    write(literal: key)
    write(value)
  }

  mutating func field(_ key: StaticString, _ number: some FixedWidthInteger) {
    write(literal: key)
    write(number)
  }

  mutating func field(_ key: StaticString, _ list: [some StreamedMessage]) {
    write(literal: key)
    beginArray(count: list.count)
    for element in list { element.write(to: &self) }
    end()
  }
}
