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

  /// The time for which scans may delay a heartbeat.
  private static let scanTimeMaximum = Duration.seconds(1)
  /// The description may have been written by another server, with its clock.
  private static let clockSkewSeconds: UInt64 = 3600

  /// Reads the fields of all needles. Blocks.
  init(of volume: NeedleVolume) throws(NeedleError) {
    var scan = try ExpiryScan(volume)
    while !scan.isDone { scan = try scan.advanced(in: volume) }
    self.init(of: volume, scan)
  }

  /// The same in slices on the pool. Returns nil if the time is up first; the next call continues the scan.
  static func read(
    _ volume: NeedleVolume, since start: MonotonicInstant
  ) async throws(NeedleError) -> VolumeExpiry? {
    while volume.parts.time.monotonic.since(start) < scanTimeMaximum {
      let former = volume.state.withLock { $0.expiryScan }
      let scan = try await volume.onPool { () throws(NeedleError) -> ExpiryScan in
        if let former { return try former.advanced(in: volume) }
        return try ExpiryScan(volume)
      }
      volume.state.withLock { $0.expiryScan = scan.isDone ? nil : scan }
      if scan.isDone { return VolumeExpiry(of: volume, scan) }
    }
    return nil
  }

  private init(of volume: NeedleVolume, _ scan: ExpiryScan) {
    let statistics = scan.statistics
    let needles = scan.witnesses
    let ttl = volume.ttl
    let described = volume.info.expiresAt
    let now = UInt64(max(0, volume.parts.time.wall.seconds))
    dataBytes = statistics.dataBytes
    // Needles of version 1 have no fields.
    let witnesses = volume.version == .one ? [] : needles ?? []
    if let lasting = witnesses.first(where: \.ttl.isNone) {
      end = nil
      conflict = "needle \(lasting.id) has no TTL"
      return
    }
    if needles?.isEmpty == true && described == 0 {
      end = nil
      conflict = "its needles cannot be read, and its .vif has no expiry"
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
    let ttl = ttl
    let statistics = statistics
    return !ttl.isNone && statistics.dataBytes > Superblock.bytes
      && now > statistics.lastModified + ttl.seconds
  }
}

/// A scan for the needles that decide when a volume ends. It reads all of them, because each upload can have its own TTL.
struct ExpiryScan: Sendable {
  let statistics: VolumeStatistics
  /// A needle without a TTL, the one with the longest TTL, and the newest. Damaged needles are left out. Nil if no row names a
  /// needle with data.
  private(set) var witnesses: [Needle]?
  private let revision: UInt16
  private var unread: Range<Int>

  private static let sliceRows = 16

  init(_ volume: NeedleVolume) throws(NeedleError) {
    revision = try volume.openContent().superblock.compactionRevision
    statistics = volume.statistics
    unread = 0..<statistics.indexBytes / volume.parts.offsetWidth.rowBytes
  }

  var isDone: Bool { unread.isEmpty }

  /// Reads the needles of the next rows of the index, or starts again if the volume has changed. Blocks.
  func advanced(in volume: NeedleVolume) throws(NeedleError) -> ExpiryScan {
    let content = try volume.openContent()
    guard content.superblock.compactionRevision == revision,
      volume.statistics.indexBytes == statistics.indexBytes
    else { return try ExpiryScan(volume) }
    let width = volume.parts.offsetWidth
    let count = min(unread.count, Self.sliceRows)
    let rows = try volume.read(
      content.index, at: unread.lowerBound * width.rowBytes, count: count * width.rowBytes)
    var next = self
    next.unread = unread.dropFirst(count)
    for number in 0..<count {
      let row = rows.withReadableBytes { IndexEntry($0, at: number * width.rowBytes, width: width) }
      guard row.isLive, row.size > 0 else { continue }
      let location = NeedleLocation(
        id: row.id, offset: row.offset, size: row.size, isDeleted: false, content: content)
      var found = next.witnesses ?? []
      if let body = try? volume.openFrame(location, at: row.offset) { found.append(body.needle) }
      let longest = found.max { $0.ttl.seconds < $1.ttl.seconds }
      let newest = found.max { $0.appendedAt < $1.appendedAt }
      next.witnesses = [found.first(where: \.ttl.isNone), longest, newest].compactMap(\.self)
    }
    return next
  }
}
