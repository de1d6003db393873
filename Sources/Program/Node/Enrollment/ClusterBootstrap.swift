import CommandLine
import Crypto
import Glibc
import LibP2P
import LogReplication
import Membership
import Observability
import Runtime
import Topology

/// Runs `cluster init` or `cluster join` before the first start of a node, for containers and other unattended machines.
package struct ClusterBootstrap: Sendable {

  enum Step: Equatable {
    case found
    case join(token: String)
    case wait(reason: String)
  }

  private static let pause = Duration.milliseconds(500)

  private let configuration: NodeConfiguration
  private let settings: BootstrapConfiguration
  private let own: Roster.Node
  private let others: [Roster.Node]
  private let port: BootstrapPort

  /// Nil if the node is in a cluster already, or is not meant to be in one.
  init?(_ configuration: NodeConfiguration) throws {
    let settings = configuration.cluster.bootstrap
    guard let secret = settings.secret, !settings.nodes.isEmpty, !configuration.isInCluster else {
      return nil
    }
    // The IDs are not known yet, and are not used.
    let id = PeerID(try Ed25519.PrivateKey().publicKey)
    let nodes = try settings.nodes.map { name, address in
      try Roster.Node(id: id, name: name, advertised: address, isWitness: false)
    }
    guard let own = nodes.first(where: { $0.name == configuration.cluster.nodeName }) else {
      throw CommandFailure(.configuration, "cluster.node must be a name in cluster.bootstrap.nodes")
    }
    self.configuration = configuration
    self.settings = settings
    self.own = own
    others = nodes.filter { $0.name != own.name }
    port = try BootstrapPort(secret)
  }

  /// The founder needs a response from every other node. A majority would not do: a founder that has lost its disk would create a
  /// second, empty cluster while the last node with data is away.
  static func step(of node: String, given responses: [String: BootstrapPort.Response]) -> Step {
    let sorted = responses.sorted { $0.key < $1.key }
    var obstacles: [String] = []
    for (name, response) in sorted {
      if case .token(let token) = response { return .join(token: token) }
      if case .unavailable(let reason) = response { obstacles.append("\(name): \(reason)") }
    }
    if !obstacles.isEmpty { return .wait(reason: obstacles.joined(separator: "; ")) }
    guard let founder = sorted.first?.key, founder < node else { return .found }
    return .wait(reason: "\(founder) has not created the cluster yet")
  }

  /// Returns true when the data directory belongs to the cluster, and false if a signal has asked the process to stop.
  func run(report: @escaping @Sendable (String) throws -> Void) throws -> Bool {
    try Self.block { try await enter(report: report) }
  }

  /// Blocks the main thread. If that were suspended instead, Swift's runtime would unblock the signals in it, and SIGTERM would
  /// kill the node from then on.
  static func block(on enter: @escaping @Sendable () async throws -> Bool) throws -> Bool {
    let outcome = LockedValue<Result<Bool, any Error>?>(nil)
    Task.detached {
      do {
        let hasEntered = try await enter()
        outcome.withLock { $0 = .success(hasEntered) }
      } catch {
        outcome.withLock { $0 = .failure(error) }
      }
    }
    while true {
      if let outcome = outcome.withLock({ $0 }) { return try outcome.get() }
      usleep(20_000)
    }
  }

  private func enter(report: (String) throws -> Void) async throws -> Bool {
    if settings.founder != own.name { try ClusterJoin.requireNoData(in: configuration.dataPath) }
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    return try await withCleanup {
      let address = try await configuration.checkForCluster(as: own, on: group.loops[0])
      let server = try port.open(for: own, at: address, on: group) { .waiting }
      return try await withCleanup {
        try await repeatSteps(on: group.loops[0], report: report)
      } cleanup: {
        _ = await server.drain(within: .zero)
      }
    } cleanup: {
      await group.shutdown()
    }
  }

  private func repeatSteps(on loop: EventLoop, report: (String) throws -> Void) async throws -> Bool {
    var last: String?
    while !Self.isAskedToStop {
      guard let obstacle = try await takeStep(on: loop) else { return true }
      if exchange(&last, with: obstacle) != obstacle { try report("waiting for the cluster: \(obstacle)") }
      try await loop.time.sleep(for: Self.pause)
    }
    return false
  }

  /// Returns the reason why the node is not in the cluster yet.
  private func takeStep(on loop: EventLoop) async throws -> String? {
    var responses: [String: BootstrapPort.Response] = [:]
    for node in others where !Self.isAskedToStop {
      responses[node.name] = await port.ask(node, on: loop)
      if case .token = responses[node.name] { break }
    }
    if Self.isAskedToStop { return "the node is stopping" }
    let advertised = own.address.description
    switch Self.step(of: own.name, given: responses) {
    case .wait(let reason): return reason
    case .found:
      let files = configuration.files
      let policy = ErasureCoding(
        dataShards: files.dataChunks, parityShards: files.parityChunks, stripeBytes: files.stripeBytes)
      _ = try await ClusterFounding(configuration, on: loop).found(
        settings.name, policy: policy, advertised: advertised, nodeName: own.name)
    case .join(let token):
      try ClusterJoin.requireNoData(in: configuration.dataPath)
      do {
        _ = try await ClusterJoin(configuration, token: token).run(
          as: own.name, advertised: advertised, replaces: true, on: loop)
      } catch let failure as CommandFailure {
        // The leader refuses while it still counts on the node that had this name.
        return "\(failure)"
      }
    }
    return nil
  }

  /// The signals are blocked until the node reads them. Unblocking them would not help process 1, which has no default actions.
  package static var isAskedToStop: Bool {
    var pending = sigset_t()
    sigpending(&pending)
    return sigismember(&pending, SIGTERM) == 1 || sigismember(&pending, SIGINT) == 1
  }
}
