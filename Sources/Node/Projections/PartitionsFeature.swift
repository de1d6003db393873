import ClusterCalls
import Core
import Log
import LogReplication
import Observability
import Projections
import Runtime

/// Lets the nodes of a cluster with PostgreSQL lead different partitions of a domain: docs/internals/partitions.md.
///
/// It opens the projection engine on followers too, and carries the events that they have decided to the leader's log. All other
/// tables still wait for `ProjectionsFeature`, and so for the node to lead.
struct PartitionsFeature: NodeFeature {
  static let name = "partitions"
  static let loggingModule = "projections"

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.spreadsSync ? nil : "sync.partitions"
  }

  private let projections: ProjectionsFeature
  private let partitions: Int
  private let appends: PeerMethod<ForwardedAppend, ForwardedAppend.Outcome>
  private let replicator = LockedValue<(any Replicator)?>(nil)

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    projections = try ProjectionsFeature(configuration, context)
    partitions = configuration.sync.partitions
    appends = PeerMethod("append", context.calls)
    context.metrics.gauge(
      "varve_sync_led_partitions", help: "Partitions of the sync server that are assigned to the node."
    ) {
      [replicator, partitions] in
      guard let replicator = replicator.withLock({ $0 }), case let status = replicator.status,
        status.activeLeader != nil
      else { return 0 }
      return Double((0..<partitions).count { status.leadership.leader(ofPartition: $0) == replicator.id })
    }
  }

  func start(_ scope: FeatureScope) async throws -> OpenProjections {
    let log = try await scope.need(LogFeature.self)
    let replication = try await scope.need(ReplicationFeature.self)
    replicator.withLock { $0 = replication?.replicator }
    try await appends.start(scope) { request, _ in try await request.execute(in: log) }
    let opened = try await projections.open(beside: log, scope) { events, partition, first throws(LogError) in
      try await forward(events, to: partition, at: first)
    }
    scope.every(.seconds(1), "silent-writers") { try await opened.engine.endSilentWriters() }
    return opened
  }

  private func forward(_ events: [Record], to partition: PartitionID, at first: LogOffset)
    async throws(LogError) -> LogOffset
  {
    let request = try ForwardedAppend(events, to: partition, at: first)
    let sent: PeerMethod<ForwardedAppend, ForwardedAppend.Outcome>.Outcome
    // The offset keeps a repetition from appending the events twice.
    do { sent = try await appends.callLeader(request, isRepeatable: true) } catch {
      throw error.isCertain ? .notLeader : .remote(error.reason)
    }
    switch sent.response {
    case .appended: return first.advanced(by: events.count)
    case _ where sent.isRepetition: throw .remote("the leader of the cluster has not confirmed an append")
    case .conflict(let next): throw .conflict(partition, expectedNext: first, next: LogOffset(max(0, next)))
    case .refused(let reason): throw .notAllowed(reason)
    }
  }
}

/// The events that the leader of a partition has decided, on their way to the leader of the cluster.
package struct ForwardedAppend: Codable, Sendable {
  package enum Outcome: Codable, Sendable {
    case appended
    case conflict(next: Int64)
    case refused(reason: String)
  }

  let partition: String
  /// A record batch, whose base offset must be the end of the partition.
  let batch: ByteBuffer
}

extension ForwardedAppend {
  fileprivate init(_ events: [Record], to partition: PartitionID, at first: LogOffset) throws(LogError) {
    let records = zip(first.value..., events).map {
      StoredRecord(offset: $0, timestamp: $1.timestamp ?? 0, record: $1)
    }
    self.partition = partition.description
    batch = try RecordBatch(read: records, before: first.value + Int64(events.count)).bytes
  }

  fileprivate func execute(in log: EventLog) async throws -> Outcome? {
    let batch = try RecordBatch(validating: batch)
    guard let id = PartitionID(directoryName: partition), Features.partitionedTopics.contains(id.topic.text),
      batch.header.baseOffset >= 0
    else { return .refused(reason: "only the leader of the cluster appends to \(partition)") }
    let (events, first) = (try batch.records().map(\.record), LogOffset(batch.header.baseOffset))
    do throws(LogError) {
      try await log.partition(id).append(events, AppendOptions(expectedNext: first))
      return .appended
    } catch {
      switch error {
      case .conflict(_, _, let next): return .conflict(next: next.value)
      case .notLeader: return nil
      case .batchTooLarge, .recordTooLarge: return .refused(reason: "\(error)")
      default: throw error
      }
    }
  }
}
