import CommandLine
package import Core
import Disk
package import Etcd
package import LogReplication
package import Observability
package import Runtime
import TLS

/// The `LeadershipStore` that keeps the cluster's `Leadership` under a key in etcd.
package struct EtcdLeadershipStore: LeadershipStore {
  package let client: EtcdClient
  let key: String
  /// True if the nodes run etcd themselves; false for an existing etcd, whose members may be behind one
  /// address.
  package let isSupervised: Bool
  let lastAgreed = LockedValue<EtcdView?>(nil)
  /// The newest `Leadership` seen in etcd. This node should trust the nodes of its roster.
  let newest = LockedValue<Leadership?>(nil)
  let directory: ClusterDirectory
  private let tls: TLSClientConfiguration?

  /// - Parameter own: this node, whose member is queried first.
  package init(
    cluster: UUID, own: Roster.Node, roster: Roster, _ configuration: EtcdConfiguration,
    directory: ClusterDirectory, on loop: EventLoop, logger: Logger
  ) throws {
    let authorities =
      configuration.isSupervised ? directory[.anchors].string : configuration.authoritiesFile
    var tls = authorities.map { TLSClientConfiguration(trust: .authorities(file: $0)) }
    tls?.identity =
      configuration.isSupervised
      ? directory.identity
      : configuration.certificateFile.map {
        TLSIdentity(certificateFile: $0, keyFile: configuration.keyFile ?? $0)
      }
    let context: TLSClientContext?
    do { context = try tls.map { try TLSClientContext($0) } } catch {
      throw CommandFailure(.configuration, "the certificates for etcd cannot be used: \(error)")
    }
    client = EtcdClient(
      endpoints: configuration.isSupervised
        ? ([own] + roster.nodes).map(\.etcdEndpoint) : configuration.endpoints,
      tls: context, on: loop, logger: logger)
    key = "/varve/\(cluster)/leadership"
    isSupervised = configuration.isSupervised
    self.directory = directory
    self.tls = tls
  }

  /// Makes the client, and each later start of the member, accept the nodes of a roster and no other nodes.
  /// It blocks.
  func trust(_ roster: Roster) throws {
    try directory.trust(roster)
    client.setTLS(try tls.map { try TLSClientContext($0) })
  }

  package func read(timeout: Duration) async throws -> Leadership {
    let response = try await client.get(key, serializable: false, timeout: timeout)
    return try decode(try await confirm(response, as: \.value, timeout: timeout))
  }

  package func swap(_ swap: LeadershipSwap, timeout: Duration) async throws -> Leadership? {
    let old = Array(try swap.old.encoded())
    let new = Array(try swap.new.encoded())
    let result = try await client.swap(key, from: old, to: new, timeout: timeout)
    let claimed: [UInt8]? = if case .differs(let current) = result { current } else { new }
    // Forget the cached view, because confirming a swap needs fresh responses.
    lastAgreed.withLock { $0 = nil }
    guard try await confirm(claimed, as: \.value, timeout: timeout) == claimed else {
      throw ReplicationError("the other members of etcd have not confirmed the outcome of a change")
    }
    return result == .swapped ? nil : try decode(claimed)
  }

  /// Stores the first value of a generation, whatever value the key has. It waits for an etcd that has only
  /// just started.
  package func overwrite(with value: Leadership, within patience: Duration) async throws {
    let time = SystemTime()
    let new = Array(try value.encoded())
    let deadline = time.monotonic.advanced(by: patience)
    var old: [UInt8]?
    while old != new {
      do throws(EtcdError) {
        switch try await client.swap(key, from: old, to: new, timeout: .seconds(2)) {
        case .swapped: old = new
        case .differs(let current): old = current
        }
      } catch {
        if time.monotonic >= deadline { throw CommandFailure(.unavailable, error.description) }
        try await time.sleep(for: .milliseconds(50))
      }
    }
  }

  private func decode(_ bytes: [UInt8]?) throws -> Leadership {
    guard let bytes else {
      throw ReplicationError("etcd has no key \(key); if it has lost its data, run `varve recover`")
    }
    return try Leadership(encoded: ByteBuffer(bytes))
  }
}
