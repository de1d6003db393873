public import Core

/// A topic of an open log and its partitions.
public struct Topic: Sendable {
  public let name: TopicName
  /// The topic's ID, which is unique even among topics of the same name.
  public let id: UUID
  public let settings: TopicSettings
  public let partitions: [Partition]
  public let timeline: TopicTimeline
  /// The leader epoch that the last restore began, or 0. It keeps the backups of a restored copy apart from
  /// the backups of its original.
  public internal(set) var restoreEpoch: Int32 = 0

  /// The partition for a key. Kafka's producers choose the same partition.
  public func partition(forKey key: ByteBuffer) -> Partition {
    partitions[KeyPartitioning.index(of: key, partitions: partitions.count)]
  }
}

/// Assigns keys to partitions as Kafka's default partitioner does, so that keys of bridged topics keep their
/// partitions.
public enum KeyPartitioning {
  public static func index(of key: ByteBuffer, partitions: Int) -> Int {
    Int(murmur2(key) & 0x7fff_ffff) % partitions
  }

  /// 32-bit MurmurHash2 with Kafka's seed.
  static func murmur2(_ key: ByteBuffer) -> UInt32 {
    let multiplier: UInt32 = 0x5bd1_e995
    return key.withReadableBytes { bytes in
      var hash: UInt32 = 0x9747_b28c ^ UInt32(truncatingIfNeeded: bytes.count)
      let whole = bytes.count & ~3
      for start in stride(from: 0, to: whole, by: 4) {
        var word = UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: start, as: UInt32.self))
        word &*= multiplier
        word ^= word >> 24
        word &*= multiplier
        hash &*= multiplier
        hash ^= word
      }
      let tail = bytes[whole...]
      if !tail.isEmpty {
        for (shift, byte) in tail.enumerated() { hash ^= UInt32(byte) << UInt32(8 * shift) }
        hash &*= multiplier
      }
      hash ^= hash >> 13
      hash &*= multiplier
      return hash ^ (hash >> 15)
    }
  }
}
