package import AdminGateway
import ClusterCalls
import CommandLine
import Core
import EventLog
import Features
import HTTP
import JSON
import LibP2P
import LogReplication
import Observability
import Runtime

/// An operation on its way to the node that does the work. The request and the response are JSON, as in the API.
struct ForwardedOperation: Codable, Sendable {
  /// The proof that the first node has seen. The other node looks up the rights itself.
  enum Credential: Codable, Sendable {
    case owner(address: String)
    case token(SessionGrant, address: String)
    case session(Session)
  }

  enum Outcome: Codable, Sendable {
    case succeeded(response: String, position: String?, warnings: [String])
    case failed(Problem)
    /// The first node has become the leader meanwhile, and does the work itself.
    case isOwnWork
  }

  /// A call back to the first node, which has the client's connection. The response is the next piece of the request's lines, and is
  /// empty at their end.
  struct Lines: Codable, Sendable {
    let stream: UInt64
    /// A piece of the response's lines; nil to read a piece of the request's.
    let piece: ByteBuffer?
  }

  var operation, request: String
  let requestID: String
  var idempotencyKey, position: String?
  let credential: Credential
  var stream = UInt64.random(in: 0...UInt64.max)
}

/// Lets every operation work on every data node, for tokens, commands and the console alike.
///
/// A follower tries the work itself, and passes the operation to the leader if the work needs the leader. The leader checks the rights
/// again, and writes the audit. An operation that concerns one node, such as a list of jobs, goes to the node that the caller names.
final class OperationForwarding: Sendable {
  private typealias Call = OperationCall<Void>

  /// A forwarded operation's lines on the first node. `pending` is the rest of a block that was read, or an unfinished line.
  private typealias Stream = (call: Call, kind: OperationRoute.Kind, pending: LockedValue<ByteBuffer>)

  private static let pieceBytesMaximum = 1 << 20

  private let node: OperatedNode
  private let features: Features
  private let operations: PeerMethod<ForwardedOperation, ForwardedOperation.Outcome>
  private let lines: PeerMethod<ForwardedOperation.Lines, ByteBuffer>
  private let streams = LockedValue<[UInt64: Stream]>([:])
  private var gate: ConsoleGate? { features.context.provided(ConsoleGate.self).first }

  init(_ node: OperatedNode, _ features: Features) {
    self.node = node
    self.features = features
    operations = PeerMethod("operation", features.context.calls)
    lines = PeerMethod("operation-lines", features.context.calls)
    operations.serve { [weak self] in try await self?.perform($0, for: $1.peer) }
    lines.serve { [weak self] request, _ in try await self?.pass(request) }
  }

  func bind(_ operation: AnyNodeOperation) -> BoundOperation {
    let bound = operation.bound(to: node)
    return bound.wrapped { [self] request, call, work in
      if let name = call.origin.node, name != features.nodeName {
        return try await run(bound.route, request, call, on: name)
      }
      if features.isLeading || features.clusterStatus?.role == .witness { return try await work() }
      // The lines of a request can be read only once, and always change something.
      if bound.route.kind != .readsLines {
        do { return try await work() } catch {
          let failure = error as? CommandFailure ?? CommandFailure(describing: error)
          guard failure?.reason == CommandFailure.noLeaderReason, !call.hasUsedStream else { throw error }
        }
      }
      if let response = try await runOnLeader(bound.route, request, call) { return response }
      return try await work()
    }
  }

  // MARK: On the first node

  private func message(_ route: OperationRoute, _ request: JSONValue, _ call: Call) async throws
    -> ForwardedOperation
  {
    guard let gate else { throw CommandFailure.nodeIsStarting }
    return ForwardedOperation(
      operation: route.name, request: request.text(), requestID: call.origin.id,
      idempotencyKey: call.origin.idempotencyKey, position: call.origin.position,
      credential: await gate.credential(of: call.caller))
  }

  private func run(_ route: OperationRoute, _ request: JSONValue, _ call: Call, on name: String) async throws
    -> JSONValue
  {
    guard route.concernsOneNode else {
      throw CommandFailure(
        .usage, "\(route.name) cannot be passed to another node", hint: "leave out X-Varve-Node")
    }
    guard let other = features.clusterStatus?.leadership.roster.dataNodes.first(where: { $0.name == name })
    else {
      throw CommandFailure.notFound(
        "this node knows no data node \(Quoting.quoted(name.prefix(64)))",
        hint: "`varve cluster status` lists the nodes")
    }
    return try await send(try await message(route, request, call), to: other.id, call)
  }

  private func send(_ message: ForwardedOperation, to other: PeerID, _ call: Call) async throws -> JSONValue {
    do {
      let outcome = try await operations.call(message, on: other, within: JobTable.waitMaximum + .seconds(5))
      return try Self.response(in: outcome, to: call)
    } catch let error as CallError {
      throw CommandFailure(
        .unavailable, "the node \(name(of: other)) does not respond",
        hint: "the request failed with: \(error)")
    }
  }

  private func name(of other: PeerID) -> String {
    features.clusterStatus?.leadership.roster.name(of: other) ?? other.description
  }

  /// Returns nil if this node has become the leader.
  private func runOnLeader(_ route: OperationRoute, _ request: JSONValue, _ call: Call) async throws
    -> JSONValue?
  {
    let message = try await message(route, request, call)
    let isRead = route.method == .get
    streams.withLock { $0[message.stream] = (call, route.kind, LockedValue(ByteBuffer())) }
    defer { streams.withLock { $0[message.stream] = nil } }
    let sent: PeerMethod<ForwardedOperation, ForwardedOperation.Outcome>.Outcome
    do throws(CallError) {
      // A page of the console must not wait for an election, which it is there to show.
      sent = try await operations.callLeader(
        message, isRepeatable: isRead && route.kind == .plain, waits: !isRead || call.caller.session == nil)
    } catch {
      try Task.checkCancellation()
      if error.kind == .declined { throw features.notLeader }
      throw CommandFailure(
        .unavailable, error.reason,
        hint: isRead || error.isCertain ? nil : "the change may have been made, so check before you repeat it"
      )
    }
    guard let leader = sent.node else { return nil }
    if route.right == .owner {
      call.warn("the leader \(name(of: leader)) does the work, with the paths of its own machine")
    }
    var response = try Self.response(in: sent.response, to: call)
    if route.kind == .job {
      response = try await follow(try response.decoded(as: Job.self), on: leader, call)
    }
    // The caller's next read should show the change. If this fails, the change has been made all the same.
    if !isRead { try? await node.startedLog?.passBarrier() }
    return response
  }

  private static func response(in outcome: ForwardedOperation.Outcome, to call: Call) throws -> JSONValue {
    switch outcome {
    case .succeeded(let response, let position, let warnings):
      call.leaveAuditToLeader()
      warnings.forEach(call.warn)
      if let position { call.reached(position: position) }
      return try json(response)
    case .failed(let problem): throw problem.failure
    case .isOwnWork: throw misunderstanding
    }
  }

  /// Returns nil if the client has gone.
  private func pass(_ request: ForwardedOperation.Lines) async throws -> ByteBuffer? {
    guard let (call, kind, pending) = streams.withLock({ $0[request.stream] }) else { return nil }
    guard kind == (request.piece == nil ? .readsLines : .writesLines) else { throw Self.misunderstanding }
    guard let piece = request.piece else {
      if pending.withLock({ $0.isEmpty }), let block = try await call.read() {
        pending.withLock { $0 = block }
      }
      return pending.withLock { $0.split(min($0.count, Self.pieceBytesMaximum)) }
    }
    pending.withLock { $0.append(piece) }
    if !piece.isEmpty && piece[piece.count - 1] == UInt8(ascii: "\n") {
      try await call.write(pending.withLock { $0.split($0.count) })
    }
    return ByteBuffer()
  }

  /// Shows the progress of the leader's job in this node's job, and returns its result.
  private func follow(_ started: Job, on leader: PeerID, _ call: Call) async throws -> JSONValue {
    var job: Job = started
    var shown: (name: String, step: JobStep)? = nil
    var query = try await message(
      NodeOperations.showJob.route, try JSONValue(encoding: NodeOperations.JobQuery(id: job.id, waitMs: 500)),
      call)
    query.idempotencyKey = nil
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
        job = try await send(query, to: leader, call).decoded(as: Job.self)
      } catch  where call.cancellation?.reason == "stopped" {
        query.operation = NodeOperations.stopJob.route.name
        query.request = try JSONValue(encoding: NodeOperations.JobName(id: job.id)).text()
        _ = try await node.loop.runUncancelled { [self, query] in try await send(query, to: leader, call) }
        throw error
      } catch {
        call.warn("the job has the ID \(job.id) on \(name(of: leader)), where it may go on")
        throw error
      }
    }
    job.warnings.forEach(call.warn)
    if let problem = job.problem { throw problem.failure }
    return job.result ?? .null
  }

  // MARK: On the node that does the work

  /// Returns nil if nothing was done, and the next leader should get the operation.
  private func perform(_ message: ForwardedOperation, for peer: PeerID?) async throws -> ForwardedOperation
    .Outcome?
  {
    guard let peer else { return .isOwnWork }
    guard let gate, !gate.api.isStarting else { return nil }
    let all = OperatedNode.operations.lazy.map { [node] in $0.bound(to: node) }
    guard let operation = all.first(where: { $0.route.name == message.operation }) else {
      return .failed(Problem(Self.misunderstanding, requestID: message.requestID))
    }
    guard features.isLeading || operation.route.concernsOneNode else { return nil }
    let hasUsedLines = LockedValue(false)
    let problem: Problem
    do {
      return try await perform(operation, message, in: gate) { piece in
        hasUsedLines.withLock { $0 = true }
        return try await lines.call(ForwardedOperation.Lines(stream: message.stream, piece: piece), on: peer)
      }
    } catch let failure as CommandFailure {
      problem = Problem(failure, requestID: message.requestID)
    } catch let failure as Problem {
      problem = failure
    }
    let isForNextLeader =
      problem.code == CommandFailure.nodeIsStopping.reason && !hasUsedLines.withLock { $0 }
    return isForNextLeader ? nil : .failed(problem)
  }

  /// - Parameter exchange: sends a piece of the response's lines, or reads a piece of the request's if it gets nil.
  private func perform(
    _ operation: BoundOperation, _ message: ForwardedOperation, in gate: ConsoleGate,
    exchange: (ByteBuffer?) async throws -> ByteBuffer
  ) async throws -> ForwardedOperation.Outcome {
    guard let caller = try await gate.caller(with: message.credential) else {
      throw CommandFailure(
        .permission, "the node \(features.nodeName) does not know the token",
        hint: "give all nodes the same access.tokens")
    }
    var origin = RequestOrigin(caller, id: message.requestID)
    origin.idempotencyKey = message.idempotencyKey
    origin.position = message.position
    let outcome = try await gate.api.perform(operation, try Self.json(message.request), from: origin) {
      let piece = try await exchange(nil)
      return piece.isEmpty ? nil : piece
    } output: { block in
      var rest = block
      while !rest.isEmpty { _ = try await exchange(rest.split(min(rest.count, Self.pieceBytesMaximum))) }
    } whenIdle: {
      // Only a call reveals that the client has gone.
      _ = try await exchange(ByteBuffer())
    }
    return .succeeded(
      response: outcome.response.text(), position: outcome.position, warnings: outcome.warnings)
  }

  private static func json(_ text: String) throws -> JSONValue {
    let maximum = CallBody.bytesMaximum
    return try JSONValue(
      parsing: ByteBuffer(text).readable,
      limits: JSONLimits(documentBytesMaximum: maximum, valuesMaximum: maximum), duplicateKeys: .keepEvery)
  }

  private static let misunderstanding = CommandFailure(
    .unavailable, "two nodes of the cluster do not understand each other",
    hint: "run the same release on all nodes")
}

extension OperationRoute {
  /// True if each node of a cluster has its own response, and a caller may choose the node.
  package var concernsOneNode: Bool {
    ["jobs", "periodic-jobs", "series", "logs", "connections"].contains(path.dropFirst().prefix { $0 != "/" })
  }
}
