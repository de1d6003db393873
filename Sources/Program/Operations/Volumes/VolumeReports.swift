import AdminGateway
import CommandLine
import EventLog
import HTTP
package import Volumes

/// The operation with which volume servers keep a node's volume map up to date.
package enum VolumeReports {
  /// The maximum length of each list of a report.
  static let entriesMaximum = 20_000

  /// The complete state of a server.
  package struct Report: Codable, Sendable {
    let server: String
    let volumes: [Volume]
    /// The volumes whose files exist, but are not open.
    let unmounted: [UInt32]
    let shards: [Shards]
  }

  struct Volume: Codable, Sendable {
    enum Origin: String, Codable, CaseIterable, Sendable { case found, created, received, decoded }

    let volume, version, vacuums: UInt32
    let collection, replication, ttl, disk, directory: String
    let seals: [String]
    let dataBytes, needles, deletedNeedles, deletedBytes: UInt64
    let faults: UInt32?
    let origin: Origin
    /// The server from which it was received.
    let source: String?
  }

  struct Shards: Codable, Sendable {
    enum Origin: String, Codable, CaseIterable, Sendable { case found, encoded, rebuilt, received }

    let volume: UInt32
    let collection, disk, directory: String
    let dataShards, parityShards: UInt8
    let cutAtNs: Int
    let shards, unmountedShards: [Int]
    let origin: Origin
    let source: String?
  }

  package struct Receipt: Codable, Sendable {
    package let events: UInt32
    /// True if the same report must be sent again, because its changes did not fit into one command.
    package let isPartial: Bool
  }

  /// It is not audited, because most reports change nothing, and the others are recorded as events.
  package static let report = NodeOperation(
    "volumes report", .post, "/volume-reports", right: .report,
    "Bring the volume map up to date with the state of a volume server.",
    example: Report(server: "10.0.0.7:8080", volumes: [], unmounted: [], shards: []), audit: .never,
    bodyBytesMaximum: 8 << 20
  ) { (request, call) -> Receipt in
    if let principal = call.caller.rights?.principal, !principal.mayReport(server: request.server) {
      throw CommandFailure(
        .permission, "\(principal.name) may not report for the volume server \(request.server.prefix(250))",
        hint: "give the server a principal that names the server with --server")
    }
    let reply = try await VolumeOperations.map().submit(.report(request.checked()), call, mayCreate: true)
    return Receipt(events: reply.events, isPartial: reply.isPartial)
  }

}

extension VolumeReports.Report {
  package init(_ report: VolumeReport) {
    server = report.server
    unmounted = report.unmounted.map(\.rawValue)
    volumes = report.volumes.map { VolumeReports.Volume($0) }
    shards = report.shards.map { VolumeReports.Shards($0) }
  }

  /// The decider checks the texts.
  fileprivate func checked() throws -> VolumeReport {
    guard max(volumes.count, unmounted.count, shards.count) <= VolumeReports.entriesMaximum else {
      throw CommandFailure(.usage, "a list of a report may have \(VolumeReports.entriesMaximum) entries")
    }
    return VolumeReport(
      server: server, volumes: try volumes.map { try $0.checked() },
      unmounted: Set(unmounted.map { VolumeNumber(rawValue: $0) }),
      shards: try shards.map { try $0.checked() })
  }
}

extension VolumeReports.Volume {
  fileprivate init(_ reported: ReportedVolume) {
    let about = reported.description
    let condition = reported.condition
    volume = reported.id.rawValue
    version = UInt32(clamping: about.needleVersion)
    collection = about.collection
    replication = about.replication
    ttl = about.ttl
    disk = about.diskType
    directory = about.directory
    seals = condition.seals.words
    dataBytes = UInt64(clamping: condition.dataBytes)
    needles = UInt64(clamping: condition.needles)
    deletedNeedles = UInt64(clamping: condition.deletedNeedles)
    deletedBytes = UInt64(clamping: condition.deletedBytes)
    vacuums = UInt32(clamping: condition.vacuums)
    faults = reported.faults.map { UInt32(clamping: $0) }
    switch reported.origin {
    case .found:
      origin = .found
      source = nil
    case .created:
      origin = .created
      source = nil
    case .decoded:
      origin = .decoded
      source = nil
    case .received(let server):
      origin = .received
      source = server
    }
  }

  fileprivate func checked() throws -> ReportedVolume {
    let reasons = seals.compactMap { VolumeReadOnlyReasons(word: $0) }
    guard reasons.count == seals.count else {
      throw CommandFailure(.usage, "volume \(volume) has an unknown seal")
    }
    let about = VolumeDescription(
      collection: collection, replication: replication, ttl: ttl, diskType: disk, directory: directory,
      needleVersion: Int(version))
    let condition = VolumeCondition(
      seals: VolumeReadOnlyReasons(reasons), dataBytes: Int(clamping: dataBytes),
      needles: Int(clamping: needles),
      deletedNeedles: Int(clamping: deletedNeedles), deletedBytes: Int(clamping: deletedBytes),
      vacuums: Int(vacuums))
    let arrival: ReportedVolume.Origin =
      switch origin {
      case .found: .found
      case .created: .created
      case .decoded: .decoded
      case .received: .received(from: source ?? "")
      }
    return ReportedVolume(
      VolumeNumber(rawValue: volume), about, condition, faults: faults.map { Int($0) }, origin: arrival)
  }
}

extension VolumeReports.Shards {
  fileprivate init(_ reported: ReportedShards) {
    let about = reported.description
    volume = about.id.rawValue
    collection = about.collection
    disk = about.diskType
    directory = about.directory
    dataShards = UInt8(clamping: about.dataShards)
    parityShards = UInt8(clamping: about.parityShards)
    cutAtNs = about.cutAt
    shards = about.mounted.numbers
    unmountedShards = about.unmounted.numbers
    switch reported.origin {
    case .found:
      origin = .found
      source = nil
    case .encoded:
      origin = .encoded
      source = nil
    case .rebuilt:
      origin = .rebuilt
      source = nil
    case .received(let server):
      origin = .received
      source = server
    }
  }

  fileprivate func checked() throws -> ReportedShards {
    guard (shards + unmountedShards).allSatisfy((0..<ShardNumbers.countMaximum).contains) else {
      throw CommandFailure(
        .usage, "the shards of volume \(volume) must have numbers from 0 to \(ShardNumbers.countMaximum - 1)")
    }
    let about = ShardDescription(
      of: VolumeNumber(rawValue: volume), collection: collection, diskType: disk, directory: directory,
      dataShards: Int(dataShards), parityShards: Int(parityShards), cutAt: cutAtNs,
      mounted: ShardNumbers(shards),
      unmounted: ShardNumbers(unmountedShards))
    let arrival: ReportedShards.Origin =
      switch origin {
      case .found: .found
      case .encoded: .encoded
      case .rebuilt: .rebuilt
      case .received: .received(from: source ?? "")
      }
    return ReportedShards(about, origin: arrival)
  }
}
