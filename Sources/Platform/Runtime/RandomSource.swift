import CLinux
import Glibc

/// A source of random numbers, injected so that tests and simulations are repeatable.
public protocol RandomSource: Sendable {
  func next() -> UInt64
  func fill(_ bytes: UnsafeMutableRawBufferPointer)
}

extension RandomSource {
  /// A uniformly distributed number below `bound`.
  public func next(below bound: UInt64) -> UInt64 {
    precondition(bound > 0, "no number lies below zero")
    // Lemire's multiply-shift method: rejecting products below `threshold` removes the bias.
    var product = next().multipliedFullWidth(by: bound)
    if product.low < bound {
      let threshold = (0 &- bound) % bound
      while product.low < threshold { product = next().multipliedFullWidth(by: bound) }
    }
    return product.high
  }
}

/// The kernel's generator (getrandom), fit for identifiers and keys.
public struct SystemRandom: RandomSource {
  public init() {}

  public func next() -> UInt64 {
    var value: UInt64 = 0
    withUnsafeMutableBytes(of: &value) { fill($0) }
    return value
  }

  /// Ends the process when the kernel has no randomness: continuing would be unsafe.
  public func fill(_ bytes: UnsafeMutableRawBufferPointer) {
    var filled = 0
    while filled < bytes.count {
      let result = clinux_getrandom(bytes.baseAddress.map { $0 + filled }, bytes.count - filled)
      if result > 0 {
        filled += result
      } else {
        precondition(result < 0 && errno == EINTR, "getrandom failed")
      }
    }
  }
}
