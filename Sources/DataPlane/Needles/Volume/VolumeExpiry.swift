import Core
import Disk
import Runtime

/// The end of a volume with a TTL, as far as all that records it agrees.
///
/// The TTL in the superblock has no checksum, and one bit turns a month into a minute. So it only says when to look. The volume is
/// kept until the expiry in its description, and the TTLs that its needles were given when they were written, are over too.
public struct VolumeExpiry: Hashable, Sendable {
  /// In seconds since 1970; nil if the volume has needles that never expire, or if nothing confirms the superblock.
  public let end: UInt64?
  /// The evidence against the superblock, in words; nil if there is none.
  public let conflict: String?
  /// The length of the data that was looked at.
  let dataBytes: Int

  /// The number of needles that are read. They are spread over the volume, and any one that was written before the damage shows it.
  private static let samples = 16
  /// The description may have been written by another server, with its clock.
  private static let clockSkewSeconds: UInt64 = 3600

  /// Reads some needles. Blocks.
  init(of volume: NeedleVolume) throws(NeedleError) {
    let (ttl, statistics, described) = (volume.ttl, volume.statistics, volume.info.expiresAt)
    let now = UInt64(max(0, volume.parts.time.wall.seconds))
    let needles = try volume.sampleNeedles(Self.samples)
    dataBytes = statistics.dataBytes
    // Needles of version 1 have no fields.
    let witnesses = volume.version == .one ? [] : needles ?? []
    if let lasting = witnesses.first(where: \.ttl.isNone) {
      (end, conflict) = (nil, "needle \(lasting.id) has no TTL")
      return
    }
    if needles?.isEmpty == true && described == 0 {
      (end, conflict) = (nil, "its needles cannot be read, and its .vif has no expiry")
      return
    }
    let longest = witnesses.max { $0.ttl.seconds < $1.ttl.seconds }
    // Clients choose the modification times of needles, and may choose old ones.
    let written = witnesses.reduce(statistics.lastModified) { max($0, $1.appendedAt / 1_000_000_000) }
    end = max(described, written + max(ttl.seconds, longest?.ttl.seconds ?? 0))
    if let longest, longest.ttl.seconds > ttl.seconds {
      conflict = "needle \(longest.id) has a TTL of \(longest.ttl)"
    } else if described > now + ttl.seconds + Self.clockSkewSeconds {
      conflict = "its .vif has an expireAtSec of \(described)"
    } else {
      conflict = nil
    }
  }

  /// True some time after the end, when masters have long stopped sending clients to the volume.
  func allowsDeletion(at now: UInt64, ttl: TimeToLive) -> Bool {
    end.map { now > $0 && now - $0 > min(ttl.seconds / 10, 600) } ?? false
  }
}

extension NeedleVolume {
  /// Nil until the TTL in the superblock is over and maintenance has checked it, and again after a write.
  public var expiry: VolumeExpiry? {
    state.withLock { $0.expiry?.dataBytes == $0.dataBytes ? $0.expiry : nil }
  }

  /// True if the TTL in the superblock has passed since the last change. An empty volume never expires.
  func seemsExpired(at now: UInt64) -> Bool {
    let (ttl, statistics) = (ttl, statistics)
    return !ttl.isNone && statistics.dataBytes > Superblock.bytes
      && now > statistics.lastModified + ttl.seconds
  }

  /// Reads the fields of needles from the first row of the index to the last, and leaves out damaged ones. Blocks.
  ///
  /// - Returns: nil if none of these rows names a needle with data.
  fileprivate func sampleNeedles(_ count: Int) throws(NeedleError) -> [Needle]? {
    let (content, width) = (try openContent(), parts.offsetWidth)
    let rows = statistics.indexBytes / width.rowBytes
    var found: [Needle]?
    for number in Set((0..<count).map { $0 * (rows - 1) / (count - 1) }).sorted() where rows > 0 {
      let row = try read(content.index, at: number * width.rowBytes, count: width.rowBytes)
        .withReadableBytes { IndexEntry($0, at: 0, width: width) }
      guard row.isLive, row.size > 0 else { continue }
      let location = NeedleLocation(
        id: row.id, offset: row.offset, size: row.size, isDeleted: false, content: content)
      found = (found ?? []) + [try? openFrame(location, at: row.offset).needle].compactMap(\.self)
    }
    return found
  }
}
