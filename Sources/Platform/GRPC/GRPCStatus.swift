public import Core
package import HTTP
public import Protobuf

/// The status of a failed call.
public struct GRPCStatus: Error, Hashable, Sendable {
  public var code: GRPCCode
  /// A description for developers.
  public var message: String
  /// An encoded `google.rpc.Status`; nil without details.
  public var details: ByteBuffer?

  public init(_ code: GRPCCode, _ message: String, details: ByteBuffer? = nil) {
    self.code = code
    self.message = message
    self.details = details
  }
}

extension GRPCStatus: CustomStringConvertible {
  public var description: String { message.isEmpty ? "\(code)" : "\(code): \(message)" }
}

/// The encoding of `grpc-message`: percent-encoded UTF-8, except for printable ASCII other than the percent
/// sign.
enum StatusMessage {
  /// Longer messages are truncated, to keep trailers small.
  static let bytesMaximum = 1024

  static func encoded(_ message: String) -> String {
    var text = ""
    for byte in message.utf8.prefix(bytesMaximum) {
      if (0x20...0x7e).contains(byte) && byte != UInt8(ascii: "%") {
        text.unicodeScalars.append(Unicode.Scalar(byte))
      } else {
        text += "%" + hexadecimal(byte >> 4) + hexadecimal(byte & 15)
      }
    }
    return text
  }

  /// Decodes a message. Invalid escapes are kept as they are.
  static func decoded(_ field: String) -> String {
    var bytes: [UInt8] = []
    var remaining = Array(field.utf8)[...]
    while let byte = remaining.popFirst() {
      if byte == UInt8(ascii: "%"), remaining.count >= 2,
        let high = digit(remaining[remaining.startIndex]),
        let low = digit(remaining[remaining.startIndex + 1])
      {
        bytes.append(high << 4 | low)
        remaining = remaining.dropFirst(2)
      } else {
        bytes.append(byte)
      }
    }
    return String(decoding: bytes, as: UTF8.self)
  }

  private static func hexadecimal(_ value: UInt8) -> String { String(value, radix: 16, uppercase: true) }

  private static func digit(_ byte: UInt8) -> UInt8? {
    switch byte {
    case 0x30...0x39: byte - 0x30
    case 0x41...0x46: byte - 0x41 + 10
    case 0x61...0x66: byte - 0x61 + 10
    default: nil
    }
  }
}

/// The status codes of gRPC.
public enum GRPCCode: Int, CaseIterable, Sendable {
  case ok = 0
  case cancelled = 1
  case unknown = 2
  /// Independent of the state of the system.
  case invalidArgument = 3
  case deadlineExceeded = 4
  case notFound = 5
  case alreadyExists = 6
  case permissionDenied = 7
  /// A quota or limit.
  case resourceExhausted = 8
  /// The call can succeed only after the state of the system has changed.
  case failedPrecondition = 9
  /// A conflict with another call. The caller may restart its operation.
  case aborted = 10
  /// Past the current end of the data.
  case outOfRange = 11
  case unimplemented = 12
  case `internal` = 13
  /// Transient: the call may be retried.
  case unavailable = 14
  case dataLoss = 15
  case unauthenticated = 16

  /// Parses `grpc-status`; unassigned numbers become `unknown`.
  package init(wire text: some StringProtocol) {
    // `Int` would accept a sign.
    let isNumber =
      !text.isEmpty && text.utf8.count <= 9 && text.utf8.allSatisfy { (0x30...0x39).contains($0) }
    self = isNumber ? Int(text).flatMap { GRPCCode(rawValue: $0) } ?? .unknown : .unknown
  }

  /// The code for a response without `grpc-status`, derived from its HTTP status.
  package init(httpStatus: Int) {
    self =
      switch httpStatus {
      case 400: .internal
      case 401: .unauthenticated
      case 403: .permissionDenied
      case 404: .unimplemented
      case 429, 502, 503, 504: .unavailable
      default: .unknown
      }
  }
}

extension GRPCStatus {

  /// Writes the trailer fields `grpc-status`, `grpc-message` and `grpc-status-details-bin`.
  ///
  /// - Parameter status: nil for success.
  package static func write(_ status: GRPCStatus?, to fields: inout HTTPFields) {
    guard let status else { return fields.append("grpc-status", "0") }
    fields.append("grpc-status", String(status.code.rawValue))
    if !status.message.isEmpty { fields.append("grpc-message", StatusMessage.encoded(status.message)) }
    if let details = status.details, details.count <= DetailsLimit.bytes {
      fields.append("grpc-status-details-bin", base64.encode(details.readable))
    }
  }

  /// Reads the status from trailer fields.
  ///
  /// - Returns: nil for success.
  /// - Throws: when `grpc-status` is missing.
  package static func read(_ fields: HTTPFields) throws(GRPCStatus) -> GRPCStatus? {
    guard let code = fields["grpc-status"] else {
      throw GRPCStatus(.internal, "the response has no grpc-status")
    }
    let message = fields["grpc-message"].map(StatusMessage.decoded) ?? ""
    var details: ByteBuffer?
    if let field = fields["grpc-status-details-bin"] {
      // Details are optional: ignore malformed ones.
      details = decoded(field)
    }
    let status = GRPCStatus(GRPCCode(wire: code), message, details: details)
    return status.code == .ok ? nil : status
  }

  private static func decoded(_ field: String) -> ByteBuffer? {
    do throws(TextError) { return try base64.decode(field) } catch { return nil }
  }

  private static let base64 = Base64(.standard, padding: .optional)
}

extension GRPCStatus {
  /// Size limits of status details.
  public enum DetailsLimit {
    /// The encoded details. Many clients reject larger trailers and then lose the code, too.
    public static let bytes = 4 << 10
    /// The copy of the status message in the details.
    public static let messageBytes = 1 << 10
  }

  /// Attaches details, which are messages of any type. Those beyond `DetailsLimit.bytes` are
  /// dropped: put the most important first.
  public init(_ code: GRPCCode, _ message: String, details: [any Message]) {
    self.init(code, message)
    var status = Google_Rpc_Status()
    status.code = Int32(code.rawValue)
    status.message = String(decoding: message.utf8.prefix(DetailsLimit.messageBytes), as: UTF8.self)
    do throws(ProtobufError) {
      for detail in details where detail.serializedSize <= DetailsLimit.bytes {
        let packed = try Google_Protobuf_Any(packing: detail)
        status.details.append(packed)
        if status.serializedSize > DetailsLimit.bytes { status.details.removeLast() }
      }
      self.details = try status.serializedBytes()
    } catch {
      // Only messages of gigabytes cannot be encoded.
      preconditionFailure("a status of at most \(DetailsLimit.bytes) bytes cannot be encoded: \(error)")
    }
  }

  public func decodedDetails() throws(ProtobufError) -> Google_Rpc_Status? {
    guard let details else { return nil }
    return try Google_Rpc_Status(serializedBytes: details)
  }

  /// The first detail of a type; nil when there is none.
  public func detail<Detail: Message>(_ type: Detail.Type = Detail.self) throws(ProtobufError) -> Detail? {
    guard let status = try decodedDetails() else { return nil }
    for packed in status.details where packed.holds(type) { return try packed.unpack(type) }
    return nil
  }
}
