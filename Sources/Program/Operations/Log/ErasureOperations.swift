package import AdminGateway
import ClusterCalls
import CommandLine
import Core
import Database
package import DeclaredProjections
import EventLog
import Features
import HTTP
import LibP2P
import LogReplication
import Node
import Projections
import Runtime

/// The erasure of the events of keys. The keys are only in the body of a request, so the audit and the list of jobs never have them.
package enum ErasureOperations {
  package struct Request: Codable, Sendable {
    let topic: String
    let keys: [String]
    /// True if the keys are binary, and are given in Base64.
    let base64: Bool
    let acceptChanges: Bool

    package init(topic: String, keys: [String], base64: Bool, acceptChanges: Bool) {
      self.topic = topic
      self.keys = keys
      self.base64 = base64
      self.acceptChanges = acceptChanges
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

    package let events: Int
    package let firstEvents: [Event]
    package let projections: [String]
    package let changes: [RowChanges]
  }

  static let all: [AnyNodeOperation] = [erase, plan]

  private static let example = Request(topic: "jobs", keys: ["anna"], base64: false, acceptChanges: false)
  private static let pollInterval = Duration.milliseconds(100)
  /// The number of polls in a row for which an obstacle is waited for, since a node may just be starting, and Kafka's
  /// consumers commit their offsets every five seconds.
  private static let obstructedPollsMaximum = 70

  package static let erase = NodeOperation(
    "log erase", .post, "/topics/{topic}/erasure", right: .manage, scope: .node,
    "Erase the events of some keys from all nodes, with all that was computed from them.", example: example,
    kind: .job
  ) { (request, call) -> Erased in
    let declared = try await feature(call)
    if let open = declared.erasures.openStep {
      let hint =
        "these keys have not been erased; run the command again when the earlier erasure has finished"
      try await wait(for: "an earlier erasure is recorded", hint: hint, call) {
        let progress = await declared.erasures.progress(from: open)
        return declared.erasures.openStep == nil ? [:] : ["the leader": progress]
      }
    }
    let erasure = try await prepare(request, in: declared.catalogue, call)
    let first = try await record(erasure, acceptsChanges: request.acceptChanges, declared, call)
    let hint =
      "the erasure finishes by itself, and `varve status` shows it until then; "
      + "repeating the command would also erase the events that the keys get meanwhile"
    try await wait(for: "the erasure is recorded", hint: hint, call) {
      await progress(from: first, declared, call)
    }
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
    if let reason = erasure.absentGuard { call.warn("the erasure needs --accept-changes, because \(reason)") }
    let events = erasure.firstEvents.map { Plan.Event(partition: $0.partition, offset: $0.offset) }
    try await call.write(
      line: Plan(
        events: erasure.events, firstEvents: events, projections: erasure.projections.map(\.text),
        changes: try await erasure.changes()))
    return Nothing()
  }

  /// Returns the index of the erasure's first step.
  private static func record(
    _ erasure: KeyErasure, acceptsChanges: Bool, _ declared: DeclaredFeature.Running, _ call: NodeCall
  ) async throws -> Int {
    if let earlier = erasure.earlierStep { return earlier }
    let hint =
      "nothing is erased yet, and the tables in use serve; the erasure goes on by itself, and `varve status` shows it"
    do {
      try await erasure.propose(by: call.caller.name, acceptsChanges: acceptsChanges)
      while true {
        if let first = try erasure.recordedStep() { return first }
        try await wait(for: "the erasure is prepared", hint: hint, call) {
          guard let open = declared.erasures.openStep,
            case .success(nil) = Result(catching: erasure.recordedStep)
          else { return [:] }
          return ["the leader": await declared.erasures.progress(from: open)]
        }
      }
    } catch let withdrawal as RevisionWithdrawn {
      throw CommandFailure(
        .data, "nothing was erased, because \(withdrawal)",
        hint: withdrawal.lacksConsent
          ? "`--plan` shows the rows, and `--accept-changes` erases the keys anyway" : nil)
    }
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
    guard (1...KeyErasure.keysMaximum).contains(request.keys.count) else {
      throw CommandFailure(.usage, "an erasure takes 1 to \(KeyErasure.keysMaximum) keys")
    }
    let keys = try request.keys.map { text in
      guard let key = request.base64 ? try? Base64.standard.decode(text) : ByteBuffer(text) else {
        throw CommandFailure(.usage, "a key is not valid Base64")
      }
      return key
    }
    let erasure = try await KeyErasure(of: keys, in: topic, registry)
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
          .temporary, "\(subject), but is outstanding on \(reasons.joined(separator: " and "))",
          hint: hint)
      }
      try await call.node.loop.time.sleep(for: pollInterval)
    }
  }
}
