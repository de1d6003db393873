import Etcd
package import LibP2P
package import LogReplication

/// The membership of a cluster whose nodes keep the log themselves, and elect their leader in etcd.
package struct MembershipOnEtcd: ClusterMembership {
  package let store: EtcdLeadershipStore
  /// The supervisor of this node's member; nil if the cluster uses an existing etcd.
  package let keeper: EtcdKeeper?
  package let rejoiningSecret: String?

  package init(store: EtcdLeadershipStore, keeper: EtcdKeeper?, hasBootstrapSecret: Bool) {
    self.store = store
    self.keeper = keeper
    rejoiningSecret = hasBootstrapSecret ? "cluster.bootstrap.secret" : nil
  }

  package var engineName: String { "etcd" }

  // MARK: Copies of the log

  package var inSyncMaximum: Int { Leadership.inSyncMaximum }

  package func inSyncMinimum(of roster: Roster) -> Int { roster.inSyncMinimum }

  package func committingReplicas(in leadership: Leadership) -> [Leadership.Member] { leadership.inSync }

  package func mayStopCopying(_ node: PeerID, in leadership: Leadership) -> Bool {
    leadership.inSync.count > leadership.roster.inSyncMinimum
      || !leadership.inSync.contains { $0.node == node }
  }

  // MARK: Nodes

  package var nodesMaximum: Int { Roster.nodesMaximum }

  /// Both data nodes and witnesses can join.
  package func requireAdmissible(_ node: Roster.Node) {}

  /// Removes the node's member. It may be needed for the quorum, and nodes look for etcd only among the nodes of the roster.
  package func beginRemoval(of name: String) async throws { try await keeper?.dismissMember(of: name) }

  package func endRemoval() { keeper?.endDismissal() }

  package func follow(_ roster: Roster) {
    if store.isSupervised { store.client.setEndpoints(roster.nodes.map(\.etcdEndpoint)) }
  }

  // MARK: Shared keys

  /// Exchanges the keys with the leader if their versions differ. After a failover, the follower may have the newer keys.
  package func followKeys(_ control: ClusterControl) async throws {
    let keys = control.keys
    guard let leader = try control.replicator.status.activeLeader, leader != control.own.id,
      let report = await control.report(of: leader), report.leads, report.keysVersion != keys.version
    else { return }
    try await keys.merge(control.askLeader(.exchangeKeys(keys.current())).keys)
  }

  package func replaceKeys(_ control: ClusterControl) async throws { try await control.keys.replace() }

  package func requireKeyExchange() {}

  // MARK: Reports

  package var failure: String? { keeper?.failure }

  package func describe(in report: inout ControlResponse) async throws {
    report.lacksEtcdData = try await keeper?.hasUsableData() == false
    report.trustedNodes = keeper?.trustedNodes ?? []
  }

  package func inspect(_ control: ClusterControl) async throws -> EngineStatus {
    // `etcdFailure` gives the reason if the members are missing.
    let members = (try? await store.client.members(serializable: true, timeout: .seconds(1))) ?? []
    let responding = await store.client.responding(of: members)
    var status = EngineStatus()
    status.etcdMembers = members.map {
      EngineStatus.EtcdMember(name: $0.name, isVoter: !$0.isLearner, responds: responding.contains($0))
    }
    status.etcdFailure = try failure ?? control.replicator.status.storeFailure
    status.runsOnNodes = keeper != nil
    status.quorum = members.count { !$0.isLearner } / 2 + 1
    return status
  }
}
