public import Core
public import Database
public import EventLog
public import Projections

/// The volume map domain: which server has which volumes and shards, and their state.
public struct VolumesDomain: Domain {
  public typealias Event = VolumesEvent
  public typealias Command = VolumesCommand
  public typealias Reply = Varve_Volumes_Api_V1_VolumesReply
  public typealias DomainError = VolumesError

  public let name: ProjectionName = "volumes"
  public let version = 1
  /// One partition suffices, as changes are rare.
  public let topic: TopicName
  public let schema = Schema("volumes", VolumesMigrations.migrations, indexes: VolumesMigrations.indexes)

  public static let topicText = "volumes"

  public init() throws(LogError) { topic = try TopicName(Self.topicText) }

  /// The server, so that its reports are decided in order.
  public func key(of command: VolumesCommand) -> ByteBuffer { ByteBuffer(command.server) }

  public func decide(
    _ command: VolumesCommand, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<VolumesDomain> {
    do { try command.check() } catch { return .refused(error) }
    let decider = VolumesDecider(queries: VolumeMapQueries(tables))
    switch command {
    case .report(let report): return try await decider.report(report)
    case .forget(let server): return try await decider.forget(server)
    }
  }
}
