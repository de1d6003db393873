import VolumeProtocol

/// The volume server's side of a heartbeat stream, without I/O and clock.
///
/// The master forgets a server when its stream ends, so each stream begins with a new state machine that has
/// reported nothing.
struct HeartbeatStateMachine {
  /// The consequence of a response.
  enum Reaction: Hashable {
    /// Continue, perhaps with a new configuration.
    case goOn(MasterConfiguration)
    /// Send the heartbeats to the leader.
    case redirect(ServerAddress)
    /// Another server has reported the same data directories.
    case duplicate([String])
  }

  /// A volume on a disk. Two disks may have volumes with the same ID.
  private struct VolumeKey: Hashable {
    let disk: UInt32
    let volume: UInt32
  }

  let server: VolumeServerIdentity
  let master: ServerAddress
  /// True once the master has announced that it compares digests. Then only changes are reported.
  private var comparesDigests = false
  private var needsFullList = true
  /// The volumes as last reported. A deletion is reported with the short form, by which the master finds the
  /// volume.
  private var reported: [VolumeKey: (digest: UInt64, volume: MasterPb_VolumeShortInformationMessage)] = [:]

  init(_ server: VolumeServerIdentity, to master: ServerAddress) {
    self.server = server
    self.master = master
  }

  // MARK: Heartbeats

  /// The regular heartbeat, which is also the first on a stream.
  mutating func heartbeat(_ report: HeartbeatContent) -> MasterPb_Heartbeat {
    var heartbeat = newHeartbeat()
    heartbeat.grpcPort = UInt32(server.grpcPort)
    heartbeat.publicURL = server.publicURL
    heartbeat.id = server.id
    heartbeat.maxFileKey = report.maxNeedleID
    heartbeat.state = report.state
    heartbeat.hasNoEcShards = report.shards.isEmpty
    describe(report.disks, in: &heartbeat)
    list(report.volumes, in: &heartbeat)
    return heartbeat
  }

  private func describe(_ disks: [HeartbeatContent.Disk], in heartbeat: inout MasterPb_Heartbeat) {
    heartbeat.locationUuids = disks.map(\.uuid)
    for (index, disk) in disks.enumerated() {
      var tags = MasterPb_DiskTag()
      tags.diskID = UInt32(index)
      tags.tags = disk.tags
      tags.type = disk.type
      tags.maxVolumeCount = Int64(disk.volumesMaximum)
      heartbeat.diskTags.append(tags)
      heartbeat.maxVolumeCounts[disk.type, default: 0] += UInt32(clamping: disk.volumesMaximum)
      if let space = disk.space {
        heartbeat.diskTotalBytes[disk.type, default: 0] += space.total
        heartbeat.diskFreeBytes[disk.type, default: 0] += space.free
      }
    }
  }

  /// Adds all volumes, or only the changes since the last heartbeat.
  private mutating func list(
    _ volumes: [MasterPb_VolumeInformationMessage], in heartbeat: inout MasterPb_Heartbeat
  ) {
    let isFull = needsFullList || !comparesDigests
    var current = reported
    current.removeAll(keepingCapacity: true)
    var digest: UInt64 = 0
    for volume in volumes {
      let key = VolumeKey(disk: volume.diskID, volume: volume.id)
      let volumeDigest = volume.digest
      current[key] = (volumeDigest, volume.short)
      digest ^= volumeDigest
      if !isFull && reported[key]?.digest != volumeDigest { heartbeat.changedVolumes.append(volume) }
    }
    if isFull {
      heartbeat.volumes = volumes
      heartbeat.hasNoVolumes = volumes.isEmpty
    } else {
      heartbeat.deletedVolumes = reported.filter { current[$0.key] == nil }.map(\.value.volume)
        .sorted { ($0.id, $0.diskID) < ($1.id, $1.diskID) }
    }
    heartbeat.volumeDigest = digest
    needsFullList = false
    reported = current
  }

  /// The heartbeat with all erasure-coded volumes. It comes second on a stream, and is repeated at a longer
  /// interval.
  func shardHeartbeat(_ report: HeartbeatContent) -> MasterPb_Heartbeat {
    var heartbeat = MasterPb_Heartbeat()
    heartbeat.ecShards = report.shards
    heartbeat.hasNoEcShards = report.shards.isEmpty
    return heartbeat
  }

  /// The heartbeats for changes, in order. Each has changes of one kind.
  func deltaHeartbeats(for changes: [StoreChange]) -> [MasterPb_Heartbeat] {
    var deltaHeartbeats: [MasterPb_Heartbeat] = []
    for change in changes {
      switch change {
      case .volumeMounted(let volume):
        if deltaHeartbeats.last?.newVolumes.isEmpty != false { deltaHeartbeats.append(newHeartbeat()) }
        deltaHeartbeats[deltaHeartbeats.count - 1].newVolumes.append(volume)
      case .volumeUnmounted(let volume):
        if deltaHeartbeats.last?.deletedVolumes.isEmpty != false { deltaHeartbeats.append(newHeartbeat()) }
        deltaHeartbeats[deltaHeartbeats.count - 1].deletedVolumes.append(volume)
      case .shardMounted(let shard):
        if deltaHeartbeats.last?.newEcShards.isEmpty != false { deltaHeartbeats.append(newHeartbeat()) }
        deltaHeartbeats[deltaHeartbeats.count - 1].newEcShards.append(shard)
      case .shardUnmounted(let shard):
        if deltaHeartbeats.last?.deletedEcShards.isEmpty != false { deltaHeartbeats.append(newHeartbeat()) }
        deltaHeartbeats[deltaHeartbeats.count - 1].deletedEcShards.append(shard)
      case .state(let state):
        var heartbeat = newHeartbeat()
        heartbeat.state = state
        deltaHeartbeats.append(heartbeat)
      }
    }
    return deltaHeartbeats
  }

  /// The last heartbeat, which reports that the server has no volumes.
  func finalHeartbeat() -> MasterPb_Heartbeat {
    var heartbeat = newHeartbeat()
    heartbeat.publicURL = server.publicURL
    heartbeat.hasNoVolumes = true
    return heartbeat
  }

  private func newHeartbeat() -> MasterPb_Heartbeat {
    var heartbeat = MasterPb_Heartbeat()
    heartbeat.ip = server.host
    heartbeat.port = UInt32(server.port)
    heartbeat.dataCenter = server.dataCenter
    heartbeat.rack = server.rack
    return heartbeat
  }

  // MARK: Responses

  /// Makes the next heartbeat a full one, because changes were lost.
  mutating func resetReportedState() { needsFullList = true }

  /// Processes a response of the master.
  ///
  /// - Parameter rules: the current configuration, on which the response builds.
  mutating func receive(_ response: MasterPb_HeartbeatResponse, rules: MasterConfiguration) -> Reaction {
    guard response.duplicatedUuids.isEmpty else { return .duplicate(response.duplicatedUuids) }
    var rules = rules
    rules.preallocates = response.preallocate
    if response.volumeSizeLimit != 0 { rules.volumeBytesMaximum = response.volumeSizeLimit }
    if response.volumeDigestSupported { comparesDigests = true }
    if response.resendFullVolumeList { needsFullList = true }
    if let leader = ServerAddress(response.leader), leader != master { return .redirect(leader) }
    return .goOn(rules)
  }
}
