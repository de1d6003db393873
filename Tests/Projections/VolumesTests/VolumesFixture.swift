import Database
import DomainTestKit
import EventLog
import Projections
import Runtime
import Volumes

typealias VolumesService = DomainService<VolumesDomain>

extension DomainFixture<VolumesDomain> {
  convenience init(_ kind: StoreKind = .sqlite, time: any TimeSource = SystemTime()) throws {
    try self.init(try VolumesDomain(), kind, time: time)
  }
}

extension VolumesService {
  /// Runs queries on the map.
  func view<Output: Sendable>(
    _ body: @escaping @Sendable (VolumeMapQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    try await read { tables throws(DatabaseError) in try await body(VolumeMapQueries(tables)) }
  }

  /// The error with which the domain refuses a command.
  func refusal(of command: VolumesCommand) async throws -> VolumesError? {
    do throws(CommandError<VolumesError>) {
      try await submit(command)
      return nil
    } catch .refused(let refusal) {
      return refusal
    }
  }
}

extension VolumesCommand {
  /// A report of server `a:1` with volumes.
  static func has(_ volumes: ReportedVolume..., unmounted: Set<VolumeNumber> = []) -> VolumesCommand {
    .report(VolumeReport(server: "a:1", volumes: volumes, unmounted: unmounted))
  }
}

extension VolumesCommand {
  /// A report of server `a:1` with shards, and no volumes.
  static func hasShards(_ shards: ReportedShards...) -> VolumesCommand {
    .report(VolumeReport(server: "a:1", volumes: [], shards: shards))
  }
}

extension ReportedShards {
  /// Shards of volume 1 in a directory.
  static func some(
    _ mounted: Int..., unmounted: [Int] = [], in directory: String = "/srv", cutAt: Int = 5,
    origin: Origin = .found
  ) -> ReportedShards {
    ReportedShards(
      ShardDescription(
        of: 1, directory: directory, cutAt: cutAt, mounted: ShardNumbers(mounted),
        unmounted: ShardNumbers(unmounted)), origin: origin)
  }
}

extension ReportedVolume {
  /// An empty, writable volume.
  static func plain(
    _ id: VolumeNumber, replication: String = "000", seals: VolumeReadOnlyReasons = [], needles: Int = 0,
    vacuums: Int = 0, faults: Int? = nil, origin: Origin = .found
  ) -> ReportedVolume {
    ReportedVolume(
      id, VolumeDescription(replication: replication, directory: "/srv"),
      VolumeCondition(seals: seals, dataBytes: 8 + needles * 100, needles: needles, vacuums: vacuums),
      faults: faults, origin: origin)
  }
}

extension EventLog {
  /// Short names of all events about volumes, such as `Created`.
  func volumeEvents() throws -> [String] {
    try eventTypes(of: try VolumesDomain().topic).map { type in
      let name = type.split(separator: ".").dropFirst(2).first ?? ""
      return String(name.hasPrefix("Volume") ? name.dropFirst(6) : name)
    }
  }
}
