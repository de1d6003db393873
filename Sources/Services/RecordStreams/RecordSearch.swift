import Core
package import EventLog

/// One slice of a search through partitions, forwards or backwards, which merges their matches by time.
///
/// A partition can only be read forwards, so the search moves through it in windows of offsets. It keeps no state between
/// slices: the next one begins with the `remaining` ranges.
package struct RecordSearch {
  private struct Lane {
    let partition: Partition
    var unread: Range<Int64>
    /// The matches of the last window that have not been returned, in the order of the search.
    var matches: ArraySlice<RecordPreview> = []
    /// The time that the search has reached in the partition.
    var time: Int64
    var windowLength: Int64 = 8
  }

  /// The work of reading is estimated in bytes. Each record counts this much more than its size.
  private static let recordCost = 256
  /// Windows grow until they take this much work. A slice does at least as much, however busy the machine is.
  private static let windowCost = 2 << 20

  private var lanes: [Lane]
  private let query: RecordQuery
  private let payloads: EventPayloads
  private let isForward: Bool
  private var cost = 0

  package init(
    _ ranges: [(partition: Partition, offsets: Range<Int64>)], for query: RecordQuery = RecordQuery(),
    payloads: EventPayloads, isForward: Bool
  ) {
    lanes = ranges.map { Lane(partition: $0.partition, unread: $0.offsets, time: isForward ? .min : .max) }
    self.query = query
    self.payloads = payloads
    self.isForward = isForward
  }

  /// The offsets of each partition that may have further matches.
  package var remaining: [Range<Int64>] {
    lanes.map { lane in
      guard let next = lane.matches.first?.offset else { return lane.unread }
      return isForward ? next..<lane.unread.upperBound : lane.unread.lowerBound..<next + 1
    }
  }

  /// Returns the next matches. It blocks.
  package mutating func run(limit: Int, isOverdue: () -> Bool) throws(LogError) -> [RecordPreview] {
    var found: [RecordPreview] = []
    var mayRead = true
    while found.count < limit, let index = nextLane(mayRead: mayRead) {
      if let match = lanes[index].matches.popFirst() {
        found.append(match)
      } else if cost < Self.windowCost || !isOverdue() {
        lanes[index] = try readWindow(of: lanes[index], limit: limit - found.count, isOverdue: isOverdue)
      } else if found.isEmpty {
        // Matches that wait for another partition are returned early. Otherwise every slice might find and drop the same ones.
        mayRead = false
      } else {
        break
      }
    }
    return found
  }

  private func nextLane(mayRead: Bool) -> Int? {
    var best: (index: Int, time: Int64)?
    for (index, lane) in lanes.enumerated() where !lane.matches.isEmpty || mayRead && !lane.unread.isEmpty {
      let time = lane.matches.first?.timestamp ?? lane.time
      if best.map({ isForward ? time < $0.time : time > $0.time }) ?? true { best = (index, time) }
    }
    return best?.index
  }

  private mutating func readWindow(of lane: Lane, limit: Int, isOverdue: () -> Bool) throws(LogError) -> Lane
  {
    var lane = lane
    let extent = lane.partition.extent()
    // Retention may have deleted records since the search began.
    let high = lane.unread.upperBound
    let low = min(high, max(lane.unread.lowerBound, extent.first.value))
    let length = min(lane.windowLength, high - low)
    let window = isForward ? low..<low + length : high - length..<high
    lane.unread = low..<high
    if window.isEmpty { return lane }

    var reader = RecordReader(
      try lane.partition.reader(from: .offset(LogOffset(window.lowerBound))), of: lane.partition.id,
      ends: [.offset(LogOffset(window.upperBound))], snapshot: extent.end)
    var records = [StoredRecord]()
    var spent = 64 * Self.recordCost
    defer { cost += spent }
    while let stored = try reader.next() {
      if spent > 16 * Self.windowCost {
        // The records are much larger than those before. The work is not counted, so that the slice still advances.
        lane.windowLength = max(1, length / 16)
        spent = 0
        return lane
      }
      spent += Self.recordCost + stored.record.searchedBytes
      records.append(stored)
    }
    spent += reader.uncommitted * Self.recordCost

    // Matching can take far longer than reading. It goes in the order of the search, so that it can stop at any record.
    if !isForward { records.reverse() }
    var edge = isForward ? window.upperBound : window.lowerBound
    var matchingCost = 0
    for stored in records {
      let stops = matchingCost >= Self.windowCost && isOverdue()
      let isMatch = !stops && query.matches(stored.record, payloads)
      if stops || isMatch && lane.matches.count == limit {
        edge = stored.offset + (isForward ? 0 : 1)
        break
      }
      if isMatch { lane.matches.append(RecordPreview(stored, partition: lane.partition.id.index, payloads)) }
      matchingCost += Self.recordCost + query.cost(of: stored.record)
      lane.time = stored.timestamp
    }
    lane.unread = isForward ? edge..<high : low..<edge
    spent = max(spent, matchingCost)
    if spent < Self.windowCost { lane.windowLength = min(length, 1 << 56) * 4 }
    return lane
  }
}
