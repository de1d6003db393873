package import Core
package import EventLog
import Glibc
import Protobuf

/// A decoder of log records into domain events. It stops at an undecodable record instead of skipping it,
/// because the tables would then differ from the log.
struct EventReader<Event: DomainEvent> {
  private let partition: PartitionID
  /// The reader of the last event type, as consecutive events often share it.
  private var recent: (name: ByteBuffer, reader: EventTypes<Event>.Reader?)?

  private let gaps: GapRule

  init(_ partition: PartitionID, gaps: GapRule) {
    self.partition = partition
    self.gaps = gaps
  }

  /// Decodes the events of a record batch, from the output's next offset up to `end`. Events before an
  /// undecodable event, or before a gap, are included.
  mutating func read(_ batch: RecordBatch, into output: inout EventBatch<Event>, end: Int64 = .max) {
    if let gap = batch.gap(from: LogOffset(output.next)), !gaps.passes(gap, partition) {
      output.gap = gap
      return
    }
    do {
      if !batch.header.attributes.isControl { try take(batch, &output, end) }
      // Compaction may have removed records at the end of the batch.
      output.next = min(max(output.next, batch.header.nextOffset), end)
    } catch {
      output.next = error.offset
      output.failure = error
    }
  }

  private mutating func take(
    _ batch: RecordBatch, _ output: inout EventBatch<Event>, _ end: Int64
  ) throws(EventError) {
    let payload: ByteBuffer
    var next = max(output.next, batch.header.baseOffset)
    do {
      payload = try batch.payload()
    } catch {
      throw EventError(partition, next, .record(error))
    }
    var iterator = RecordIterator(batch.header, payload: payload.readable)
    while true {
      let view: RecordView?
      do {
        view = try iterator.next()
      } catch {
        throw EventError(partition, next, .record(error))
      }
      guard let view, view.offset < end else { return }
      if view.offset < output.next { continue }
      try take(view, &output)
      next = view.offset + 1
    }
  }

  private mutating func take(
    _ view: borrowing RecordView, _ output: inout EventBatch<Event>
  ) throws(EventError) {
    var hasType = false
    var command: ByteBuffer?
    var reply: ByteBuffer?
    var headers = view.headers
    while let header = headers.next() {
      guard let name = EventHeader(header.key), let value = header.value else { continue }
      switch name {
      case .type:
        hasType = true
        try find(value, at: view.offset)
      case .command: command = ByteBuffer(copying: value)
      case .reply: reply = ByteBuffer(copying: value)
      }
    }
    guard hasType, let recent else { throw EventError(partition, view.offset, .noType) }
    guard let value = view.value else { throw EventError(partition, view.offset, .noValue) }
    let position = EventPosition(partition: partition.index, offset: view.offset, time: view.timestamp)
    if let reader = recent.reader {
      do {
        try reader.read(value, &output.events)
      } catch {
        throw EventError(partition, view.offset, .undecodable(type: recent.name.text, error))
      }
      output.positions.append(position)
      output.traced.add(view, of: partition)
    }
    if let command, let reply { output.append(.reply(reply, to: command, position)) }
    if EngineTables.isPruned(at: position) { output.append(.pruning(position)) }
  }

  /// Sets `recent` to the event type. Its reader is nil for the engine's own event.
  private mutating func find(_ type: RawSpan, at offset: Int64) throws(EventError) {
    if let recent, recent.name.hasSameBytes(as: type) { return }
    let bytes = ByteBuffer(copying: type)
    let name = bytes.text
    let reader = Event.types.reader(name)
    if reader == nil && name != EventHeader.answeredType {
      throw EventError(partition, offset, .unknownType(name))
    }
    recent = (bytes, reader)
  }
}

extension ByteBuffer {
  /// The bytes decoded as UTF-8, with U+FFFD for invalid sequences.
  var text: String { withReadableBytes { String(decoding: $0, as: UTF8.self) } }

  fileprivate func hasSameBytes(as other: RawSpan) -> Bool {
    guard count == other.byteCount else { return false }
    return withReadableBytes { mine in
      other.withUnsafeBytes { theirs in
        guard let mine = mine.baseAddress, let theirs = theirs.baseAddress else { return true }
        return memcmp(mine, theirs, count) == 0
      }
    }
  }
}

/// Decoded events of one partition in offset order, with the engine records between them.
public struct EventBatch<Event: Sendable>: Sendable {
  @usableFromInline var events: [Event] = []
  /// The position of each event.
  @usableFromInline var positions: [EventPosition] = []
  /// Engine records, each with the number of events before it.
  private(set) var engineRecords: [(after: Int, record: EngineRecord)] = []
  var traced = TracedEvents()
  /// The offset of the first record read.
  private(set) var first: Int64
  /// The offset after the last record read.
  var next: Int64
  /// The first undecodable record, where reading stopped.
  var failure: EventError?
  /// The offsets from `next` on that the log lacks, where reading stopped.
  var gap: Range<LogOffset>?

  init(from first: Int64) {
    self.first = first
    next = first
  }

  /// The time of the newest event.
  var newestTime: Int64? { positions.last?.time }

  /// True if no record was read.
  var isEmpty: Bool { next == first && !isStopped }

  var isStopped: Bool { failure != nil || gap != nil }

  /// Clears the batch, and keeps its capacity.
  mutating func begin(at offset: Int64) {
    events.removeAll(keepingCapacity: true)
    positions.removeAll(keepingCapacity: true)
    engineRecords.removeAll(keepingCapacity: true)
    traced = TracedEvents()
    first = offset
    next = offset
    failure = nil
    gap = nil
  }

  /// Adds an engine record after the events so far.
  mutating func append(_ record: EngineRecord) { engineRecords.append((events.count, record)) }

  /// Returns the index of the first event at or after an offset.
  func index(of offset: Int64) -> Int {
    var low = 0
    var high = positions.count
    while low < high {
      let middle = (low + high) / 2
      if positions[middle].offset < offset { low = middle + 1 } else { high = middle }
    }
    return low
  }
}

/// A change of the engine's own tables at an event.
package enum EngineRecord: Sendable {
  /// Stores the reply of a command.
  case reply(ByteBuffer, to: ByteBuffer, EventPosition)
  /// Deletes expired replies.
  case pruning(EventPosition)

  var position: EventPosition {
    switch self {
    case .reply(_, _, let position), .pruning(let position): position
    }
  }
}

/// A reader of one partition's events that keeps its subscription between calls.
struct EventBatchReader<Event: DomainEvent>: Sendable {
  private let partition: PartitionID
  private let source: any EventSource
  private let gaps: GapRule
  private var subscription: (any EventSubscription)?
  /// The offset after the last batch that the subscription returned.
  private var position: Int64 = 0
  /// The largest gap that is skipped by reading; for a larger gap a new subscription is cheaper.
  private static var skippedMaximum: Int64 { 10_000 }

  init(_ partition: PartitionID, of source: any EventSource, gaps: GapRule) {
    self.partition = partition
    self.gaps = gaps
    self.source = source
  }

  /// Drops the subscription: the next read starts a new subscription at its own position.
  mutating func reset() { subscription = nil }

  /// Reads from the output's next offset, until it has at least `maximum` events, the log has no more, or
  /// `end` is reached. With `waiting`, this waits for at least one batch.
  mutating func read(
    into output: inout EventBatch<Event>, maximum: Int, waiting: Bool, end: Int64 = .max
  ) async throws(LogError) {
    var subscription = try await takeSubscription(from: output.next)
    var reader = EventReader<Event>(partition, gaps: gaps)
    if waiting {
      let batch = try await subscription.next()
      reader.read(batch, into: &output, end: end)
    }
    while !output.isStopped, output.events.count < maximum, output.next < end,
      let batch = try await subscription.nextIfAny()
    {
      reader.read(batch, into: &output, end: end)
    }
    if !output.isStopped && output.next < end { self.subscription = subscription }
  }

  /// Reads from the output's next offset up to `end`, which the log must have reached, or until it has at
  /// least `maximum` events. It keeps the subscription, and never queries the log's extent.
  mutating func read(
    into output: inout EventBatch<Event>, through end: Int64, maximum: Int
  ) async throws(LogError) {
    if output.next - position > Self.skippedMaximum { subscription = nil }
    var subscription = try await takeSubscription(from: output.next)
    var reader = EventReader<Event>(partition, gaps: gaps)
    while !output.isStopped, output.events.count < maximum, output.next < end {
      let batch = try await subscription.next()
      position = batch.header.nextOffset
      if position > output.next { reader.read(batch, into: &output) }
    }
    if !output.isStopped { self.subscription = subscription }
  }

  /// Returns the current subscription, or a new subscription at `next`. The caller stores it again after a
  /// successful read.
  private mutating func takeSubscription(from next: Int64) async throws(LogError) -> any EventSubscription {
    if let kept = subscription {
      subscription = nil
      return kept
    }
    try await checkExtent(next)
    return try await source.subscribe(to: partition, from: LogOffset(next))
  }

  private func checkExtent(_ next: Int64) async throws(LogError) {
    let extent = try await source.extent(of: partition, reaching: next)
    if next < extent.first.value || next > extent.end.value {
      throw .offsetOutOfRange(partition, requested: LogOffset(next), first: extent.first, end: extent.end)
    }
  }
}

extension DomainEvent {
  private static var eventsPerPage: Int { 1024 }

  /// Reads the first events in a range of a partition, and returns the offset of the next page. Gaps and undecodable events are
  /// skipped.
  package static func page(of partition: Partition, in offsets: Range<Int64>) async throws(LogError) -> (
    events: [(offset: Int64, event: Self)], next: Int64
  ) {
    var subscription = try partition.subscription(from: LogOffset(offsets.lowerBound))
    var reader = EventReader<Self>(partition.id, gaps: .passAll)
    var page = EventBatch<Self>(from: offsets.lowerBound)
    while page.next < offsets.upperBound && page.events.count < eventsPerPage && page.failure == nil {
      guard let batch = try await subscription.nextIfAny() else {
        page.next = offsets.upperBound
        break
      }
      reader.read(batch, into: &page, end: offsets.upperBound)
    }
    let events = zip(page.positions, page.events).map { (offset: $0.offset, event: $1) }
    return (events, page.failure.map { $0.offset + 1 } ?? page.next)
  }
}
