package import Chunks
import Core
package import Features
package import LibP2P
import LogReplication
import Protobuf
package import Runtime

/// The client and the server of `ChunkProtocol`, on the connections of the relay. Requests for the node's own
/// disks do not leave the process.
package final class ChunkNetwork: Sendable {
  /// The time for which a peer may leave a request or a response half sent.
  private static let transferTimeout = Duration.seconds(300)

  private struct Route: ChunkTransport {
    let network: ChunkNetwork
    let node: PeerID

    func send(_ request: ChunkRequest, content: [ByteBuffer], within timeout: Duration) async throws
      -> ChunkReply
    {
      var request = request
      if request.operation == .heartbeat { network.tickets.announce(in: &request) }
      return try await (EventLoop.current ?? network.loops.next()).runUncancelled { [request] in
        try await network.send(request, content, to: node, within: timeout)
      }
    }
  }

  let peers: PeerNetwork
  let tickets: ChunkTickets
  private let holder: ChunkHolder
  private let loops: EventLoopGroup
  /// The budget of bytes in flight for each peer, so that a peer that hangs cannot block other peers.
  private let budgets = LockedValue<[PeerID: AsyncSemaphore]>([:])

  package init(_ holder: ChunkHolder, peers: PeerNetwork, on loops: EventLoopGroup, time: any TimeSource) {
    tickets = ChunkTickets(time: time)
    self.holder = holder
    self.peers = peers
    self.loops = loops
  }

  package func transport(to node: PeerID) -> any ChunkTransport { Route(network: self, node: node) }

  package var transports: StripeLocation.Transports { { self.transport(to: try PeerID(parsing: $0)) } }

  private func respond(to request: ChunkRequest, content: [ByteBuffer]) async -> ChunkReply {
    if request.operation == .heartbeat { tickets.follow(request) }
    return await holder.respond(to: request, content: content)
  }

  private func send(
    _ request: ChunkRequest, _ content: [ByteBuffer], to node: PeerID, within timeout: Duration
  )
    async throws -> ChunkReply
  {
    // Local requests need no timeout, since the disks have their own deadlines.
    if node == peers.replicator.id { return await respond(to: request, content: content) }
    let heartbeat = request.operation == .heartbeat ? try request.serializedBytes() : nil
    do {
      return try await peers.withStream(
        to: node, protocol: ChunkProtocol.name, within: timeout, sending: heartbeat
      ) { stream in
        let deadline = stream.loop.deadline(in: timeout)
        if heartbeat == nil { try await stream.send(request, until: deadline) }
        for piece in content { try await stream.send(piece, until: deadline) }
        let response = try await stream.receive(
          ChunkResponse.self, bytesMaximum: ChunkProtocol.responseBytesMaximum, until: deadline)
        guard let response else { throw ReplicationError("the node has not responded") }
        let maximum = max(Int(request.fileBytesMaximum), PeerStream.messageBytesMaximum)
        let pieces = try await stream.receive(
          count: Int(response.contentBytes), maximum: maximum, until: deadline)
        if pieces.count == 1 { return ChunkReply(response, content: pieces[0]) }
        var whole = ByteBuffer(capacity: Int(response.contentBytes))
        for piece in pieces { whole.append(piece) }
        return ChunkReply(response, content: whole)
      }
    } catch PeerError.network(let cause) {
      throw cause
    }
  }

  /// Serves a peer's request. The relay accepts only the data nodes of the cluster. All of them may read, and
  /// write with a fencing token of the current leader. Only the leader may do more.
  package func accept(_ stream: PeerStream) async throws {
    let deadline = stream.loop.deadline(in: Self.transferTimeout)
    guard let request = try await stream.receive(ChunkRequest.self, until: deadline) else { return }
    let known = peers.replicator.status.leadership
    let mayChange = request.operation == .write || stream.peer == known.leader.node
    guard [.read, .readPart].contains(request.operation) || mayChange && request.epoch == known.epoch
    else {
      throw ReplicationError(
        "\(known.roster.name(of: stream.peer)) is not the leader of epoch \(request.epoch)")
    }
    let budget = budgets.withLock { budgets in
      if budgets[stream.peer] == nil { budgets = budgets.filter { known.roster[$0.key] != nil } }
      let budget = budgets[stream.peer] ?? AsyncSemaphore(permits: ChunkProtocol.bytesInFlightMaximum)
      budgets[stream.peer] = budget
      return budget
    }
    // Heartbeats bypass the budget, so that a busy node does not appear to be dead.
    let cost = request.operation == .heartbeat ? 0 : ChunkProtocol.cost(of: request)
    if cost > 0 { try await budget.acquire(cost) }
    defer { if cost > 0 { budget.release(cost) } }
    let maximum = request.operation == .write ? ChunkProtocol.contentBytesMaximum : 0
    let content = try await stream.receive(
      count: Int(request.contentBytes), maximum: maximum, until: deadline)
    let reply = await respond(to: request, content: content)
    try await stream.send(reply.response, until: deadline)
    if !reply.content.isEmpty { try await stream.send(reply.content, until: deadline) }
  }
}

extension PeerStream {
  /// Returns exactly `count` bytes, in the pieces in which they have arrived.
  fileprivate func receive(count: Int, maximum: Int, until deadline: MonotonicInstant) async throws
    -> [ByteBuffer]
  {
    guard count <= maximum else { throw PeerError.messageTooLarge(bytesMaximum: maximum) }
    var pieces = [ByteBuffer]()
    var missing = count
    while missing > 0 {
      if input.isEmpty, try await receive(until: deadline) == 0 {
        throw PeerError.protocolViolation("a stream ended inside a chunk")
      }
      let piece = input.split(min(input.count, missing))
      missing -= piece.count
      pieces.append(piece)
    }
    return pieces
  }
}
