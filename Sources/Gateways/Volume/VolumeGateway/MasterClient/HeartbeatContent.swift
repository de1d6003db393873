import CXXHash
import Core
public import VolumeProtocol

/// The state of a volume server that heartbeats report: volumes, shards and disks.
public struct HeartbeatContent: Sendable {
  public struct Disk: Hashable, Sendable {
    /// Empty for hard disks; otherwise `ssd` or a custom type.
    public var type: String
    public var tags: [String]
    /// The current limit on the number of volumes.
    public var volumesMaximum: Int
    /// The ID of the directory, which does not depend on its mount point.
    public var uuid: String
    /// The size of its file system; nil when it is unavailable.
    public var space: Space?

    public struct Space: Hashable, Sendable {
      public var total: UInt64
      public var free: UInt64

      public init(total: UInt64, free: UInt64) {
        self.total = total
        self.free = free
      }
    }

    public init(type: String, tags: [String] = [], volumesMaximum: Int, uuid: String, space: Space? = nil) {
      self.type = type
      self.tags = tags
      self.volumesMaximum = volumesMaximum
      self.uuid = uuid
      self.space = space
    }
  }

  /// The volumes that can be read.
  public var volumes: [MasterPb_VolumeInformationMessage] = []
  /// The erasure-coded volumes, with an entry for each disk.
  public var shards: [MasterPb_VolumeEcShardInformationMessage] = []
  /// The data directories. Volumes refer to them by index.
  public var disks: [Disk] = []
  public var maxNeedleID: UInt64 = 0
  public var state = VolumeServerPb_VolumeServerState()

  public init() {}
}

/// A change that is reported to the master at once, between two heartbeats.
public enum StoreChange: Equatable, Sendable {
  case volumeMounted(MasterPb_VolumeShortInformationMessage)
  case volumeUnmounted(MasterPb_VolumeShortInformationMessage)
  case shardMounted(MasterPb_VolumeEcShardInformationMessage)
  case shardUnmounted(MasterPb_VolumeEcShardInformationMessage)
  case state(VolumeServerPb_VolumeServerState)
}

extension MasterPb_VolumeInformationMessage {
  /// The short form, in which single changes are reported.
  public var short: MasterPb_VolumeShortInformationMessage {
    var short = MasterPb_VolumeShortInformationMessage()
    short.id = id
    short.collection = collection
    short.replicaPlacement = replicaPlacement
    short.version = version
    short.ttl = ttl
    short.diskType = diskType
    short.diskID = diskID
    short.readOnly = readOnly
    short.readOnlyCanDelete = readOnlyCanDelete
    return short
  }
}

/// The source of the contents of heartbeats.
public protocol HeartbeatSource: Sendable {
  /// Returns the current state. Called for every heartbeat.
  func report() async -> HeartbeatContent

  /// Applies a configuration of the master.
  ///
  /// - Returns: true when the limit on the number of volumes has changed, which the master should know at
  ///   once.
  func adopt(_ rules: MasterConfiguration) async -> Bool
}

extension MasterPb_VolumeInformationMessage {
  /// The hash of a volume's reported properties. The digest of a server is the XOR of those of its volumes.
  ///
  /// Master and server compute it independently to detect differences, so it has to match SeaweedFS's.
  var digest: UInt64 {
    var fixed = LittleEndianWriter()
    fixed.append(id)
    for count in [size, fileCount, deleteCount, deletedByteCount] { fixed.append(count) }
    for number in [replicaPlacement, version, ttl, compactRevision, diskID] { fixed.append(number) }
    fixed.bytes.append((readOnly ? 1 : 0) | (readOnlyCanDelete ? 2 : 0))
    var digest = fixed.hash
    var time = LittleEndianWriter()
    time.append(modifiedAtSecond)
    digest.fold(time.hash)
    for text in [collection, diskType, remoteStorageName] {
      digest.fold(LittleEndianWriter(bytes: Array(text.utf8)).hash)
    }
    return digest
  }
}

extension UInt64 {
  /// Mixes in another hash. The order matters.
  fileprivate mutating func fold(_ other: UInt64) {
    self ^= other
    self &*= 0x9e37_79b9_7f4a_7c15
    self ^= self >> 29
  }
}

private struct LittleEndianWriter {
  var bytes: [UInt8] = []

  mutating func append(_ number: some FixedWidthInteger) {
    withUnsafeBytes(of: number.littleEndian) { bytes.append(contentsOf: $0) }
  }

  var hash: UInt64 { bytes.withUnsafeBytes { XXH64($0.baseAddress, $0.count, 0) } }
}
