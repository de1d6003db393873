public import Core

/// A call of the Kafka protocol with the versions that this module can read and write. A server may offer fewer.
public struct KafkaCall: Hashable, Sendable {
  public let key: Int16
  public let name: String
  public let versions: ClosedRange<Int16>
  /// The first version with compact fields and tagged fields; nil if there is none.
  public let flexibleFrom: Int16?

  public init(key: Int16, name: String, versions: ClosedRange<Int16>, flexibleFrom: Int16?) {
    self.key = key
    self.name = name
    self.versions = versions
    self.flexibleFrom = flexibleFrom
  }

  public func isFlexible(_ version: Int16) -> Bool { flexibleFrom.map { version >= $0 } ?? false }

  /// Responses to ApiVersions never have tagged fields in their header, because the client does not know the
  /// server's versions yet.
  func hasTaggedResponseHeader(_ version: Int16) -> Bool {
    isFlexible(version) && key != ApiVersionsRequest.call.key
  }
}

public protocol KafkaRequest: MessageStructure {
  associatedtype Response: MessageStructure
  static var call: KafkaCall { get }
}

/// A request as it is received, after its length: a header and a body.
public struct RequestFrame: Sendable {
  public let key: Int16
  public let version: Int16
  public let correlationID: Int32
  public let clientID: String?
  /// The bytes after the client id: in flexible versions the header's tagged fields, then the message.
  private let body: ByteBuffer

  public init(parsing bytes: ByteBuffer) throws(MessageCodingError) {
    var coder = MessageCoder(reading: bytes, version: 0, isFlexible: false)
    var key: Int16 = 0
    var version: Int16 = 0
    var correlationID: Int32 = 0
    var clientID: String?
    try coder.int16(&key)
    try coder.int16(&version)
    try coder.int32(&correlationID)
    // The client id has the short form in all versions.
    try coder.nullableString(&clientID)
    self.key = key
    self.version = version
    self.correlationID = correlationID
    self.clientID = clientID
    body = coder.unread
  }

  /// The request's message, whose call and version were checked before.
  ///
  /// - Parameter limited: false returns the message as it was sent, with repeated elements and values out of range.
  public func message<Request: KafkaRequest>(
    _ type: Request.Type = Request.self, limited: Bool = true
  ) throws(MessageCodingError) -> Request {
    var coder = MessageCoder(
      reading: body, version: version, isFlexible: Request.call.isFlexible(version))
    if limited { coder.limits = RequestLimits() }
    try coder.tags()
    var message = Request()
    try message.code(&coder)
    return message
  }

  /// The response with its length and header, in one or more buffers.
  ///
  /// - Parameter version: the version of the layout, if it is not the request's.
  public func response<Request: KafkaRequest>(
    to type: Request.Type, _ message: Request.Response, version: Int16? = nil
  ) -> [ByteBuffer] {
    let version = version ?? self.version
    var coder = MessageCoder(writingVersion: version, isFlexible: Request.call.isFlexible(version))
    var message = message
    coder.beginFrame(correlationID: correlationID, isTagged: Request.call.hasTaggedResponseHeader(version))
    // Writing to memory does not fail.
    do { try message.code(&coder) } catch { preconditionFailure("\(error)") }
    return coder.finishFrame()
  }
}
