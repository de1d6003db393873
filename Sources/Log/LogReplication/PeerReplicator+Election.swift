import Core
import EventLog
import LibP2P
import Observability
import Protobuf
import Runtime

extension PeerReplicator {
  /// Campaigns whenever `election` says so, and leads after a win. Returns when the task is cancelled.
  func campaignAndLead(_ log: EventLog) async {
    while !Task.isCancelled {
      if isSuccessor && !election.known.inSync.contains(election.own) {
        // A node that has just entered the set learns of that only at its next poll, and the leader asks it
        // to take over only once.
        let epoch = election.known.epoch
        await refresh()
        if election.known.epoch != epoch { isSuccessor = false }
      }
      var action =
        isStopping ? nil : exchange(&isSuccessor, with: false) ? election.takeOver() : election.tick(now: now)
      while let current = action.take() {
        switch current {
        case .probe:
          async let opinions = probe(asCandidate: true)
          let defect = await defect(of: log)
          action = election.probed(
            await opinions, ends: log.partitionsByKey.mapValues(\.progress.end), defect: defect,
            isDamaged: log.defect() != nil, now: now)
        case .swap(let request):
          let outcome = await swap(request, failures: election.failures)
          let before = election.known
          action = election.swapped(outcome, now: now)
          noteChange(since: before)
        case .lead(let leadership, let absent):
          return await lead(log, leadership, absent: absent)
        }
        publish()
      }
      let earliest = stream?.lastAppend.advanced(by: timing.electionTimeout) ?? now
      if !isSuccessor { _ = await electionDue.wait(until: max(earliest, now.advanced(by: timing.retry))) }
    }
  }

  private func defect(of log: EventLog) async -> String? {
    do {
      try await log.applyCommitted()
      if let defect = log.defect(accepting: election.known.canLead) {
        return "this node cannot lead: \(defect)"
      }
      // Test a write first, because a winner whose disk is full or hangs would only delay the other nodes.
      try await log.updateReplica { _ in }
      return nil
    } catch {
      return "this node cannot lead: \(error)"
    }
  }

  func swap(_ request: LeadershipSwap, failures: Int) async -> LeadershipSwap.Outcome {
    do {
      let current = try await store.swap(request, timeout: timing.requestTimeout(afterFailures: failures))
      noteStore(failure: nil)
      return current.map { .differs($0) } ?? .swapped
    } catch {
      noteStore(failure: error)
      return .unknown
    }
  }

  private func lead(_ log: EventLog, _ leadership: Leadership, absent: Set<PeerID>) async {
    hasWon = true
    // Stop following first, because the ends of the partitions must not change once this node leads.
    following?.cancel()
    await following?.value
    do {
      guard let record = log.replica, record.epoch < leadership.epoch,
        record.replica == leadership.leader.replica
      else {
        throw ReplicationError("a later leader was elected meanwhile")
      }
      try await log.updateReplica { $0.epoch = leadership.epoch }
      comparison = LogComparison(leadership, standing: log.standing, absent: absent, timing: timing, now: now)
      // Announce the win, because the other nodes connect as soon as they know the winner.
      async let announcement = probe(asCandidate: false)
      try await completeLog(log, epoch: leadership.epoch)
      let silent = absent.filter { comparison?.hasHeard($0) != true }
      let term = LeaderTerm(
        LeaderState(leadership, absent: silent, timing: timing, now: now), log: log, of: self)
      self.term = term
      term.state.observe(election.known)
      await term.run()
      _ = await announcement
    } catch {
      stepDown("\(error)")
    }
  }

  // MARK: Probes

  /// Sends the newest `Leadership` to all connected nodes, and returns the opinions of the nodes that respond
  /// in time.
  func probe(asCandidate: Bool) async -> [Election.Opinion] {
    var request = probeMessage(withHighWatermarks: false)
    request.isCandidate = asCandidate
    let nodes = peers.connectedPeers.filter { election.known.roster[$0] != nil }
    return await withTaskGroup(of: Election.Opinion?.self) { [request] group in
      for node in nodes {
        // A node that does not respond has no opinion, and `peers` reports the end of its connection.
        group.addTask { try? await self.probe(node, request) }
      }
      group.addTask {
        _ = await self.pause(self.timing.request); return nil
      }
      var opinions: [Election.Opinion] = []
      let deadline = now.advanced(by: timing.request)
      for _ in nodes where now < deadline {
        if let opinion = await group.next() ?? nil { opinions.append(opinion) }
      }
      group.cancelAll()
      return opinions
    }
  }

  private func probe(_ node: PeerID, _ request: ProbeMessage) async throws -> Election.Opinion {
    try await withStream(to: node, protocol: ReplicationProtocol.probe) { stream in
      try await stream.send(request)
      let response = try await self.receiveProbe(from: stream)
      return Election.Opinion(
        node: node, hasLeader: response.hasLeader, highWatermarks: try .init(response.highWatermarks))
    }
  }

  func answerProbe(_ stream: PeerStream) async throws {
    let request = try await receiveProbe(from: stream)
    try await stream.send(
      probeMessage(withHighWatermarks: request.isCandidate), until: now.advanced(by: timing.blockage))
  }

  private func receiveProbe(from stream: PeerStream) async throws -> ProbeMessage {
    try requireNode(stream.peer)
    let message = try await stream.receive(
      ProbeMessage.self, bytesMaximum: ReplicationProtocol.listBytesMaximum,
      until: now.advanced(by: timing.blockage))
    guard let message, try UUID(field: message.cluster) == configuration.cluster else {
      throw ReplicationError("\(stream.peer) belongs to another cluster")
    }
    let value = try Leadership(message.leadership)
    // Only etcd can tell which generation is current, since either node may have been left behind by a
    // recovery.
    guard value.generation == election.known.generation else {
      throw ReplicationError("\(stream.peer) has another generation")
    }
    probedVersions[stream.peer] = value.version
    noteHint(version: value.version)
    return message
  }

  private func probeMessage(withHighWatermarks: Bool) -> ProbeMessage {
    var message = ProbeMessage()
    (message.cluster, message.leadership) = (configuration.cluster.field, election.known.message)
    message.hasLeader =
      !isStopping && (hasWon || stream.map { now.since($0.lastAppend) < timing.electionTimeout / 2 } == true)
    if withHighWatermarks, let log {
      message.highWatermarks = log.partitionsByKey.mapValues(\.progress.highWatermark).positions
    }
    return message
  }

  /// Throws unless the peer is in the roster. The holder of an invitation can connect, but is refused here.
  func requireNode(_ peer: PeerID) throws {
    if election.known.roster[peer] == nil { throw ReplicationError("\(peer) is not a node of this cluster") }
  }
}
