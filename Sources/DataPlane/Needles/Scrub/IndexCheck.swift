public import Disk

/// A record as an index describes it.
public struct IndexedRecord: Hashable, Sendable {
  public let id: NeedleID
  /// Number of the row, counted from 1.
  public let rowNumber: Int
  /// The record's bytes in the data file.
  public let range: Range<Int>
}

/// An inconsistency within an index.
public enum IndexIssue: Hashable, Sendable, CustomStringConvertible {
  /// The file ends with an incomplete row. `rows` is the length of the complete ones.
  case length(Int, rows: Int)
  /// Two records overlap.
  case overlap(IndexedRecord, with: IndexedRecord)

  /// SeaweedFS's text.
  public var description: String {
    switch self {
    case .length(let bytes, let rows): "expected an index file of size \(bytes), got \(rows)"
    case .overlap(let record, let other):
      "needle \(record.id) (#\(record.rowNumber)) at [\(record.range.lowerBound)-\(record.range.upperBound - 1)] "
        + "overlaps needle \(other.id) at [\(other.range.lowerBound)-\(other.range.upperBound - 1)]"
    }
  }
}

/// A check of an index by itself: its rows are complete, and records do not overlap. Volumes and
/// erasure-coded volumes have the same kind of index.
public struct IndexCheck: Sendable {
  /// Number of complete rows.
  public private(set) var rowCount = 0
  public private(set) var faults: IssueSummary<IndexIssue>
  /// Sum of the lengths of all records.
  public private(set) var recordBytes = 0
  /// The first range between records that belongs to none.
  public private(set) var gap: Range<Int>?

  /// Reads an index. Blocks. Takes constant memory if the records are in order, otherwise 40 bytes per
  /// record.
  ///
  /// - Parameters:
  ///   - bytes: length of the file.
  ///   - version: record layout.
  ///   - firstOffset: lowest valid offset of a record.
  public init(
    _ file: File, bytes: Int, version: NeedleVersion, width: OffsetWidth, firstOffset: Int = Superblock.bytes
  ) throws(FileError) {
    var sequence = RecordSequence(end: firstOffset)
    var isInOrder = true
    var iterator = IndexIterator(file, bytes: bytes, width: width)
    while let row = try iterator.next() {
      rowCount += 1
      guard let record = IndexedRecord(row, rowNumber: rowCount, version) else { continue }
      recordBytes += record.range.count
      if isInOrder { isInOrder = sequence.append(record) }
    }
    if !isInOrder {
      sequence = RecordSequence(end: firstOffset)
      for record in try Self.sortedRecords(file, bytes: bytes, version, width) { _ = sequence.append(record) }
    }
    faults = sequence.faults
    gap = sequence.gap
    if bytes != rowCount * width.rowBytes { faults.add(.length(bytes, rows: rowCount * width.rowBytes)) }
  }

  private static func sortedRecords(
    _ file: File, bytes: Int, _ version: NeedleVersion, _ width: OffsetWidth
  ) throws(FileError) -> [IndexedRecord] {
    var records: [IndexedRecord] = []
    var iterator = IndexIterator(file, bytes: bytes, width: width)
    var rowNumber = 0
    while let row = try iterator.next() {
      rowNumber += 1
      if let record = IndexedRecord(row, rowNumber: rowNumber, version) { records.append(record) }
    }
    return records.sorted {
      ($0.range.lowerBound, $0.range.upperBound, $0.rowNumber) < (
        $1.range.lowerBound, $1.range.upperBound, $1.rowNumber
      )
    }
  }
}

extension IndexedRecord {
  /// Nil for a deletion without a record.
  fileprivate init?(_ row: IndexEntry, rowNumber: Int, _ version: NeedleVersion) {
    guard row.offset != 0 else { return nil }
    self.init(
      id: row.id, rowNumber: rowNumber, range: row.offset..<(row.offset + version.recordBytes(size: row.size))
    )
  }
}

/// Compares records with their predecessors, in the order of the data file.
private struct RecordSequence {
  /// Highest end of a record so far.
  private var end: Int
  /// The record that ends there.
  private var last: IndexedRecord?
  private var lastStart = 0
  private(set) var faults = IssueSummary<IndexIssue>()
  private(set) var gap: Range<Int>?

  init(end: Int) { self.end = end }

  /// Compares a record with its predecessors.
  ///
  /// - Returns: false when the records are not in order, which invalidates all results.
  mutating func append(_ record: IndexedRecord) -> Bool {
    let range = record.range
    if range.lowerBound < lastStart { return false }
    lastStart = range.lowerBound
    if let last, range.lowerBound < last.range.upperBound {
      faults.add(.overlap(record, with: last))
    } else if range.lowerBound > end, gap == nil {
      gap = end..<range.lowerBound
    }
    if range.upperBound > end {
      end = range.upperBound
      last = record
    }
    return true
  }
}
