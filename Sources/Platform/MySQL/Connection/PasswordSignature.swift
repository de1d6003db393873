import Core
import Crypto

/// The proof of MariaDB's `client_ed25519`: an Ed25519 signature (RFC 8032) with the password as the private key.
///
/// OpenSSL accepts only keys of 32 bytes, and does not export the curve's arithmetic. No branch or index here depends on a secret.
enum PasswordSignature {
  /// Extended coordinates, as residues of `field`.
  private struct Point { var x, y, z, t: Number }

  private static let field = Modulus(
    Number(high: 0x7fff_ffff_ffff_ffff_ffff_ffff_ffff_ffff, low: 0xffff_ffff_ffff_ffff_ffff_ffff_ffff_ffed))
  private static let order = Modulus(
    Number(high: 0x1000_0000_0000_0000_0000_0000_0000_0000, low: 0x14de_f9de_a2f7_9cd6_5812_631a_5cf5_d3ed))
  /// Twice the constant d of the curve's equation.
  private static let doubledConstant = field.residue(
    Number(high: 0x2406_d9dc_56df_fce7_198e_80f2_eef3_d130, low: 0xe0_149a_8283_b156_ebd6_9b94_26b2_f159))
  private static let baseX = field.residue(
    Number(high: 0x2169_36d3_cd6e_53fe_c0a4_e231_fdd6_dc5c, low: 0x692c_c760_9525_a7b2_c956_2d60_8f25_d51a))
  private static let baseY = field.residue(
    Number(high: 0x6666_6666_6666_6666_6666_6666_6666_6666, low: 0x6666_6666_6666_6666_6666_6666_6666_6658))

  static func sign(_ message: ByteBuffer, password: String) -> ByteBuffer {
    let expanded = PasswordPlugin.hash(SHA512.self, ByteBuffer(password))
    var secret = Number(expanded, at: 0)
    secret.low &= ~7
    secret.high = secret.high & (UInt128.max >> 1) | (1 as UInt128) << 126
    let nonce = scalar(PasswordPlugin.hash(SHA512.self, expanded.slice(from: 32, count: 32), message))
    var signature = multipleOfBase(order.number(nonce))
    let factor = scalar(PasswordPlugin.hash(SHA512.self, signature, multipleOfBase(secret), message))
    signature.append(order.number(order.sum(nonce, order.product(factor, order.residue(secret)))).bytes)
    return signature
  }

  /// The residue of 64 bytes. Taking a residue a second time multiplies it by 2²⁵⁶.
  private static func scalar(_ digest: ByteBuffer) -> Number {
    order.sum(order.residue(Number(digest, at: 0)), order.residue(order.residue(Number(digest, at: 32))))
  }

  /// Returns the encoded point.
  private static func multipleOfBase(_ factor: Number) -> ByteBuffer {
    let one = field.residue(Number(low: 1))
    let base = Point(x: baseX, y: baseY, z: one, t: field.product(baseX, baseY))
    var point = Point(x: Number(), y: one, z: one, t: Number())
    for index in (0..<255).reversed() {
      point = sum(point, point)
      let next = sum(point, base)
      let bit = factor.bit(index)
      point = Point(
        x: point.x.or(next.x, if: bit), y: point.y.or(next.y, if: bit), z: point.z.or(next.z, if: bit),
        t: point.t.or(next.t, if: bit))
    }
    // The inverse is the power of 2²⁵⁵ − 21, of which only two bits are zero.
    var inverse = one
    for index in (0..<255).reversed() {
      inverse = field.product(inverse, inverse)
      if index != 2 && index != 4 { inverse = field.product(inverse, point.z) }
    }
    var encoded = field.number(field.product(point.y, inverse))
    encoded.high |= field.number(field.product(point.x, inverse)).low << 127
    return encoded.bytes
  }

  /// The formulas of section 5.1.4, with their names. They also hold for equal points.
  private static func sum(_ p: Point, _ q: Point) -> Point {
    let a = field.product(field.difference(p.y, p.x), field.difference(q.y, q.x))
    let b = field.product(field.sum(p.y, p.x), field.sum(q.y, q.x))
    let c = field.product(field.product(p.t, q.t), doubledConstant)
    let d = field.product(field.sum(p.z, p.z), q.z)
    let e = field.difference(b, a)
    let f = field.difference(d, c)
    let g = field.sum(d, c)
    let h = field.sum(b, a)
    return Point(
      x: field.product(e, f), y: field.product(g, h), z: field.product(f, g), t: field.product(e, h))
  }
}

/// An integer of 256 bits, whose sums wrap around.
private struct Number {
  var high: UInt128 = 0
  var low: UInt128 = 0

  var bytes: ByteBuffer {
    ByteBuffer(
      [low, high].flatMap { half in
        (0..<16).map { (index: Int) in UInt8(truncatingIfNeeded: half >> (8 * index)) }
      })
  }

  func bit(_ index: Int) -> UInt128 { (index < 128 ? low : high) >> (index % 128) & 1 }

  /// Not inlined, so that the compiler cannot turn the mask into a branch.
  @inline(never) func or(_ other: Number, if bit: UInt128) -> Number {
    let mask = 0 &- bit
    return Number(high: high & ~mask | other.high & mask, low: low & ~mask | other.low & mask)
  }

  func plus(_ other: Number) -> Number {
    let sum = low &+ other.low
    let carries: UInt128 = low & other.low | (low | other.low) & ~sum
    return Number(high: high &+ other.high &+ carries >> 127, low: sum)
  }

  func minus(_ other: Number) -> Number {
    plus(Number(high: ~other.high, low: ~other.low)).plus(Number(low: 1))
  }
}

extension Number {
  /// Reads 32 bytes, least significant first.
  fileprivate init(_ bytes: ByteBuffer, at start: Int) {
    self.init()
    for index in (start..<start + 16).reversed() {
      low = low << 8 | UInt128(bytes[index])
      high = high << 8 | UInt128(bytes[index + 16])
    }
  }

  fileprivate init(_ left: UInt128, times right: UInt128) {
    let product = left.multipliedFullWidth(by: right)
    self.init(high: product.high, low: product.low)
  }
}

/// Montgomery arithmetic modulo an odd number below 2²⁵⁵. The residue of a number is its product with 2²⁵⁶.
private struct Modulus {
  private let value: Number
  /// The negative inverse of the value modulo 2¹²⁸.
  private var inverse: UInt128 = 1
  /// 2⁵¹² modulo the value.
  private var square = Number(low: 1)

  init(_ value: Number) {
    self.value = value
    // Each of Newton's steps doubles the correct bits.
    for _ in 0..<7 { inverse = inverse &* (2 &+ value.low &* inverse) }
    for _ in 0..<512 { square = sum(square, square) }
  }

  func residue(_ number: Number) -> Number { product(square, number) }
  func number(_ residue: Number) -> Number { product(residue, Number(low: 1)) }
  func sum(_ left: Number, _ right: Number) -> Number { difference(left.plus(right), value) }

  func difference(_ left: Number, _ right: Number) -> Number {
    let result = left.minus(right)
    return result.or(result.plus(value), if: result.high >> 127)
  }

  /// Only `left` has to be less than the modulus.
  func product(_ left: Number, _ right: Number) -> Number {
    // Adds a multiple of `left`, and a multiple of the modulus that clears the lowest 128 bits, which are dropped.
    func step(_ total: Number, _ digit: UInt128) -> Number {
      let first = Number(left.low, times: digit).plus(Number(low: total.low))
      let factor = first.low &* inverse
      let cleared = Number(value.low, times: factor).plus(Number(low: first.low))
      return Number(left.high, times: digit).plus(Number(value.high, times: factor))
        .plus(Number(low: total.high)).plus(Number(low: first.high)).plus(Number(low: cleared.high))
    }
    return difference(step(step(Number(), right.low), right.high), value)
  }
}
