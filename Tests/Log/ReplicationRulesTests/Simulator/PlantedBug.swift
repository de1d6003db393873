import EventLog
import LogReplication

/// A mistake of the simulated nodes or of their etcd, which shows that the simulator notices when a rule is broken.
///
/// The state machines have no switches for these. A bug either acts without asking them, or gives them false inputs.
enum PlantedBug: CaseIterable {
  case writeWithoutCompare, electOutsideSet, resumeEpoch
  case epochNotStored, acceptOldEpoch
  case noTruncation, truncateToHighWatermark, noTruncationForSameLeader, truncationNotSynced
  case highWatermarkBeforeTruncation
  case acknowledgeBeforeSync, leaderSkipsOwnSync, commitOnMajority
  case serveBeforeActivation, activationSkipsIdlePartition, replyBeforeCommit
  case joinNotCounted, joinAtHighWatermark, joinChecksOnePartition
  case removeBeforeResponse, trustReadAfterTimeout, shrinkBelowMinimum
  case sameIDAfterEmptiedDisk, noResetAfterPurge
  case claimTrusted, probeTrusted, epochsWithoutChecksum
  case readWithoutBarrier, barrierBeforeOwnCommit
  case tablesBeforeCommit, topicDeletedBeforeCommit, transactionEndedBeforeCommit, uncommittedCompacted

  var forgesJoin: Bool { self == .joinAtHighWatermark || self == .joinChecksOnePartition }

  /// The effect that a leader applies as soon as it has written the record.
  var earlyEffect: SimulatedRecord.Effect? {
    switch self {
    case .tablesBeforeCommit: .tableRow
    case .topicDeletedBeforeCommit: .topicDeletion
    case .transactionEndedBeforeCommit: .transactionEnd
    default: nil
    }
  }

  /// The invariant that its schedule violates first.
  var invariant: Violation.Invariant {
    switch self {
    case .resumeEpoch, .noTruncation, .highWatermarkBeforeTruncation, .noResetAfterPurge,
      .uncommittedCompacted:
      .agreement
    case .tablesBeforeCommit, .topicDeletedBeforeCommit, .transactionEndedBeforeCommit: .replay
    case .epochNotStored, .acceptOldEpoch, .truncationNotSynced, .activationSkipsIdlePartition: .finality
    case .readWithoutBarrier, .barrierBeforeOwnCommit: .freshness
    case .probeTrusted, .epochsWithoutChecksum: .liveness
    default: .durability
    }
  }
}

extension Simulation {
  /// Runs faults that turn a bug into a violation, and that correct nodes survive. There are three nodes, of which A leads.
  func runSchedule(for bug: PlantedBug) {
    let a = nodes[0]
    let b = nodes[1]
    let c = nodes[2]
    func write(_ partition: Int = 0, isTombstone: Bool = false) {
      leader?.write(to: partition, isTombstone: isTombstone, effect: bug.earlyEffect ?? .tableRow)
      run(for: 50)
    }
    func cyclePower(_ node: SimulatedNode) {
      powerOff(node)
      // These schedules need a winner that takes no tails, like one whose log was confirmed.
      node.standing = .confirmed
      start(node)
    }
    run(for: 3000) { leader != nil }
    run(for: 200)

    switch bug {
    case .writeWithoutCompare:
      // An old request to remove C arrives when B is the one that is behind.
      a.etcdLink = .holdsSwaps
      isolate(c)
      run(for: 2000) { holdsSwaps }
      a.etcdLink = .working
      reconnect(c)
      run(for: 1000)
      isolate(b)
      run(for: 1500)
      write()
      releaseSwaps()

    case .electOutsideSet:
      // C forgets its high watermark, with which it would have stopped B.
      powerOff(b)
      run(for: 1500)
      write()
      powerOff(a)
      cyclePower(c)
      c.etcdLink = .losesSwaps
      start(b)
      run(for: 4000)

    case .resumeEpoch:
      // Only C keeps a record, and returns when A has given its offset to another one.
      a.diskHangs = true
      cut(from: a, to: b)
      write()
      powerOff(c)
      cyclePower(a)
      reconnect(a)
      b.etcdLink = .losesSwaps
      run(for: 5000) { leader != nil }
      write()
      start(c)

    case .epochNotStored, .acceptOldEpoch:
      // B and C forget B's election, and return to A, which has not noticed it.
      let old = stored
      a.etcdLink = .cut
      isolate(a)
      write()
      run(for: 3000) { leader?.node === b }
      for node in [b, c] {
        powerOff(node)
        node.cached = old
        node.etcdLink = .cut
        start(node)
      }
      run(for: 10)
      reconnect(a)
      run(for: 1000)

    case .noTruncation, .highWatermarkBeforeTruncation, .tablesBeforeCommit, .topicDeletedBeforeCommit,
      .transactionEndedBeforeCommit:
      // A returns with a record at an offset that B has committed.
      a.etcdLink = .cut
      isolate(a)
      write()
      run(for: 3000) { leader?.node === b }
      write()

    case .truncateToHighWatermark:
      write()
      a.etcdLink = .cut
      cyclePower(b)
      run(for: 500)

    case .noTruncationForSameLeader:
      // A loses a record that the others have, and wins again.
      a.diskHangs = true
      write()
      b.etcdLink = .losesSwaps
      c.etcdLink = .losesSwaps
      cyclePower(a)
      run(for: 4000) { leader != nil }
      write()

    case .truncationNotSynced:
      // A gives up a record and joins the set. It has the record again when it wins the next election.
      a.etcdLink = .cut
      isolate(a)
      write()
      run(for: 3000) { leader?.node === b }
      a.etcdLink = .working
      c.etcdLink = .losesSwaps
      reconnect(a)
      run(for: 3000) { stored.inSync.count == 3 }
      powerOff(b)
      cyclePower(a)
      run(for: 4000) { leader != nil }

    case .acknowledgeBeforeSync:
      b.diskHangs = true
      write()

    case .leaderSkipsOwnSync, .replyBeforeCommit:
      a.diskHangs = true
      write()

    case .commitOnMajority:
      isolate(b)
      write()

    case .serveBeforeActivation:
      // B wins with a record that C lacks.
      cut(from: a, to: c)
      write()
      powerOff(a)
      run(for: 3000)

    case .activationSkipsIdlePartition:
      // B wins without a record that C has, and fails before C has truncated it.
      cut(from: a, to: b)
      write(SimulatedPartition.idle)
      powerOff(a)
      run(for: 3000) { b.process?.term != nil }
      isolate(b)
      powerOff(b)
      start(a)
      run(for: 4000) { leader != nil }

    case .joinNotCounted, .trustReadAfterTimeout:
      // The request to add C arrives after a write that C has missed.
      powerOff(c)
      run(for: 1500)
      a.etcdLink = .holdsSwaps
      start(c)
      run(for: 3000) { holdsSwaps }
      isolate(c)
      run(for: bug == .joinNotCounted ? 0 : 600)
      write()
      releaseSwaps()

    case .joinAtHighWatermark:
      // A forgets its high watermark, and needs C in the place of B.
      powerOff(c)
      run(for: 1500)
      write()
      powerOff(b)
      cyclePower(a)
      start(c)
      c.diskHangs = true
      run(for: 4000)

    case .joinChecksOnePartition:
      powerOff(c)
      run(for: 1500)
      write(SimulatedPartition.compacted)
      start(c)
      c.diskHangs = true
      run(for: 2000)

    case .removeBeforeResponse:
      a.etcdLink = .holdsSwaps
      isolate(c)
      write()
      run(for: 1500)

    case .shrinkBelowMinimum:
      b.etcdLink = .losesSwaps
      c.etcdLink = .losesSwaps
      isolate(a)
      run(for: 1500)
      write()
      emptyDisk(of: a)

    case .sameIDAfterEmptiedDisk:
      write()
      emptyDisk(of: b)

    case .claimTrusted, .probeTrusted, .epochsWithoutChecksum:
      // All nodes stop, and B campaigns first.
      for _ in 0..<3 { write() }
      for node in nodes {
        if bug == .claimTrusted { powerOff(node) } else { restart(node, because: "it was stopped") }
      }
      lie(
        bug == .claimTrusted ? .lostTail : bug == .probeTrusted ? .changedLeadership : .changedEpoch, on: b,
        partition: 0)

    case .noResetAfterPurge:
      // C is away while a key is deleted and its tombstone is removed.
      write(SimulatedPartition.compacted)
      powerOff(c)
      run(for: 1500)
      write(SimulatedPartition.compacted, isTombstone: true)
      run(for: 2000)
      maintain(SimulatedPartition.compacted, on: a, before: .max)

    case .uncommittedCompacted:
      // A drops the committed value of a key for a newer one, which B's election takes back.
      write(SimulatedPartition.compacted)
      a.etcdLink = .cut
      isolate(a)
      write(SimulatedPartition.compacted)
      maintain(SimulatedPartition.compacted, on: a, before: .max)
      run(for: 3000) { leader?.node === b }

    case .readWithoutBarrier:
      a.etcdLink = .cut
      isolate(a)
      run(for: 3000) { leader?.node === b }
      write()
      a.process?.read()

    case .barrierBeforeOwnCommit:
      // C confirms B's epoch before B's writer has raised the high watermark that it had forgotten.
      write()
      powerOff(a)
      cyclePower(b)
      run(for: 3000) { b.process?.term != nil }
      b.diskHangs = true
      b.process?.read()
      run(for: 1000)
    }
  }
}
