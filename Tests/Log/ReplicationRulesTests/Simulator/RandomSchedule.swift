import LogReplication

/// Random faults and clients. Each run leaves out some kinds of faults, so that the others meet more often.
final class RandomSchedule {
  private enum Fault: CaseIterable {
    case isolation, oneWayCut, closedStream, slowNetwork
    case pause, restart, powerFailure, powerFailureOfAll, hungDisk, slowDisk, emptiedDisk, lyingDisk
    case etcdCut, etcdOutage, heldSwaps, lostResponses, slowEtcd, staleReads
    case handOver, rosterChange
  }

  private unowned let simulation: Simulation
  private let faults: [Fault]
  /// The longest time between two faults.
  private let interval: Int
  private var isRunning = true

  init(_ simulation: Simulation) {
    self.simulation = simulation
    faults = [.powerFailure] + Fault.allCases.filter { _ in simulation.chance(50) }
    interval = simulation.number(1000...5000)
  }

  func run(for milliseconds: Int) {
    let eagerness = simulation.number(0...30)
    simulation.onTransition = { [unowned self] node in
      guard simulation.chance(eagerness) else { return }
      after(simulation.number(0...10)) { $0.injectFault(on: $0.simulation.chance(50) ? node : $0.anyNode()) }
    }
    every(1...interval) { $0.injectFault(on: $0.anyNode()) }
    every(1...simulation.number(100...1000)) { $0.write() }
    every(1...600) { schedule in
      if let process = schedule.anyNode().process { process.perform(process.read) }
    }
    every(1...2000) { schedule in
      let node = schedule.anyNode()
      let partition = schedule.simulation.number(0...1)
      let end = node.partitions[partition].highWatermark
      schedule.simulation.maintain(partition, on: node, before: end - schedule.simulation.number(0...5))
    }
    simulation.run(for: milliseconds)
    isRunning = false
    simulation.onTransition = { _ in }
  }

  private func after(_ delay: Int, _ work: @escaping (RandomSchedule) -> Void) {
    simulation.after(delay) { if self.isRunning { work(self) } }
  }

  private func every(_ delay: ClosedRange<Int>, _ work: @escaping (RandomSchedule) -> Void) {
    after(simulation.number(delay)) {
      work($0)
      $0.every(delay, work)
    }
  }

  private func anyNode() -> SimulatedNode {
    simulation.nodes[simulation.number(0...simulation.nodes.count - 1)]
  }

  /// Writes on every node that takes itself for the leader.
  private func write() {
    for term in simulation.nodes.compactMap({ $0.process?.term }) {
      let partition = simulation.chance(4) ? SimulatedPartition.idle : simulation.number(0...1)
      for _ in 0..<simulation.number(1...3) {
        term.write(
          to: partition, key: simulation.number(0...7),
          isTombstone: partition == SimulatedPartition.compacted && simulation.chance(30),
          effect: SimulatedRecord.Effect.allCases[simulation.number(0...2)])
      }
    }
  }

  /// One disk fails at a time.
  private func mayLose(_ node: SimulatedNode) -> Bool {
    simulation.survivesLoss(of: node) && !simulation.nodes.contains(where: \.hasLied)
  }

  private func injectFault(on node: SimulatedNode) {
    let simulation = simulation
    let fault = faults[simulation.number(0...faults.count - 1)]
    let duration = simulation.number(simulation.chance(40) ? 1...600 : 600...6000)
    simulation.note("\(fault) on \(node.name) for \(duration) ms")
    func later(_ undo: @escaping (Simulation) -> Void) { after(duration) { undo($0.simulation) } }
    func setLink(of nodes: [SimulatedNode], to link: SimulatedNode.EtcdLink) {
      for node in nodes { node.etcdLink = link }
      later { _ in for node in nodes { node.etcdLink = .working } }
    }
    func powerOff(_ node: SimulatedNode) {
      simulation.powerOff(node, losesAll: simulation.chance(50))
      // The stored value may be an older one.
      node.cached = simulation.values[max(0, Int(node.cached.version) - 1 - simulation.number(0...2))]
      later { $0.start(node) }
    }

    switch fault {
    case .isolation:
      simulation.isolate(node)
      later { $0.reconnect(node) }
    case .oneWayCut:
      let other = anyNode()
      simulation.cut(from: node, to: other)
      later { _ in node.unreachable.remove(other.index) }
    case .closedStream:
      for stream in simulation.streams where stream.follower.node === node {
        stream.fail(within: 1...duration)
      }
    case .slowNetwork:
      simulation.latency = simulation.number(10...400)
      later { $0.latency = 3 }
    case .pause:
      node.process?.pause()
      later { _ in node.process?.resume() }
    case .restart: simulation.restart(node, because: "it was killed")
    case .powerFailure: powerOff(node)
    case .powerFailureOfAll: simulation.nodes.forEach(powerOff)
    case .hungDisk:
      node.diskHangs = true
      later { _ in node.diskHangs = false }
    case .slowDisk:
      node.syncDelay = simulation.number(20...400)
      later { _ in node.syncDelay = 0 }
    case .lyingDisk:
      guard mayLose(node) else { return }
      let ending = simulation.number(0...99)
      for node in ending < 50 ? simulation.nodes : [node] {
        if ending % 3 == 0 { simulation.restart(node, because: "it was killed") } else { powerOff(node) }
      }
      let lie = DiskLie.allCases[simulation.number(0...DiskLie.allCases.count - 1)]
      simulation.lie(lie, on: node, partition: simulation.number(0...SimulatedPartition.count - 1))
    case .emptiedDisk:
      guard mayLose(node) else { return }
      simulation.emptyDisk(of: node)
      later { $0.start(node) }
    case .etcdCut: setLink(of: [node], to: .cut)
    case .etcdOutage: setLink(of: simulation.nodes, to: .cut)
    case .heldSwaps:
      setLink(of: simulation.chance(50) ? [node] : simulation.nodes, to: .holdsSwaps)
      after(simulation.number(1...2 * duration)) { $0.simulation.releaseSwaps(shuffled: true) }
    case .lostResponses: setLink(of: simulation.nodes, to: .losesResponses)
    case .slowEtcd:
      simulation.etcdDelay = simulation.number(100...1500)
      later { $0.etcdDelay = 0 }
    case .staleReads:
      simulation.hasStaleReads = true
      later { $0.hasStaleReads = false }
    case .handOver:
      if let term = simulation.leader { term.node.process?.perform(term.handOver) }
    case .rosterChange:
      guard let term = simulation.leader, term.node !== node, !simulation.nodes.contains(where: \.hasLied)
      else { return }
      term.changeRoster { $0.nodes.removeAll { $0.id == node.id } }
      later { $0.leader?.changeRoster { if $0[node.id] == nil { $0.nodes.append(rosterEntry(node.index)) } } }
    }
  }
}

extension Simulation {
  /// Runs retention or compaction on a node.
  func maintain(_ partition: Int, on node: SimulatedNode, before offset: Int) {
    guard let process = node.process else { return }
    node.partitions[partition].maintain(
      before: min(offset, process.term?.firstUnsent(in: partition) ?? .max),
      sparesUncommitted: bug != .uncommittedCompacted)
  }

  /// Runs the random schedule of a seed, on two to five nodes, and lets the cluster recover.
  static func random(seed: UInt64, seconds: Int, bug: PlantedBug? = nil) -> Simulation {
    let simulation = Simulation(nodes: [2, 3, 3, 3, 4, 5][Int(seed % 6)], seed: seed, bug: bug)
    RandomSchedule(simulation).run(for: seconds * 1000)
    simulation.finish()
    return simulation
  }

  /// The violation, after the events that led to it.
  var report: String {
    (trace.suffix(80) + ["\(time) ms: \(history.violation?.text ?? "no violation")"]).joined(separator: "\n")
  }
}
