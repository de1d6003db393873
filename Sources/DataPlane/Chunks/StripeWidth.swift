/// The space that can be used with a coding, in bytes of content.
public struct StorageCapacity: Hashable, Sendable {
  public var totalBytes: UInt64
  public var freeBytes: UInt64
  /// The number of files of 4 KiB that fit. Such files share packs, and need no inodes of the disks.
  public var freeFiles: UInt64
}

/// The width of stripes. If too few disks take chunks, a stripe gets fewer data chunks and keeps all of its parity: it then
/// takes more space, but survives the loss of as many disks.
extension PlacementPolicy {
  /// Returns the most data chunks with which a stripe and all of its parity fit on the disks; nil if not even
  /// one data chunk fits.
  ///
  /// - Parameter limit: excludes the widths that have just failed.
  public func dataChunks(
    upTo wanted: Int, parityChunks: Int, contentBytes: Int, on disks: [DiskInfo], below limit: Int = .max
  ) -> Int? {
    let domains = FailureDomains(disks)
    if domains.nodes < nodesMinimum { return nil }
    return stride(from: min(wanted, limit - 1), through: 1, by: -1).first { dataChunks in
      let bytes = Self.fileBytes(ofChunkWith: contentBytes, dataChunks)
      let eligible = disks.compactMap { $0.takesWrites && $0.hasSpace(for: bytes) ? $0.number : nil }
      return domains.choose(of: eligible, beside: [], parity: parityChunks).count >= dataChunks + parityChunks
    }
  }

  /// Returns the number of parity chunks that a stripe needs at least, when not even one data chunk fits with
  /// full parity.
  ///
  /// Full disks never reduce parity. Unlike a failure, a full disk is not temporary, so all later stripes
  /// would lack the parity too.
  func parityChunksRequired(of parityChunks: Int, on disks: [DiskInfo]) -> Int {
    if disks.count(where: \.takesWrites) > parityChunks { return parityChunks }
    return min(parityChunks, parityChunksMinimum ?? parityChunks)
  }

  /// The maximum length of a chunk file, with its header.
  static func fileBytes(ofChunkWith contentBytes: Int, _ dataChunks: Int) -> Int {
    (contentBytes + dataChunks - 1) / dataChunks + ChunkHeader.bytesMaximum
  }

  // MARK: Capacity

  /// The space that a 4 KiB chunk takes with a usual header, and with its entries in a pack's index and in a
  /// locator.
  private static let smallChunkBytes: UInt64 = 4096 + 512

  /// Returns the content that can be stored with full parity, in stripes that get narrower as the smaller
  /// disks fill up.
  public func capacity(for coding: StripeCoding, on disks: [DiskInfo]) -> StorageCapacity {
    /// Divides the space of each file system and failure domain among the chunks of a stripe that it may get.
    func shares(of disks: [DiskInfo], _ space: (DiskInfo) -> UInt64) -> [Double] {
      let domains = FailureDomains(disks) { _ in true }
      return domains.groups(of: disks).flatMap { group in
        let sizes = group.map {
          Double(space($0)) / Double(disks.count(where: $0.sharesFileSystem))
        }
        let limit = max(1, coding.parityChunks)
        if sizes.count > limit {
          return [Double](repeating: sizes.reduce(0, +) / Double(limit), count: limit)
        }
        return sizes
      }
    }
    func content(_ shares: [Double], dataChunks: Int) -> UInt64 {
      UInt64(min(Self.content(of: shares, dataChunks, coding.parityChunks).rounded(), 0x1p62))
    }
    let writable = disks.filter(\.takesWrites)
    let sizes = shares(of: disks.filter { $0.state != .offline }) { $0.usableBytes(of: $0.totalBytes) }
    let free = shares(of: writable) { $0.usableInodes == 0 ? 0 : $0.usableBytes(of: $0.availableBytes) }
    let freeBytes = content(free, dataChunks: coding.dataChunks)
    return StorageCapacity(
      totalBytes: max(freeBytes, content(sizes, dataChunks: coding.dataChunks)), freeBytes: freeBytes,
      freeFiles: content(free, dataChunks: 1) / Self.smallChunkBytes)
  }

  /// Returns true if content would fit on the disks after the removal of some stripes.
  public func fits(
    _ bytes: Int, with coding: StripeCoding, on disks: [DiskInfo], without stripes: [StoredStripe]
  ) -> Bool {
    var freed = disks
    for stripe in stripes {
      for holder in stripe.disks.compactMap({ number in disks.first { $0.number == number } }) {
        for index in freed.indices where freed[index].sharesFileSystem(with: holder) {
          freed[index].availableBytes += UInt64(Self.fileBytes(ofChunkWith: stripe.shardBytes, 1))
          freed[index].availableInodes = freed[index].availableInodes.map { min($0, .max - 1) + 1 }
        }
      }
    }
    return capacity(for: coding, on: freed).freeBytes >= bytes
  }

  /// Simulates filling the disks with the widest stripes first, and returns the bytes of content that fit.
  private static func content(of sizes: [Double], _ dataChunks: Int, _ parityChunks: Int) -> Double {
    var sizes = sizes.sorted(by: >)
    var content = 0.0
    for width in (1...dataChunks).reversed() where sizes.count >= width + parityChunks {
      // A disk that is larger than its share has a chunk of every stripe, and the other disks must hold the
      // remaining chunks.
      var large = 0
      var depth: Double { sizes[large...].reduce(0, +) / Double(width + parityChunks - large) }
      while large < width + parityChunks - 1, sizes[large] > depth { large += 1 }
      let filled = depth
      content += filled * Double(width)
      sizes = sizes[..<large].map { $0 - filled }
    }
    return content
  }
}
