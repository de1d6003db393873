import ClusterCalls
import Core
import Disk
package import EventLog
package import Features
import LibP2P
import LogReplication
import Observability
import Runtime

/// Keeps a node's list of damage across restarts and failovers.
///
/// The keeper stores the list, adds the log's damaged segments, and has these segments examined again after a
/// start. In a cluster, the leader sends the entries of the file system to the other nodes, so that its
/// successor has them.
package final class DamageKeeper: Sendable {
  private static let interval = Duration.seconds(1)

  package let store: DamageStore
  private let log: EventLog
  private let features: Features
  private let logger: Logger
  private let time = SystemTime()
  /// The listed segments that have not been read again since the start, keyed by partition.
  private let unchecked = LockedValue<[String: Set<Int64>]>([:])

  package init(beside log: EventLog, _ scope: FeatureScope) async {
    store = await DamageStore(at: scope.data / "damage", in: scope.context.fileSystem, logger: scope.logger)
    self.log = log
    features = scope.features
    logger = scope.logger
    scope.context.provide(self)
    scope.onStop { _ in await self.store.save() }
    guard scope.isServing else { return }
    for case .segment(let partition, let base) in store.list.all(.segment).keys {
      unchecked.withLock { _ = $0[partition, default: []].insert(base) }
    }
    scope.onStop { _ in self.enterSegments() }
    scope.spawn { await self.recheckSegments() }
    scope.every(Self.interval, "damage-list") {
      self.enterSegments()
      await self.store.save()
    }
    guard features.isInCluster else { return }
    let copies = PeerMethod<ByteBuffer, ByteBuffer>("damage", scope.context.calls)
    copies.serve { self.receive($0, from: $1.peer) }
    scope.spawn { await self.keepSending(copies) }
  }

  // MARK: The log

  /// A partition that was damaged before the start, and has not been read again yet.
  package var uncheckedPartition: String? { unchecked.withLock { $0.keys.min() } }

  private func recheckSegments() async {
    let segments = unchecked.withLock { $0 }
    if segments.isEmpty { return }
    let isComplete = await LogScrubber.check(log) { segments[$0.description]?.contains($1) == true }
    if isComplete { unchecked.withLock { $0 = [:] } }
  }

  private func enterSegments() {
    var places: [DamageList.Place] = []
    for (partition, bases) in unchecked.withLock({ $0 }) {
      for base in bases { places.append(.segment(partition: partition, base: base)) }
    }
    for partition in log.partitions {
      for base in partition.damagedSegments {
        places.append(.segment(partition: partition.id.description, base: base))
      }
    }
    store.change { $0.replace(.segment, with: places, now: time.wall.seconds) }
  }

  // MARK: Other nodes

  private func keepSending(_ copies: PeerMethod<ByteBuffer, ByteBuffer>) async {
    // The list that each connected node has confirmed, keyed by node name.
    var confirmed: [String: DamageList] = [:]
    await PeriodicJob("damage-copies", every: Self.interval, time: time).run {
      guard let status = features.clusterStatus, status.role == .leader else { return }
      let others = status.leadership.roster.dataNodes.filter { status.connected.contains($0.id) }.map(\.name)
      let list = store.list.ofFiles
      confirmed = confirmed.filter { others.contains($0.key) }
      if others.allSatisfy({ confirmed[$0] == list }) { return }
      for (name, (former, _)) in await copies.callOthers(
        list.encoded(), within: Self.interval, logger: logger)
      {
        if confirmed.updateValue(list, forKey: name) == nil {
          suspectStripes(of: DamageList.parse(former).list)
        }
      }
    }
  }

  /// Adds the stripes from another node's list, which may have findings of an earlier leader that this leader
  /// has missed. The stripes may be repaired by now, so they count as damaged only once they have been
  /// examined.
  private func suspectStripes(of other: DamageList) {
    store.change { list in
      for (place, entry) in other.all(.stripe) where list[place] == nil {
        list.set(DamageList.Entry(since: entry.since), at: place)
      }
    }
  }

  /// Adopts the leader's entries, and responds with the entries that they replace.
  private func receive(_ entries: ByteBuffer, from peer: PeerID?) -> ByteBuffer? {
    guard features.clusterStatus?.leadership.leader.node == peer else { return nil }
    var list = DamageList.parse(entries).list
    store.change { swap(&$0.ofFiles, &list) }
    return list.encoded()
  }
}

extension Features {
  /// The node's `DamageKeeper`, or nil until the log is open.
  package var damage: DamageKeeper? { context.provided(DamageKeeper.self).last }
}
