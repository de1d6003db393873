import CommandLine
package import Disk
import Features
package import Needles
package import Runtime
package import VolumeGateway

/// The addresses of the machine, replaceable in tests.
package protocol HostInfoSource {
  /// The address for other machines.
  var address: String { get }
  /// Resolves a name; nil when it has no address.
  func address(of name: String) -> IPAddress?
}

/// The validated settings of `varve volume`.
package struct VolumeOptions: Sendable {
  package let identity: VolumeServerIdentity
  /// The masters to contact first.
  package let masters: [ServerAddress]
  package let bindAddress: IPAddress
  /// The port of the read-only listener; nil: none.
  package let publicPort: UInt16?
  /// The address of the metrics port; nil: none.
  package let metrics: SocketAddress?
  package let locations: [DiskLocationSettings]
  package let indexDirectory: FilePath?
  package let mapKind: NeedleMapKind
  /// nil: the width of the existing volumes.
  package let offsetWidth: OffsetWidth?
  package let server: VolumeServerConfiguration
  package let whiteList: String
  package let idleTimeout: Duration
  /// The time between leaving the master and stopping.
  package let stopDelay: Duration
  /// The first directory of the search for security.toml.
  package let configurationDirectory: String?
  package let securityFile: String?
  package let verbosity: Int
  /// The data directory of the volume map; nil: none.
  package let eventLog: FilePath?
  let eventNode: VolumeEventNode?
  /// The file with the token for the admin API; nil: no API.
  let adminTokenFile: FilePath?

  /// - Parameter directory: the working directory, for relative paths.
  package init(
    _ flags: VolumeArguments, directory: FilePath, machine: some HostInfoSource
  ) throws {
    let port: UInt16 = try flags.number("port", 1...UInt16.max)
    let ip = flags.text("ip") ?? machine.address
    identity = try Self.identity(flags, ip, port)
    let publicPort: UInt16 = try flags.number("port.public", 0...UInt16.max)
    self.publicPort = publicPort == 0 || publicPort == port ? nil : publicPort
    masters = try Self.masters(flags)
    bindAddress = try Self.address(flags.text("ip.bind") ?? ip, "-ip.bind", machine)
    let metricsPort: UInt16 = try flags.number("metricsPort", 0...UInt16.max)
    let metricsAddress = try flags.text("metricsIp").map { (ip) in
      try Self.address(ip, "-metricsIp", machine)
    }
    metrics = metricsPort == 0 ? nil : .ip(metricsAddress ?? bindAddress, port: metricsPort)
    locations = try Self.locations(flags, directory)
    indexDirectory = flags.text("dir.idx").map { directory.resolving($0) }
    mapKind = try Self.mapKind(flags)
    offsetWidth = try Self.offsetWidth(flags)
    server = try Self.server(flags)
    whiteList = flags.text("whiteList") ?? ""
    idleTimeout = .seconds(try flags.number("idleTimeout", 1...86_400))
    stopDelay = .seconds(try flags.number("preStopSeconds", 0...3600))
    configurationDirectory = flags.text("config_dir")
    securityFile = flags.text("securityFile")
    verbosity = try flags.number("v", 0...4)
    eventLog = flags.text("eventLog").map { directory.resolving($0) }
    eventNode = try VolumeEventNode(flags, directory: directory)
    adminTokenFile = flags.text("adminTokenFile").map { directory.resolving($0) }
    if adminTokenFile != nil && (eventLog == nil || metrics == nil) {
      throw CommandFailure(.usage, "-adminTokenFile needs -eventLog and -metricsPort")
    }
  }

  // MARK: Parsing

  private static func identity(
    _ flags: VolumeArguments, _ ip: String, _ port: UInt16
  ) throws -> VolumeServerIdentity {
    var grpcPort: UInt16 = try flags.number("port.grpc", 0...UInt16.max)
    if grpcPort == 0 {
      let (defaultPort, overflow) = port.addingReportingOverflow(ServerAddress.grpcDistance)
      guard !overflow else {
        throw CommandFailure(
          .usage, "-port: the default gRPC port, \(port) + 10000, is out of range",
          hint: "set -port.grpc")
      }
      grpcPort = defaultPort
    }
    let publicPort: UInt16 = try flags.number("port.public", 0...UInt16.max)
    var identity = VolumeServerIdentity(
      host: ip, port: port, grpcPort: grpcPort, id: flags.text("id"),
      dataCenter: flags.text("dataCenter") ?? "", rack: flags.text("rack") ?? "")
    if let url = flags.text("publicUrl") {
      identity.publicURL = url
    } else if publicPort != 0 {
      identity.publicURL = ip.contains(":") ? "[\(ip)]:\(publicPort)" : "\(ip):\(publicPort)"
    }
    return identity
  }

  private static func masters(_ flags: VolumeArguments) throws -> [ServerAddress] {
    let name = flags.text("mserver") == nil ? "master" : "mserver"
    var masters: [ServerAddress] = []
    for entry in (flags.text(name) ?? "").split(separator: ",") {
      guard let master = ServerAddress(entry) else {
        throw VolumeArguments.invalid("-\(name)", String(entry), accepted: "host:port, or host:port.grpcPort")
      }
      masters.append(master)
    }
    guard !masters.isEmpty else { throw CommandFailure(.usage, "-\(name) is empty") }
    return masters
  }

  private static func address(
    _ text: String, _ name: String, _ machine: some HostInfoSource
  ) throws -> IPAddress {
    guard let address = IPAddress(text) ?? machine.address(of: text) else {
      throw CommandFailure(.usage, "\(name): cannot resolve \(Quoting.quoted(text))", hint: "set -ip.bind")
    }
    return address
  }

  private static func locations(
    _ flags: VolumeArguments, _ directory: FilePath
  ) throws -> [DiskLocationSettings] {
    let paths = (flags.text("dir") ?? "/tmp").split(separator: ",")
    guard !paths.isEmpty else { throw CommandFailure(.usage, "-dir is empty") }
    let maxima = try flags.list("max", count: paths.count)
    let disks = try flags.list("disk", count: paths.count)
    let hasOwnMinimum = flags.text("minFreeSpace") != nil
    let minima = try flags.list(hasOwnMinimum ? "minFreeSpace" : "minFreeSpacePercent", count: paths.count)
    let tags = tags(flags.text("tags") ?? "", count: paths.count)
    var locations: [DiskLocationSettings] = []
    for (index, path) in paths.enumerated() {
      locations.append(
        DiskLocationSettings(
          path: directory.resolving(String(path)), diskType: disks[index],
          volumesMaximum: try VolumeArguments.number(maxima[index], "-max", 0...1_000_000),
          freeSpaceMinimum: try FreeSpaceMinimum(flag: minima[index]), tags: tags[index]))
    }
    return locations
  }

  /// One group of tags for all directories, or one for each; missing groups are empty.
  private static func tags(_ text: String, count: Int) -> [[String]] {
    let groups = text.split(separator: ",", omittingEmptySubsequences: false).map { group in
      var words: [String] = []
      for word in group.split(separator: ":") {
        let word = word.drop { $0 == " " }.prefix { $0 != " " }.lowercased()
        if !word.isEmpty && !words.contains(word) { words.append(word) }
      }
      return words
    }
    return (0..<count).map { groups.count == 1 ? groups[0] : $0 < groups.count ? groups[$0] : [] }
  }

  private static func mapKind(_ flags: VolumeArguments) throws -> NeedleMapKind {
    switch flags.text("index") ?? "" {
    case "memory": return .memory
    case "leveldb", "leveldbMedium", "leveldbLarge": return .disk
    case let text:
      throw VolumeArguments.invalid(
        "-index", text, accepted: "memory, leveldb, leveldbMedium or leveldbLarge")
    }
  }

  private static func offsetWidth(_ flags: VolumeArguments) throws -> OffsetWidth? {
    switch flags.text("index.offsetBytes") {
    case nil: return nil
    case "4": return .four
    case "5": return .five
    case let text?: throw VolumeArguments.invalid("-index.offsetBytes", text, accepted: "4 or 5")
    }
  }

  private static func shardLayout(
    _ flags: VolumeArguments
  ) throws -> VolumeEncoder.Layout {
    switch flags.text("ec.layout") ?? "" {
    case "striped": return .striped
    case "oneRow": return .oneRow
    case let text: throw VolumeArguments.invalid("-ec.layout", text, accepted: "striped or oneRow")
    }
  }

  private static func server(_ flags: VolumeArguments) throws -> VolumeServerConfiguration {
    var server = VolumeServerConfiguration()
    let mode = flags.text("readMode") ?? ""
    guard let readMode = VolumeReadMode(rawValue: mode) else {
      throw VolumeArguments.invalid("-readMode", mode, accepted: "local, proxy or redirect")
    }
    server.readMode = readMode
    server.uploadBytesMaximum = try flags.mebibytes("fileSizeLimitMB") ?? .max
    server.uploads = InFlightLimit(
      bytesMaximum: try flags.mebibytes("concurrentUploadLimitMB"),
      timeout: try flags.duration("inflightUploadDataTimeout"))
    server.downloads = InFlightLimit(
      bytesMaximum: try flags.mebibytes("concurrentDownloadLimitMB"),
      timeout: try flags.duration("inflightDownloadDataTimeout"))
    server.fixesOrientation = try flags.parseBool("images.fix.orientation")
    server.shardLayout = try shardLayout(flags)
    server.compactionBytesPerSecond = try flags.mebibytes("compactionMBps")
    server.maintenanceBytesPerSecond = try flags.mebibytes("maintenanceMBps")
    server.allowsAnyEndpoint = try flags.parseBool("volume.allowUntrustedRemoteEndpoints")
    return server
  }
}

extension FilePath {
  func resolving(_ path: String) -> FilePath {
    path.beginsWithSlash ? FilePath(path) : self / path
  }
}

extension VolumeArguments {
  /// Converts mebibytes to bytes; nil for 0.
  fileprivate func mebibytes(_ name: String) throws -> Int? {
    let count: Int = try number(name, 0...1_000_000_000)
    return count == 0 ? nil : count << 20
  }
}

extension FreeSpaceMinimum {
  /// Parses `1`, a percentage, or `10GiB`.
  fileprivate init(flag text: String) throws {
    let accepted = "a percentage up to 100, or a size such as 10GiB"
    let number = text.prefix { $0.isNumber || $0 == "." }
    let unit = text.dropFirst(number.count).drop { $0 == " " }.lowercased()
    let factors: [String: Double] = [
      "": 1, "b": 1, "k": 1e3, "kb": 1e3, "m": 1e6, "mb": 1e6, "g": 1e9, "gb": 1e9, "t": 1e12, "tb": 1e12,
      "ki": 0x1p10, "kib": 0x1p10, "mi": 0x1p20, "mib": 0x1p20, "gi": 0x1p30, "gib": 0x1p30, "ti": 0x1p40,
      "tib": 0x1p40,
    ]
    guard let value = Double(number), let factor = factors[unit], value * factor < 0x1p62 else {
      throw VolumeArguments.invalid("-minFreeSpace", text, accepted: accepted)
    }
    self = unit.isEmpty && value <= 100 ? .percent(value) : .bytes(UInt64(value * factor))
  }
}
