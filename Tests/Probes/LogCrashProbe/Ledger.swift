import Core
import EventLog
import Runtime

/// A broken invariant.
struct Violation: Error, CustomStringConvertible {
  let description: String
  init(_ description: String) { self.description = description }
}

/// An append's identity: its producer and its number.
struct AppendName: Hashable, Sendable, CustomStringConvertible {
  let producer: String
  let number: Int

  var description: String { "\(producer)/\(number)" }
}

/// A record's position in its append, which is stored in its value.
struct RecordLabel: Equatable {
  let append: AppendName
  let index: Int
  let count: Int

  var text: String { "\(append)/\(index)/\(count)/" }

  init(_ append: AppendName, index: Int, count: Int) {
    self.append = append
    self.index = index
    self.count = count
  }

  init?(parsing stored: StoredRecord) {
    guard let value = stored.record.value, let text = String(validating: value) else { return nil }
    let parts = text.split(separator: "/", maxSplits: 4, omittingEmptySubsequences: false)
    guard parts.count == 5, let number = Int(parts[1]), let index = Int(parts[2]), let count = Int(parts[3])
    else { return nil }
    self.init(AppendName(producer: String(parts[0]), number: number), index: index, count: count)
  }
}

/// Acknowledgements of a log's appends, and the invariants that the log must keep after a crash.
struct Ledger: Sendable {
  /// The outcome of an append as its caller knows it.
  enum Acknowledgement: Equatable, Sendable {
    /// Durable, with the offset of its first record.
    case durable(Int64)
    /// Written at this offset; a crash may remove it with everything after it.
    case written(Int64)
    /// Failed or not acknowledged: the log may have it or not.
    case unknown
    /// Refused, or lost in a crash.
    case absent
  }

  private(set) var appends: [AppendName: (count: Int, acknowledgement: Acknowledgement)] = [:]
  /// Records before this offset were read or acknowledged as durable, or survived a crash.
  private(set) var highWatermark: Int64 = 0
  /// The end of the offsets assigned so far.
  private(set) var assignedEnd: Int64 = 0

  mutating func record(_ name: AppendName, count: Int, _ acknowledgement: Acknowledgement) {
    appends[name] = (count, acknowledgement)
    switch acknowledgement {
    case .durable(let first):
      highWatermark = max(highWatermark, first + Int64(count))
      assignedEnd = max(assignedEnd, first + Int64(count))
    case .written(let first): assignedEnd = max(assignedEnd, first + Int64(count))
    case .unknown, .absent: break
    }
  }

  /// Everything before `end` is durable.
  mutating func recordDurable(end: Int64) { highWatermark = max(highWatermark, end) }

  // MARK: Invariants

  /// Compares the acknowledgements with all records of the reopened log, which are durable from then on.
  mutating func reconcile(with found: [StoredRecord]) throws(Violation) {
    let positions = try Self.positions(in: found)
    let end = Int64(found.count)
    if end < highWatermark {
      throw Violation("the log ends at \(end), and everything before \(highWatermark) was durable")
    }
    for (name, position) in positions where appends[name] == nil {
      appends[name] = (position.count, .unknown)
    }
    for (name, (count, acknowledgement)) in appends {
      let position = positions[name]
      switch (acknowledgement, position) {
      case (.durable(let first), let position?):
        if position.first != first {
          throw Violation("\(name) was acknowledged at \(first) and is at \(position.first)")
        }
      case (.durable(let first), nil): throw Violation("\(name), acknowledged at \(first), is lost")
      case (.written(let first), let position?):
        if position.first != first {
          throw Violation("\(name) was written at \(first) and is at \(position.first)")
        }
      case (.written(let first), nil):
        if first < end { throw Violation("\(name), written at \(first), is missing before the end \(end)") }
      case (.absent, let position?):
        throw Violation("\(name) was refused or lost and is at \(position.first)")
      case (.unknown, _), (.absent, nil): break
      }
      if let position, position.count != count {
        throw Violation("\(name) had \(count) records and has \(position.count)")
      }
      appends[name] = (count, position.map { .durable($0.first) } ?? .absent)
    }
    highWatermark = end
    assignedEnd = end
  }

  /// The position of each append. Throws unless offsets are contiguous and each append is complete, present
  /// once and in its producer's order.
  static func positions(
    in found: [StoredRecord]
  ) throws(Violation) -> [AppendName: (first: Int64, count: Int)] {
    var positions: [AppendName: (first: Int64, count: Int)] = [:]
    var latest: [String: Int] = [:]
    var open: RecordLabel?
    for (index, stored) in found.enumerated() {
      if stored.offset != Int64(index) {
        throw Violation("offset \(stored.offset) is at the position of \(index)")
      }
      guard let label = RecordLabel(parsing: stored) else {
        throw Violation("the record at \(index) is not one that was appended")
      }
      if let open {
        guard label == RecordLabel(open.append, index: open.index + 1, count: open.count) else {
          throw Violation("\(label.text) at \(index) is inside \(open.append)")
        }
      } else {
        if label.index != 0 { throw Violation("\(label.text) at \(index) has lost its beginning") }
        if positions[label.append] != nil {
          throw Violation("\(label.append) is there twice, again at \(index)")
        }
        if let before = latest[label.append.producer], before >= label.append.number {
          throw Violation("\(label.append) at \(index) comes after \(before)")
        }
        latest[label.append.producer] = label.append.number
        positions[label.append] = (Int64(index), label.count)
      }
      open = label.index + 1 == label.count ? nil : label
    }
    if let open { throw Violation("\(open.append) is torn at the end") }
    return positions
  }
}
