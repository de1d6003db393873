import Disk
import Needles
import Observability
import Runtime

/// Metrics of disks and volumes, under SeaweedFS's names.
enum StoreMetrics {
  /// Registers callbacks that read the store at every scrape.
  static func register(_ server: VolumeServer, in registry: MetricRegistry) {
    let store = server.store
    registerFailures(of: store, server.shards, in: registry)
    let started = Double(store.parts.time.wall.nanoseconds) / 1e9
    registry.gauge(
      "SeaweedFS_volumeServer_start_time_seconds", help: "Start time of the server, in seconds since 1970."
    ) {
      started
    }
    let build = [server.configuration.version, server.sizeLimitText]
    registry.gauge(
      "SeaweedFS_build_info", help: "Release of SeaweedFS that this server replaces.",
      labels: ["version", "sizelimit", "commit", "goos", "goarch"], naming: .foreign
    ) {
      [(labels: build + ["", "linux", Self.architecture], value: 1)]
    }
    registry.gauge("SeaweedFS_volumeServer_max_volumes", help: "Maximum number of volumes.") {
      Double(
        store.locations.reduce(0) { $0 + $1.volumesMaximum(volumeBytesLimit: store.volumeBytesLimit) })
    }
    registry.gauge(
      "SeaweedFS_volumeServer_volumes", help: "Volumes, by collection.", labels: ["collection", "type"]
    ) {
      let volumes = sum(store) { _ in [("volume", 1)] }
      var shards: [String: Int] = [:]
      for entry in server.shards.open {
        shards[entry.volume.collection, default: 0] += entry.volume.shards.count
      }
      return volumes + shards.map { (labels: [$0.key, "ec_shards"], value: Double($0.value)) }
    }
    registry.gauge(
      "SeaweedFS_volumeServer_total_disk_size", help: "Bytes of needles, by collection.",
      labels: ["collection", "type"]
    ) {
      sum(store) {
        [("normal", Double($0.counts.storedBytes)), ("deleted_bytes", Double($0.counts.deletedBytes))]
      }
    }
    registry.gauge(
      "SeaweedFS_volumeServer_read_only_volumes",
      help: "Read-only volumes, by collection and reason.",
      labels: ["collection", "type"]
    ) {
      sum(store) { statistics in
        let reasons = statistics.readOnly
        return [
          ("IsReadOnly", reasons.isEmpty ? 0 : 1), ("noWriteOrDelete", reasons.allowsDeletions ? 0 : 1),
          ("noWriteCanDelete", reasons.isDisjoint(with: [.markedDeletable, .tiered]) ? 0 : 1),
          ("isDiskSpaceLow", reasons.contains(.diskSpaceLow) ? 1 : 0),
        ]
      }
    }
    registry.gauge(
      "SeaweedFS_volumeServer_resource", help: "Bytes of the disks, by directory.", labels: ["name", "type"]
    ) {
      store.locations.flatMap { location in
        let name = location.settings.path.string
        let space = location.space
        return [
          (labels: [name, "all"], value: Double(space.totalBytes)),
          (
            labels: [name, "used"],
            value: Double(space.totalBytes - min(space.totalBytes, space.availableBytes))
          ),
          (labels: [name, "free"], value: Double(space.freeBytes)),
          (labels: [name, "avail"], value: Double(space.availableBytes)),
        ]
      }
    }
  }

  private static func registerFailures(
    of store: VolumeStore, _ shards: ErasureStore, in registry: MetricRegistry
  ) {
    registry.gauge(
      "SeaweedFS_volumeServer_disk_error_status",
      help: "1 for a disk that did not respond to the last check, by directory.",
      labels: ["name", "type"]
    ) {
      store.locations.map {
        (labels: [$0.settings.path.string, "error"], value: $0.isUnavailable ? 1 : 0)
      }
    }
    registry.gauge(
      "SeaweedFS_volumeServer_io_quarantine",
      help:
        "Volumes that are read-only because their disk failed, and shards that are unreadable or corrupt.",
      labels: ["kind"]
    ) {
      let failedVolumes = store.summaries.count { $0.statistics.readOnly.contains(.quarantined) }
      let failedShards = shards.open.reduce(0) { $0 + $1.volume.failedShards.count }
      return [
        (labels: ["volume"], value: Double(failedVolumes)),
        (labels: ["ec_shard"], value: Double(failedShards)),
      ]
    }
    registry.counter("SeaweedFS_volumeServer_storage_io_error_total", help: "I/O errors of disks.") {
      Double(store.parts.diskErrors.value)
    }
  }

  /// The processor architecture as Go names it.
  private static var architecture: String {
    #if arch(arm64)
      "arm64"
    #else
      "amd64"
    #endif
  }

  /// Sums `figures` over the volumes of each collection.
  private static func sum(
    _ store: VolumeStore, _ figures: (VolumeStatistics) -> [(type: String, value: Double)]
  ) -> [(labels: [String], value: Double)] {
    var sums: [[String]: Double] = [:]
    for summary in store.summaries {
      for (type, value) in figures(summary.statistics) {
        sums[[summary.collection, type], default: 0] += value
      }
    }
    return sums.map { (labels: $0.key, value: $0.value) }
  }
}
