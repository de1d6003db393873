package import ClusterCalls
package import Core
package import Crypto
package import LibP2P
package import LogReplication
package import Runtime

/// A protocol between the data nodes that needs streams of its own, such as the transfer of chunks. A feature
/// provides it when it is created.
package struct PeerProtocol: Sendable {
  let name: String
  let handler: PeerHost.Handler

  package init(name: String, handler: @escaping PeerHost.Handler) {
    self.name = name
    self.handler = handler
  }
}

/// The connections between the data nodes that carry calls, chunks and relayed clients. They are separate
/// from the replicator's connections, so that clients never delay commits.
package final class PeerNetwork: Sendable {
  /// The limit on the streams of one connection. Each relayed client uses one stream.
  private static let streamsMaximum = 16_384

  package let replicator: any ClusterReplicator
  private let calls: CallRouter
  private let host = LockedValue<PeerHost?>(nil)

  package init(_ replicator: any ClusterReplicator, calls: CallRouter) {
    self.replicator = replicator
    self.calls = calls
  }

  /// Keeps connections to the nodes of the roster until the feature stops.
  package func start(
    as key: Ed25519.PrivateKey, at address: SocketAddress, offering protocols: [PeerProtocol],
    timing: ReplicationTiming,
    _ scope: FeatureScope
  ) throws {
    var options = timing.peerOptions
    options.streamsMaximum = Self.streamsMaximum
    var handlers: [String: PeerHost.Handler] = [
      CallRouter.protocolName: { [calls] in try await calls.accept($0) }
    ]
    for other in protocols { handlers[other.name] = other.handler }
    let opened = try PeerHost(key: key, on: scope.loops, options: options, handlers: handlers) { _ in }
    host.withLock { $0 = opened }
    calls.start(with: opened)
    scope.onStop { _ in await opened.stop() }
    _ = try opened.start(listeningAt: address)
    scope.spawn { await self.followRoster(opened) }
    scope.provide(self)
  }

  /// Opens no further streams, and lets the calls that have begun end.
  package func drain() async {
    host.withLock { $0 = nil }
    await calls.stop()
  }

  private func followRoster(_ host: PeerHost) async {
    var known: [KnownPeer] = []
    for await status in replicator.statuses {
      calls.update(status)
      let peers = status.leadership.roster.dataNodes.filter { $0.id != replicator.id }.map {
        KnownPeer($0.id, addresses: [$0.relayAddress])
      }
      if exchange(&known, with: peers) != peers { host.setPeers(peers) }
    }
  }

  /// The reason why a follower cannot relay its clients to the leader, although it copies the log.
  var obstacle: String? {
    let status = replicator.status
    guard let leader = status.activeLeader.flatMap({ status.leadership.roster[$0] }),
      leader.id != replicator.id,
      host.withLock({ $0 })?.connectedPeers.contains(leader.id) == false
    else { return nil }
    return "it has no connection to \(leader.name) at \(leader.relayAddress), which its clients need"
  }

  /// Opens a stream of a `PeerProtocol` to another node, and runs `body` with it on the connection's loop.
  package func withStream<Output: Sendable>(
    to node: PeerID, protocol name: String, within timeout: Duration? = nil,
    sending onlyMessage: ByteBuffer? = nil,
    _ body: @escaping @Sendable (PeerStream) async throws -> Output
  ) async throws -> Output {
    guard let host = host.withLock({ $0 }) else { throw PeerError.notConnected(node) }
    return try await host.withStream(to: node, protocol: name, within: timeout, sending: onlyMessage, body)
  }

}

extension PeerMethod {
  /// Serves the method for as long as a feature runs, from the moment at which the node leads.
  ///
  /// - Parameter onFollowers: true if this node executes the requests that it gets even while it does not lead.
  package func start(_ scope: FeatureScope, onFollowers: Bool = false, handler: @escaping Handler)
    async throws
  {
    if onFollowers { serve(handler) }
    scope.onStop { await self.close(by: $0) }
    try await scope.whenLeading { self.serve(asLeader: true, handler) }
  }
}
