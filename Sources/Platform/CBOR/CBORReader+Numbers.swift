extension CBORReader {
  @inlinable
  @_lifetime(self: copy self)
  public mutating func readInteger<Integer: FixedWidthInteger>(
    _ type: Integer.Type = Integer.self
  ) throws(CBORError) -> Integer {
    let start = position
    let (isNegative, argument) = try readIntegerArgument()
    // -1 - argument is ~argument.
    if !isNegative || Integer.isSigned, let magnitude = Integer(exactly: argument) {
      return isNegative ? ~magnitude : magnitude
    }
    throw .outOfRange(at: start)
  }

  /// Reads an integer of the whole range of CBOR: `argument`, or, when negative, -1 - `argument`.
  @_lifetime(self: copy self)
  public mutating func readIntegerArgument() throws(CBORError) -> (isNegative: Bool, argument: UInt64) {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major <= 1 else { throw mismatch(.integer, at: start) }
    return (head.major == 1, head.argument)
  }

  @_lifetime(self: copy self)
  public mutating func readBool() throws(CBORError) -> Bool {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 7, head.info == 20 || head.info == 21 else { throw mismatch(.bool, at: start) }
    return head.info == 21
  }

  @_lifetime(self: copy self)
  public mutating func readNull() throws(CBORError) {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 7, head.info == 22 else { throw mismatch(.null, at: start) }
  }

  @_lifetime(self: copy self)
  public mutating func readUndefined() throws(CBORError) {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 7, head.info == 23 else { throw mismatch(.undefined, at: start) }
  }

  @_lifetime(self: copy self)
  public mutating func readDouble() throws(CBORError) -> Double {
    try startItem()
    let start = offset
    let head = try readHead()
    guard head.major == 7, (25...27).contains(head.info) else { throw mismatch(.float, at: start) }
    return Self.double(head)
  }

  /// Counts a tag in the depth, with the tags that were pending before it.
  @_lifetime(self: copy self)
  mutating func openTag(_ head: CBORHead, after tagsBefore: Int, at start: Int) throws(CBORError) {
    depth &+= tagsBefore &+ 1
    pendingTags = tagsBefore &+ 1
    if depth > options.limits.depthMaximum {
      throw .depthExceeded(maximum: options.limits.depthMaximum, at: start)
    }
  }

}

/// Exact conversions between float widths, on their bits, so that NaN payloads, signs of zero and subnormal
/// numbers survive and the result does not depend on the processor.
enum CBORFloat {
  static func double(half bits: UInt16) -> Double {
    let sign = UInt64(bits >> 15) << 63
    let exponent = UInt64(bits >> 10) & 0x1f
    let fraction = UInt64(bits & 0x3ff)
    switch exponent {
    case 0:
      let magnitude = Double(fraction) * 0x1p-24
      return Double(bitPattern: magnitude.bitPattern | sign)
    case 0x1f: return Double(bitPattern: sign | 0x7ff << 52 | fraction << 42)
    default: return Double(bitPattern: sign | (exponent + 1008) << 52 | fraction << 42)
    }
  }

  static func double(single bits: UInt32) -> Double {
    guard bits >> 23 & 0xff == 0xff else { return Double(Float(bitPattern: bits)) }
    // Infinity and NaN are converted by hand: a conversion would make a signalling NaN quiet.
    return Double(bitPattern: UInt64(bits >> 31) << 63 | 0x7ff << 52 | UInt64(bits & 0x7f_ffff) << 29)
  }

  /// Nil when half precision cannot hold the value exactly.
  static func half(_ value: Double) -> UInt16? {
    guard let bits = narrow(value, exponentBits: 5, fractionBits: 10) else { return nil }
    return UInt16(truncatingIfNeeded: bits)
  }

  /// Nil when single precision cannot hold the value exactly.
  static func single(_ value: Double) -> UInt32? {
    guard let bits = narrow(value, exponentBits: 8, fractionBits: 23) else { return nil }
    return UInt32(truncatingIfNeeded: bits)
  }

  @inline(__always)
  private static func narrow(_ value: Double, exponentBits: Int, fractionBits: Int) -> UInt64? {
    let bits = value.bitPattern
    let sign = (bits >> 63) << UInt64(exponentBits + fractionBits)
    let exponent = Int(bits >> 52 & 0x7ff)
    let fraction = bits & (1 << 52 - 1)
    let dropped = 52 - fractionBits
    let bias = 1 << (exponentBits - 1) - 1
    if exponent == 0 { return fraction == 0 ? sign : nil }
    if exponent == 0x7ff {
      guard fraction & (1 << UInt64(dropped) - 1) == 0 else { return nil }
      return sign | (1 << UInt64(exponentBits) - 1) << UInt64(fractionBits) | fraction >> UInt64(dropped)
    }
    let power = exponent - 1023
    if power > bias { return nil }
    if power > -bias {
      guard fraction & (1 << UInt64(dropped) - 1) == 0 else { return nil }
      return sign | UInt64(power + bias) << UInt64(fractionBits) | fraction >> UInt64(dropped)
    }
    // Subnormal in the narrow width: the leading one moves into the fraction.
    let shift = dropped + 1 - bias - power
    guard shift <= 52 else { return nil }
    let whole = fraction | 1 << 52
    guard whole & (1 << UInt64(shift) - 1) == 0 else { return nil }
    return sign | whole >> UInt64(shift)
  }
}
