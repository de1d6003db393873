import Core
import Glibc

/// The limits of a CBOR reader, and how the reader stores byte strings.
public struct CBORReadingOptions: Hashable, Sendable {

  /// Storage of the byte strings that are read.
  public enum ByteStrings: Hashable, Sendable {
    case copied
    /// The message's storage, when it is a `ByteBuffer`: no copy, but the whole message stays in memory for
    /// as long as one of its strings.
    case shared
  }

  public var limits: CBORLimits
  public var byteStrings: ByteStrings
  /// False saves the search for duplicate keys, in bytes that have been checked before.
  public var checksKeys = true

  public init(
    limits: CBORLimits = CBORLimits(), byteStrings: ByteStrings = .copied
  ) {
    self.limits = limits
    self.byteStrings = byteStrings
  }

}

/// Limits of a CBOR message, each checked before anything is allocated for the item.
public struct CBORLimits: Hashable, Sendable {
  /// Upper bound of `depthMaximum`, so that recursion over a tree of values fits in any thread's stack.
  public static let deepest = 512

  /// Nesting depth of containers and tags; a scalar message has depth 0.
  public var depthMaximum: Int {
    didSet { precondition((0...Self.deepest).contains(depthMaximum), "depth limit outside 0...512") }
  }
  /// Bytes of one string, all its chunks together.
  public var stringBytesMaximum: Int
  /// Elements of an array, or pairs of a map.
  public var containerCountMaximum: Int
  /// Items of the whole message; a map of one pair is three.
  public var itemsMaximum: Int
  public var messageBytesMaximum: Int
  /// Refuses strings that exceed the limit of `CombiningMarks`. It is for requests: stored data must stay readable.
  public var limitsMarks: Bool

  public init(
    depthMaximum: Int = 64, stringBytesMaximum: Int = 16 << 20, containerCountMaximum: Int = 1 << 20,
    itemsMaximum: Int = 1 << 20, messageBytesMaximum: Int = 16 << 20, limitsMarks: Bool = false
  ) {
    precondition((0...Self.deepest).contains(depthMaximum), "depth limit outside 0...512")
    self.depthMaximum = depthMaximum
    self.stringBytesMaximum = stringBytesMaximum
    self.containerCountMaximum = containerCountMaximum
    self.itemsMaximum = itemsMaximum
    self.messageBytesMaximum = messageBytesMaximum
    self.limitsMarks = limitsMarks
  }

  @inline(__always)
  func checked(_ text: String, at start: Int) throws(CBORError) -> String {
    if limitsMarks, CombiningMarks.exceedLimit(in: text) { throw .tooManyMarks(at: start) }
    return text
  }
}

/// Below zero when `left` sorts first bytewise, zero when both are the same bytes.
func compareBytewise(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Int {
  let common = min(left.count, right.count)
  if common > 0, let leftBase = left.baseAddress, let rightBase = right.baseAddress {
    let order = memcmp(leftBase, rightBase, common)
    if order != 0 { return Int(order) }
  }
  return left.count - right.count
}
