public import Core

extension ByteBuffer: Codable {
  /// A byte string, from `CBORDecoder`; from any other decoder an array of numbers, as `[UInt8]` is.
  public init(from decoder: any Decoder) throws {
    if let item = decoder as? CBORItem {
      self = try item.bytes(at: nil)
    } else {
      self.init(try [UInt8](from: decoder))
    }
  }

  /// A byte string, to `CBOREncoder`; to any other encoder an array of numbers, as `[UInt8]` is.
  public func encode(to encoder: any Encoder) throws {
    if let treeEncoder = encoder as? CBORTreeEncoder {
      try treeEncoder.encode(self)
    } else {
      try [UInt8](self).encode(to: encoder)
    }
  }
}
