package import Configuration
import Topology

/// The keys of WormFS's `storage_node.yaml` that have a meaning here, with WormFS's defaults.
package struct WormFSConfiguration: ConfigurationSection {
  private struct Coding: ConfigurationSection {
    var dataShards = 4
    var parityShards = 2
    var stripeBytes = 1 << 20

    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("data_shards", \.dataShards, .integer(1...254), "files.data_chunks")
      section.key("parity_shards", \.parityShards, .integer(1...254), "files.parity_chunks")
      section.key("stripe_size", \.stripeBytes, .integer(4096...1 << 30), "files.stripe")
      section.constraint("a stripe has at most 255 shards", \.dataShards, \.parityShards) {
        $0.dataShards + $0.parityShards <= 255
      }
    }
  }

  private struct Disk: ConfigurationSection {
    var name = EntryName(text: "default")
    var path = ""
    var minFreeBytes: Int?

    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.required("disk_id", \.name, .entryName, "<disk>")
      section.required("path", \.path, WormFSConfiguration.path, "files.disks.<disk>.path")
      section.key("min_free_space", \.minFreeBytes, .integer(1...1 << 50), "files.disks.<disk>.min_free")
    }
  }

  private struct Storage: ConfigurationSection {
    var root: String?
    var disks: [Disk] = []

    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("storage_root", \.root, WormFSConfiguration.path, "files.disks.default.path")
      section.sections("disks", \.disks, count: 0...FilesConfiguration.disksMaximum, "files.disks")
      section.constraint("each disk needs a disk_id and a path of its own", \.root, \.disks) {
        Set($0.disks.map(\.name)).count == $0.disks.count && Set($0.disks.map(\.path)).count == $0.disks.count
      }
    }
  }

  private struct Placement: ConfigurationSection {
    var allowsDegraded = false

    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("allow_degraded_placement", \.allowsDegraded, .bool, "files.disks")
    }
  }

  private struct Monitoring: ConfigurationSection {
    var seconds = 30
    var failures = 3

    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("check_interval_seconds", \.seconds, .integer(1...86_400), "files.disk_check_interval")
      section.key(
        "failure_threshold_consecutive", \.failures, .integer(1...1000), "files.disk_failures_maximum")
    }
  }

  private struct Scrub: ConfigurationSection {
    var shallowSeconds = 3600
    var deepSeconds = 1_209_600
    var rate = 20 << 20
    var operations = 200

    static func declare(_ section: inout SectionDeclaration<Self>) {
      let seconds = ValueFormat<Int>.integer(1...31_536_000)
      section.key("shallow_interval_secs", \.shallowSeconds, seconds, "files.scrub.quick_interval")
      section.key("deep_interval_secs", \.deepSeconds, seconds, "files.scrub.interval")
      section.key("max_bytes_per_sec", \.rate, .integer(1024...1 << 40), "files.scrub.rate")
      section.key("max_ops_per_sec", \.operations, .integer(1...1_000_000), "files.scrub.stripes_per_second")
    }
  }

  private struct API: ConfigurationSection {
    var address: HostPort?
    var identities: String?

    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("listen", \.address, .hostPort, "files.listen")
      section.key("identities_dir", \.identities, WormFSConfiguration.path, "files.identities")
    }
  }

  private struct Admin: ConfigurationSection {
    var address: HostPort?

    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("listen", \.address, .hostPort, "admin.listen")
    }
  }

  private struct Cluster: ConfigurationSection {
    var name: String?

    static func declare(_ section: inout SectionDeclaration<Self>) {
      section.key("name", \.name, .string(bytes: 1...63), "files.cluster")
    }
  }

  private var node: String?
  private var database = "data/metadata.db"
  private var root: String?
  private var minFreeBytes = 1 << 30
  private var fileBytesMaximum = 100 << 30
  private var coding = Coding()
  private var storage = Storage()
  private var placement = Placement()
  private var monitoring = Monitoring()
  private var scrub = Scrub()
  private var api = API()
  private var admin = Admin()
  private var cluster = Cluster()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    let id = ValueFormat<String>(
      name: "UUID", accepted: "a UUID", placeholder: "UUID",
      read: { text throws(ValueFormatError) in
        guard let id = UUID(text) else { throw .malformed("is not a valid UUID") }
        return id.description
      }, write: { $0 })
    section.key("node_id", \.node, id, "files.node")
    section.key("metadata_db_path", \.database, path, "data")
    section.key("storage_root", \.root, path, "files.disks.default.path")
    section.key("min_free_space", \.minFreeBytes, .integer(1...1 << 50), "files.disks.<disk>.min_free")
    section.key("max_file_size", \.fileBytesMaximum, .integer(1...1 << 50), "files.file_size_maximum")
    section.section("erasure_config", \.coding, "The first storage policy.")
    section.section("storage_config", \.storage, "The disks.")
    section.section("chunk_placement", \.placement, "Placement of chunks.")
    section.section("disk_monitoring", \.monitoring, "Checks of disks.")
    section.section("scrub", \.scrub, "Scrubbing.")
    section.section("grpc", \.api, "The API.")
    section.section("admin", \.admin, "The admin port.")
    section.section("cluster", \.cluster, "The cluster.")
  }

  /// Text, because `.path` is relative to the file, and WormFS's paths are relative to the working directory.
  private static var path: ValueFormat<String> {
    .string(bytes: 1...4000, accepted: "a path that does not begin with ~") {
      $0.utf8.first != UInt8(ascii: "~")
    }
  }

  // MARK: Translation

  private static let schema = ConfigurationSchema(Self.self, ignoresUnknownKeys: true)
  private static let ownKeys: Set = [
    "node_id", "metadata_db_path", "storage_root", "storage_config", "erasure_config", "min_free_space",
    "max_file_size",
  ]
  /// The directory of this program inside each of WormFS's. Chunks are removed from it only, and it is on the same disk.
  private static let directory = "varve"

  /// Translates a file to the keys of `NodeConfiguration`; nil if it is not WormFS's.
  package static func translate(
    _ file: ConfigurationFile
  ) throws(ConfigurationError) -> (file: ConfigurationFile, warnings: [String])? {
    let keys = file.keys
    if ownKeys.isDisjoint(with: keys) || keys.contains("files") || keys.contains("data") { return nil }
    let loaded = try schema.load(file: file)
    let value = loaded.value
    let disks = loaded.value.disks
    var ignored = loaded.warnings.compactMap(\.key)
    if value.root != nil && value.storage.root != nil { ignored.append("storage_config.storage_root") }
    if (value.root ?? value.storage.root) != nil && !value.storage.disks.isEmpty {
      ignored.append("storage_config.disks")
    }
    var warnings = ignored.isEmpty ? [] : ["WormFS's keys without effect: \(ignored.joined(separator: ", "))"]
    let chunks = value.coding.dataShards + value.coding.parityShards
    if disks.count < chunks && !value.sharesDisks {
      warnings.append(
        "\(disks.count) disks are too few for \(chunks) shards: add disks, or set chunk_placement.allow_degraded_placement"
      )
    }
    if value.directorySuffixes.count > 1 {
      warnings.append(
        "shards share disks, so losing one disk can lose files: the status counts each shard's directory as a disk"
      )
    }
    // A name without a slash leaves relative paths as they are.
    let name = "translated \(file.path.split(separator: "/").last ?? "")"
    return (ConfigurationFile(path: name, bytes: Array(value.yaml.utf8)), warnings)
  }

  /// As in WormFS, a `storage_root` is the only disk.
  private var disks: [Disk] {
    if (root ?? storage.root) == nil && !storage.disks.isEmpty { return storage.disks }
    return [Disk(path: root ?? storage.root ?? "data/chunks")]
  }

  private var sharesDisks: Bool { placement.allowsDegraded || disks.count == 1 }

  /// WormFS can put several shards of a stripe on one disk, and so repair corruption even with a single disk. Where the disks are too
  /// few for a narrower stripe, each of these shards gets a directory that counts as a disk.
  private var directorySuffixes: [String] {
    guard sharesDisks, disks.count <= coding.parityShards else { return [""] }
    let count = (coding.dataShards + coding.parityShards + disks.count - 1) / disks.count
    let isWithinLimits =
      count * disks.count <= TopologyLimits.disksPerNodeMaximum
      && disks.allSatisfy { "\($0.name.text)-\(count)".utf8.count <= TopologyLimits.nameBytesMaximum }
    return isWithinLimits ? (1...count).map { "-\($0)" } : [""]
  }

  private var yaml: String {
    let parent = database.utf8.lastIndex(of: UInt8(ascii: "/")).map {
      String(decoding: database.utf8[...$0], as: UTF8.self)
    }
    var text = "data: \(Quoting.quoted((parent ?? "") + Self.directory))\n"
    if let address = admin.address { text += "admin: {listen: [\(Quoting.quoted("\(address)"))]}\n" }
    text += """
      files:
        data_chunks: \(coding.dataShards)
        parity_chunks: \(coding.parityShards)
        stripe: \(ByteSize(bytes: coding.stripeBytes))
        file_size_maximum: \(ByteSize(bytes: fileBytesMaximum))
        disk_check_interval: \(monitoring.seconds)s
        disk_failures_maximum: \(monitoring.failures)
        scrub:
          quick_interval: \(scrub.shallowSeconds)s
          interval: \(scrub.deepSeconds)s
          rate: \(ByteSize(bytes: scrub.rate))
          stripes_per_second: \(scrub.operations)

      """
    for (key, value) in [("node", node), ("cluster", cluster.name), ("identities", api.identities)] {
      if let value { text += "  \(key): \(Quoting.quoted(value))\n" }
    }
    if let address = api.address { text += "  listen: [\(Quoting.quoted("\(address)"))]\n" }
    text += "  disks:\n"
    for disk in disks {
      let path = disk.path + (disk.path.hasSuffix("/") ? "" : "/") + Self.directory
      let free = ByteSize(bytes: disk.minFreeBytes ?? minFreeBytes)
      for suffix in directorySuffixes {
        let name = Quoting.quoted(disk.name.text + suffix)
        text += "    \(name): {path: \(Quoting.quoted(path + suffix)), min_free: \(free)}\n"
      }
    }
    return text
  }
}
