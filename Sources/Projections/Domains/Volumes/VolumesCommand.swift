/// A command to the volume map.
public enum VolumesCommand: Hashable, Sendable {
  /// Reports the state of a server. Differences to the tables become events; a repeated report causes none.
  case report(VolumeReport)
  /// Removes a decommissioned server with its volumes.
  case forget(server: String)

  public var server: String {
    switch self {
    case .report(let report): report.server
    case .forget(let server): server
    }
  }
}

/// A report of all volumes and shards on a server.
public struct VolumeReport: Hashable, Sendable {
  /// The server's name in its cluster.
  public var server: String
  /// Mounted volumes, each once.
  public var volumes: [ReportedVolume]
  /// Volumes with files on disk that are not mounted.
  public var unmounted: Set<VolumeNumber>
  /// Shards, one element per volume and directory.
  public var shards: [ReportedShards]

  public init(
    server: String, volumes: [ReportedVolume], unmounted: Set<VolumeNumber> = [],
    shards: [ReportedShards] = []
  ) {
    self.server = server
    self.volumes = volumes
    self.unmounted = unmounted
    self.shards = shards
  }

  /// The report without the sizes and counts that every write changes, and that cause no event.
  public var withoutStatistics: VolumeReport {
    var report = self
    for (index, volume) in volumes.enumerated() {
      report.volumes[index].condition = VolumeCondition(
        seals: volume.condition.seals, vacuums: volume.condition.vacuums)
    }
    return report
  }
}

/// A volume as reported by its server.
public struct ReportedVolume: Hashable, Sendable {
  /// The way in which a volume came to a server, which the tables alone do not reveal.
  public enum Origin: Hashable, Sendable {
    /// Its files were found on disk.
    case found
    case created
    /// Copied from another server.
    case received(from: String)
    /// Decoded from its shards.
    case decoded
  }

  public var id: VolumeNumber
  public var description: VolumeDescription
  public var condition: VolumeCondition
  /// Errors found by the last scrub; nil if there was none since the volume was mounted.
  public var faults: Int?
  /// Relevant only if the tables do not have the volume there as mounted.
  public var origin: Origin

  public init(
    _ id: VolumeNumber, _ description: VolumeDescription, _ condition: VolumeCondition = VolumeCondition(),
    faults: Int? = nil, origin: Origin = .found
  ) {
    self.faults = faults
    self.id = id
    self.description = description
    self.condition = condition
    self.origin = origin
  }
}

/// Shards as reported by their server.
public struct ReportedShards: Hashable, Sendable {
  /// The way in which shards came to a server, which the tables alone do not reveal.
  public enum Origin: Hashable, Sendable {
    /// Their files were found on disk.
    case found
    /// Encoded there from the volume.
    case encoded
    /// Reconstructed from other shards.
    case rebuilt
    /// Copied from another server.
    case received(from: String)
  }

  public var description: ShardDescription
  /// The origin of the latest shards. Relevant only if the tables do not have some of them there.
  public var origin: Origin

  public init(_ description: ShardDescription, origin: Origin = .found) {
    self.description = description
    self.origin = origin
  }
}

/// An error of a volume command.
public enum VolumesError: Error, Hashable, Sendable {
  case unnamedServer
  case tooLong(what: String, bytes: Int, maximum: Int)
  case zeroByte(what: String)
  /// The report contains a volume twice.
  case repeated(VolumeNumber)
  /// The report contains the shards of a volume in one directory twice.
  case repeatedShards(VolumeNumber, directory: String)
  /// The map has no volumes of the server.
  case unknownServer(String)
}

extension VolumesError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .unnamedServer: "the server name is missing"
    case .tooLong(let what, let bytes, let maximum):
      "the \(what) has \(bytes) bytes, more than the maximum of \(maximum)"
    case .zeroByte(let what): "the \(what) contains a zero byte"
    case .repeated(let id): "the report names volume \(id) twice"
    case .repeatedShards(let id, let directory):
      "the report names the shards of volume \(id) in \(directory) twice"
    case .unknownServer(let server): "the map has no volumes of a server \(server)"
    }
  }
}

/// Validation of commands that does not depend on the tables. It precedes any read.
extension VolumesCommand {
  /// Throws if a value is invalid.
  public func check() throws(VolumesError) {
    if server.isEmpty { throw .unnamedServer }
    try Self.check(server, "server's name")
    guard case .report(let report) = self else { return }
    var seen: Set<VolumeNumber> = []
    for volume in report.volumes {
      if !seen.insert(volume.id).inserted { throw .repeated(volume.id) }
      let description = volume.description
      try Self.check(description.collection, "collection of volume \(volume.id)")
      try Self.check(description.replication, "replication of volume \(volume.id)")
      try Self.check(description.ttl, "time to live of volume \(volume.id)")
      try Self.check(description.diskType, "disk type of volume \(volume.id)")
      try Self.check(
        description.directory, "directory of volume \(volume.id)", VolumesLimits.pathBytesMaximum)
      if case .received(let source) = volume.origin {
        try Self.check(source, "source of volume \(volume.id)")
      }
    }
    try Self.check(report.shards)
  }

  private static func check(_ shards: [ReportedShards]) throws(VolumesError) {
    var seen: [VolumeNumber: Set<String>] = [:]
    for (shards, origin) in shards.map({ ($0.description, $0.origin) }) {
      let what = "shards of volume \(shards.id)"
      if !seen[shards.id, default: []].insert(shards.directory).inserted {
        throw .repeatedShards(shards.id, directory: shards.directory)
      }
      try check(shards.collection, "collection of the \(what)")
      try check(shards.diskType, "disk type of the \(what)")
      try check(shards.directory, "directory of the \(what)", VolumesLimits.pathBytesMaximum)
      if case .received(let source) = origin { try check(source, "source of the \(what)") }
    }
  }

  private static func check(
    _ text: String, _ what: String, _ maximum: Int = VolumesLimits.nameBytesMaximum
  ) throws(VolumesError) {
    let bytes = text.utf8.count
    if bytes > maximum { throw .tooLong(what: what, bytes: bytes, maximum: maximum) }
    if text.utf8.contains(0) { throw .zeroByte(what: what) }
  }
}

/// The limits of the volume map. Deciders check them; projectors do not.
public enum VolumesLimits {
  /// Bytes of a server name, and of each text of a volume except its directory.
  public static let nameBytesMaximum = 1023
  /// Bytes of a directory's path.
  public static let pathBytesMaximum = 4096
  /// Bytes of events per report. For larger differences the server repeats the report, because batches of the
  /// log are limited and other commands need their turn.
  public static let reportedBytesMaximum = 256 << 10
  /// An upper estimate of a record's overhead besides its key and message.
  static let recordBytes = 128
}
