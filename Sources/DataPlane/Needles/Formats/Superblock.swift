public import Core

/// The first eight bytes of a volume's data file, which apply to all of its needles.
public struct Superblock: Hashable, Sendable {
  public var version: NeedleVersion
  public var placement: ReplicaPlacement
  /// Default TTL of the volume's needles.
  public var ttl: TimeToLive
  /// Number of vacuums, modulo 65 536.
  public var compactionRevision: UInt16

  public static let bytes = 8

  public init(
    version: NeedleVersion = .current, placement: ReplicaPlacement = .single, ttl: TimeToLive = .none,
    compactionRevision: UInt16 = 0
  ) {
    self.version = version
    self.placement = placement
    self.ttl = ttl
    self.compactionRevision = compactionRevision
  }

  public init(parsing bytes: RawSpan) throws(NeedleError) {
    guard bytes.byteCount >= Self.bytes else {
      throw .malformed("a superblock of \(bytes.byteCount) bytes")
    }
    let fields = bytes.withUnsafeBytes { Array($0.prefix(Self.bytes)) }
    guard let version = NeedleVersion(rawValue: fields[0]) else {
      throw .unsupportedVersion(UInt32(fields[0]))
    }
    self.init(
      version: version, placement: ReplicaPlacement(rawByte: fields[1]),
      ttl: TimeToLive(count: fields[2], unitByte: fields[3]),
      compactionRevision: UInt16(fields[4]) << 8 | UInt16(fields[5]))
  }

  /// The size of extra bytes in the superblock is ignored. No server writes any, and SeaweedFS cannot read them, so a size other
  /// than 0 is damage, and would hide the first records.
  public var firstRecordOffset: Int { Self.bytes }

  /// The encoded superblock, without extra bytes.
  public var encoded: ByteBuffer {
    var buffer = ByteBuffer(capacity: Self.bytes)
    buffer.append(version.rawValue)
    buffer.append(placement.rawByte)
    buffer.append(ttl.count)
    buffer.append(ttl.unitByte)
    buffer.append(bigEndian: compactionRevision)
    buffer.append(bigEndian: UInt16(0))
    return buffer
  }
}

/// SeaweedFS's replica placement: three digits, the numbers of additional copies in other data centers, in
/// other racks and in the same rack.
public struct ReplicaPlacement: Hashable, Sendable {
  /// The three digits as one number, 0 to 255, as in files and messages.
  public let rawByte: UInt8

  /// No additional copies.
  public static let single = ReplicaPlacement(rawByte: 0)

  public init(rawByte: UInt8) { self.rawByte = rawByte }

  /// Parses digits such as `001`. Missing leading digits are 0.
  public init(parsing text: some StringProtocol) throws(ReplicaPlacementError) {
    let padded = String(repeating: "0", count: max(0, 3 - text.utf8.count)) + text
    var sum = 0
    for (index, byte) in padded.utf8.enumerated() {
      guard byte >= UInt8(ascii: "0") else { throw .unknown(padded) }
      if index < 3 { sum += Int(byte - UInt8(ascii: "0")) * [100, 10, 1][index] }
    }
    guard let byte = UInt8(exactly: sum) else { throw .unexpected(padded) }
    rawByte = byte
  }

  /// Copies in other data centers.
  public var otherDataCenters: Int { Int(rawByte) / 100 }
  /// Copies in other racks of the same data center.
  public var otherRacks: Int { Int(rawByte) / 10 % 10 }
  /// Additional copies in the same rack.
  public var sameRack: Int { Int(rawByte) % 10 }

  /// Number of copies in all.
  public var copyCount: Int { otherDataCenters + otherRacks + sameRack + 1 }
}

extension ReplicaPlacement: CustomStringConvertible {
  public var description: String { "\(otherDataCenters)\(otherRacks)\(sameRack)" }
}

/// An invalid replica placement. The texts are those of SeaweedFS.
public enum ReplicaPlacementError: Error, Equatable, Sendable, CustomStringConvertible {
  /// A character precedes the digits in ASCII.
  case unknown(String)
  /// The number exceeds a byte.
  case unexpected(String)

  public var description: String {
    switch self {
    case .unknown(let text): "unknown replication type: \(text)"
    case .unexpected(let text): "unexpected replication type: \(text)"
    }
  }
}
