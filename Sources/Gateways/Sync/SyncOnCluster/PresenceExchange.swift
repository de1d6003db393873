import ClusterCalls
import Core
package import Features
import LibP2P
import LogReplication
import Observability
import Protobuf
import Runtime
package import SyncGateway

/// Sends the presence and the ephemeral events of a node's sync clients to all other nodes of its cluster.
///
/// Messages for a node that is slow or not connected are dropped. Clients renew their presence, and expect no guarantee for events.
package final class PresenceExchange: Sendable {
  private typealias Frame = Google_Protobuf_BytesValue

  private static let protocolName = "/varve/presence/1"
  /// The messages that may wait for one node.
  private static let waitingMaximum = 4096
  /// The largest event and its envelope.
  private static let messageBytesMaximum = 16 << 10
  private static let retryInterval = Duration.milliseconds(100)

  private struct State {
    var hub: ConnectionHub?
    /// The nodes for which a task keeps a stream open.
    var nodes: Set<PeerID> = []
    var queues: [PeerID: AsyncStream<ByteBuffer>.Continuation] = [:]
  }

  private let state = LockedValue(State())
  private let logger: Logger
  private let time: any TimeSource

  /// Call it in the `init` of a feature, before the relay starts.
  package init(_ context: NodeContext) {
    logger = context.logger("sync")
    time = context.time
    context.provide(PeerProtocol(name: Self.protocolName) { [weak self] in try await self?.receive($0) })
  }

  package func start(for hub: ConnectionHub, over network: PeerNetwork, _ scope: FeatureScope) {
    state.withLock { $0.hub = hub }
    scope.onStop { [self] _ in state.withLock { $0.hub = nil } }
    scope.spawn { [self] in
      await withDiscardingTaskGroup { group in
        for await status in network.replicator.statuses {
          for node in status.leadership.roster.dataNodes where node.id != network.replicator.id {
            guard state.withLock({ $0.nodes.insert(node.id).inserted }) else { continue }
            group.addTask { [id = node.id] in await self.keepStream(to: id, network) }
          }
        }
      }
    }
  }

  package func send(_ message: HubMessage) {
    do {
      let encoded = try CallBody.encode(message)
      for queue in state.withLock({ Array($0.queues.values) }) { queue.yield(encoded) }
    } catch {
      logger.error("encoding presence failed", ["cause": .error(error)])
    }
  }

  private func keepStream(to node: PeerID, _ network: PeerNetwork) async {
    defer { state.withLock { _ = $0.nodes.remove(node) } }
    while network.replicator.status.leadership.roster[node] != nil {
      do {
        try await network.withStream(to: node, protocol: Self.protocolName) {
          try await self.sendMessages(on: $0)
        }
      } catch {
        logger.debug("sending presence failed", ["node": .describing(node), "cause": .error(error)])
      }
      do { try await time.sleep(for: Self.retryInterval) } catch { return }
    }
  }

  private func sendMessages(on stream: PeerStream) async throws {
    let (messages, queue) = AsyncStream.makeStream(
      of: ByteBuffer.self, bufferingPolicy: .bufferingNewest(Self.waitingMaximum))
    state.withLock { $0.queues[stream.peer] = queue }
    defer { state.withLock { $0.queues[stream.peer] = nil } }
    try await withThrowingTaskGroup(of: Void.self) { group in
      group.addTask {
        for await message in messages {
          var frame = Frame()
          frame.value = message
          try await stream.send(frame)
        }
      }
      // The other node sends nothing. Reading shows the end of the connection before a message is lost on it.
      group.addTask { _ = try await stream.receive() }
      defer { group.cancelAll() }
      try await group.next()
    }
  }

  private func receive(_ stream: PeerStream) async throws {
    while let frame = try await stream.receive(Frame.self, bytesMaximum: Self.messageBytesMaximum) {
      let message = try CallBody.decode(HubMessage.self, from: frame.value)
      state.withLock { $0.hub }?.deliver(message, on: stream.loop)
    }
  }
}
