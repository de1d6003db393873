import Core
import Database
import Projections
import Protobuf

/// The decider of volume commands. It turns the difference between a report and the tables into events, so
/// that lost or repeated reports do no harm.
struct VolumesDecider {
  typealias Reply = VolumesDomain.Reply

  let queries: VolumeMapQueries

  func forget(_ server: String) async throws(DatabaseError) -> Decision<VolumesDomain> {
    let volumes = try await queries.volumes(of: server)
    let shards = try await queries.shards(of: server)
    if volumes.isEmpty && shards.isEmpty { return .refused(.unknownServer(server)) }
    var event = Varve_Volumes_V1_ServerForgotten()
    event.server = server
    return accepted([.forgotten(event)], of: server)
  }

  func report(_ report: VolumeReport) async throws(DatabaseError) -> Decision<VolumesDomain> {
    let known = try await queries.volumes(of: report.server)
    let knownShards = try await queries.shards(of: report.server)
    var missing = Dictionary(uniqueKeysWithValues: known.map { ($0.id, $0) })
    var events: [VolumesEvent] = []
    var bytes = 0
    /// Adds the events of one volume: all or none, because each contains the volume's final state.
    func add(_ newEvents: [VolumesEvent]) -> Bool {
      bytes += newEvents.reduce(0) {
        $0 + $1.message.serializedSize + report.server.utf8.count + VolumesLimits.recordBytes
      }
      if bytes > VolumesLimits.reportedBytesMaximum && !events.isEmpty { return false }
      events += newEvents
      return true
    }
    for volume in report.volumes.sorted(by: { $0.id < $1.id }) {
      let before = missing.removeValue(forKey: volume.id)
      guard add(VolumeDifference(server: report.server, before: before, now: volume).events) else {
        return accepted(events, of: report.server, isPartial: true)
      }
    }
    for volume in known where missing[volume.id] != nil {
      let hasFiles = report.unmounted.contains(volume.id)
      if hasFiles && !volume.isMounted { continue }
      guard add([Self.removal(volume, hasFiles: hasFiles)]) else {
        return accepted(events, of: report.server, isPartial: true)
      }
    }
    for difference in Self.differences(report, knownShards.map(\.description)) {
      guard add(difference.events) else { return accepted(events, of: report.server, isPartial: true) }
    }
    return accepted(events, of: report.server)
  }

  /// Returns the difference for each directory in the report or the tables.
  private static func differences(
    _ report: VolumeReport, _ known: [ShardDescription]
  ) -> [ShardDifference] {
    struct DirectoryKey: Hashable {
      let id: VolumeNumber
      /// The tables compare bytes, so they can have two directories that are equal as strings.
      let directory: [UInt8]

      init(_ shards: ShardDescription) {
        id = shards.id
        directory = Array(shards.directory.utf8)
      }
    }
    var missing = Dictionary(uniqueKeysWithValues: known.map { (DirectoryKey($0), $0) })
    let server = report.server
    var differences = report.shards.map { now in
      ShardDifference(
        server: server, before: missing.removeValue(forKey: DirectoryKey(now.description)), now: now)
    }
    for before in missing.values {
      var empty = before
      empty.mounted = []
      empty.unmounted = []
      differences.append(ShardDifference(server: server, before: before, now: ReportedShards(empty)))
    }
    return differences.sorted { left, right in
      let left = left.now.description
      let right = right.now.description
      return (left.id, left.directory) < (right.id, right.directory)
    }
  }

  private static func removal(_ volume: MappedVolume, hasFiles: Bool) -> VolumesEvent {
    if hasFiles {
      var event = Varve_Volumes_V1_VolumeUnmounted()
      event.server = volume.server
      event.volumeID = volume.id.rawValue
      return .unmounted(event)
    }
    var event = Varve_Volumes_V1_VolumeDeleted()
    event.server = volume.server
    event.volumeID = volume.id.rawValue
    return .deleted(event)
  }

  private func accepted(
    _ events: [VolumesEvent], of server: String, isPartial: Bool = false
  ) -> Decision<VolumesDomain> {
    var reply = Reply()
    reply.events = UInt32(events.count)
    reply.isPartial = isPartial
    return .accepted(events.map { NewEvent($0, about: server) }, reply: reply)
  }
}

/// The difference between the stored and the reported state of a volume on a server.
struct VolumeDifference {
  let server: String
  /// nil if the tables do not have the volume there.
  let before: MappedVolume?
  let now: ReportedVolume

  /// The events that explain the difference, in a plausible order; empty if only statistics have changed.
  var events: [VolumesEvent] {
    guard let before, before.isMounted else { return [arrival] }
    var events: [VolumesEvent] = []
    if before.description != now.description {
      var event = Varve_Volumes_V1_VolumeConfigured()
      event.server = server
      event.volume = volume
      event.condition = condition
      events.append(.configured(event))
    }
    if before.condition.vacuums != now.condition.vacuums {
      var event = Varve_Volumes_V1_VolumeVacuumed()
      event.server = server
      event.volumeID = now.id.rawValue
      event.condition = condition
      events.append(.vacuumed(event))
    }
    if before.condition.seals != now.condition.seals { events.append(sealing) }
    if let faults = now.faults, faults != before.faults {
      var event = Varve_Volumes_V1_VolumeScrubbed()
      event.server = server
      event.volumeID = now.id.rawValue
      event.condition = condition
      event.faults = UInt32(clamping: faults)
      events.append(.scrubbed(event))
    }
    return events
  }

  private var volume: Varve_Volumes_V1_Volume { now.description.message(of: now.id) }
  private var condition: Varve_Volumes_V1_Condition { now.condition.message }

  private var arrival: VolumesEvent {
    switch now.origin {
    case .found:
      var event = Varve_Volumes_V1_VolumeMounted()
      event.server = server
      event.volume = volume
      event.condition = condition
      return .mounted(event)
    case .created:
      var event = Varve_Volumes_V1_VolumeCreated()
      event.server = server
      event.volume = volume
      event.condition = condition
      return .created(event)
    case .received(let source):
      var event = Varve_Volumes_V1_VolumeReceived()
      event.server = server
      event.volume = volume
      event.condition = condition
      event.source = source
      return .received(event)
    case .decoded:
      var event = Varve_Volumes_V1_VolumeDecoded()
      event.server = server
      event.volume = volume
      event.condition = condition
      return .decoded(event)
    }
  }

  private var sealing: VolumesEvent {
    if now.condition.seals.isEmpty {
      var event = Varve_Volumes_V1_VolumeUnsealed()
      event.server = server
      event.volumeID = now.id.rawValue
      event.condition = condition
      return .unsealed(event)
    }
    var event = Varve_Volumes_V1_VolumeSealed()
    event.server = server
    event.volumeID = now.id.rawValue
    event.condition = condition
    return .sealed(event)
  }
}

/// The difference between the stored and the reported shards of one volume in one directory.
struct ShardDifference {
  let server: String
  /// nil if the tables have no shards there.
  let before: ShardDescription?
  let now: ReportedShards

  /// The events that explain the difference, in a plausible order. Each contains the final state.
  var events: [VolumesEvent] {
    let after = now.description
    if before == after || (before == nil && after.all.isEmpty) { return [] }
    let had = before?.all ?? []
    let wereMounted = before?.mounted ?? []
    var events: [VolumesEvent] = []
    if !after.all.subtracting(had).isEmpty || before?.cutAt != after.cutAt, let arrival {
      events.append(arrival)
    }
    if !had.subtracting(after.all).isEmpty { events.append(.shardsDeleted(event())) }
    if !after.mounted.subtracting(wereMounted).isEmpty { events.append(.shardsMounted(event())) }
    if !wereMounted.intersection(after.unmounted).isEmpty { events.append(.shardsUnmounted(event())) }
    // Only unmounted files or other properties have changed.
    if events.isEmpty {
      events = [after.mounted.isEmpty ? .shardsUnmounted(event()) : .shardsMounted(event())]
    }
    return events
  }

  /// The event for new shards; nil if their origin is unknown.
  private var arrival: VolumesEvent? {
    switch now.origin {
    case .found: return nil
    case .encoded: return .encoded(event())
    case .rebuilt: return .shardsRebuilt(event())
    case .received(let source):
      var event: Varve_Volumes_V1_ShardsReceived = event()
      event.source = source
      return .shardsReceived(event)
    }
  }

  private func event<Event: ShardEvent>() -> Event {
    var event = Event()
    event.server = server
    event.shards = now.description.message
    return event
  }
}

/// An event message with the shards that a server has after it.
protocol ShardEvent {
  init()
  var server: String { get set }
  var shards: Varve_Volumes_V1_Shards { get set }
}

extension Varve_Volumes_V1_VolumeEncoded: ShardEvent {}
extension Varve_Volumes_V1_ShardsReceived: ShardEvent {}
extension Varve_Volumes_V1_ShardsRebuilt: ShardEvent {}
extension Varve_Volumes_V1_ShardsMounted: ShardEvent {}
extension Varve_Volumes_V1_ShardsUnmounted: ShardEvent {}
extension Varve_Volumes_V1_ShardsDeleted: ShardEvent {}
