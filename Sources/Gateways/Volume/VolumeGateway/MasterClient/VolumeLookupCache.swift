import Runtime

/// A server with a copy of a volume.
public struct VolumeAddress: Hashable, Sendable {
  /// `host:port` of the server.
  public var url: String
  /// The address for clients.
  public var publicURL: String
  /// Nil for the default port.
  public var grpcPort: UInt16?
  public var dataCenter: String
  /// False when the copy is read-only. Masters before SeaweedFS 4.48 do not report that.
  public var allowsWrites: Bool
  public var allowsDeletions: Bool

  public init(
    url: String, publicURL: String, grpcPort: UInt16? = nil, dataCenter: String = "",
    allowsWrites: Bool = true, allowsDeletions: Bool = true
  ) {
    self.url = url
    self.publicURL = publicURL
    self.grpcPort = grpcPort
    self.dataCenter = dataCenter
    self.allowsWrites = allowsWrites
    self.allowsDeletions = allowsDeletions
  }
}

extension VolumeAddress {
  /// The address for calls between servers; nil when `url` is malformed.
  public var address: ServerAddress? {
    guard let address = ServerAddress(url) else { return nil }
    return ServerAddress(host: address.host, port: address.port, grpcPort: grpcPort ?? address.grpcPort)
  }
}

/// A cache of the masters' responses about volumes.
final class VolumeLookupCache: Sendable {
  /// The lifetime of an entry.
  static let lifetime = Duration.seconds(600)
  /// The maximum number of entries.
  static let countMaximum = 65_536

  private struct Entry {
    let addresses: [VolumeAddress]
    let expiry: MonotonicInstant
  }

  private let time: any TimeSource
  private let entries = LockedValue(BoundedCache<UInt32, Entry>(capacity: countMaximum))

  init(time: any TimeSource) { self.time = time }

  func addresses(of volume: UInt32) -> [VolumeAddress]? {
    let now = time.monotonic
    return entries.withLock { entries in
      guard let entry = entries[volume] else { return nil }
      guard now < entry.expiry else {
        entries[volume] = nil
        return nil
      }
      return entry.addresses
    }
  }

  func store(_ addresses: [VolumeAddress], of volume: UInt32) {
    let expiry = time.monotonic.advanced(by: Self.lifetime)
    entries.withLock { $0[volume] = Entry(addresses: addresses, expiry: expiry) }
  }

  /// Removes an entry unless it is younger than `age`.
  ///
  /// - Returns: false when it was kept.
  func remove(_ volume: UInt32, olderThan age: Duration) -> Bool {
    let now = time.monotonic
    return entries.withLock { entries in
      if let entry = entries[volume], entry.expiry.since(now) > Self.lifetime - age { return false }
      entries[volume] = nil
      return true
    }
  }
}

/// A cache of the masters' responses about shards.
///
/// The lifetime of an entry depends on its completeness: shards that are being moved or rebuilt will soon be
/// on other servers.
final class ShardLookupCache: Sendable {
  /// The lifetime of an entry with all shards.
  static let lifetimeOfAll = Duration.seconds(37 * 60)
  /// The lifetime of an entry with enough shards to read the volume.
  static let lifetimeOfEnough = Duration.seconds(7 * 60)
  /// The lifetime of an entry with too few shards, or one that a failed read has shown to be outdated.
  static let lifetimeOfUnreliable = Duration.seconds(11)
  /// The maximum number of entries.
  static let countMaximum = 65_536

  private struct Entry {
    var addresses: [Int: [VolumeAddress]]
    let created: MonotonicInstant
    var isOutdated = false
  }

  private let time: any TimeSource
  private let entries = LockedValue(BoundedCache<UInt32, Entry>(capacity: countMaximum))

  init(time: any TimeSource) { self.time = time }

  func addresses(of volume: UInt32, dataShards: Int, allShards: Int) -> [Int: [VolumeAddress]]? {
    let now = time.monotonic
    return entries.withLock { entries in
      guard let entry = entries[volume] else { return nil }
      let lifetime =
        entry.isOutdated || entry.addresses.count < dataShards
        ? Self.lifetimeOfUnreliable
        : entry.addresses.count < allShards ? Self.lifetimeOfEnough : Self.lifetimeOfAll
      return now.since(entry.created) < lifetime ? entry.addresses : nil
    }
  }

  /// The last entry, even if it has expired.
  func staleAddresses(of volume: UInt32) -> [Int: [VolumeAddress]]? {
    entries.withLock { $0[volume]?.addresses }
  }

  func store(_ addresses: [Int: [VolumeAddress]], of volume: UInt32) {
    let now = time.monotonic
    entries.withLock { $0[volume] = Entry(addresses: addresses, created: now) }
  }

  /// Removes a server that failed to return a shard.
  func remove(_ address: VolumeAddress, ofShard shard: Int, of volume: UInt32) {
    entries.withLock { entries in
      entries[volume]?.isOutdated = true
      let remaining = entries[volume]?.addresses[shard]?.filter { $0 != address } ?? []
      entries[volume]?.addresses[shard] = remaining.isEmpty ? nil : remaining
    }
  }

  func remove(_ volume: UInt32) { entries.withLock { $0[volume] = nil } }
}
