import Core

@testable import KafkaProtocol

func joined(_ parts: [ByteBuffer]) -> ByteBuffer {
  parts.reduce(into: ByteBuffer()) { $0.append($1) }
}

extension MessageStructure {
  /// Reads all of `bytes`.
  init(_ bytes: ByteBuffer, _ call: KafkaCall, _ version: Int16) throws(MessageCodingError) {
    var coder = MessageCoder(reading: bytes, version: version, isFlexible: call.isFlexible(version))
    self.init()
    try code(&coder)
    precondition(coder.unread.isEmpty, "\(Self.self) \(version) leaves \(coder.unread.count) bytes")
  }

  func written(_ call: KafkaCall, _ version: Int16) throws(MessageCodingError) -> ByteBuffer {
    var coder = MessageCoder(writingVersion: version, isFlexible: call.isFlexible(version))
    var message = self
    try message.code(&coder)
    return joined(coder.finish())
  }
}

extension ByteBuffer {
  var hex: String { Hex.encode(readable) }

  /// Decodes hexadecimal digits, ignoring spaces.
  init(hex: some StringProtocol) throws { self = try Hex.decode(String(hex.filter { $0 != " " })) }
}
