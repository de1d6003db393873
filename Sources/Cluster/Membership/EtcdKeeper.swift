import CommandLine
import Core
package import Disk
package import Etcd
import Features
package import LogReplication
package import Observability
package import Runtime

/// The supervisor of this node's etcd member, which runs the member for as long as etcd lists it. On the
/// leader it also adds and removes the members of all nodes.
///
/// Both ports of the member accept the keys of the nodes in the roster, and no other keys.
package final class EtcdKeeper: Sendable {
  private static let timeout = Duration.seconds(2)
  /// The time limit for removing a member. It leaves time for the response within
  /// `MembershipProtocol.timeout`.
  private static let dismissalTimeout = Duration.seconds(15)
  private static let looksAfterChange = 20
  private static let looksSkipped = 2

  private let settings: EtcdServerSettings
  private let store: EtcdLeadershipStore
  private let loop: EventLoop
  private let logger: Logger
  private let server = LockedValue<EtcdServer?>(nil)
  /// The member whose data is in the directory. A later member of this node has the same name and address, but another id.
  private let memberID = LockedValue<EtcdMember.ID?>(nil)
  /// The value that this leader has written to `membersKey` since the last change of the members.
  private let recorded = LockedValue<[UInt8]?>(nil)
  /// The diagnosis of this node's member, and the number of the server's failures at the last check.
  private let checked = LockedValue((diagnosis: EtcdDiagnosis(), failures: 0))
  private let logMark = LockedValue<EtcdLogMark?>(nil)
  /// The files with the `EtcdLogMark`. They are outside the member's directory, so that they do not go back
  /// in time with that directory.
  private let markFiles: [MirroredFile]
  /// The node that is being removed.
  private let leaving = LockedValue<String?>(nil)
  /// The state at the last check of the members, and the number of calls of `isLookDue` since that state has
  /// changed.
  private let looks = LockedValue((cluster: [UInt64](), members: [EtcdMember](), quiet: 0))
  /// The IDs of the nodes that the running member accepts. While they are changing, the file of trust anchors
  /// may list other nodes.
  private let trust = LockedValue((nodes: [String](), isChanging: false))
  private let files = LocalFileSystem()

  /// - Parameter markDirectories: the places for the `EtcdLogMark`.
  package init(
    _ settings: EtcdServerSettings, store: EtcdLeadershipStore, markDirectories: [FilePath] = [],
    on loop: EventLoop, logger: Logger
  ) {
    self.settings = settings
    self.store = store
    self.loop = loop
    self.logger = logger
    markFiles = markDirectories.map { MirroredFile($0 / "etcd-mark") }
  }

  private var client: EtcdClient { store.client }
  private var idFile: MirroredFile { MirroredFile(settings.directory / "member-id") }
  private var isDamaged: Bool { checked.withLock { $0.diagnosis.isDamaged } }

  /// The reason why the member does not run although it should.
  package var failure: String? {
    if isDamaged {
      return
        "this node's member of etcd does not work, and is replaced when the other members have a majority; "
        + "if they cannot have one, see \"The majority is lost\" in docs/operating/recovery.md"
    }
    guard let status = server.withLock({ $0 })?.status, status.processID == nil else { return nil }
    return status.lastFailure.map {
      "\($0); a damaged member is replaced when the other members have a majority"
    }
  }

  /// The IDs of the nodes that this node's member accepts; empty if the node has no working member.
  var trustedNodes: [String] { isDamaged || server.withLock { $0 == nil } ? [] : trust.withLock { $0.nodes } }

  /// Returns true if this node's member has intact data. If it has not, the leader removes the member and
  /// adds a new member.
  func hasUsableData() async throws -> Bool { isDamaged ? false : try await hasData() }

  private func hasData() async throws -> Bool {
    try await loop.pool.perform { [settings] in try EtcdServerSettings.hasData(in: settings.directory) }
  }

  // MARK: This node's member

  /// Starts the member if the node has its data.
  package func start() async throws {
    let nodes = try await loop.pool.perform { [store] in try store.directory.trustedNodes() }
    trust.withLock { $0.nodes = nodes }
    guard try await hasData() else { return }
    // Without the ID, the data is assumed to belong to the listed member until `checkMember` finds otherwise.
    let id = try? await loop.pool.perform { [self] () -> EtcdMember.ID? in
      let text = try idFile.read().flatMap { String(validating: $0) }
      return text.flatMap { EtcdMember.ID($0.filter { !$0.isNewline }, radix: 16) }
    }
    memberID.withLock { $0 = id }
    // A mark that cannot be read proves nothing, and etcd itself reports a log that cannot be read.
    let hasLostEntries = try? await loop.pool.perform { [self] () -> Bool in
      try markFiles.contains { file in
        let mark = (try? file.read()).flatMap { String(validating: $0) }.flatMap { EtcdLogMark($0) }
        guard let mark, mark.member == id else { return false }
        return try !mark.isReached(in: settings.directory)
      }
    }
    guard hasLostEntries == true else { return try await resume(trusting: nodes) }
    logger.warning("etcd member damaged, replacing it", ["cause": "its write-ahead log has lost entries"])
    checked.withLock { $0.diagnosis.note(.hasLostEntries) }
  }

  /// Restarts an existing member. The other members are queried first, so that this member does not open its
  /// ports to a node that was removed while this node was down.
  private func resume(trusting nodes: [String]) async throws {
    // Of three nodes, none can be removed while another node is down. A failed query is ignored, because it
    // may mean that the quorum needs this member.
    if nodes.count > 3 { _ = try? await store.agreedView(timeout: Self.timeout) }
    try await followRoster()
    try await launch(in: nil)
    // The etcd process may have been adopted from before this node's restart, and would still use the former
    // trust anchors.
    if trust.withLock({ $0.nodes != nodes }) { await server.withLock { $0 }?.restart() }
  }

  /// Records how far the member's write-ahead log has come.
  private func markLog(of member: EtcdMember.ID) async {
    do {
      try await loop.pool.perform { [self] in
        let old = logMark.withLock { $0?.member == member ? $0 : nil }
        var mark = old ?? EtcdLogMark(member: member)
        try mark.advance(in: settings.directory)
        for file in markFiles where mark != old { try file.write(ByteBuffer(mark.text)) }
        logMark.withLock { [mark] in $0 = mark }
      }
    } catch {
      // The failure is harmless, because the earlier mark is still valid.
      logger.debug("marking the log of etcd failed", ["cause": .error(error)])
    }
  }

  /// Starts a new etcd with this member alone.
  package func found(token: String) async throws { try await launch(in: .new(token: token)) }

  package func stop() async { await server.withLock { $0.take() }?.stop() }

  func prepareForExec() {
    // While the trust anchors are changing, the member is not kept: the restarted process would assume that
    // the member has read the present anchors.
    if !trust.withLock({ $0.isChanging }) { server.withLock { $0 }?.prepareForExec() }
  }

  /// Restarts the member if nodes have joined or were removed.
  private func followRoster() async throws {
    guard let roster = store.newest.withLock({ $0?.roster }), case let nodes = roster.nodeIDs,
      trust.withLock({ $0.isChanging || $0.nodes != nodes })
    else { return }
    trust.withLock { $0.isChanging = true }
    try await loop.pool.perform { [store] in try store.trust(roster) }
    await server.withLock { $0 }?.restart()
    trust.withLock { $0 = (nodes, false) }
    logger.info("trusted nodes changed", ["nodes": .string(roster.nodes.map(\.name).joined(separator: ","))])
  }

  private func launch(in cluster: EtcdServerSettings.InitialCluster?) async throws {
    var settings = settings
    settings.initialCluster = cluster
    let started = try await EtcdServer.start(settings, on: loop, logger: logger)
    server.withLock { $0 = started }
  }

  /// True if neither the cluster nor etcd has changed for a while, so that `isLookDue` need be called only once a second.
  package var isQuiet: Bool { looks.withLock { $0.quiet >= Self.looksAfterChange } }

  /// False if `followMembers` can be left out this time, because neither the cluster nor etcd has changed for a while.
  package func isLookDue(at status: ReplicationStatus) -> Bool {
    let isBusy = isDamaged || status.storeFailure != nil || leaving.withLock { $0 != nil }
    return looks.withLock { looks in
      let cluster = [status.leadership.version, UInt64(status.connected.count)]
      looks.quiet = exchange(&looks.cluster, with: cluster) != cluster || isBusy ? 0 : looks.quiet + 1
      return looks.quiet < Self.looksAfterChange || looks.quiet.isMultiple(of: Self.looksSkipped + 1)
    }
  }

  /// Starts or stops this node's member according to etcd's member list, and returns that list. The result is
  /// nil while etcd has no quorum, which the replicator reports.
  package func followMembers() async throws -> [EtcdMember]? {
    try await followRoster()
    guard let listed = try? await client.members(timeout: Self.timeout),
      let members = try? await store.confirm(listed, as: \.members, timeout: Self.timeout)
    else { return nil }
    looks.withLock { if exchange(&$0.members, with: members) != members { $0.quiet = 0 } }
    let own = members.first { $0.peerURL == settings.peerURL }
    if let running = server.withLock({ $0 }) {
      let known = memberID.withLock { $0 }
      if let known, members.count > 2 { await markLog(of: known) }
      if let own, known == nil { try await remember(own.id) }
      if let own, known == nil || known == own.id { return members }
      // The report of a single voter is not enough to delete data. A member that was really removed also ends
      // by itself.
      if members.count(where: { !$0.isLearner }) == 1 && running.status.failures == 0
        && own?.hasStarted != false
      {
        return members
      }
      logger.info("etcd member removed")
      try await discardMember()
    }
    if let own, !own.hasStarted {
      // A member that has lost its write-ahead log leaves its database behind.
      try await discardMember()
      try await followRoster()
      try await remember(own.id)
      try await launch(in: .existing(members: members))
    }
    return members
  }

  /// Stops the member and deletes its data. That is safe because etcd never takes a removed member back, and
  /// the other members have all its data.
  private func discardMember() async throws {
    await stop()
    try await loop.pool.perform { [self] in
      if try files.exists(settings.directory) { try files.removeTree(settings.directory) }
    }
    checked.withLock { $0 = (EtcdDiagnosis(), 0) }
  }

  /// Compares this node's member with the other members. Its data is deleted only after etcd has removed it,
  /// so nodes that are wrong about their members cannot destroy the majority.
  package func checkMember() async throws {
    guard let running = server.withLock({ $0 }), !trust.withLock({ $0.isChanging }) else { return }
    guard checked.withLock({ $0.diagnosis.isCheckDue() }) else { return }
    let own = try? await store.view(of: settings.endpoint, timeout: Self.timeout)
    // Without a quorum nothing can be concluded, and the replicator reports that.
    guard let agreed = try? await store.agreedView(timeout: Self.timeout), server.withLock({ $0 === running })
    else { return }
    let status = running.status
    let wasDamaged = isDamaged
    checked.withLock { checked in
      let hasEnded =
        exchange(&checked.failures, with: status.failures) < status.failures || status.processID == nil
      checked.diagnosis.note(
        hasEnded ? .hasEnded : own == nil ? .isSilent : own == agreed ? .agrees : .differs)
    }
    guard isDamaged else { return }
    if !wasDamaged {
      let cause =
        own == nil ? status.lastFailure ?? "it does not respond" : "it contradicts the other members"
      logger.warning("etcd member damaged, replacing it", ["cause": .string(cause)])
    }
    // The leader expects no data of a learner that has not started, and would wait for it forever.
    if let learner = agreed.members.first(where: { $0.id == memberID.withLock { $0 } && !$0.hasStarted }) {
      try await client.remove(learner.id, timeout: Self.timeout)
    }
  }

  private func remember(_ id: EtcdMember.ID) async throws {
    try await loop.pool.perform { [self] in
      try files.createDirectories(settings.directory)
      try idFile.write(ByteBuffer("\(String(id, radix: 16))\n"))
    }
    memberID.withLock { $0 = id }
  }

  // MARK: All members

  /// Makes `adjust` leave a node out until `endDismissal`, and waits until its member is gone.
  func dismissMember(of name: String) async throws {
    leaving.withLock { $0 = name }
    let deadline = loop.time.monotonic.advanced(by: Self.dismissalTimeout)
    // A failed request is repeated, since etcd may have to elect another leader.
    while (try? await client.members(timeout: .milliseconds(500)))?.contains(where: { $0.name == name })
      != false
    {
      guard loop.time.monotonic < deadline else {
        throw CommandFailure(
          .temporary, "\(name) was not removed, because etcd has not given up its vote in time",
          hint: "start the nodes that are down, and repeat the command")
      }
      try await loop.time.sleep(for: .milliseconds(100))
    }
  }

  func endDismissal() { leaving.withLock { $0 = nil } }

  /// Makes the next change that brings the members in line with the nodes.
  ///
  /// - Parameter reports: the reports of the nodes that respond, by name. They must be newer than `members`,
  ///   or a member that has just started would seem to have lost its data.
  package func adjust(_ members: [EtcdMember], to roster: Roster, reports: [String: ControlResponse])
    async throws
  {
    let leaving = leaving.withLock { $0 }
    // Members that are about to restart would refuse a new member. A node that is stuck must remain
    // removable.
    if leaving == nil, reports.values.contains(where: { $0.hasOutdatedTrust(roster) }) { return }
    let nodes = roster.nodes.filter { $0.name != leaving }.map {
      EtcdMembership.Node(
        name: $0.name, peerURL: $0.etcdPeerURL, lacksData: reports[$0.name]?.lacksEtcdData == true)
    }
    let removed = members.filter { member in !nodes.contains { $0.name == member.name } }
    let alive = Set(reports.keys).union(await client.responding(of: removed).map(\.name))
    func name(_ id: EtcdMember.ID) -> LoggingValue { .string(members.first { $0.id == id }?.name ?? "") }
    let step = EtcdMembership(nodes: nodes, members: members, alive: alive).nextStep
    let isSettled = step == .nothing && members.count { !$0.isLearner } >= 3
    let mark = isSettled ? EtcdLeadershipStore.severalVoters : [0]
    try await record(mark)
    if step != .nothing { recorded.withLock { $0 = nil } }
    do throws(EtcdError) {
      switch step {
      case .nothing: break
      case .addLearner(let node):
        try await client.addLearner(peerURL: node.peerURL, timeout: Self.timeout)
        logger.info("etcd learner added", ["node": .string(node.name)])
      case .promote(let id):
        // Some releases promote a learner that has no data yet, which then blocks the quorum.
        guard let endpoint = members.first(where: { $0.id == id })?.endpoint,
          try await client.get(store.key, serializable: true, from: endpoint, timeout: Self.timeout) != nil
        else { return }
        try await client.promote(id, timeout: Self.timeout)
        logger.info("etcd learner promoted", ["node": name(id)])
      case .remove(let id):
        try await client.remove(id, timeout: Self.timeout)
        logger.info("etcd voter or learner removed", ["node": name(id)])
      }
    } catch {
      guard error == .unhealthyCluster || error == .learnerNotInSync else { throw error }
      logger.debug("change of etcd's members postponed", ["cause": .error(error)])
    }
    try await record(mark)
  }

  /// Writes the value of `membersKey`. This is done after every change of the members, because a member
  /// stores that an entry is committed only together with the next entry. If all members were killed before
  /// that, a promoted member would restart as a learner, and a majority that includes it could elect no
  /// leader.
  private func record(_ mark: [UInt8]) async throws {
    if recorded.withLock({ $0 }) == mark { return }
    let old = try await client.get(store.membersKey, serializable: false, timeout: Self.timeout)
    guard try await client.swap(store.membersKey, from: old, to: mark, timeout: Self.timeout) == .swapped
    else {
      throw ReplicationError("another node is changing the members of etcd")
    }
    recorded.withLock { $0 = mark }
  }
}

extension EtcdClient {
  /// The members that respond within two seconds.
  package func responding(of members: [EtcdMember]) async -> [EtcdMember] {
    await withTaskGroup(of: EtcdMember?.self) { group in
      for member in members {
        guard let endpoint = member.endpoint else { continue }
        group.addTask {
          (try? await self.status(of: endpoint, timeout: .seconds(2)))?.memberID == member.id ? member : nil
        }
      }
      var found: [EtcdMember] = []
      for await case let member? in group { found.append(member) }
      return found
    }
  }
}

extension EtcdServerSettings {
  package init(
    _ node: Roster.Node, listenAddress: IPAddress, _ configuration: EtcdConfiguration,
    directory: ClusterDirectory
  ) {
    self.init(
      name: node.name, directory: directory.etcd, advertisedHost: node.address.host,
      listenAddress: listenAddress,
      identity: directory.identity, authorityFile: directory[.anchors].string)
    program = configuration.program
    clientPort = node.etcdEndpoint.port
    peerPort = node.etcdPeerPort
  }
}
