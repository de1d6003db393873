public import Core

/// The versions of a key or value in Kafka's internal topics.
public struct RecordLayout: Hashable, Sendable {
  public let versions: ClosedRange<Int16>
  public let flexibleFrom: Int16?

  public init(versions: ClosedRange<Int16>, flexibleFrom: Int16?) {
    self.versions = versions
    self.flexibleFrom = flexibleFrom
  }

  func isFlexible(_ version: Int16) -> Bool { flexibleFrom.map { version >= $0 } ?? false }
}

/// A key or value that begins with its version.
public protocol RecordStructure: MessageStructure {
  static var layout: RecordLayout { get }
}

extension RecordStructure {
  public func encoded(version: Int16) -> ByteBuffer {
    var coder = MessageCoder(writingVersion: version, isFlexible: Self.layout.isFlexible(version))
    var version = version
    var copy = self
    // Writing to memory does not fail.
    do {
      try coder.int16(&version)
      try copy.code(&coder)
    } catch {
      preconditionFailure("\(error)")
    }
    let parts = coder.finish()
    return parts.dropFirst().reduce(into: parts[0]) { $0.append($1) }
  }

  /// Nil if the version is unknown.
  public init?(decoding bytes: ByteBuffer) throws(MessageCodingError) {
    var header = MessageCoder(reading: bytes, version: 0, isFlexible: false)
    var version: Int16 = 0
    try header.int16(&version)
    guard Self.layout.versions.contains(version) else { return nil }
    var coder = MessageCoder(
      reading: header.unread, version: version, isFlexible: Self.layout.isFlexible(version))
    self.init()
    try code(&coder)
  }
}
