public import Core
public import KafkaProtocol
public import Runtime

extension KafkaRequest {
  /// The request as clients send it, with its length and header.
  public func frame(version: Int16, correlationID: Int32 = 1, clientID: String? = "test") -> ByteBuffer {
    frame(version: version, correlationID: correlationID, clientIDBytes: clientID.map { Array($0.utf8) })
  }

  /// - Parameter clientIDBytes: need not be text.
  public func frame(version: Int16, correlationID: Int32 = 1, clientIDBytes: [UInt8]?) -> ByteBuffer {
    var content = ByteBuffer()
    content.append(bigEndian: Self.call.key)
    content.append(bigEndian: version)
    content.append(bigEndian: correlationID)
    content.append(bigEndian: Int16(clientIDBytes?.count ?? -1))
    content.append(contentsOf: clientIDBytes ?? [])
    if Self.call.isFlexible(version) { content.append(0 as UInt8) }
    var coder = MessageCoder(writingVersion: version, isFlexible: Self.call.isFlexible(version))
    var message = self
    do throws(MessageCodingError) { try message.code(&coder) } catch { preconditionFailure("\(error)") }
    for part in coder.finish() { content.append(part) }
    return framed(content)
  }

  /// Reads a response without its length.
  public static func response(in content: ByteBuffer, version: Int16) throws(MessageCodingError) -> (
    correlationID: Int32, Response
  ) {
    var header = MessageCoder(reading: content, version: 0, isFlexible: false)
    var correlationID: Int32 = 0
    try header.int32(&correlationID)
    // The header of an ApiVersions response never has tagged fields.
    let isTagged = call.isFlexible(version) && call.key != ApiVersionsRequest.call.key
    let count = isTagged ? 5 : 4
    var coder = MessageCoder(
      reading: content.slice(from: count, count: content.count - count), version: version,
      isFlexible: call.isFlexible(version))
    var response = Response()
    try response.code(&coder)
    return (correlationID, response)
  }
}

/// The bytes after their length.
public func framed(_ content: ByteBuffer) -> ByteBuffer {
  var frame = ByteBuffer()
  frame.append(bigEndian: Int32(content.count))
  frame.append(content)
  return frame
}

public enum KafkaClientError: Error {
  case closed
  case wrongCorrelation(Int32)
}

/// A connection to a broker on which a test sends any bytes and reads the responses.
public struct KafkaClient: ~Copyable {
  private var connection: Connection
  private var correlationID: Int32 = 0

  public init(_ connection: consuming Connection) {
    self.connection = connection
    self.connection.reader.inputBytesMaximum = .max
  }

  public mutating func send(_ bytes: ByteBuffer) async throws {
    connection.output.append(bytes)
    try await connection.flush()
  }

  /// The next response without its length.
  public mutating func receive() async throws -> ByteBuffer {
    while true {
      if connection.input.count >= 4 {
        let length = connection.input.withReadableBytes {
          Int(Int32(bigEndian: $0.loadUnaligned(as: Int32.self)))
        }
        if connection.input.count >= 4 + length {
          connection.input.consume(4)
          return connection.input.split(length)
        }
      }
      if try await connection.receive() == 0 { throw KafkaClientError.closed }
    }
  }

  /// Sends a request without waiting for its response.
  ///
  /// - Returns: its correlation id.
  @discardableResult
  public mutating func send(_ request: some KafkaRequest, _ version: Int16) async throws -> Int32 {
    correlationID += 1
    try await send(request.frame(version: version, correlationID: correlationID))
    return correlationID
  }

  public mutating func receive<Request: KafkaRequest>(
    _: Request.Type, _ version: Int16, correlationID expected: Int32
  ) async throws -> Request.Response {
    let (correlationID, response) = try Request.response(in: try await receive(), version: version)
    if correlationID != expected { throw KafkaClientError.wrongCorrelation(correlationID) }
    return response
  }

  public mutating func call<Request: KafkaRequest>(
    _ request: Request, _ version: Int16
  ) async throws -> Request.Response {
    let correlationID = try await send(request, version)
    return try await receive(Request.self, version, correlationID: correlationID)
  }

  /// Waits until the server closes the connection.
  ///
  /// - Returns: the bytes that came before.
  public mutating func receiveToEnd() async throws -> ByteBuffer {
    do throws(NetworkError) {
      while try await connection.receive() > 0 {}
    } catch {
      // A reset ends the input as well.
      guard error == .closed else { throw error }
    }
    return connection.input
  }

  /// Ends the client's half of the connection.
  public mutating func finishWriting() async throws { try await connection.finishWriting() }
}
