import CBOR
public import Core
import Protobuf

/// A decoded WebSocket message: a CBOR map whose payload stays encoded until its type is known.
public enum Frame: Equatable, Sendable {
  /// CBOR null, a single byte.
  case keepalive
  case request(id: String, method: String, parameters: ByteBuffer?)
  case response(Response)
  case notification(method: String, parameters: ByteBuffer?)
  /// A part of a response; the response frame follows.
  case chunk(id: String, name: String, data: ByteBuffer?)
  /// A frame of an unknown type, which is ignored.
  case unknown(type: Int64)

  public struct Response: Equatable, Sendable {
    public let id: String
    let result: ByteBuffer?
    let error: ByteBuffer?

    /// Decodes the result, or throws the error of the response.
    public func result<Call: SyncCall>(of call: Call.Type) throws(RPCError) -> Call.Result {
      if let error { throw try Self.read(RPCError.self, error, Call.method) }
      guard let result else { throw RPCError(.internal, "no result of \(Call.method)") }
      return try Self.read(Call.Result.self, result, Call.method)
    }

    private static func read<Message: SyncMessage>(
      _ type: Message.Type, _ item: ByteBuffer, _ method: StaticString
    ) throws(RPCError) -> Message {
      do {
        return try Message(decoding: item)
      } catch {
        throw RPCError(.internal, "undecodable response to \(method): \(error)")
      }
    }
  }

  /// Decodes a binary message.
  ///
  /// - Throws: the reason to close the connection with.
  public init(decoding message: ByteBuffer) throws(CloseReason) {
    if message.isEmpty { throw .emptyFrame }
    if message.count == 1 && message[0] == Self.keepaliveByte {
      self = .keepalive
      return
    }
    do {
      self = try Envelope(message).frame()
    } catch {
      throw .invalidFrame
    }
    if case .request(let id, let method, _) = self,
      max(id.utf8.count, method.utf8.count) > Self.nameBytesMaximum
    {
      throw .invalidFrame
    }
  }

  /// The limit for the id and the method of a call. Every chunk repeats the id, and an error may repeat the method.
  private static let nameBytesMaximum = 1024

  /// The WebSocket subprotocols: the current name and the former one.
  public static let subprotocols = ["betterbase-rpc-v1", "less-rpc-v1"]

  /// CBOR null.
  static let keepaliveByte: UInt8 = 0xf6
}

/// The fields of a frame. Payloads are slices of the message, because their types depend on the method.
private struct Envelope {
  var type: Int64?
  var id = ""
  var method: String?
  var name: String?
  var parameters: ByteBuffer?
  var result: ByteBuffer?
  var error: ByteBuffer?
  var data: ByteBuffer?
  private let end: Int

  init(_ message: ByteBuffer) throws(CBORError) {
    var reader = try CBORReader(message, options: .frame)
    try reader.beginMap()
    while try reader.hasNext() {
      switch try reader.readTextView() {
      case "type": type = try reader.readInt64()
      case "id": if try reader.hasValue() { id = try reader.readText() }
      case "method": method = try reader.readText()
      case "name": name = try reader.readText()
      case "params": parameters = try Self.slice(of: message, &reader)
      case "result": result = try Self.slice(of: message, &reader)
      case "error": error = try Self.slice(of: message, &reader)
      case "data": data = try Self.slice(of: message, &reader)
      default: try reader.skip()
      }
    }
    end = reader.position
    try reader.finish()
  }

  private static func slice(of message: ByteBuffer, _ reader: inout CBORReader) throws(CBORError)
    -> ByteBuffer
  {
    let start = reader.position
    try reader.skip()
    return message.slice(from: start, count: reader.position - start)
  }

  func frame() throws(CBORError) -> Frame {
    switch try required(type) {
    case FrameType.request.rawValue: .request(id: id, method: try required(method), parameters: parameters)
    case FrameType.response.rawValue: .response(Frame.Response(id: id, result: result, error: error))
    case FrameType.notification.rawValue: .notification(method: try required(method), parameters: parameters)
    case FrameType.chunk.rawValue: .chunk(id: id, name: name ?? "", data: data)
    case let other: .unknown(type: other)
    }
  }

  private func required<Value>(_ value: Value?) throws(CBORError) -> Value {
    guard let value else { throw .endOfContainer(at: end) }
    return value
  }
}

/// Values of a frame's `type` field.
enum FrameType: Int64 {
  case request = 0
  case response = 1
  case notification = 2
  case chunk = 3
}
