import CommandLine
package import Log
package import Projections

/// Copies the events of domains from one log to another, and compares both.
///
/// Events that the target has already are compared and not copied, so an interrupted migration goes on. Offsets may differ, because
/// the end of each transaction in Kafka takes one. The other log gets read models of its own.
package struct LogMigration {
  /// Limits of an append.
  private static let recordsMaximum = 10_000
  private static let bytesMaximum = 1 << 20

  private let source: any EventSource
  private let target: any DomainLog
  private let acceptsLoss: Bool
  private let progress: @Sendable (_ topic: TopicName, _ done: Int64, _ total: Int64) -> Void

  /// The number of copied events for each topic.
  package typealias Report = [(topic: TopicName, events: Int)]

  /// - Parameter progress: is called with offsets of the source.
  package init(
    from source: any DomainLog, to target: any DomainLog, acceptsLoss: Bool,
    progress: @escaping @Sendable (_ topic: TopicName, _ done: Int64, _ total: Int64) -> Void
  ) {
    self.source = source.events
    self.target = target
    self.acceptsLoss = acceptsLoss
    self.progress = progress
  }

  package func run(_ domains: [any Projection]) async throws -> Report {
    let decisions = try await OperatorDecision.all(in: source)
    var report: Report = []
    var moved: [OperatorDecision] = []
    for domain in domains where try await source.contains(domain.topic) {
      guard let start = try await source.boundedStart(of: domain.topic) else { continue }
      throw CommandFailure(
        .data,
        "a limit of history has replaced the events of \(domain.topic) before offset \(start) by a baseline",
        hint: "such a log cannot be moved: the baseline refers to offsets, and the copy would have other ones"
      )
    }
    for domain in domains where try await source.contains(domain.topic) {
      try await prepare(domain.topic, domain.topicSettings)
      let partition = PartitionID(domain.topic, 0)
      let copied = try await copy(partition)
      let offsets = Set(decisions.filter { $0.partition == partition }.map(\.offset.value))
      let pairs = try await compare(partition, noting: offsets)
      for var decision in decisions where decision.partition == partition {
        guard let offset = pairs[decision.offset.value] else { continue }
        decision.offset = LogOffset(offset)
        moved.append(decision)
      }
      report.append((domain.topic, copied))
    }
    if report.isEmpty {
      throw CommandFailure(
        .data, "the source has no topic of a domain, so there is nothing to move",
        hint: "check the data directory, and brokers and topic_prefix under event_log.kafka")
    }
    try await copy(moved)
    return report
  }

  private func prepare(_ topic: TopicName, _ settings: TopicSettings) async throws {
    if try await !target.events.contains(topic) { try await target.addTopic(topic, settings) }
  }

  /// Copies what the target lacks. Returns the number of events.
  private func copy(_ partition: PartitionID) async throws -> Int {
    var existing = try await EventStream(partition, of: target.events)
    // The copy has other offsets, so nobody could see there that events are missing.
    let hasHistory = try await source.history(of: partition) != nil
    var events = try await EventStream(partition, of: source, refusesGaps: hasHistory && !acceptsLoss)
    let total = try await source.extent(of: partition).end.value
    while let found = try await existing.next() {
      guard let event = try await events.next() else { throw Self.difference(partition, nil, found) }
      if found.record != event.record { throw Self.difference(partition, event, found) }
      progress(partition.topic, event.offset + 1, total)
    }
    var (batch, bytes, copied): ([Record], Int, Int) = ([], 0, 0)
    while let event = try await events.next() {
      let size = event.record.contentBytes
      if batch.count == Self.recordsMaximum || (bytes + size > Self.bytesMaximum && !batch.isEmpty) {
        try await target.append(batch, to: partition)
        progress(partition.topic, event.offset, total)
        (batch, bytes) = ([], 0)
      }
      batch.append(event.record)
      bytes += size
      copied += 1
    }
    if !batch.isEmpty { try await target.append(batch, to: partition) }
    return copied
  }

  /// Compares all events.
  ///
  /// - Returns: the target's offsets of some events.
  private func compare(
    _ partition: PartitionID, noting offsets: Set<Int64>
  ) async throws -> [Int64: Int64] {
    var (left, right) = (
      try await EventStream(partition, of: source), try await EventStream(partition, of: target.events)
    )
    var pairs: [Int64: Int64] = [:]
    while true {
      let (event, copy) = (try await left.next(), try await right.next())
      if event?.record != copy?.record { throw Self.difference(partition, event, copy) }
      guard let event, let copy else { return pairs }
      if offsets.contains(event.offset) { pairs[event.offset] = copy.offset }
    }
  }

  private func copy(_ decisions: [OperatorDecision]) async throws {
    let missing = Set(decisions).subtracting(try await OperatorDecision.all(in: target.events))
    if missing.isEmpty { return }
    try await prepare(OperatorDecision.topic, TopicSettings())
    try await target.append(
      decisions.filter { missing.contains($0) }.map(\.record), to: PartitionID(OperatorDecision.topic, 0))
  }

  private static func difference(
    _ partition: PartitionID, _ event: StoredRecord?, _ copy: StoredRecord?
  ) -> CommandFailure {
    guard let event else {
      let first = copy.map { " from offset \($0.offset) on" } ?? ""
      return CommandFailure(
        .data, "the target has events of \(partition) that the source lacks,\(first)",
        hint: "should they be copied in the other direction?")
    }
    let other = copy.map { "that at offset \($0.offset) of the target" } ?? "the end of the target"
    return CommandFailure(
      .data, "the event at offset \(event.offset) of \(partition) differs from \(other)",
      hint: "the logs have different histories: migrate into one without the topic \(partition.topic)")
  }
}

extension EventSource {
  /// True if a partition begins with all the events that it has in another log.
  func continues(_ partition: PartitionID, of other: any EventSource) async throws -> Bool {
    var (events, earlier) = (
      try await EventStream(partition, of: self), try await EventStream(partition, of: other)
    )
    while let event = try await earlier.next() {
      if try await events.next()?.record != event.record { return false }
    }
    return true
  }
}

/// The records of a partition, one by one.
private struct EventStream {
  private var subscription: any EventSubscription
  private var waiting: [StoredRecord] = []
  private let partition: PartitionID
  private let refusesGaps: Bool
  private var nextOffset = LogOffset.zero

  init(_ partition: PartitionID, of source: any EventSource, refusesGaps: Bool = false) async throws {
    (self.partition, self.refusesGaps) = (partition, refusesGaps)
    subscription = try await source.subscribe(
      to: partition, from: try await source.extent(of: partition).first)
  }

  /// nil at the end of the partition.
  mutating func next() async throws -> StoredRecord? {
    while waiting.isEmpty {
      guard let batch = try await subscription.nextIfAny() else { return nil }
      if refusesGaps, let gap = batch.gap(from: nextOffset) {
        throw CommandFailure(
          .data, "\(EventLoss.gap(partition, gap))",
          hint: "restore the complete log, or give up those events with --accept-loss")
      }
      nextOffset = LogOffset(batch.header.nextOffset)
      if batch.header.attributes.isControl { continue }
      waiting = try batch.records().reversed()
    }
    return waiting.popLast()
  }
}
