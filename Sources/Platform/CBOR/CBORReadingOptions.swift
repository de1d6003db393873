import Core
import Glibc

/// Checks of a CBOR reader beyond that a message is well-formed and valid.
public struct CBORReadingOptions: Hashable, Sendable {
  /// Treatment of duplicate keys. Keys are compared as values, not as bytes: `1` in one byte and `1` in nine
  /// are the same key.
  public enum DuplicateKeys: Hashable, Sendable {
    case refused
    /// The last value counts. (`CBORReader` still returns all of them, in order.)
    case lastWins
    /// All pairs are kept. (`CBORDecoder` takes the last.)
    case allowed
  }

  public enum Tags: Hashable, Sendable {
    case all
    /// Tags not listed are refused.
    case only([UInt64])
  }

  /// Storage of the byte strings that are read.
  public enum ByteStrings: Hashable, Sendable {
    case copied
    /// The message's storage, when it is a `ByteBuffer`: no copy, but the whole message stays in memory for
    /// as long as one of its strings.
    case shared
  }

  public var limits: CBORLimits
  public var duplicateKeys: DuplicateKeys
  public var allowsIndefiniteLength: Bool
  /// Requires integers, lengths, tags, floats and bignums in their shortest form.
  public var requiresPreferredSerialization: Bool
  /// The required order of map keys; nil for any.
  public var keyOrder: CBORKeyOrder?
  public var tags: Tags
  public var byteStrings: ByteStrings

  public init(
    limits: CBORLimits = CBORLimits(), duplicateKeys: DuplicateKeys = .refused,
    allowsIndefiniteLength: Bool = true, requiresPreferredSerialization: Bool = false,
    keyOrder: CBORKeyOrder? = nil, tags: Tags = .all, byteStrings: ByteStrings = .copied
  ) {
    self.limits = limits
    self.duplicateKeys = duplicateKeys
    self.allowsIndefiniteLength = allowsIndefiniteLength
    self.requiresPreferredSerialization = requiresPreferredSerialization
    self.keyOrder = keyOrder
    self.tags = tags
    self.byteStrings = byteStrings
  }

  /// Core deterministic encoding (RFC 8949, 4.2.1) only: one serialization a value.
  public static let deterministic = CBORReadingOptions(
    allowsIndefiniteLength: false, requiresPreferredSerialization: true, keyOrder: .bytewise)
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

/// The order in which deterministic CBOR sorts encoded map keys.
public enum CBORKeyOrder: Hashable, Sendable {
  /// Bytewise lexicographic order of the encoded keys: core deterministic encoding (RFC 8949, 4.2.1).
  case bytewise
  /// Shorter encoded keys first, then bytewise: length-first deterministic encoding (RFC 8949, 4.2.3).
  case lengthFirst

  /// Below zero when `left` sorts first, zero when the encoded keys are the same.
  func compare(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Int {
    if self == .lengthFirst && left.count != right.count { return left.count - right.count }
    return compareBytewise(left, right)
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
