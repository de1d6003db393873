import EventLog
import LogReplication

/// The harm that a disk does to synced bytes while its node is off.
enum DiskLie: CaseIterable {
  /// A batch fails its checksum, or has the bytes of another one.
  case changedBatch, misplacedBatch
  /// The last records are gone without a trace, as in a truncated or outdated segment.
  case lostTail
  case lostPartition
  case changedEpoch, changedLeadership
}

extension Simulation {
  func lie(_ lie: DiskLie, on node: SimulatedNode, partition: Int) {
    precondition(node.process == nil, "the node is off")
    let log = node.partitions[partition]
    note("the disk of \(node.name) lies about partition \(partition): \(lie)")
    node.hasLied = true
    let offset = number(min(log.first, log.end)...max(log.first, log.end - 1))
    switch lie {
    case .changedBatch, .misplacedBatch:
      guard offset < log.end, log.records[offset] != nil else { return }
      log.records[offset] = lie == .changedBatch ? nil : log.records[number(0...log.end - 1)]
      log.holes.insert(offset)
      node.standing = .claim
    case .lostTail:
      // The mark of the last process has the synced ends.
      if offset < log.synced { node.standing = .claim }
      log.lose(from: offset)
    case .lostPartition:
      node.partitions[partition] = SimulatedPartition(partition)
      node.standing = .claim
    case .changedEpoch where bug == .epochsWithoutChecksum:
      log.epochs.entries[log.epochs.entries.count - 1].epoch ^= 4
    case .changedEpoch:
      let lastEpoch = log.progress.lastEpoch
      log.epochs = log.records.compactMap(\.self).reduce(LeaderEpochCheckpoint()) {
        $0.adding($1.epoch, at: Int64($1.offset))
      }
      // Compaction keeps the last batch of a segment, with its epoch.
      if log.end > log.first { log.epochs = log.epochs.adding(lastEpoch, at: Int64(log.end - 1)) }
    case .changedLeadership where bug == .probeTrusted: node.cached.version ^= 64
    case .changedLeadership: node.cached = values[max(0, Int(node.cached.version) - 2)]
    }
  }
}

extension SimulatedProcess {
  /// The processes that a request would reach, and that would respond.
  var reachable: [SimulatedProcess] {
    simulation.nodes.filter {
      $0 !== node && !$0.unreachable.contains(node.index) && !node.unreachable.contains($0.index)
    }
    .compactMap(\.process).filter { !$0.isPaused && accepts($0.node) && $0.accepts(node) }
  }

  /// The counterpart of `Partition.heal`.
  func heal() {
    for log in node.partitions {
      guard let hole = log.holes.min() else { continue }
      let copies = reachable.map { $0.node.partitions[log.index] }.filter { copy in
        hole >= copy.first && !copy.holes.contains(hole)
          && hole < log.progress.mixableEnd(with: copy.progress, from: Int64(hole))
      }
      if let copy = copies.first {
        log.records[hole] = copy.records[hole]
        log.holes.remove(hole)
      } else if reachable.contains(where: {
        $0.term?.epoch ?? 0 >= max(known.epoch, node.storedEpoch)
      }) {
        if hole >= log.highWatermark {
          log.lose(from: hole)
        } else {
          node.partitions[log.index] = SimulatedPartition(log.index)
        }
      }
    }
  }

  /// The counterpart of `PeerReplicator.take`.
  func take(_ tail: LogComparison.Tail, from other: SimulatedNode) {
    let log = node.partitions[tail.partition.index]
    let source = other.partitions[tail.partition.index]
    simulation.note(
      "\(node.name) takes \(tail.shared) to \(tail.end) of partition \(log.index) from \(other.name)")
    log.truncate(to: Int(tail.shared))
    if StreamStart(follower: FollowerPartition(log.progress), leader: source.progress) == .reset {
      log.reset(
        PartitionReset(start: Int64(source.first), purgedEnd: Int64(source.purgedEnd), epochs: source.epochs))
    }
    let end = source.holes.filter { $0 >= log.end }.reduce(Int(tail.end), min)
    log.records += source.records[log.end..<max(log.end, end)]
    log.epochs = source.epochs
    log.commitLimit = max(log.commitLimit, Int(tail.highWatermark))
    log.sync()
    simulation.advance(log, on: node)
  }
}
