package import AdminGateway
import CBOR
import CommandLine
package import Core
import HTTP
import JSON
import LibP2P
import Log
import LogReplication
import Observability
import Projections
import Protobuf
import Runtime

/// A message of a forwarded operation. The follower sends `call`; the leader then requests or sends lines, and ends with one of the
/// last three. Requests and responses are JSON, as in the API.
package enum OperationMessage: Codable, Sendable {
  package struct Call: Codable, Sendable {
    let operation, request, requestID: String
    let idempotencyKey, position: String?
    let session: Session
    var traceparent: String?
  }

  case call(Call)
  case needsLines
  /// A piece of the lines; nil at the end of the request's.
  case lines(ByteBuffer?)
  case succeeded(response: String, position: String?, warnings: [String])
  case failed(Problem)
  case notLeader
}

/// Runs the operations of the console's users on the leader if a follower cannot, so that a browser may use any node. The leader
/// checks the rights again, and writes the audit.
///
/// It also passes operations that concern one node, such as its jobs, to the node that the caller names.
///
/// `Forwarding` carries one request and one response, while an operation may stream a file of any size.
final class OperationForwarding: Sendable {
  private typealias Call = OperationCall<Void>

  private static let protocolName = "/varve/operations/1"
  private static let pieceBytesMaximum = 1 << 20

  private let node: OperatedNode
  private let features: Features

  init(_ node: OperatedNode, _ features: Features) {
    (self.node, self.features) = (node, features)
    features.context.provide(
      PeerProtocol(name: Self.protocolName) { [weak self] in try await self?.accept($0) })
  }

  func bind(_ operation: AnyNodeOperation) -> BoundOperation {
    let bound = operation.bound(to: node)
    return bound.wrapped { [self] request, call, work in
      if let name = call.origin.node, name != features.nodeName {
        return try await run(bound.route, request, call, on: name)
      }
      return features.isInCluster ? try await run(bound.route, request, call, here: work) : try await work()
    }
  }

  // MARK: For a named node

  private func run(_ route: OperationRoute, _ request: JSONValue, _ call: Call, on name: String) async throws
    -> JSONValue
  {
    guard route.concernsOneNode else {
      throw CommandFailure(
        .usage, "\(route.name) cannot be passed to another node", hint: "leave out X-Varve-Node")
    }
    guard let relay = features.started(RelayFeature.self) ?? nil,
      let gate = features.context.provided(ConsoleGate.self).first,
      let other = relay.replicator.status.leadership.roster.dataNodes.first(where: { $0.name == name })
    else {
      throw CommandFailure.notFound(
        "this node knows no data node \(Quoting.quoted(name.prefix(64)))",
        hint: "`varve cluster status` lists the nodes")
    }
    let grant = await gate.grant(of: call.caller)
    let session =
      (call.caller.session as? ActiveSession)?.session
      ?? Session(
        grant: grant, address: call.caller.address, startedAt: gate.now,
        usedAt: gate.now)
    let first = OperationMessage.Call(
      operation: route.name, request: request.text(), requestID: call.origin.id,
      idempotencyKey: call.origin.idempotencyKey, position: nil, session: session,
      traceparent: call.origin.trace?.description)
    let last: OperationMessage
    do {
      last = try await relay.withStream(to: other.id, protocol: Self.protocolName, within: .seconds(2)) {
        stream in
        try await stream.sendMessage(.call(first))
        return try await stream.receiveMessage(
          until: stream.loop.deadline(in: JobTable.waitMaximum + .seconds(5)))
      }
    } catch {
      throw CommandFailure(
        .unavailable, "the node \(name) does not respond", hint: "the request failed with: \(error)")
    }
    guard let response = try Self.response(in: last, to: call) else {
      throw CommandFailure(.unavailable, "the node \(name) is starting, or runs an earlier release")
    }
    return response
  }

  // MARK: On a follower

  private func run(
    _ route: OperationRoute, _ request: JSONValue, _ call: Call, here work: () async throws -> JSONValue
  ) async throws -> JSONValue {
    guard call.caller.session != nil, !features.isLeading else { return try await work() }
    // The lines of a request can be read only once, and always change something.
    if route.kind != .readsLines {
      do { return try await work() } catch {
        let failure = error as? CommandFailure ?? CommandFailure(describing: error)
        guard failure?.reason == CommandFailure.notLeaderReason, !call.hasUsedStream else { throw error }
      }
    }
    let time = features.context.time
    let deadline = time.monotonic.advanced(by: Failover.waitMaximum)
    while !features.isLeading {
      if let response = try await send(route, request, call) {
        let result =
          route.kind == .job ? try await follow(try response.decoded(as: Job.self), call) : response
        // The next page should show the change. If this fails, the change has been made all the same.
        if route.method != .get { try? await node.startedLog?.passBarrier() }
        return result
      }
      // A page must not wait for an election, which it is there to show.
      guard route.method != .get, time.monotonic < deadline else { throw features.notLeader }
      try await time.sleep(for: Failover.retryInterval)
    }
    return try await work()
  }

  /// Returns nil if no leader has taken the request.
  private func send(_ route: OperationRoute, _ request: JSONValue, _ call: Call, hasKey: Bool = true)
    async throws -> JSONValue?
  {
    guard let active = call.caller.session as? ActiveSession,
      let relay = features.started(RelayFeature.self) ?? nil,
      let leader = relay.otherLeader
    else { return nil }
    let first = OperationMessage.Call(
      operation: route.name, request: request.text(), requestID: call.origin.id,
      idempotencyKey: hasKey ? call.origin.idempotencyKey : nil, position: call.origin.position,
      session: active.session, traceparent: call.origin.trace?.description)
    let isSent = LockedValue(false)
    let last: OperationMessage
    do {
      last = try await relay.withStream(toLeader: leader, protocol: Self.protocolName) { stream in
        isSent.withLock { $0 = true }
        try await stream.sendMessage(.call(first))
        return try await Self.passLines(of: call, route.kind, stream)
      }
    } catch {
      try Task.checkCancellation()
      guard isSent.withLock({ $0 }) else { return nil }
      throw CommandFailure(
        .unavailable, "the request to the leader of the cluster failed: \(error)",
        hint: route.method == .get ? nil : "the change may have been made, so check before you repeat it")
    }
    return try Self.response(in: last, to: call)
  }

  private static func response(in last: OperationMessage, to call: Call) throws -> JSONValue? {
    switch last {
    case .succeeded(let response, let position, let warnings):
      call.leaveAuditToLeader()
      warnings.forEach(call.warn)
      if let position { call.reached(position: position) }
      return try Self.json(response)
    case .failed(let problem): throw problem.failure
    case .notLeader: return nil
    case .call, .needsLines, .lines: throw Self.unexpectedMessage
    }
  }

  /// Returns the first message that is not about lines.
  private static func passLines(of call: Call, _ kind: OperationRoute.Kind, _ stream: PeerStream) async throws
    -> OperationMessage
  {
    var pending = ByteBuffer()
    while true {
      switch try await stream.receiveMessage() {
      case .needsLines where kind == .readsLines:
        if pending.isEmpty { pending = try await call.read() ?? ByteBuffer() }
        let piece = pending.split(min(pending.count, pieceBytesMaximum))
        try await stream.sendMessage(.lines(piece.isEmpty ? nil : piece))
      case .lines(let piece?) where kind == .writesLines:
        if piece.isEmpty { continue }
        pending.append(piece)
        if piece[piece.count - 1] == UInt8(ascii: "\n") { try await call.write(pending.split(pending.count)) }
      case let other: return other
      }
    }
  }

  /// Shows the progress of the leader's job in this node's, and returns its result.
  private func follow(_ started: Job, _ call: Call) async throws -> JSONValue {
    var (job, shown): (Job, (name: String, step: JobStep)?) = (started, nil)
    while job.state == .running {
      if let progress = job.progress {
        if shown?.name != progress.step {
          let state = ProgressState(
            progress.step, unit: progress.unit == "bytes" ? .bytes : .items(progress.unit),
            total: progress.total)
          shown = (progress.step, call.progress(state))
        }
        shown?.step.advance(to: progress.done)
      }
      do {
        let query = try JSONValue(encoding: NodeOperations.JobQuery(id: job.id, waitMs: 500))
        guard let response = try await send(NodeOperations.showJob.route, query, call) else {
          throw CommandFailure(
            .unavailable, "the leader that ran this job as \(job.id) cannot be reached any more")
        }
        job = try response.decoded(as: Job.self)
      } catch  where call.cancellation?.reason == "stopped" {
        try await node.loop.runUncancelled { [self] in
          _ = try await send(NodeOperations.stopJob.route, ["id": .string(started.id)], call, hasKey: false)
        }
        throw error
      }
    }
    job.warnings.forEach(call.warn)
    if let problem = job.problem { throw problem.failure }
    return job.result ?? .null
  }

  // MARK: On the node that does the work

  private func accept(_ stream: PeerStream) async throws {
    guard case .call(let call) = try await stream.receiveMessage() else { throw Self.unexpectedMessage }
    let last: OperationMessage
    do { last = try await perform(call, stream) } catch let problem as Problem {
      last = .failed(problem)
    } catch let failure as CommandFailure {
      last = .failed(Problem(failure, requestID: call.requestID))
    }
    try await stream.sendMessage(last)
  }

  private func perform(_ call: OperationMessage.Call, _ stream: PeerStream) async throws -> OperationMessage {
    guard let gate = features.context.provided(ConsoleGate.self).first,
      !gate.api.isStarting
    else { return .notLeader }
    let operations = Features.all.flatMap { $0.operations }.lazy.map { [node] in $0.bound(to: node) }
    guard let operation = operations.first(where: { $0.route.name == call.operation }) else {
      throw Self.unexpectedMessage
    }
    guard features.isLeading || operation.route.concernsOneNode else { return .notLeader }
    guard let caller = try await gate.caller(of: call.session) else {
      throw CommandFailure(
        .permission, "the node \(features.nodeName) does not know the token of \(call.session.grant.actor)",
        hint: "give all nodes the same access.tokens, and sign in again")
    }
    var origin = RequestOrigin(caller, id: call.requestID)
    (origin.idempotencyKey, origin.position) = (call.idempotencyKey, call.position)
    origin.trace = call.traceparent.flatMap { TraceParent($0.utf8) }
    let outcome = try await gate.api.perform(operation, try Self.json(call.request), from: origin) {
      try await stream.sendMessage(.needsLines)
      guard case .lines(let piece) = try await stream.receiveMessage() else { throw Self.unexpectedMessage }
      return piece
    } output: { block in
      var rest = block
      while !rest.isEmpty {
        try await stream.sendMessage(.lines(rest.split(min(rest.count, Self.pieceBytesMaximum))))
      }
    } whenIdle: {
      // Only writing reveals that the follower has gone.
      try await stream.sendMessage(.lines(ByteBuffer()))
    }
    return .succeeded(
      response: outcome.response.text(), position: outcome.position, warnings: outcome.warnings)
  }

  private static func json(_ text: String) throws -> JSONValue {
    let maximum = ForwardedMessage.bytesMaximum
    return try JSONValue(
      parsing: ByteBuffer(text).readable,
      limits: JSONLimits(documentBytesMaximum: maximum, valuesMaximum: maximum))
  }

  private static let unexpectedMessage = CommandFailure(
    .unavailable, "this node and its leader do not understand each other",
    hint: "run the same release on both")
}

extension OperationRoute {
  /// True if each node of a cluster has its own response, and a caller may choose the node.
  package var concernsOneNode: Bool {
    ["jobs", "periodic-jobs", "series", "logs", "connections"].contains(path.dropFirst().prefix { $0 != "/" })
  }
}

extension PeerStream {
  fileprivate func sendMessage(_ message: OperationMessage) async throws {
    var frame = Google_Protobuf_BytesValue()
    frame.value = try ForwardedMessage.encode(message)
    try await send(frame)
  }

  fileprivate func receiveMessage(until deadline: MonotonicInstant = .never) async throws -> OperationMessage
  {
    guard
      let frame = try await receive(
        Google_Protobuf_BytesValue.self, bytesMaximum: ForwardedMessage.bytesMaximum, until: deadline)
    else {
      throw PeerError.streamReset
    }
    return try ForwardedMessage.decode(OperationMessage.self, from: frame.value)
  }
}
