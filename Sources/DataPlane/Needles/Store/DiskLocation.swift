import Core
public import Disk
import Runtime

/// A directory of volumes, and the state of its disk.
public final class DiskLocation: Sendable {
  /// Position in the list of directories, by which masters identify it.
  public let index: Int
  public let settings: DiskLocationSettings
  /// Directory of the index files.
  public let indexPath: FilePath
  /// Identifies the directory in the cluster. A copy of the directory has the same, by which it is detected.
  public let uuid: String

  struct State {
    var volumes: [VolumeID: NeedleVolume] = [:]
    var shardCount = 0
    var space = StorageSpace(totalBytes: 0, freeBytes: 0, availableBytes: 0, blockBytes: 0)
    var isSpaceLow = false
    var isUnavailable = false
    var health = DiskHealth()
    /// True until the last probe has returned.
    var isProbing = false
  }

  let state = LockedValue(State())

  init(
    index: Int, settings: DiskLocationSettings, indexPath: FilePath, files: any FileSystem
  ) throws(FileError) {
    self.index = index
    self.settings = settings
    self.indexPath = indexPath
    try files.createDirectories(settings.path)
    try files.createDirectories(indexPath)
    for directory in [settings.path, indexPath] {
      for entry in try files.list(directory) where entry.kind == .file && isTemporaryName(entry.name) {
        // The name of a collection may begin like that of a temporary file. But no file of a volume has a hyphen in its ending.
        let ending = entry.name.unicodeScalars.reversed().prefix { $0 != "." }
        if ending.contains("-") { try files.remove(directory / entry.name) }
      }
    }
    uuid = try Self.identify(settings.path, files)
    refreshSpace(files)
  }

  static let identifierName = "vol_dir.uuid"

  private static func identify(_ path: FilePath, _ files: any FileSystem) throws(FileError) -> String {
    let file = path / identifierName
    if try files.exists(file) {
      let content = try files.contents(of: file, bytesMaximum: 4096)
      if !content.isEmpty { return content.withReadableBytes { String(decoding: $0, as: UTF8.self) } }
    }
    let identifier = UUID.random().description
    try files.replace(atomically: file, with: ByteBuffer(identifier))
    return identifier
  }

  // MARK: Capacity

  /// Open volumes in order of IDs.
  public var volumes: [NeedleVolume] { state.withLock { $0.volumes.values.sorted { $0.id < $1.id } } }

  /// Number of mounted shards, which `ErasureStore` maintains.
  public var shardCount: Int {
    get { state.withLock { $0.shardCount } }
    set { state.withLock { $0.shardCount = newValue } }
  }

  /// Number of volume slots that shards occupy.
  private static func volumeSlots(for shards: Int) -> Int { (shards + shardsPerSlot - 1) / shardsPerSlot }

  /// Number of shards that occupy one volume slot.
  public static let shardsPerSlot = 10

  /// Disk space at the last check.
  public var space: StorageSpace { state.withLock { $0.space } }

  /// True when the disk is too full for further writes.
  public var isSpaceLow: Bool { state.withLock { $0.isSpaceLow } }

  /// True when the last check of the disk failed, or too many of its probes.
  public var isUnavailable: Bool { state.withLock { $0.isUnavailable || $0.health.isFailing } }

  /// Number of volume slots, as reported to masters.
  ///
  /// - Parameter volumeBytesLimit: maximum size of volumes in the cluster; nil before a master has sent it.
  public func volumesMaximum(volumeBytesLimit: Int?, isPreallocating: Bool = false) -> Int {
    let (volumes, space, isSpaceLow) = state.withLock { ($0.volumes, $0.space, $0.isSpaceLow) }
    let usedSlots = volumes.count + Self.volumeSlots(for: shardCount)
    if isSpaceLow { return usedSlots }
    if settings.volumesMaximum > 0 { return settings.volumesMaximum }
    guard let limit = volumeBytesLimit, limit > 0 else { return 0 }
    var unreservedBytes = Int(clamping: space.availableBytes)
    if !isPreallocating {
      // Reserve space for volumes that still grow to the limit.
      for volume in volumes.values {
        let statistics = volume.statistics
        if statistics.isWritable {
          unreservedBytes -= max(0, limit - statistics.dataBytes - statistics.indexBytes)
        }
      }
    }
    return max(1, usedSlots + max(0, unreservedBytes) / limit)
  }

  /// Updates the disk space, and makes volumes read-only or writable accordingly.
  func refreshSpace(_ files: any FileSystem) {
    let space: StorageSpace?
    do {
      space = try files.space(at: settings.path)
    } catch {
      // Masters get no report of an unavailable disk until it responds.
      space = nil
    }
    let (isLow, volumes) = state.withLock { state in
      state.isUnavailable = space == nil
      if let space {
        state.space = space
        state.isSpaceLow = settings.freeSpaceMinimum.isViolated(by: space)
      }
      return (state.isSpaceLow, Array(state.volumes.values))
    }
    for volume in volumes { volume.setDiskSpaceLow(isLow) }
  }
}

extension NeedleVolume {
  func setDiskSpaceLow(_ isLow: Bool) {
    state.withLock {
      if isLow { $0.readOnly.insert(.diskSpaceLow) } else { $0.readOnly.remove(.diskSpaceLow) }
    }
  }
}

/// Minimum of free space, below which a disk is too full for further writes.
public enum FreeSpaceMinimum: Hashable, Sendable {
  /// Percentage of the size of the disk.
  case percent(Double)
  case bytes(UInt64)

  public static let usual = FreeSpaceMinimum.percent(1)

  /// True when there is less free space.
  func isViolated(by space: StorageSpace) -> Bool {
    switch self {
    case .percent(let percent):
      space.totalBytes > 0 && Double(space.availableBytes) * 100 / Double(space.totalBytes) < percent
    case .bytes(let bytes): space.availableBytes < bytes
    }
  }
}

/// Settings of a directory of volumes.
public struct DiskLocationSettings: Hashable, Sendable {
  public var path: FilePath
  /// Empty for a hard disk, `ssd`, or any other word.
  public var diskType: String
  /// Limit of volumes; 0 to derive it from the free space.
  public var volumesMaximum: Int
  public var freeSpaceMinimum: FreeSpaceMinimum
  /// Tags by which the master may place volumes.
  public var tags: [String]

  public init(
    path: FilePath, diskType: String = "", volumesMaximum: Int = 8,
    freeSpaceMinimum: FreeSpaceMinimum = .usual, tags: [String] = []
  ) {
    self.path = path
    self.diskType = Self.normalizedDiskType(diskType)
    self.volumesMaximum = volumesMaximum
    self.freeSpaceMinimum = freeSpaceMinimum
    self.tags = tags
  }

  /// Normalizes a disk type for comparisons and reports: `hdd` becomes an empty text.
  public static func normalizedDiskType(_ text: String) -> String {
    let lower = text.lowercased()
    return lower == "hdd" ? "" : lower
  }
}
