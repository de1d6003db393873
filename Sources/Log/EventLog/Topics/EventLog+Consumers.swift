import Core
import Observability
import Runtime

/// The positions of consumers.
extension EventLog {
  public var consumers: [ConsumerPosition] {
    let local = replica?.snapshots ?? []
    return local + state.withLock { $0.catalogue.consumers }.filter { !local.contains(where: $0.hasSameKey) }
  }

  /// A consumer's position in a partition; nil if the consumer has not committed a position.
  public func position(of consumer: ConsumerName, in partition: PartitionID) -> ConsumerPosition? {
    replica?.snapshots.first { $0.name == consumer && $0.partition == partition }
      ?? state.withLock { $0.catalogue.consumer(consumer, partition) }
  }

  /// Commits a consumer's position. The position may also move back, to read again.
  ///
  /// - Parameters:
  ///   - position: the offset of the first record that is not processed.
  ///   - durability: `written` suits consumers that commit often and may process records twice.
  public func commit(
    _ consumer: ConsumerName, _ partition: PartitionID, position: LogOffset,
    kind: ConsumerKind = .consumer, durability: Durability = .durable
  ) async throws(LogError) {
    // A failover could take back uncommitted records and keep the position, which would then skip their successors.
    let extent = try self.partition(partition).extent(shared.replica == nil ? .written : .durable)
    guard position <= extent.end else {
      throw .offsetOutOfRange(partition, requested: position, first: extent.first, end: extent.end)
    }
    let new = ConsumerPosition(
      name: consumer, kind: kind, partition: partition, position: position,
      committedAt: shared.time.wall.milliseconds)
    guard kind == .snapshot && shared.replica != nil else {
      return try await commit(.consumerSet(new), durability: durability)
    }
    try await updateReplica { $0.snapshots = $0.snapshots.filter { !new.hasSameKey(as: $0) } + [new] }
  }

  /// Moves consumers that are beyond the end of their partition back to that end. A restore or a repair has
  /// then removed records, and the consumers would skip the new records that get the same offsets. This must
  /// precede the first append, which hides the loss.
  func rewindConsumers() async {
    for stored in consumers where stored.kind == .consumer {
      // The end of a damaged partition is not final: a repair may bring back the records after it.
      guard let partition = try? partition(stored.partition), case .open = partition.status else { continue }
      let end = partition.extent(.written).end
      guard stored.position > end else { continue }
      shared.logger.warning(
        "partition has lost records, consumer continues at its end",
        [
          "partition": .describing(partition.id), "consumer": .describing(stored.name),
          "position": .describing(stored.position), "end": .describing(end),
        ])
      let change = EventLogCatalogue.Change.consumerSet(
        ConsumerPosition(
          name: stored.name, kind: .consumer, partition: partition.id, position: end,
          committedAt: shared.time.wall.milliseconds))
      // A new leader must not wait for its followers here.
      do throws(LogError) {
        try await commit(change, durability: shared.replica == nil ? .durable : .written)
      } catch {
        // A full disk must not keep the log from opening. The consumer's next commit stores its position.
        let offset = metadata.nextOffset.value
        state.withLock { $0.catalogue.apply(change, at: offset) }
        shared.logger.warning("storing a consumer's position failed", ["cause": .error(error)])
      }
    }
  }

  /// Removes a consumer's position in one partition or in all partitions.
  public func removeConsumer(
    _ consumer: ConsumerName, _ partition: PartitionID? = nil
  ) async throws(LogError) {
    let positions = consumers.filter {
      $0.name == consumer && (partition == nil || $0.partition == partition)
    }
    if positions.isEmpty { throw .unknownConsumer(consumer.text) }
    for position in positions {
      if position.kind == .snapshot && shared.replica != nil {
        try await updateReplica { $0.snapshots.removeAll(where: position.hasSameKey) }
        // The topic list has the positions from before the log was replicated, until the leader removes them.
        if !acceptsAppends || self.position(of: consumer, in: position.partition) == nil { continue }
      }
      try await commit(
        .consumerDeleted(EventLogCatalogue.ConsumerKey(name: consumer, partition: position.partition)))
    }
  }

  /// Number of records between the position and the end of the partition.
  public func lag(of position: ConsumerPosition) throws(LogError) -> Int {
    let extent = try partition(position.partition).extent()
    return Int(extent.end.value - max(position.position, extent.first).value)
  }
}
