import Disk
import Observability
import Runtime

extension EventLog {
  /// The topics whose retention and compaction a repair or a restore has suspended.
  public var heldTopics: [TopicName] {
    state.withLock { $0.held }.union(topics.filter(\.settings.isSuspended).map(\.name)).sorted()
  }

  /// True if a repair has suspended the retention and compaction of a partition on this node, or a restore on all nodes.
  func isHeld(_ partition: Partition) -> Bool {
    partition.settings.isSuspended || state.withLock { $0.held.contains(partition.id.topic) }
  }

  /// Moves this node's holds into the settings of their topics, so that the holds also bind the nodes that copy the log.
  public func shareHolds() async throws(LogError) {
    for name in state.withLock({ $0.held }).sorted() { try await setSuspended(true, name) }
  }

  /// Ends the suspension of a topic's retention and compaction.
  public func resumeMaintenance(of name: TopicName) async throws(LogError) {
    try await setSuspended(false, name)
  }

  private func setSuspended(_ isSuspended: Bool, _ name: TopicName) async throws(LogError) {
    if try topic(name).settings.isSuspended != isSuspended {
      _ = try await changeSettings(of: name, acceptsLoss: true) { $0.isSuspended = isSuspended }
    }
    try await withLock { () throws(LogError) in try await self.removeHold(of: name) }
  }

  func removeHold(of name: TopicName) async throws(LogError) {
    guard state.withLock({ $0.held.contains(name) }) else { return }
    try await changeDirectories { directories throws(FileError) in try directories.removeHold(of: name) }
    state.withLock { _ = $0.held.remove(name) }
  }

  /// Rolls old segments, closes idle files, reopens partitions that stopped for lack of space or descriptors,
  /// and runs retention and compaction where they are due.
  func runMaintenance() {
    removeSettledLossMark()
    shared.readerFiles.closeIdle()
    shared.readers.removeAll()
    for partition in partitions {
      switch partition.status {
      case .open: partition.updateWriterRequests { $0.roll = true }
      // Healing reopens a replicated partition.
      case _ where shared.replica != nil: break
      case .stopped(.stopped(_, let cause)) where cause.isOutOfResources:
        partition.updateWriterRequests { $0.reopen = true }
      case .stopped where partition.openingFailure != nil: partition.updateWriterRequests { $0.reopen = true }
      case .stopped, .readOnly: break
      }
    }
    // Failures are logged, and the next tick tries again.
    for partition in partitions {
      if let now = maintenanceTime {
        _ = retain(partition, force: false, now: now)
        _ = compact(partition, isRequested: false, now: now)
      } else if isShortOfSpace {
        // The node cannot catch up before it has freed the records that an operator has deleted.
        _ = retain(partition, force: false, expires: false)
      }
      advanceCompactionDeadline(of: partition)
    }
  }

  /// Seals the active segment when its records must be compacted by the next run.
  private func advanceCompactionDeadline(of partition: Partition) {
    let end = partition.extent(.written).end.value
    let hasAdvanced = partition.maintenance.perform { history in
      history.deadline.advance(
        to: end, partition.settings, now: shared.time.monotonic, interval: configuration.maintenanceInterval)
    }
    if hasAdvanced == true { partition.updateWriterRequests { $0.seal = true } }
  }

  // MARK: Retention

  /// Deletes segments that exceed the age or size that their topic retains.
  ///
  /// Records that a consumer has not processed, or that are newer than a snapshot, are retained; the report
  /// names the consumer. Partitions that refuse appends are skipped. After a failure the other partitions are
  /// still processed, and the first error is thrown at the end.
  ///
  /// - Parameters:
  ///   - topic: nil for all topics.
  ///   - force: ignores consumers and snapshots.
  @discardableResult
  public func applyRetention(
    _ topic: TopicName? = nil, force: Bool = false
  ) async throws(LogError) -> RetentionReport {
    RetentionReport(
      partitions: try await onScheduler(topic) { log, partition in log.retain(partition, force: force) })
  }

  func retain(_ partition: Partition, force: Bool, now: Int64? = nil, expires: Bool = true) -> Result<
    RetentionReport.Part, LogError
  >? {
    var settings = partition.settings
    if !expires {
      settings.retentionAge = nil
      settings.retentionBytes = nil
    }
    if isComplete(partition) {
      // Only a limit of history may delete the records of a complete topic. A command with `--log` may have
      // stored a retention limit for the topic.
      if partition.extent().first == .zero { return nil }
      settings.retentionAge = nil
      settings.retentionBytes = nil
    }
    // A new segment takes many syncs, so a journal that is being written keeps its segment until the segment
    // is full or old.
    let isBusyJournal = partition.id.topic.isJournal && partition.extent().first < partition.nextOffset
    // A follower learns of its leader's new segment only with the next record, and a full log gets no next record at all.
    if isComplete(partition) && !isBusyJournal || isShortOfSpace || shared.quota.refuses(partition.id.topic),
      partition.segmentStart(of: partition.nextOffset) < partition.extent().first
    {
      partition.updateWriterRequests { $0.seal = true }
    }
    let part = maintain(partition) { history throws(LogError) in
      let retention = PartitionRetention(
        table: partition.table, settings: settings, now: now ?? shared.time.earliest.milliseconds,
        lowest: lowestPosition(in: partition), force: force, shouldStop: { self.mustStop(partition) },
        onDelete: { partition.metrics.deletedBytes.increment(by: UInt64($0)) })
      do throws(FileError) { return try retention.run(&history) } catch { throw .file(error) }
    }
    // An open file would keep the space of its deleted segment.
    if case .success(let part)? = part, part.segments > 0 { shared.readers.removeAll(of: partition.table) }
    // A journal deletes a segment whenever its writers pause, which is too frequent to log.
    if case .success(let part)? = part, part.segments > 0, !partition.id.topic.isJournal {
      shared.logger.info(
        "expired segments deleted",
        [
          "partition": .string(partition.id.description), "segments": .int(part.segments),
          "bytes": .int(part.bytes), "first": .int(Int(part.first.value)), "forced": .bool(force),
        ])
    }
    return part
  }

  // MARK: Compaction

  /// Compacts the sealed segments of compacted topics, even if no pass is due.
  ///
  /// Records are removed when a newer record has their key, and tombstones when they have expired and all
  /// consumers have read them. Partitions that refuse appends are skipped. After a failure the other
  /// partitions are still processed, and the first error is thrown at the end.
  ///
  /// - Parameter topic: nil for all topics.
  @discardableResult
  public func compact(_ topic: TopicName? = nil) async throws(LogError) -> CompactionReport {
    CompactionReport(
      partitions: try await onScheduler(topic) { log, partition in log.compact(partition, isRequested: true) }
    )
  }

  private func compact(
    _ partition: Partition, isRequested: Bool, now: Int64? = nil
  ) -> Result<CompactionReport.Part, LogError>? {
    // A tombstone must not be removed while the remote store may have the record that it deletes.
    if isComplete(partition) || !partition.remoteOffsets.isEmpty { return nil }
    let now = now ?? shared.time.earliest.milliseconds
    var settings = partition.settings
    // The horizon that a tombstone gets must count from the present, even if `now` is far behind it.
    settings.tombstoneRetention += .seconds(max(0, shared.time.wall.milliseconds - now) / 1000)
    let part = maintain(partition) { history throws(LogError) in
      var pass = compaction(of: partition, settings, now: now)
      pass.isRequested = isRequested
      return try pass.run(&history)
    }
    if case .failure(.damaged(let damage))? = part, let file = SegmentFileName.parse(damage.segment.name),
      file.kind == .txnindex
    {
      // Appends do not need the file, so the partition stays open, as after a finding of the scrubber.
      partition.scrubFindings.withLock { $0[file.base] = .damaged(damage) }
    }
    if case .success(let part)? = part, part.before != part.after {
      shared.logger.info(
        "segments compacted",
        [
          "partition": .string(partition.id.description), "segments": .int(part.before.segments),
          "segments_left": .int(part.after.segments), "bytes": .int(part.before.bytes),
          "bytes_left": .int(part.after.bytes), "records": .int(part.before.records),
          "records_left": .int(part.after.records),
        ])
    }
    return part
  }

  func compaction(of partition: Partition, _ settings: TopicSettings, now: Int64) -> PartitionCompaction {
    PartitionCompaction(
      table: partition.table, settings: settings, now: now,
      lowest: lowestPosition(in: partition), producers: partition.queue.withLock { $0.producers },
      keysMaximum: configuration.compactionKeysMaximum,
      replicaLimit: compactionLimit(of: partition),
      clusterTime: shared.replica == nil ? nil : shared.time.wall,
      shouldStop: { self.mustStop(partition) },
      runShortJobs: { self.shared.scheduler.runShortJobs() },
      onReplace: { partition.metrics.compactedBytes.increment(by: UInt64($0)) }
    )
  }

  // MARK: On the scheduler's thread

  /// Runs `body` for every partition of a topic, or of all topics, on the scheduler's thread. Throws the
  /// first error after all partitions were processed.
  func onScheduler<Part: Sendable>(
    _ topic: TopicName?, _ body: @escaping @Sendable (EventLog, Partition) -> Result<Part, LogError>?
  ) async throws(LogError) -> [Part] {
    let selected = try selectedPartitions(topic)
    let result: Result<[Part], LogError> = await suspend { (waiter: Waiter<Result<[Part], LogError>>) in
      shared.scheduler.submitLong { [self] in
        let results = selected.compactMap { body(self, $0) }
        waiter.resume(returning: Self.collected(results))
      } orElse: {
        waiter.resume(returning: .failure(.closed))
      }
    }
    return try result.get()
  }

  private static func collected<Part>(_ results: [Result<Part, LogError>]) -> Result<[Part], LogError> {
    var parts: [Part] = []
    for result in results {
      switch result {
      case .success(let part): parts.append(part)
      case .failure(let error): return .failure(error)
      }
    }
    return .success(parts)
  }

  private func selectedPartitions(_ topic: TopicName?) throws(LogError) -> [Partition] {
    guard let topic else {
      if state.withLock({ $0.isClosed }) { throw .closed }
      return partitions
    }
    if topic == metadata.id.topic { return [metadata] }
    return try self.topic(topic).partitions
  }

  /// Runs maintenance of one partition. Returns nil if there is nothing to do, or the partition refuses
  /// appends or was deleted.
  private func maintain<Part>(
    _ partition: Partition, _ body: (inout PartitionMaintenance.History) throws(LogError) -> Part?
  ) -> Result<Part, LogError>? {
    shared.scheduler.runShortJobs()
    if isHeld(partition) || shared.maintenanceHold.isHeld { return nil }
    do throws(LogError) {
      let part = try partition.maintenance.perform { history throws(LogError) -> Part? in
        mustStop(partition) ? nil : try body(&history)
      }
      return (part ?? nil).map { .success($0) }
    } catch {
      shared.logger.error(
        "partition maintenance failed",
        ["partition": .string(partition.id.description), "cause": .error(error)])
      return .failure(error)
    }
  }

  func isComplete(_ partition: Partition) -> Bool {
    configuration.completeTopics.contains(partition.id.topic.text)
  }

  /// True if the log is closing, or the partition was deleted or has stopped.
  private func mustStop(_ partition: Partition) -> Bool {
    shared.scheduler.isStopping || partition.status != .open || partition.maintenance.isSuspended
  }

  private func consumerPositions(in partition: Partition) -> [ConsumerPosition] {
    (replica?.snapshots.filter { $0.partition == partition.id } ?? [])
      + state.withLock { $0.catalogue.positions(in: partition.id) }
  }

  func lowestPosition(in partition: Partition) -> ConsumerPosition? {
    var positions = consumerPositions(in: partition)
    if let follower = partition.followerPositions.withLock({ $0.values.min() }) {
      positions.append(
        ConsumerPosition(
          name: .follower, kind: .consumer, partition: partition.id, position: LogOffset(follower),
          committedAt: 0))
    }
    return positions.min { $0.position < $1.position }
  }

  /// The offset from which compaction must leave records alone. Compaction spares the records that a
  /// connected follower has yet to receive. It also spares the part of the topic list that is not applied,
  /// which would replace records that the next start needs to explain the directories. And it spares the
  /// events that a projection's snapshot lacks, since a counter needs all of them.
  private func compactionLimit(of partition: Partition) -> Int64? {
    let projected = consumerPositions(in: partition).filter {
      $0.name.text.hasPrefix(ConsumerName.projectionPrefix)
    }.map(\.position.value).min()
    guard let replica = shared.replica else { return projected }
    let applied = partition === metadata ? replica.catalogue.withLock { $0.appliedEnd } : .max
    return min(applied, projected ?? .max, partition.followerPositions.withLock { $0.values.min() } ?? .max)
  }

  // MARK: Metrics

  /// Registers gauges that are computed at each scrape.
  func registerGauges(in registry: MetricRegistry) {
    registry.gauge(
      "varve_log_segments", help: "Segments of a partition.", labels: ["topic", "partition"]
    ) { [weak self] in
      self?.partitions.prefix(MetricLimits.seriesMaximum).map {
        ([$0.id.topic.text, String($0.id.index)], Double($0.table.segments.count))
      } ?? []
    }
    registry.gauge(
      "varve_log_partition_stopped", help: "1 if a partition refuses appends.",
      labels: ["topic", "partition"]
    ) { [weak self] in
      // Stopped partitions come first, so that the limit on series does not hide them from alerts.
      let all = self?.partitions.map { (id: $0.id, isOpen: $0.status == .open) } ?? []
      return (all.filter { !$0.isOpen } + all.filter(\.isOpen)).prefix(MetricLimits.seriesMaximum).map {
        ([$0.id.topic.text, String($0.id.index)], $0.isOpen ? 0 : 1)
      }
    }
    registry.gauge("varve_log_size_bytes", help: "Size of the segments of a topic.", labels: ["topic"]) {
      [weak self] in
      var sizes: [String: Int] = [:]
      for partition in self?.partitions ?? [] {
        sizes[partition.id.topic.text, default: 0] += partition.storedBytes
      }
      return sizes.sorted { $0.value > $1.value }.prefix(MetricLimits.seriesMaximum).map {
        ([$0.key], Double($0.value))
      }
    }
    registry.gauge(
      "varve_log_partition_damaged", help: "1 for each partition with records that cannot be read.",
      labels: ["topic", "partition"]
    ) { [weak self] in
      self?.partitions.filter { $0.damage != nil }.prefix(MetricLimits.seriesMaximum).map {
        ([$0.id.topic.text, String($0.id.index)], 1)
      } ?? []
    }
  }
}
