package import AdminGateway
import ClusterCalls
import CommandLine
import Core
import Database
import DeclaredProjections
import EventLog
import Features
import HTTP
import LibP2P
import LogReplication
import Node
import Projections
import Runtime

/// The erasure of a key's events. The key is only in the body of a request, so the audit and the list of jobs never have the key.
package enum ErasureOperations {
  package struct Request: Codable, Sendable {
    let topic: String
    let key: String
    /// True if the key is binary, and is given in Base64.
    let base64: Bool

    package init(topic: String, key: String, base64: Bool) {
      self.topic = topic
      self.key = key
      self.base64 = base64
    }
  }

  package struct Erased: Codable, Sendable {
    package let events: Int
    package let projections: [String]
  }

  package struct Plan: Codable, Sendable {
    package struct Event: Codable, Sendable {
      package let partition: Int
      package let offset: Int64
    }

    package struct Row: Codable, Sendable {
      package let before, after: String?
    }

    package struct Table: Codable, Sendable {
      package let projection, table: String
      package let rows: Int
      package let firstRows: [Row]
    }

    package let events: Int
    package let firstEvents: [Event]
    package let projections: [String]
    package let tables: [Table]
  }

  static let all: [AnyNodeOperation] = [erase, plan]

  private static let example = Request(topic: "jobs", key: "anna", base64: false)
  private static let pollInterval = Duration.milliseconds(100)
  /// The number of polls in a row for which an obstacle is waited for, since a node may just be starting, and Kafka's
  /// consumers commit their offsets every five seconds.
  private static let obstructedPollsMaximum = 70

  package static let erase = NodeOperation(
    "log erase", .post, "/topics/{topic}/erasure", right: .manage, scope: .node,
    "Erase the events of a key from all nodes, with all that was computed from them.", example: example,
    kind: .job
  ) { (request, call) -> Erased in
    let declared = try await feature(call)
    if let open = declared.erasures.openStep {
      let hint = "this key has not been erased; run the command again when the earlier erasure has finished"
      try await wait(for: "an earlier erasure", hint: hint, call) {
        let progress = await declared.erasures.progress(from: open)
        return declared.erasures.openStep == nil ? [:] : ["the leader": progress]
      }
    }
    var erasure = try await prepare(request, in: declared.catalogue, call)
    let first = try await erasure.record(by: call.caller.name)
    let hint =
      "the erasure finishes by itself, and `varve status` shows it until then; "
      + "repeating the command would also erase the events that the key gets meanwhile"
    try await wait(for: "the erasure", hint: hint, call) { await progress(from: first, declared, call) }
    return Erased(events: erasure.events, projections: erasure.projections.map(\.text))
  }

  /// It is not a job, because a node keeps the results of jobs in files.
  package static let plan = NodeOperation(
    "log erase --plan", .post, "/topics/{topic}/erasure/plan", right: .manage, scope: .node,
    "Show the events that an erasure would remove and the rows that it would change, as one line.",
    example: example,
    kind: .writesLines
  ) { (request, call) -> Nothing in
    let erasure = try await prepare(request, in: feature(call).catalogue, call)
    let tables = try await erasure.changedTables().map { changed in
      Plan.Table(
        projection: changed.projection.text, table: changed.table, rows: changed.rows,
        firstRows: changed.firstRows.map {
          Plan.Row(before: $0.left.map($0.text), after: $0.right.map($0.text))
        })
    }
    let events = erasure.firstEvents.map { Plan.Event(partition: $0.partition, offset: $0.offset) }
    try await call.write(
      line: Plan(
        events: erasure.events, firstEvents: events, projections: erasure.projections.map(\.text),
        tables: tables))
    return Nothing()
  }

  private static func feature(_ call: NodeCall) async throws -> DeclaredFeature.Running {
    if call.node.configuration.isOnKafka {
      throw CommandFailure(.data, "the log is kept on Kafka, which cannot erase single records")
    }
    if let refusal = call.node.notLeader { throw refusal }
    return try await call.node.running(DeclaredFeature.self)
  }

  private static func prepare(_ request: Request, in registry: DeclarationRegistry, _ call: NodeCall)
    async throws -> KeyErasure
  {
    let topic = try TopicName(request.topic)
    try call.caller.require(.manage, on: .topic(topic.text))
    guard let key = request.base64 ? try? Base64.standard.decode(request.key) : ByteBuffer(request.key) else {
      throw CommandFailure(.usage, "the key is not valid Base64")
    }
    let erasure = try await KeyErasure(of: key, in: topic, registry)
    // A plan shows rows of these projections, and an erasure deletes their old generations.
    try call.requireReading(
      erasure.projections.flatMap { registry.history.entries[$0]?.allTopics.sorted() ?? [] })
    return erasure
  }

  /// The other nodes cannot be finished before the leader has recorded its last step.
  private static func progress(from first: Int, _ declared: DeclaredFeature.Running, _ call: NodeCall) async
    -> [String: ErasureProgress]
  {
    let own = call.node.serving?.nodeName ?? "this node"
    var nodes = [own: await declared.erasures.progress(from: first)]
    if nodes[own]?.isDone == false && declared.erasures.openStep != nil { return nodes }
    for node in call.node.serving?.clusterStatus?.leadership.roster.dataNodes ?? [] where node.name != own {
      do { nodes[node.name] = try await declared.erasureCalls.call(first, on: node.id) } catch {
        nodes[node.name] = ErasureProgress(obstacles: ["the node does not respond"])
      }
    }
    return nodes
  }

  /// Returns when all nodes are finished. Throws once all unfinished nodes have obstacles.
  private static func wait(
    for subject: String, hint: String, _ call: NodeCall, _ poll: () async -> [String: ErasureProgress]
  ) async throws {
    var obstructedPolls = 0
    while case let left = await poll().filter({ !$0.value.isDone }), !left.isEmpty {
      let isStuck = left.values.allSatisfy { !$0.obstacles.isEmpty }
      obstructedPolls = isStuck ? obstructedPolls + 1 : 0
      if obstructedPolls == obstructedPollsMaximum {
        let reasons = left.map { "\($0.key) (\($0.value.obstacles.joined(separator: "; ")))" }.sorted()
        throw CommandFailure(
          .temporary, "\(subject) is recorded, but is outstanding on \(reasons.joined(separator: " and "))",
          hint: hint)
      }
      try await call.node.loop.time.sleep(for: pollInterval)
    }
  }
}
