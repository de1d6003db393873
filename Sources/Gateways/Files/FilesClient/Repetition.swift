import Core

/// Decides which unflushed changes of a file are repeated in a new session, without I/O.
///
/// Every commit raises the file's generation. A change after which the generation has not risen was lost, and nobody has
/// committed anything since, so it is repeated. Any other change may have been committed, and then replaced by another client.
/// It must be found in the file, or its place must still be blank. Otherwise nothing is repeated.
struct Repetition {
  /// Bytes of a write that no later one has replaced.
  struct Part {
    let offset: UInt64
    let bytes: ByteBuffer

    var end: UInt64 { offset + UInt64(bytes.count) }
  }

  /// The holes that are read at most, to see whether a truncation was committed.
  private static let holeBytesMaximum: UInt64 = 64 << 20

  /// True if the file is emptied before `missing` is written.
  let truncates: Bool
  private(set) var missing: [Part] = []
  /// Parts within the file, by offset. The driver reads each, and calls `compare`.
  private(set) var doubtful: [Part] = []
  /// Ranges that must read as zeros.
  private(set) var holes: [Range<UInt64>] = []
  /// The file had no content from here on before the changes.
  private let blankFrom: UInt64

  /// Returns nil if the size of the file rules a repetition out.
  ///
  /// - Parameter kept: the changes in their order. Those that are not done are sent again by their callers.
  init?(_ kept: [RemoteFile.Write], appends: Bool, generation: UInt64, size: UInt64) {
    let truncation = kept.last { $0.isTruncation }
    let writes = kept.filter { $0.number > truncation?.number ?? 0 }
    truncates = truncation?.generation == generation
    blankFrom = truncation == nil ? writes.first?.formerSize ?? size : 0
    let size = truncates ? 0 : size
    var reached = size
    for write in writes {
      // Another client has cut the file.
      if write.isDone && !truncates && write.generation != generation && reached < write.formerSize {
        return nil
      }
      reached = max(reached, write.end)
    }
    var covered: [Range<UInt64>] = []
    for write in writes.reversed() {
      for range in covered.cover(write.offset..<write.end) where write.isDone {
        // Another client may have appended in the same place, and not flushed yet.
        let isLost = write.generation == generation && !appends
        let border = isLost ? range.lowerBound : min(max(size, range.lowerBound), range.upperBound)
        if range.lowerBound < border { doubtful.append(write.part(range.lowerBound..<border)) }
        if border < range.upperBound { missing.append(write.part(border..<range.upperBound)) }
      }
    }
    doubtful.sort { $0.offset < $1.offset }
    // Unless the file has shrunk, it may still have the content that the truncation was to remove.
    if let former = truncation?.formerSize, former > 0, size >= former || former == .max {
      holes = covered.cover(0..<size)
      if holes.reduce(0, { $0 + $1.upperBound - $1.lowerBound }) > Self.holeBytesMaximum { return nil }
    }
  }

  /// Compares a doubtful part with the file. Returns false if other content is in its place.
  mutating func compare(_ part: Part, with found: ByteBuffer) -> Bool {
    if found == part.bytes { return true }
    guard part.offset >= blankFrom, Self.isBlank(found) else { return false }
    missing.append(part)
    return true
  }

  static func isBlank(_ bytes: ByteBuffer) -> Bool {
    bytes.withReadableBytes { $0.allSatisfy { $0 == 0 } }
  }

  /// Groups parts that follow each other, so that one call reads or writes them.
  static func runs(of parts: [Part], bytesMaximum: UInt64 = .max) -> [[Part]] {
    var runs: [[Part]] = []
    for part in parts.sorted(by: { $0.offset < $1.offset }) {
      if let start = runs.last?.first?.offset, runs.last?.last?.end == part.offset,
        part.end - start <= bytesMaximum
      {
        runs[runs.count - 1].append(part)
      } else {
        runs.append([part])
      }
    }
    return runs
  }
}

extension RemoteFile.Write {
  fileprivate func part(_ range: Range<UInt64>) -> Repetition.Part {
    Repetition.Part(
      offset: range.lowerBound, bytes: bytes.slice(from: Int(range.lowerBound - offset), count: range.count))
  }
}

extension [Range<UInt64>] {
  /// Adds a range to sorted and disjoint ones, and returns the parts of it that are new.
  fileprivate mutating func cover(_ range: Range<UInt64>) -> Self {
    var first = 0
    var limit = count
    while first < limit {
      let middle = (first + limit) / 2
      if self[middle].upperBound < range.lowerBound { first = middle + 1 } else { limit = middle }
    }
    var added = Self()
    var start = range.lowerBound
    var position = range.lowerBound
    let touched = self[first...].prefix { $0.lowerBound <= range.upperBound }
    for other in touched {
      if position < other.lowerBound { added.append(position..<other.lowerBound) }
      start = Swift.min(start, other.lowerBound)
      position = other.upperBound
    }
    if position < range.upperBound { added.append(position..<range.upperBound) }
    replaceSubrange(touched.indices, with: [start..<Swift.max(position, range.upperBound)])
    return added
  }
}
