import Core
import Disk
import HTTP
import HTTPServer
import JSON
import Needles

extension VolumeHTTPHandler {
  /// Responds to `/status` with disks and volumes as JSON.
  func respondWithStatus(_ exchange: inout Exchange) async throws(HTTPError) {
    let query = RequestQuery(of: exchange.request)
    let json = ResponseJSON.document(isPretty: !query["pretty"].isEmpty) { writer in
      writer.beginObject()
      writer.key("DiskStatuses")
      writer.beginArray()
      for location in server.store.locations { writer.disk(location) }
      writer.endArray()
      writer.key("Version")
      writer.string("\(server.versionText) varve")
      writer.key("Volumes")
      let volumes = server.store.summaries.sorted { $0.id < $1.id }
      if volumes.isEmpty {
        writer.null()
      } else {
        writer.beginArray()
        for volume in volumes { writer.volume(volume) }
        writer.endArray()
      }
      // SeaweedFS's own server does not list these here.
      let shards = server.shards.summaries
      if !shards.isEmpty {
        writer.key("EcVolumes")
        writer.beginArray()
        for volume in shards { writer.shards(volume) }
        writer.endArray()
      }
      writer.endObject()
    }
    try await respond(&exchange, 200, json: json)
  }
}

extension JSONWriter {
  fileprivate mutating func disk(_ location: DiskLocation) {
    let space = location.space
    let used = space.totalBytes &- min(space.totalBytes, space.availableBytes)
    beginObject()
    member("dir", location.settings.path.string)
    member("all", space.totalBytes)
    member("used", used)
    member("free", space.availableBytes)
    member("percent_free", percentage: space.availableBytes, of: space.totalBytes)
    member("percent_used", percentage: used, of: space.totalBytes)
    if !location.settings.diskType.isEmpty { member("disk_type", location.settings.diskType) }
    if location.isUnavailable { member("error", "the disk does not respond") }
    endObject()
  }

  fileprivate mutating func volume(_ volume: VolumeSummary) {
    let statistics = volume.statistics
    beginObject()
    member("Collection", volume.collection)
    member("DiskType", volume.diskType)
    member("RemoteStorageName", volume.remoteStorage)
    key("ReplicaPlacement")
    beginObject()
    if volume.placement.sameRack > 0 { member("node", volume.placement.sameRack) }
    if volume.placement.otherRacks > 0 { member("rack", volume.placement.otherRacks) }
    if volume.placement.otherDataCenters > 0 { member("dc", volume.placement.otherDataCenters) }
    endObject()
    key("Ttl")
    beginObject()
    member("Count", volume.ttl.count)
    member("Unit", volume.ttl.unitByte)
    endObject()
    member("Size", statistics.counts.storedBytes)
    member("DeletedByteCount", statistics.counts.deletedBytes)
    member("ModifiedAtSecond", statistics.lastModified)
    member("Id", volume.id.rawValue)
    member("DiskId", volume.locationIndex)
    member("CompactRevision", statistics.compactionRevision)
    member("FileCount", statistics.counts.stored)
    member("DeleteCount", statistics.counts.deleted)
    member("Version", volume.version.rawValue)
    key("ReadOnly")
    bool(!statistics.isWritable)
    key("ReadOnlyCanDelete")
    bool(
      !statistics.readOnly.isDisjoint(with: [.markedDeletable, .tiered])
        && statistics.readOnly.allowsDeletions)
    endObject()
  }

  fileprivate mutating func shards(_ volume: ShardSummary) {
    beginObject()
    member("Collection", volume.collection)
    member("DiskType", volume.diskType)
    member("Id", volume.id.rawValue)
    member("DiskId", volume.locationIndex)
    key("Shards")
    beginArray()
    for shard in volume.shards { integer(shard.number) }
    endArray()
    member("ShardSize", volume.shards.first?.bytes ?? 0)
    member("DataShards", volume.counts.data)
    member("ParityShards", volume.counts.parity)
    member("FileCount", volume.needles)
    member("DeleteCount", volume.deletedNeedles)
    endObject()
  }

  private mutating func member(_ name: StaticString, _ value: String) {
    key(name)
    string(value)
  }

  private mutating func member(_ name: StaticString, _ value: some FixedWidthInteger) {
    key(name)
    integer(value)
  }

  /// A percentage; 0 when `whole` is 0.
  private mutating func member(_ name: StaticString, percentage part: UInt64, of whole: UInt64) {
    key(name)
    let percentage = whole == 0 ? 0 : Float(Double(part) / Double(whole) * 100)
    do {
      try float(percentage)
    } catch {
      preconditionFailure("a part of a whole is a number: \(error)")
    }
  }
}
