import CBOR
public import Core
public import Protobuf

typealias Calls = Varve_Call_V1_Calls
typealias Replies = Varve_Call_V1_Replies

/// The error of a call between nodes that has received no response.
public struct CallError: Error, Equatable, CustomStringConvertible {
  public enum Kind: Sendable {
    /// Nothing was done. The call may succeed later, or on another node.
    case declined
    /// Nothing was done, and repeating the call is of no use.
    case refused
    /// The call may have had an effect.
    case unknown
  }

  public let kind: Kind
  public let reason: String

  init(_ kind: Kind, _ reason: String) {
    self.kind = kind
    self.reason = reason
  }

  /// False if the call may have been executed.
  public var isCertain: Bool { kind != .unknown }
  public var description: String { reason }
}

typealias CallResult = Result<ByteBuffer, CallError>

extension Replies.Reply {
  init(to id: UInt64, _ result: CallResult) {
    self.init()
    self.id = id
    switch result {
    case .success(let body): response = body
    case .failure(let error):
      let reason = String(decoding: error.reason.utf8.prefix(CallLimits.reasonBytes), as: UTF8.self)
      switch error.kind {
      case .declined: declined = reason
      case .refused: refused = reason
      case .unknown: failed = reason
      }
    }
  }

  var result: CallResult {
    switch outcome {
    case .response(let body): .success(body)
    case .declined(let reason): .failure(CallError(.declined, reason))
    case .refused(let reason): .failure(CallError(.refused, reason))
    case .failed(let reason): .failure(CallError(.unknown, reason))
    case nil: .failure(CallError(.unknown, "the reply is not understood"))
    }
  }
}

enum CallLimits {
  /// The maximum number of calls from one node to another that wait for their replies.
  static let openCalls = 16_384
  /// The number of calls or replies, and the size of their bodies, at which a message is full.
  static let batchCount = 512
  static let batchBytes = 1 << 20
  static let reasonBytes = 1000
  /// The maximum size of a message: a message that was almost full, plus the largest body and the envelopes.
  static let messageBytes = CallBody.bytesMaximum + 2 * batchBytes
}

/// The encoding of requests and responses: CBOR, derived from the types' `Codable` conformances. The names of
/// the types' cases, labels and properties are therefore part of the protocol, and a test compares the types
/// with `Schemas/varve/calls.cddl`.
public enum CallBody {
  /// The maximum size of a body: the largest request on the log's port, plus its envelope.
  public static let bytesMaximum = 65 << 20

  private static let decoder = CBORDecoder(
    options: CBORReadingOptions(
      limits: CBORLimits(
        depthMaximum: 32, stringBytesMaximum: bytesMaximum, messageBytesMaximum: bytesMaximum),
      byteStrings: .shared))

  public static func encode(_ value: some Encodable) throws -> ByteBuffer {
    let body = try CBOREncoder().encode(value)
    if body.count <= bytesMaximum { return body }
    throw CallError(.refused, "a message between nodes may have at most \(bytesMaximum) bytes")
  }

  public static func decode<Value: Decodable>(_ type: Value.Type, from body: ByteBuffer) throws -> Value {
    try decoder.decode(type, from: body)
  }
}

/// A request or response that `Schemas/` declares. It travels as a byte string.
public protocol CallMessage: Message, Codable {}

extension CallMessage {
  public init(from decoder: any Decoder) throws {
    try self.init(serializedBytes: decoder.singleValueContainer().decode(ByteBuffer.self))
  }

  public func encode(to encoder: any Encoder) throws {
    var container = encoder.singleValueContainer()
    try container.encode(serializedBytes() as ByteBuffer)
  }
}
