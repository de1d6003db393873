package import CommandLine

/// A flag of `varve volume`. Every flag of SeaweedFS's volume server, and of its port in Rust, is accepted.
package struct VolumeFlag: Sendable {
  package let name: String
  package let kind: GoFlags.Kind
  /// Empty when the meaning describes the default.
  package let defaultValue: String
  package let meaning: String

  private init(_ name: String, _ defaultValue: String, _ meaning: String) {
    self.name = name
    self.defaultValue = defaultValue
    self.meaning = meaning
    kind = .text
  }

  private init(_ name: String, is defaultValue: Bool, _ meaning: String) {
    self.name = name
    self.defaultValue = defaultValue ? "true" : ""
    self.meaning = meaning
    kind = .boolean
  }

  /// Flags of SeaweedFS that have an effect.
  package static let supported: [VolumeFlag] = [
    VolumeFlag("port", "8080", "HTTP port."),
    VolumeFlag("port.grpc", "", "gRPC port; default: the HTTP port + 10000."),
    VolumeFlag("port.public", "", "Second HTTP port, read-only; default: none."),
    VolumeFlag(
      "ip", "", "Advertised host name or address; default: this machine's address."),
    VolumeFlag("ip.bind", "", "Address to listen on; default: -ip."),
    VolumeFlag(
      "publicUrl", "", "Advertised address for reading; default: -ip with the public port."),
    VolumeFlag("id", "", "Stable id of the server for masters; default: its address."),
    VolumeFlag("master", "localhost:9333", "Comma-separated masters."),
    VolumeFlag("mserver", "", "Deprecated name of -master."),
    VolumeFlag("dir", "", "Comma-separated data directories; default: the directory for temporary files."),
    VolumeFlag("dir.idx", "", "Directory of the index files; default: the data directory."),
    VolumeFlag(
      "max", "8", "Maximum number of volumes per directory, one number or one for each; 0: as many as fit."),
    VolumeFlag(
      "minFreeSpace", "",
      "Minimum free disk space for writes: a percentage up to 100, or a size such as 10GiB."),
    VolumeFlag("minFreeSpacePercent", "1", "Minimum free disk space for writes, as a percentage."),
    VolumeFlag("disk", "", "Disk type of each directory: hdd, ssd or a custom tag."),
    VolumeFlag("tags", "", "Tags of each directory, such as fast:ssd,archive."),
    VolumeFlag("dataCenter", "", "Data center of the server."),
    VolumeFlag("rack", "", "Rack of the server."),
    VolumeFlag(
      "index", "memory",
      "Storage of the needle map: memory, or leveldb, leveldbMedium or leveldbLarge for disk."),
    VolumeFlag(
      "index.offsetBytes", "",
      "Width of offsets in index files, 4 or 5; default: that of the existing volumes, else 4."
    ),
    VolumeFlag(
      "readMode", "proxy", "Reads of volumes on other servers: local (not found), proxy or redirect."),
    VolumeFlag("fileSizeLimitMB", "256", "Maximum size of an upload."),
    VolumeFlag("concurrentUploadLimitMB", "0", "Maximum total size of concurrent uploads; 0: unlimited."),
    VolumeFlag("concurrentDownloadLimitMB", "0", "Maximum total size of concurrent downloads; 0: unlimited."),
    VolumeFlag("inflightUploadDataTimeout", "1m0s", "Maximum time an upload waits for that limit."),
    VolumeFlag("inflightDownloadDataTimeout", "1m0s", "Maximum time a download waits for that limit."),
    VolumeFlag("images.fix.orientation", is: false, "Rotate uploaded JPEG images by their EXIF orientation."),
    VolumeFlag("compactionMBps", "0", "Maximum write rate of a vacuum; 0: unlimited."),
    VolumeFlag(
      "maintenanceMBps", "0",
      "Maximum rate of copying and scrubbing volumes; 0: unlimited."),
    VolumeFlag("idleTimeout", "30", "Seconds before an idle connection is closed."),
    VolumeFlag("preStopSeconds", "10", "Seconds between leaving the master and stopping."),
    VolumeFlag("whiteList", "", "Addresses and networks with write access; default: all."),
    VolumeFlag(
      "volume.allowUntrustedRemoteEndpoints", is: false,
      "Allow callers to name servers on this machine, and remote storage at private addresses."),
    VolumeFlag("metricsPort", "0", "Port for metrics; 0: disabled."),
    VolumeFlag("metricsIp", "", "Address for metrics; default: -ip.bind."),
    VolumeFlag("options", "", "File with one flag per line; the command line overrides it."),
    VolumeFlag("config_dir", "", "Directory of security.toml; also accepted before the command volume."),
    VolumeFlag("securityFile", "", "Path of security.toml."),
    VolumeFlag("v", "0", "Log verbosity, 0 to 4; also accepted before the command volume."),
  ]

  /// Flags that SeaweedFS does not have.
  package static let own: [VolumeFlag] = [
    VolumeFlag(
      "eventLog", "",
      "Data directory for an event log of volume changes and the volume map; default: none."),
    VolumeFlag("eventNode", "", "URL of the admin port of a node that keeps one map of all volume servers."),
    VolumeFlag("eventNode.tokenFile", "", "File with an access token for that node, with the right report."),
    VolumeFlag("eventNode.caFile", "", "CA certificates (PEM) for an https URL; default: the system's."),
    VolumeFlag(
      "adminTokenFile", "",
      "File with a token, with which `varve volumes --node URL` reaches the map on -metricsPort; default: none."
    ),
    VolumeFlag(
      "ec.layout", "striped",
      "Layout of new erasure-coded volumes: striped, which all servers read, or oneRow, as written since SeaweedFS 4.48."
    ),
  ]

  /// Flags of SeaweedFS that are accepted and ignored, with the reason.
  package static let accepted: [VolumeFlag] = [
    VolumeFlag("hasSlowRead", is: true, "Slow reads never block others."),
    VolumeFlag("readBufferSizeMB", "4", "Large needles are sent without a buffer."),
    VolumeFlag("index.leveldbTimeout", "0", "Needle maps on disk are never unloaded."),
    VolumeFlag("pprof", is: false, "See docs/reference/volume-server.md#profiling."),
    VolumeFlag("cpuprofile", "", "See docs/reference/volume-server.md#profiling."),
    VolumeFlag("memprofile", "", "See docs/reference/volume-server.md#profiling."),
    VolumeFlag("debug", is: false, "See docs/reference/volume-server.md#profiling."),
    VolumeFlag("debug.port", "6060", "See docs/reference/volume-server.md#profiling."),
    VolumeFlag("logtostderr", is: false, "The log is written to standard error."),
    VolumeFlag("alsologtostderr", is: false, "The log is written to standard error."),
    VolumeFlag("stderrthreshold", "", "The log is written to standard error."),
    VolumeFlag("vmodule", "", "The log has one level."),
    VolumeFlag("logdir", "", "The log is written to standard error."),
    VolumeFlag("log_backtrace_at", "", "The log is written to standard error."),
    VolumeFlag("log_compress", is: false, "The log is written to standard error."),
    VolumeFlag("log_json", is: false, "Lines are in logfmt."),
    VolumeFlag("log_max_files", "", "The log is written to standard error."),
    VolumeFlag("log_max_size_mb", "", "The log is written to standard error."),
    VolumeFlag("log_rotate_hours", "", "The log is written to standard error."),
  ]

  package static let flags = GoFlags(
    Dictionary(uniqueKeysWithValues: (supported + own + accepted).map { ($0.name, $0.kind) }))
}
