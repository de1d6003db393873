import CommandLine
import Core
package import Disk
package import EventLog
import Runtime

/// Writes the log of a `RestoreSource`.
package struct LogRestore {
  /// A partition as one backup has it.
  private struct Copy {
    let backup: BackupID
    var extent: PartitionCut.Extent
    var segments: [(base: Int64, entry: BackupEntry)]

    var start: Int64 { segments.first?.base ?? extent.end }
  }

  private let source: RestoreSource
  private let log: RestoredLog
  private let path: FilePath
  private let files: any FileSystem
  /// By their folders, the earlier backup first.
  private var copies: [String: [Copy]] = [:]
  private let damaged = LockedValue<Set<TopicName>>([])
  private var pool: BlockingPool { source.repository.pool }

  /// The topics that have lost records to damage.
  package var damagedTopics: Set<TopicName> { damaged.withLock { $0 } }

  package init(_ source: RestoreSource, into path: FilePath, files: any FileSystem) throws {
    self.source = source
    log = try RestoredLog(creating: path, epoch: source.epoch, files: files)
    self.path = path
    self.files = files
    for manifest in source.manifests {
      let segments = manifest.segments
      for extent in manifest.partitions {
        copies[extent.folder, default: []].append(
          Copy(backup: manifest.id, extent: extent, segments: segments[extent.folder] ?? []))
      }
    }
  }

  /// Writes the list of topics and the records of those that are needed, and returns these.
  ///
  /// - Parameter domains: the topics from which tables are computed.
  package func restore(domains: [TopicName], where isNeeded: (TopicName) -> Bool) async throws
    -> [TopicDescription]
  {
    let losses = source.losses
    try await restore(PartitionID(.metadata, 0), of: RestoredLog.topicListID) { _ in }
    let isListDamaged = source.losses > losses
    let listed = try await pool.blocking { [log] in try log.topics() }
    let topics = (isListDamaged ? completing(listed) : listed).filter { isNeeded($0.name) }
    try await onOneTimeline(topics).restore(topics, domains: domains)
    try await pool.blocking { [log] in try log.holdExpiring(topics) }
    guard isListDamaged else { return topics }
    try source.lose(
      "the positions of consumers and the changes of topics in those records of \(TopicName.metadata)")
    let repair = TopicListRepair(try LogDirectory(path: path, files: files), hasLostRecords: true)
    for restoration in try await repair.run(pool: pool) where !restoration.hasSettings {
      try source.lose(
        "the settings of \(restoration.topic.name), which keeps all records until you set them again")
    }
    return topics
  }

  /// A repair between two backups gives them different records at one offset. The earlier copy then ends where it parts from the
  /// timeline of the moment, which the restored list of topics has.
  private func onOneTimeline(_ topics: [TopicDescription]) async throws -> LogRestore {
    guard source.manifests.count == 2 else { return self }
    let timelines = try await pool.blocking { [path, files] in
      try LogDirectory(path: path, files: files).timelines()
    }
    var clipped = self
    for topic in topics {
      guard let timeline = timelines[topic.name] else { continue }
      if let later = source.last.timelines[topic.id], later != timeline.id.value {
        try source.lose("the exact end of \(topic.name), whose records were given up after that moment")
      }
      guard let earlier = TopicTimeline.ID(value: source.manifests[0].timelines[topic.id] ?? 0) else {
        continue
      }
      for id in topic.partitions {
        guard var copy = copies["\(topic.id)/\(id.index)"]?.first, copy.backup != source.last.id else {
          continue
        }
        let end = timeline.resumption(of: copy.extent.end, in: id.index, from: earlier)
        copy.extent.end = end
        copy.segments = copy.segments.filter { $0.base <= end }
        clipped.copies[copy.extent.folder]?[0] = copy
      }
    }
    return clipped
  }

  /// Adds the topics that the manifests name to what is left of their list.
  private func completing(_ listed: [TopicDescription]) -> [TopicDescription] {
    var topics = Dictionary(listed.map { ($0.name, $0) }) { first, _ in first }
    for manifest in source.manifests {
      for (id, extents) in Dictionary(grouping: manifest.partitions, by: \.topicID) {
        guard let name = manifest.topicNames[id] else { continue }
        var settings = TopicSettings()
        settings.partitions = extents.count
        topics[name] = TopicDescription(name: name, id: id, settings: settings)
      }
    }
    return topics.values.sorted { $0.name < $1.name }
  }

  /// Removes the restored records of a topic, which then begins at offset 0.
  package func empty(_ topic: TopicDescription) async throws {
    for id in topic.partitions { _ = try await write(id, of: topic.id, from: []) { _ in } }
  }

  private func restore(_ topics: [TopicDescription], domains: [TopicName]) async throws {
    let segments = topics.flatMap { topic in
      topic.partitions.flatMap { copies["\(topic.id)/\($0.index)"]?.last?.segments ?? [] }
    }
    let advance = source.repository.observer.begin(
      "restoring the log", segments.reduce(0) { $0 + $1.entry.bytes })
    var remaining = topics
    for topic in topics where source.moment != nil && domains.contains(topic.name) {
      let latest = topic.partitions.compactMap { copies["\(topic.id)/\($0.index)"]?.last }
      guard latest.count == topic.partitions.count, latest.contains(where: { $0.extent.first > 0 }) else {
        continue
      }
      let baselines = topics.first { $0.name.text == TopicName.baselinePrefix + topic.name.text }
      try await restore(bounded: topic, with: baselines, advance)
      remaining.removeAll { $0 == topic || $0 == baselines }
    }
    for topic in remaining {
      if topic.name.isJournal || topic.name == .moments && source.moment != nil {
        // The caller records the cuts up to the moment.
        try await empty(topic)
        continue
      }
      for id in topic.partitions { try await restore(id, of: topic.id, advance) }
    }
  }

  /// Restores a domain with a limit of history to a moment. All its partitions must begin in the backup from which its baseline is taken.
  private func restore(
    bounded topic: TopicDescription, with baselines: TopicDescription?, _ advance: BackupObserver.Advance
  )
    async throws
  {
    for backup in source.manifests.map(\.id).reversed() {
      let partitions = topic.partitions.compactMap { id -> (id: PartitionID, copies: [Copy])? in
        let events = Array((copies["\(topic.id)/\(id.index)"] ?? []).drop { $0.backup != backup })
        let moment = source.moment?.end(of: id.index, in: topic.id) ?? 0
        guard let start = events.first, start.extent.first <= moment else { return nil }
        return (id, events)
      }
      guard partitions.count == topic.partitions.count else { continue }
      let isTrimmed = partitions.contains { $0.copies[0].extent.first > 0 }
      if let baselines {
        // The baseline describes an earlier state, even if it was written after the moment.
        let rows = (copies["\(baselines.id)/0"] ?? []).filter { $0.backup == backup && isTrimmed }
        _ = try await write(baselines.partitions[0], of: baselines.id, from: rows, isWhole: true, advance)
      } else if isTrimmed {
        continue
      }
      for (id, events) in partitions {
        let connected = events.filter { $0.start <= events[0].extent.end }
        let written = try await write(id, of: topic.id, from: connected, advance)
        if written.hasReachedMoment || connected.count == events.count { continue }
        try source.lose(
          "the events of \(id) after the backup \(backup): its limit of history has deleted them before the next one"
        )
      }
      return
    }
    throw CommandFailure(
      .data, "the history of \(topic.name) is limited, and begins after that moment in the backups",
      hint: "choose a later moment")
  }

  private func restore(_ id: PartitionID, of topicID: UUID, _ advance: BackupObserver.Advance) async throws {
    let all = copies["\(topicID)/\(id.index)"] ?? []
    let warn = source.repository.observer.warn
    var used = all
    // Retention has deleted records between the two backups, so the moment lies on one side of them.
    if all.count == 2 && all[1].start > all[0].extent.end { used = [all[1]] }
    var partition = try await write(id, of: topicID, from: used, advance)
    if partition.end == partition.start && used.count < all.count {
      used = [all[0]]
      partition = try await write(id, of: topicID, from: used, advance)
    }
    if used.isEmpty {
      guard source.moment?.end(of: id.index, in: topicID) != 0 else { return }
      source.lack("the records of \(id), which no backup has")
    } else if let last = used.last, last.backup != source.last.id, !partition.hasReachedMoment {
      source.lack(
        "the records of \(id) from offset \(partition.end) on, which were deleted before they reached the backup"
      )
    } else if used.count < all.count && used[0].backup == source.last.id {
      warn(
        "\(id) begins at offset \(partition.start): earlier records were deleted before the backup \(source.last.id)"
      )
    } else if source.moment != nil, let first = used.last?.extent.first, first > 0, partition.end <= first,
      used.count == 1
    {
      warn("\(id) is empty, but may have had records at that moment that were deleted before the backup")
    } else if partition.hasReachedMoment, partition.sparseEnd > (used.count == 2 ? used[0].extent.end : 0) {
      warn(
        "\(id) may lack values that were current at that moment, because compaction has removed them since")
    }
  }

  private func write(
    _ id: PartitionID, of topicID: UUID, from copies: [Copy], isWhole: Bool = false,
    _ advance: BackupObserver.Advance
  )
    async throws -> RestoredPartition
  {
    let moment = isWhole ? nil : source.moment?.end(of: id.index, in: topicID)
    let partition = try await pool.blocking { [log] in
      LockedValue(try log.begin(id, of: topicID, at: copies.first?.start ?? 0, until: moment ?? .max))
    }
    for (index, copy) in copies.enumerated() {
      do {
        try await append(copy, of: id, to: partition, advance)
      } catch let error where error is BackupDamage || error is RecordError {
        let end = partition.withLock { $0.end }
        // The later backup may have the same records in another pack.
        guard error is BackupDamage, index + 1 < copies.count, copies[index + 1].start <= end else {
          try source.lose("the records of \(id) from offset \(end) on: \(error)")
          damaged.withLock { _ = $0.insert(id.topic) }
          break
        }
        source.repository.observer.warn("\(error); the backup \(copies[index + 1].backup) is read instead")
        try await pool.blocking { try partition.withLock { try $0.endSegment() } }
      }
    }
    return try await pool.blocking {
      try partition.withLock { partition in
        try partition.finish(first: copies.first?.extent.first ?? 0, gaps: copies.last?.extent.gaps ?? .none)
        return partition
      }
    }
  }

  private func append(
    _ copy: Copy, of id: PartitionID, to partition: LockedValue<RestoredPartition>,
    _ advance: BackupObserver.Advance
  )
    async throws
  {
    let ends = copy.segments.dropFirst().map(\.base) + [copy.extent.end]
    for (segment, end) in zip(copy.segments, ends)
    where partition.withLock({ !$0.hasReachedMoment && $0.end < end }) {
      try await source.repository.read(segment.entry) { piece in
        advance(piece.count)
        return try await pool.blocking {
          try partition.withLock { partition in
            try partition.append(piece, before: end)
            return !partition.hasReachedMoment
          }
        }
      }
      try await pool.blocking { try partition.withLock { try $0.endSegment() } }
      let (reached, isCut) = partition.withLock { ($0.end, $0.hasReachedMoment) }
      guard isCut || reached == end || copy.extent.gaps.allow(LogOffset(end), after: LogOffset(reached))
      else {
        throw BackupDamage(description: "the \(segment.entry.key) ends before offset \(end)")
      }
    }
  }
}
