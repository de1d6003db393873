package import Capture
package import Core
package import EventLog

/// Reads partitions one after the other, as blocks of JSON lines. Only the partition that is being read holds files.
package struct RecordLines: Sendable {
  /// The records of one partition that are still to be read.
  package struct Range: Sendable {
    let partition: PartitionInspector
    var start: ReadStart
    let ends: [ReadEnd]
    /// The end of the partition at the start; nil to follow it.
    let snapshot: LogOffset?

    package init(
      _ partition: PartitionInspector, from start: ReadStart, ends: [ReadEnd], snapshot: LogOffset?
    ) {
      self.partition = partition
      self.start = start
      self.ends = ends
      self.snapshot = snapshot
    }
  }

  private static let blockBytes = 256 << 10

  private let json: RecordJSON
  private let decodes: Bool
  private let limit: Int
  private var unread: ArraySlice<Range>
  /// The ranges whose ends the partitions have not reached yet.
  private var unfinished: [Range] = []
  private var reader: RecordReader?
  package var captured = CapturedJSON()
  /// The offset up to which earlier batches have been searched for the descriptions of captured tables.
  private var searched: LogOffset?
  private var failure: LogError?
  /// Selects the records, with the types by which it decodes them.
  package var search: (query: RecordQuery, payloads: EventPayloads)?
  package private(set) var count = 0
  /// The number of records that were left out, because their transaction is aborted or open.
  package private(set) var uncommitted = 0

  /// - Parameter decodes: shows events as JSON, and names the topic. Otherwise the lines are those of an export.
  package init(_ ranges: [Range], decodes: Bool, limit: Int = .max) {
    json = RecordJSON(showingEventsBy: decodes ? EventPayloads() : nil)
    self.decodes = decodes
    self.limit = limit
    unread = ranges[...]
  }

  /// Returns the next lines, or nil when all records that exist now have been read. It blocks.
  ///
  /// With a search, a block may be empty, so that the caller can stop. An error is thrown only after all lines before it have been returned.
  package mutating func next() throws(LogError) -> ByteBuffer? {
    if let failure { throw failure }
    var lines = ByteBuffer()
    do { try fill(&lines) } catch {
      if lines.isEmpty { throw error }
      failure = error
    }
    return lines.isEmpty && (unread.isEmpty || count >= limit) ? nil : lines
  }

  private mutating func fill(_ lines: inout ByteBuffer) throws(LogError) {
    var searchCost = 0
    while lines.count < Self.blockBytes, searchCost < 16 * Self.blockBytes, count < limit,
      var range = unread.first
    {
      let id = range.partition.id
      if reader == nil {
        reader = RecordReader(
          try range.partition.reader(from: range.start), of: id, ends: range.ends, snapshot: range.snapshot)
      }
      if let record = try reader?.next() {
        if let search {
          searchCost += search.query.cost(of: record.record) + MemoryLayout<StoredRecord>.stride
          guard search.query.matches(record.record, search.payloads) else { continue }
        }
        let isCaptured = decodes && CaptureTopic(rawValue: id.topic.text) != nil
        let change = isCaptured ? try change(of: record, in: range.partition) : nil
        json.append(record, partition: id.index, topic: decodes ? id.topic : nil, change: change, to: &lines)
        lines.append("\n")
        count += 1
        continue
      }
      uncommitted += reader?.uncommitted ?? 0
      if let reader = reader.take(), !reader.isFinished {
        range.start = .offset(reader.nextOffset)
        unfinished.append(range)
      }
      unread.removeFirst()
    }
  }

  /// The JSON of a captured change. The topic is searched only as far as the description of its table.
  private mutating func change(of record: StoredRecord, in partition: PartitionInspector) throws(LogError)
    -> ByteBuffer?
  {
    var earlier: BatchReader?
    while true {
      switch captured.translate(record) {
      case .change(let change): return change.record.value
      case .other: return nil
      case .unknownTable:
        if earlier == nil { earlier = try partition.reader(from: searched.map { .offset($0) } ?? .beginning) }
        guard let batch = try earlier?.next(), batch.header.baseOffset < record.offset else { return nil }
        try captured.learn(from: batch, of: partition.id)
        searched = LogOffset(batch.header.nextOffset)
      }
    }
  }

  /// Makes `next` look for new records. Returns false if no more can be selected.
  package mutating func resume() -> Bool {
    unread += exchange(&unfinished, with: [])
    return count < limit && !unread.isEmpty
  }
}

extension PartitionInspector {
  /// The offset from which a reader gets the last `count` records. Transactions and compaction leave offsets without one. It blocks.
  package func offset(ofLast count: Int, in extent: OffsetRange) -> LogOffset {
    var span = Int64(count)
    while span > 0 {
      let start = LogOffset(max(extent.first.value, extent.end.value - span))
      do throws(LogError) {
        var counter = RecordReader(try reader(from: .offset(start)), of: id, snapshot: extent.end)
        var found = 0
        while try counter.next() != nil { found += 1 }
        if found > count {
          var skipper = RecordReader(try reader(from: .offset(start)), of: id, snapshot: extent.end)
          for _ in count..<found { _ = try skipper.next() }
          return try skipper.next().map { LogOffset($0.offset) } ?? start
        }
        if found == count || start == extent.first { return start }
      } catch {
        // The caller's reader reports the damage, after the records before it.
        return start
      }
      span *= 2
    }
    return extent.end
  }
}

extension [Record] {
  /// The records as JSON lines, which `Record(parsing:line:)` reads.
  package var jsonLines: ByteBuffer {
    var lines = ByteBuffer()
    let json = RecordJSON(showingEventsBy: nil)
    for record in self {
      json.append(
        StoredRecord(offset: 0, timestamp: 0, record: record), partition: nil, topic: nil, to: &lines)
      lines.append("\n")
    }
    return lines
  }
}

extension ByteBuffer {
  /// Removes the first line, and returns it without its line break; nil if the buffer is empty.
  package mutating func takeLine() -> ByteBuffer? {
    if isEmpty { return nil }
    let line = split(withReadableBytes { $0.firstIndex(of: UInt8(ascii: "\n")) } ?? count)
    if !isEmpty { consume(1) }
    return line
  }

  package var lineCount: Int { withReadableBytes { $0.count { $0 == UInt8(ascii: "\n") } } }
}

extension [ByteBuffer] {
  /// The lines, each with a line break.
  package var joinedAsLines: ByteBuffer {
    reduce(into: ByteBuffer()) { joined, line in
      joined.append(line)
      joined.append("\n")
    }
  }
}
