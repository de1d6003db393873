public import Core
public import Runtime

/// A deterministic generator (xoshiro256**) for tests and simulations. Never use it for keys.
public final class SeededRandom: RandomSource {
  private let state: LockedValue<(UInt64, UInt64, UInt64, UInt64)>

  public init(seed: UInt64) {
    var mixer = seed
    func mix() -> UInt64 {
      // SplitMix64, recommended by the generator's authors for seeding.
      mixer &+= 0x9e37_79b9_7f4a_7c15
      var z = mixer
      z = (z ^ (z >> 30)) &* 0xbf58_476d_1ce4_e5b9
      z = (z ^ (z >> 27)) &* 0x94d0_49bb_1331_11eb
      return z ^ (z >> 31)
    }
    state = LockedValue((mix(), mix(), mix(), mix()))
  }

  public func next() -> UInt64 {
    state.withLock { Self.step(&$0) }
  }

  public func fill(_ bytes: UnsafeMutableRawBufferPointer) {
    state.withLock { state in
      var offset = 0
      while offset + 8 <= bytes.count {
        bytes.storeBytes(of: Self.step(&state).littleEndian, toByteOffset: offset, as: UInt64.self)
        offset += 8
      }
      guard offset < bytes.count else { return }
      withUnsafeBytes(of: Self.step(&state).littleEndian) { word in
        UnsafeMutableRawBufferPointer(rebasing: bytes[offset...])
          .copyMemory(from: UnsafeRawBufferPointer(rebasing: word[..<(bytes.count - offset)]))
      }
    }
  }

  private static func step(_ s: inout (UInt64, UInt64, UInt64, UInt64)) -> UInt64 {
    func rotate(_ x: UInt64, _ k: UInt64) -> UInt64 { (x << k) | (x >> (64 - k)) }
    let result = rotate(s.1 &* 5, 7) &* 9
    let t = s.1 << 17
    s.2 ^= s.0
    s.3 ^= s.1
    s.1 ^= s.2
    s.0 ^= s.3
    s.2 ^= t
    s.3 = rotate(s.3, 45)
    return result
  }
}

extension ByteBuffer {
  /// Repeatable random bytes, at a fraction of the cost of a loop over single bytes in a test.
  public static func random(_ count: Int, seed: UInt64 = 1) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: count)
    bytes.withWritableBytes(minimum: count) { memory in
      SeededRandom(seed: seed).fill(UnsafeMutableRawBufferPointer(rebasing: memory[..<count]))
      return count
    }
    return bytes
  }

  public init(repeating byte: UInt8, count: Int) {
    self.init(capacity: count)
    append(repeating: byte, count: count)
  }

  /// `count` bytes of a repeated text. For megabytes, `String(repeating:count:)` is far slower.
  public init(cycling text: String, count: Int) {
    precondition(!text.isEmpty, "an empty text fills nothing")
    self.init(text)
    while self.count < count { append(slice(from: 0, count: Swift.min(self.count, count - self.count))) }
    truncate(to: count)
  }
}
