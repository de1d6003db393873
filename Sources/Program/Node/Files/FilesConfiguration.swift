import Chunks
package import Configuration
package import Disk
import Features
package import FileService
package import FilesGateway
import FilesOnCluster
import Membership
import Namespace
import NodeTables
import Runtime
package import Topology

/// The file system: erasure-coded files over the disks of this node, or of all nodes of its cluster.
package struct FilesConfiguration: ConfigurationSection {
  package static let disksMaximum = 255
  /// The rest of the limit is for those that users take.
  static let scheduledSnapshotsMaximum = NamespaceLimits.snapshotsMaximum - 100

  package var disks: [EntryName: FileDiskConfiguration] = [:]
  package var diskRoot: String?
  package var cluster = "varve"
  package var node: String?
  package var dataChunks = 4
  package var parityChunks = 2
  package var parityChunksMinimum: Int?
  package var stripeBytes = 1 << 20
  package var fileBytesMaximum = 100 << 30
  package var cachedBytesMaximum = 64 << 20
  package var deletedFilesKept = Duration.seconds(3600)
  package var mounts: [String] = []
  package var addresses: [ListenAddress] = [.local]
  package var identities: String?
  package var api = FilesRPCService.Configuration()
  package var http = ListenerConfiguration()
  /// Threads that encode stripes. Each disk has up to as many for reads, and as many for writes.
  let threads = 8
  package var mergeDelay = Duration.seconds(600)
  package var snapshots: [EntryName: SnapshotScheduleConfiguration] = [:]
  package var checkpointInterval = Duration.seconds(5)
  package var lease = Duration.seconds(10)
  package var diskCheckInterval = Duration.seconds(30)
  package var diskFailuresMaximum = 3
  package var rebuildDelay = Duration.seconds(1800)
  package var scrub = ScrubConfiguration()
  /// Takes over the disks of a lost data directory. Only `varve recover` sets it.
  package var adoptsDisks = false
  /// True if the file system runs even without disks of this node.
  var usesOtherNodes = false

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.sections(
      "disks", \.disks, by: .entryName, placeholder: "<disk>", count: 0...disksMaximum,
      "Disks by name. The file system runs if at least one disk is set.")
    section.key(
      "disk_root", \.diskRoot, .directory,
      "Directory whose empty subdirectories may become disks through the console and the admin port."
    )
    section.key(
      "cluster", \.cluster, .string(bytes: 1...63), "Name of the cluster that the first start creates.")
    section.key(
      "node", \.node, .string(bytes: 1...63), "Name of this node in the cluster. Default: the host name.")
    section.key(
      "data_chunks", \.dataChunks, .integer(1...254),
      "Number of data chunks into which each stripe of a file is split. The policies of the cluster (varve cluster policy) replace data_chunks, parity_chunks and stripe after the first start."
    )
    section.key(
      "parity_chunks", \.parityChunks, .integer(1...254),
      "Number of parity chunks per stripe, which is the number of disks that may fail without loss of data.")
    section.key(
      "parity_chunks_minimum", \.parityChunksMinimum, .integer(0...254),
      "Minimum number of parity chunks with which files are still written when too few disks work for the full parity. Default: such writes are refused; 1 in a cluster."
    )
    section.key(
      "stripe", \.stripeBytes, .bytes(4096...1 << 30),
      "Size of a stripe, the unit in which files are erasure-coded.")
    section.key("file_size_maximum", \.fileBytesMaximum, .bytes(1...1 << 50), "Maximum size of a file.")
    section.key(
      "read_cache", \.cachedBytesMaximum, .bytes(0...1 << 40),
      "Size of the memory cache for file content that was read.")
    section.key(
      "keep_deleted", \.deletedFilesKept, .duration(.zero ... .seconds(31_536_000)),
      "Time for which deleted files can be restored, unless their space is needed.")
    section.list(
      "mounts", \.mounts, of: .directory, count: 0...16,
      "Directories in which this node mounts the file system.")
    section.list(
      "listen", \.addresses, of: .listenAddress, count: 0...16,
      "Addresses of the API, for mounts on other machines and for commands. Clients need a key.")
    section.key(
      "identities", \.identities, .directory,
      "Directory with a file USER.psk for each user of the API. Default: identities in the data directory.")
    section.key(
      "open_files_maximum", \.api.userOpenFilesMaximum, .integer(1...1 << 30),
      "Maximum number of open files per user of the API, over all sessions and connections.")
    section.key(
      "sessions_maximum", \.api.sessionsMaximum, .integer(1...1_000_000),
      "Maximum number of sessions per user of the API. A connection without a session counts as one session.")
    section.section("http", \.http, "The files over HTTP and WebDAV, for the users of the API.")
    section.key(
      "merge_delay", \.mergeDelay, .duration(.seconds(1) ... .seconds(31_536_000)),
      "Time after which a patch, which holds a small change to a file, is merged into its stripe.")
    section.sections(
      "snapshots", \.snapshots, by: .entryName, placeholder: "<schedule>", count: 0...16,
      "Schedules of snapshots by name, such as hourly. Removing a schedule does not delete its snapshots.")
    section.constraint(
      "the schedules keep at most \(Self.scheduledSnapshotsMaximum) snapshots together, and their names begin with a letter or digit",
      \.snapshots, \.disks
    ) { files in
      files.snapshots.values.reduce(0) { $0 + $1.keep } <= Self.scheduledSnapshotsMaximum
        && files.snapshots.keys.allSatisfy {
          (try? FileSnapshot.checkName("\($0.text)-2026-03-01T120000Z")) != nil
        }
    }
    section.key(
      "disk_check_interval", \.diskCheckInterval, .duration(.milliseconds(100) ... .seconds(86_400)),
      "Time between checks of a disk's marker and free space.")
    section.key(
      "disk_failures_maximum", \.diskFailuresMaximum, .integer(1...1000),
      "Number of failed checks in a row after which a disk counts as offline.")
    section.key(
      "rebuild_delay", \.rebuildDelay, .duration(.seconds(1) ... .seconds(365 * 86_400)),
      "Time for which a disk or its node may be away before its chunks are rebuilt on the other disks.")
    section.key(
      "checkpoint_interval", \.checkpointInterval, .duration(.milliseconds(100) ... .seconds(3600)),
      "Time after which written content is stored and made durable without fsync.")
    section.key(
      "lease", \.lease, .duration(.seconds(1) ... .seconds(3600)),
      "Time for which the open files and locks of a client outlast its connection, or a restart of the node.")
    section.section("scrub", \.scrub, "Checks and repairs in the background.")
    section.constraint("a stripe has at most 255 chunks", \.dataChunks, \.parityChunks) {
      $0.dataChunks + $0.parityChunks <= 255
    }
  }

  package var isEnabled: Bool { !disks.isEmpty || usesOtherNodes }

  func coding() throws -> StripeCoding {
    try StripeCoding(dataChunks: dataChunks, parityChunks: parityChunks, stripeBytes: stripeBytes)
  }

  package func diskSettings(data: FilePath) throws -> DiskSettings {
    let data = try FilePath(absolute: data.string)
    let own = ClusterDirectory(in: data)
    let places = DiskPlaces(
      mounts: try mounts.map { try FilePath(absolute: $0) }, data: data,
      reserved: [own.log, own.path, own.etcd, data / ReadModelStorage.directoryName],
      root: try diskRoot.map { try FilePath(absolute: $0) })
    return DiskSettings(
      cluster: cluster, policy: try clusterPolicy(), node: node,
      disks: try disks.map { name, disk in
        NewDisk(
          name: name.text, path: try FilePath(absolute: disk.path).string, minFreeBytes: disk.minFreeBytes)
      }, places: places, adoptsDisks: adoptsDisks)
  }

  package func clusterPolicy() throws -> ErasureCoding {
    let coding = try coding()
    return ErasureCoding(
      dataShards: coding.dataChunks, parityShards: coding.parityChunks, stripeBytes: coding.stripeBytes)
  }

  /// The directory with the key files.
  package func identitiesPath(data: FilePath) -> FilePath {
    identities.map { FilePath($0) } ?? FileIdentities.directory(data: data)
  }

  func service() throws -> FileService.Configuration {
    var service = FileService.Configuration(coding: try coding())
    service.fileBytesMaximum = UInt64(fileBytesMaximum)
    service.cachedBytesMaximum = cachedBytesMaximum
    service.deletedFilesKept = deletedFilesKept
    service.owner = .process
    service.owner.needsCheck = false
    service.checkpointInterval = checkpointInterval
    service.gracePeriod = lease
    service.scrub.interval = scrub.interval
    service.scrub.quickInterval = scrub.quickInterval
    service.scrub.bytesPerSecond = scrub.rate
    service.scrub.stripesPerSecond = scrub.stripesPerSecond
    service.rebuildDelay = rebuildDelay
    return service
  }
}

extension NodeConfiguration {
  /// `files`, with the defaults of a cluster.
  package var effectiveFiles: FilesConfiguration { isInCluster ? filesInCluster : files }

  /// False also if the file system only stores the sync server's blobs in the data directory.
  var offersFiles: Bool { files.isEnabled || filesInCluster.usesOtherNodes }

  package var filesInCluster: FilesConfiguration {
    var files = files
    let storesBlobs = sync.isEnabled && sync.blobs.store ?? .cluster == .cluster
    let hasPort = !files.http.addresses.isEmpty || files.addresses.contains { $0 != .local }
    files.usesOtherNodes = isOnKafka && (storesBlobs || hasPort)
    // Writes go on while a node is away. Blobs alone are stored on as few nodes as the log's records.
    files.parityChunksMinimum = files.parityChunksMinimum ?? (files.isEnabled ? 1 : 0)
    if !files.isEnabled && storesBlobs {
      var disk = FileDiskConfiguration()
      disk.path = (dataPath / "chunks").string
      files.disks = [EntryName(text: "data"): disk]
    }
    return files
  }
}

extension ListenAddress {
  /// The address of the API, unless it is configured.
  fileprivate static var local: ListenAddress { .tcp(HostPort(host: "127.0.0.1", port: 4002)) }
}

/// A disk of the file system.
package struct FileDiskConfiguration: ConfigurationSection {
  package var path = ""
  package var minFreeBytes = 1 << 30

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.required(
      "path", \.path, .directory,
      "Directory on the disk. It is created at the first start only, so that a missing mount is noticed.")
    section.key("min_free", \.minFreeBytes, .bytes(0...1 << 50), "Space that stays free.")
  }
}

/// A schedule of snapshots.
package struct SnapshotScheduleConfiguration: ConfigurationSection {
  package var interval = Duration.seconds(3600)
  package var keep = 1

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.required(
      "every", \.interval, .duration(.seconds(1) ... .seconds(31_536_000)),
      "Time between snapshots. With 1h, snapshots are taken on the hour, and with 1d at midnight UTC.")
    section.required(
      "keep", \.keep, .integer(1...FilesConfiguration.scheduledSnapshotsMaximum),
      "Number of snapshots to keep; older snapshots are deleted.")
  }
}

/// Scrubbing of the file system.
package struct ScrubConfiguration: ConfigurationSection {
  package var interval = ScrubPolicy().interval
  package var quickInterval = ScrubPolicy().quickInterval
  package var rate = ScrubPolicy().bytesPerSecond
  package var stripesPerSecond = ScrubPolicy().stripesPerSecond

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "interval", \.interval, .duration(.seconds(1) ... .seconds(31_536_000)),
      "Time between passes that read all chunks and collect orphans.")
    section.key(
      "quick_interval", \.quickInterval, .duration(.seconds(1) ... .seconds(31_536_000)),
      "Time between checks that chunk files exist. Each check takes up to a minute, and continues where the previous check ended."
    )
    section.key(
      "rate", \.rate, .bytes(1024...1 << 40),
      "Bytes of chunks to read per second. The limit also applies to spreading files over added disks.")
    section.key(
      "stripes_per_second", \.stripesPerSecond, .integer(1...1_000_000),
      "Number of stripes to check per second.")
  }
}
