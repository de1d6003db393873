package import AdminGateway
import Capture
import CommandLine
import Core
import Database
import EventLog
import Features
import HTTP
import Node
import Observability
import Projections
import Protobuf
import Runtime

/// The operations on change data capture.
package enum CaptureOperations {
  static let all: [AnyNodeOperation] = [status, snapshot]

  package struct Status: Codable, Sendable {
    /// The position in one of Debezium's topics.
    package struct TopicPosition: Codable, Sendable {
      let topic: String
      let partition: Int
      let offset: Int64
    }

    package struct FailedTable: Codable, Sendable {
      package let table: String
      let stage: String
      package let cause: String
      package let remedy: String
      package let text: String
    }

    package let server: String
    package let file: String
    package let offset: UInt64
    package let gtids: String
    package let topics: [TopicPosition]
    package let tables: Int
    package let pendingTables: [String]
    package let failedTables: [FailedTable]
  }

  package struct SnapshotRequest: Codable, Sendable {
    /// As `database.table`; empty for all.
    let tables: [String]
    let confirmed: Bool

    package init(tables: [String], confirmed: Bool) {
      self.tables = tables
      self.confirmed = confirmed
    }
  }

  package static let status = NodeOperation(
    "canal status", .get, "/capture", right: .manage,
    "Show the position in the binlog, and the tables that are pending or have failed.",
    example: Nothing()
  ) { _, call in
    let captured = try await StoredProjections.with(call, awaitsNode: false) { stored in
      let separate = try await stored.models.current(of: CaptureProjection(.separate).name)
      let topic = call.node.configuration.captureTopic(hasSeparateTopic: separate != nil)
      let found = try await stored.models.readCurrent(CaptureProjection(topic), on: stored.loop) {
        try await CapturedTables(reading: $0)
      }
      guard let found else {
        throw CommandFailure(
          .data, "nothing was captured yet", hint: "see the keys under canal in the configuration")
      }
      return found.output
    }
    let stalled = try await call.node.blocking { [node = call.node] in try node.logDirectory().consumers() }
      .compactMap { consumer in
        DebeziumTopics.stalledTable(markedBy: consumer.name).flatMap { captured.name(of: $0) }.map {
          TableFailure(
            $0, at: .debezium,
            cause:
              "its topic lacks the changes from offset \(consumer.position) of canal on; the node's log has the error"
          )
        }
      }
    let health = call.node.serving?.context.health.report.components.first { $0.name == CaptureFeature.name }
    if case .notReady(let reason) = health?.state {
      call.warn("the node is not following the binlog at present: \(reason)")
    }
    let position = captured.position ?? Varve_Canal_V1_PositionReached()
    return Status(
      server: position.server, file: position.file, offset: UInt64(position.offset), gtids: position.gtids,
      topics: position.topics.map {
        .init(topic: $0.topic, partition: Int($0.partition), offset: Int64($0.offset))
      },
      tables: captured.tables.count, pendingTables: position.snapshots.map { "\($0.database).\($0.name)" },
      failedTables: (captured.failures + stalled).map {
        .init(
          table: $0.table.description, stage: $0.stage.rawValue, cause: $0.cause, remedy: $0.remedy,
          text: $0.description)
      })
  }

  package static let snapshot = NodeOperation(
    "canal snapshot", .post, "/capture/snapshots", right: .node,
    "Have the node read tables from the source again.",
    example: SnapshotRequest(tables: ["shop.orders"], confirmed: false), subject: ["tables"]
  ) { request, call in
    guard request.tables.count <= 10_000, request.tables.allSatisfy({ (3...512).contains($0.utf8.count) })
    else {
      throw CommandFailure(.usage, "tables takes up to 10000 names of the form database.table")
    }
    let topics = try await call.node.logListing().topicDescriptions()
    let topic = call.node.configuration.captureTopic(
      hasSeparateTopic: topics.contains { $0.name.text == CaptureTopic.separate.rawValue })
    let partition = PartitionID(try CaptureProjection(topic).topic, 0)
    if request.tables.isEmpty && !request.confirmed {
      try refuse(replacing: try await captured(in: partition, of: call.node))
    }
    var event = Varve_Canal_V1_SnapshotRequested()
    event.tables = request.tables
    let type = try EventTypeName(of: Varve_Canal_V1_SnapshotRequested.self).description
    let record = Record(
      value: try event.serializedBytes(), headers: [RecordHeader(key: "ce_type", value: ByteBuffer(type))])
    _ = try await call.node.segments().partition(partition).append([record], .durable)
    return Nothing()
  }

  /// Reads the topic itself, since a read model may be behind it or missing.
  private static func captured(in partition: PartitionID, of node: OperatedNode) async throws
    -> CapturedTables
  {
    let source: any EventSource =
      if case .open(let log) = node.separateLog {
        log.events
      } else {
        DirectoryEventSource(try node.segmentFiles(), pool: node.loop.pool)
      }
    return try await CapturedTables(of: partition, in: source)
  }

  private static func refuse(replacing captured: CapturedTables) throws {
    if captured.tables.isEmpty { return }
    let origin =
      captured.hasOwnRows
      ? "They were imported into this log or changed there, so it may have the only copy of their rows"
      : "They were captured from \(captured.position?.server ?? "")"
    throw CommandFailure(
      .usage,
      messages: [
        "\(captured.tables.count.counted("table")) would be replaced by the source's table of the same name, or dropped if "
          + "there is none: \(captured.tables.keys.sorted().map(\.description).joined(separator: ", ")). \(origin)"
      ],
      hint: "nothing was changed; confirm with --yes, or name the tables to read"
        + (captured.followsSource ? "" : ". `varve bangumi export` saves the tables of Bangumi's API"))
  }
}
