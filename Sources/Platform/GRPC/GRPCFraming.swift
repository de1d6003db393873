package import Core
import HTTP
import Protobuf
import Runtime

/// A message as transferred.
package struct GRPCFrame: Hashable, Sendable {
  package let isCompressed: Bool
  package let bytes: ByteBuffer
}

/// An incremental decoder for length-prefixed messages.
package struct GRPCFrameDecoder: Sendable {
  /// Length of the prefix: a compression flag and the message length.
  package static let prefixBytes = 5

  private let bytesMaximum: Int
  private var pending = ByteBuffer()

  /// - Parameter bytesMaximum: the limit on the transferred size of a message.
  package init(bytesMaximum: Int) {
    precondition(bytesMaximum >= 0, "the limit must not be negative")
    self.bytesMaximum = bytesMaximum
  }

  /// The bytes that have arrived and were not yet returned.
  var pendingCount: Int { pending.count }

  /// Appends body data.
  package mutating func receive(_ piece: ByteBuffer) {
    if pending.isEmpty { pending = piece } else { pending.append(piece) }
  }

  /// Removes the next message; nil when more data is needed.
  ///
  /// - Throws: `internal` for a malformed prefix, `resourceExhausted` for a message over the limit, before
  ///   it has arrived.
  package mutating func next() throws(GRPCStatus) -> GRPCFrame? {
    guard pending.count >= Self.prefixBytes else { return nil }
    guard pending[0] <= 1 else {
      throw GRPCStatus(.internal, "invalid compression flag \(pending[0])")
    }
    var length = 0
    for index in 1...4 { length = length << 8 | Int(pending[index]) }
    guard length <= bytesMaximum else {
      throw GRPCStatus(
        .resourceExhausted, "a message of \(length) bytes exceeds the limit of \(bytesMaximum)")
    }
    // Nothing is allocated in advance: a prefix of five bytes can announce megabytes.
    guard pending.count >= Self.prefixBytes + length else { return nil }
    let isCompressed = pending[0] == 1
    pending.consume(Self.prefixBytes)
    let bytes = pending.split(length)
    // A short remainder must not keep the memory of a large message while the stream is idle.
    if length > MemoryBudget.smallMessageBytes && pending.count < length {
      var remainder = ByteBuffer()
      if !pending.isEmpty { remainder.append(pending) }
      pending = remainder
    }
    return GRPCFrame(isCompressed: isCompressed, bytes: bytes)
  }

  /// Throws when the body ended within a message.
  package func finish() throws(GRPCStatus) {
    if !pending.isEmpty { throw GRPCStatus(.internal, "the body ends inside a message") }
  }

  package static func writePrefix(isCompressed: Bool, count: Int, to buffer: inout ByteBuffer) {
    buffer.append(isCompressed ? 1 : 0)
    buffer.append(bigEndian: UInt32(count))
  }
}

extension Message {
  /// The encoded message with its prefix, uncompressed.
  func framed() throws(GRPCStatus) -> ByteBuffer {
    let size = serializedSize
    var frame = ByteBuffer(capacity: GRPCFrameDecoder.prefixBytes + size)
    GRPCFrameDecoder.writePrefix(isCompressed: false, count: size, to: &frame)
    do throws(ProtobufError) {
      try serialize(into: &frame)
    } catch {
      throw GRPCStatus(.internal, "\(Self.protoMessageName) cannot be sent: \(error)")
    }
    return frame
  }

  /// - Parameter limits: those of a server for a request; nil for a response.
  init(received bytes: ByteBuffer, _ limits: GRPCLimits? = nil) throws(GRPCStatus) {
    var decoding = ProtobufDecodingLimits.standard
    if let limits {
      decoding.elements = limits.requestElementsMaximum
      decoding.limitsMarks = !limits.requestsWithContent.contains(ObjectIdentifier(Self.self))
    }
    do throws(ProtobufError) {
      try self.init(serializedBytes: bytes, limits: decoding)
    } catch {
      if case .tooManyMarks = error {
        throw GRPCStatus(.invalidArgument, "\(Self.protoMessageName): \(error)")
      }
      if case .tooManyElements = error {
        throw GRPCStatus(.resourceExhausted, "\(Self.protoMessageName): \(error)")
      }
      throw GRPCStatus(.internal, "malformed \(Self.protoMessageName): \(error)")
    }
  }
}

/// The message compression of gRPC. gzip is the one that all implementations support.
public enum GRPCCompression: String, CaseIterable, Sendable {
  case identity
  case gzip

  /// The value of `grpc-accept-encoding`.
  package static let accepted = "identity,gzip"
  /// Shorter messages are not compressed.
  package static let bytesMinimum = 512

  private var coding: ContentCoding {
    switch self {
    case .identity: .identity
    case .gzip: .gzip
    }
  }

  /// Searches the value of `grpc-accept-encoding`.
  package func isAccepted(by list: String?) -> Bool {
    guard let list else { return false }
    return list.split(separator: ",").contains { member in
      member.drop { $0 == " " }.prefix { $0 != " " } == rawValue
    }
  }

  /// Compresses the message of a frame, or returns the frame unchanged if that would not make it shorter.
  package func compress(_ frame: ByteBuffer) throws(GRPCStatus) -> ByteBuffer {
    let prefix = GRPCFrameDecoder.prefixBytes
    guard self != .identity, frame.count >= prefix + Self.bytesMinimum else { return frame }
    let message = frame.slice(from: prefix, count: frame.count - prefix)
    let body: ByteBuffer
    do throws(HTTPError) {
      body = try ContentEncoder.encode(message, as: coding, level: 1)
    } catch {
      throw GRPCStatus(.resourceExhausted, error.explanation)
    }
    guard body.count < message.count else { return frame }
    var compressed = ByteBuffer(capacity: prefix + body.count)
    GRPCFrameDecoder.writePrefix(isCompressed: true, count: body.count, to: &compressed)
    compressed.append(body)
    return compressed
  }

  /// Decompresses the message of a frame.
  ///
  /// - Throws: `internal` for malformed data, `resourceExhausted` over `bytesMaximum`.
  package func message(of frame: GRPCFrame, bytesMaximum: Int) throws(GRPCStatus) -> ByteBuffer {
    guard frame.isCompressed else { return frame.bytes }
    guard self != .identity else {
      throw GRPCStatus(.internal, "a compressed message without grpc-encoding")
    }
    do throws(HTTPError) {
      let decoder = try ContentDecoder(coding, bytesMaximum: bytesMaximum)
      var input = frame.bytes
      var output = ByteBuffer()
      while try decoder.decode(&input, into: &output) {}
      try decoder.finish()
      return output
    } catch {
      if error.status == 413 {
        throw GRPCStatus(
          .resourceExhausted, "a decompressed message exceeds the limit of \(bytesMaximum) bytes")
      }
      throw GRPCStatus(.internal, "a message cannot be decompressed: \(error.explanation)")
    }
  }
}

public struct GRPCLimits: Hashable, Sendable {
  /// Applies to compressed and decompressed messages. 4 MiB is the default of other implementations.
  public var receivedMessageBytesMaximum = 4 << 20
  /// Limit of the unfinished requests of all calls of a server. It is never less than `receivedMessageBytesMaximum`.
  public var unfinishedRequestBytesMaximum = 256 << 20
  /// Limit of the elements of all repeated fields in a request that a server receives.
  public var requestElementsMaximum = ProtobufDecodingLimits.standard.elements
  /// The types of requests whose strings may exceed the limit of `CombiningMarks`. Their handlers must compare only bytes.
  public var requestsWithContent: [ObjectIdentifier] = []
  public var sentMessageBytesMaximum = Int(Int32.max)

  public init() {}
}
