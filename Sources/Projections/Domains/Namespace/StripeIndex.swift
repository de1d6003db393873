/// The indexes of stripes and of their patches.
///
/// A patch replaces one block of a stripe, so that a small write need not store all of it again. It is itself stored like a stripe, under
/// an index above those of all real ones. So repairs, scrubs, backups and snapshots need not know the difference.
public enum StripeIndex {
  /// The length of a block. The patch of a stripe's last block may be shorter.
  public static let blockBytes = 4096
  /// Longer stripes have more blocks than an index can name.
  public static let patchedBytesMaximum = blockBytes << blockBits
  /// The index of the first patch, which the SQL of this module has as a number.
  public static let firstPatch: UInt64 = 1 << 52
  /// The indexes of all real stripes.
  public static let all = 0..<firstPatch

  private static let blockBits = 12

  public static func isPatch(_ index: UInt64) -> Bool { index >= firstPatch }

  public static func patch(ofBlock block: Int, in stripe: UInt64) -> UInt64 {
    patches(of: stripe).lowerBound + UInt64(block)
  }

  /// The blocks that some bytes of a stripe touch. There is at least one byte.
  public static func blocks(of bytes: Range<Int>) -> ClosedRange<Int> {
    bytes.lowerBound / blockBytes...(bytes.upperBound - 1) / blockBytes
  }

  /// A range with one index. Events and requests may have any number.
  public static func range(of index: UInt64) -> Range<UInt64> { index..<min(index, .max - 1) + 1 }

  public static func patches(of stripe: UInt64) -> Range<UInt64> { patches(of: range(of: stripe)) }

  /// The indexes that the patches of some stripes can have.
  public static func patches(of stripes: Range<UInt64>) -> Range<UInt64> {
    let stripes = stripes.clamped(to: 0..<firstPatch >> blockBits)
    return firstPatch + stripes.lowerBound << blockBits..<firstPatch + stripes.upperBound << blockBits
  }

  /// The indexes of the stripes from one on, and those of their patches.
  public static func ranges(from first: UInt64) -> [Range<UInt64>] {
    let stripes = min(first, firstPatch)..<firstPatch
    return [stripes, patches(of: stripes)]
  }

  /// The stripe that a patch lies on, or the stripe itself.
  public static func base(of index: UInt64) -> UInt64 {
    isPatch(index) ? (index - firstPatch) >> blockBits : index
  }

  /// The offset of a patch in its stripe; 0 for a stripe.
  public static func start(of index: UInt64) -> Int {
    isPatch(index) ? Int(index % (1 << blockBits)) * blockBytes : 0
  }

  /// Names a stripe or a patch for operators.
  public static func describe(_ index: UInt64) -> String {
    "stripe \(base(of: index))" + (isPatch(index) ? ", patch at \(start(of: index))" : "")
  }

  /// The offset in the file.
  public static func offset(of index: UInt64, stripeBytes: UInt64) -> UInt64 {
    base(of: index) &* stripeBytes &+ UInt64(start(of: index))
  }
}
