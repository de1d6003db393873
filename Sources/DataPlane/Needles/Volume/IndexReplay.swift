import Core
import Disk

/// The needle map and the totals that result from all rows of an index, by which a volume is checked when it
/// is opened.
struct IndexReplay: ~Copyable {
  var map: NeedleMap
  /// Number of complete rows.
  private(set) var rowCount = 0
  /// The last row that has a record.
  private(set) var last: IndexEntry?
  /// The row whose record begins last in the data file.
  private(set) var farthest: IndexEntry?
  /// End of the last live record in the data file.
  private(set) var liveEnd = 0
  /// Positions of torn rows.
  private(set) var torn: [Int] = []
  private let version: NeedleVersion
  private let width: OffsetWidth

  /// Length of a read.
  private static let blockBytes = 1 << 20

  /// Reads the first `bytes` of the index of `data`.
  ///
  /// - Parameter data: nil for an index that is known to have no torn rows.
  init(
    _ file: File, of data: File?, bytes: Int, version: NeedleVersion, width: OffsetWidth
  ) throws(FileError) {
    map = NeedleMap(width: width)
    self.version = version
    self.width = width
    let block = Self.blockBytes / width.rowBytes * width.rowBytes
    var buffer = ByteBuffer(capacity: min(block, max(bytes, 1)))
    var offset = 0
    while offset < bytes {
      buffer.clear()
      let bytesRead = try file.read(into: &buffer, count: min(block, bytes - offset), at: offset)
      if bytesRead < width.rowBytes { break }
      let highest = map.counts.highestID
      let torn = try data.map { (data) throws(FileError) in
        try PartialIndexRows(data: data, width: width).find(in: buffer, at: offset, highest: highest)
      }
      buffer.withReadableBytes { apply($0, skipping: torn ?? []) }
      offset += bytesRead
    }
  }

  private mutating func apply(_ rows: UnsafeRawBufferPointer, skipping torn: [Int]) {
    for index in torn { self.torn.append(rowCount + index) }
    for index in 0..<rows.count / width.rowBytes {
      let row = IndexEntry(rows, at: index * width.rowBytes, width: width)
      // Blanked and torn rows neither store nor delete a needle.
      if row.offset == 0 && row.size != IndexEntry.tombstoneSize || !torn.isEmpty && torn.contains(index) {
        rowCount += 1
        continue
      }
      map.apply(row)
      if row.offset != 0 {
        last = row
        if row.offset > farthest?.offset ?? 0 { farthest = row }
        if row.size > 0 { liveEnd = max(liveEnd, row.offset + version.recordBytes(size: row.size)) }
      }
      rowCount += 1
    }
  }
}

/// Finds torn rows in an index.
///
/// A disk writes whole sectors, and some rows span two. A power failure can leave a part of such a row in one
/// sector, with zeros for the rest. A torn row may have the ID of another needle, and would replace its row.
/// Candidates are few, and are checked against their records.
struct PartialIndexRows {
  let data: File
  let width: OffsetWidth

  static let sectorBytes = 512

  /// Finds the torn rows in a block of the index that begins with a whole row.
  ///
  /// - Parameters:
  ///   - start: offset of the block in the index.
  ///   - highest: highest needle ID before the block.
  /// - Returns: positions of the torn rows in the block.
  func find(in block: ByteBuffer, at start: Int, highest: NeedleID) throws(FileError) -> [Int] {
    var torn: [Int] = []
    var boundary = (start / Self.sectorBytes + 1) * Self.sectorBytes - start
    while boundary < block.count {
      defer { boundary += Self.sectorBytes }
      let (index, cut) = boundary.quotientAndRemainder(dividingBy: width.rowBytes)
      guard cut > 0, (index + 1) * width.rowBytes <= block.count else { continue }
      let (row, isSuspect) = block.withReadableBytes { bytes in
        let rowOffset = index * width.rowBytes
        return (
          IndexEntry(bytes, at: rowOffset, width: width), canBeTorn(bytes, rowOffset, cut, highest)
        )
      }
      if isSuspect, try isTorn(row, cut) { torn.append(index) }
    }
    return torn
  }

  /// True when one side of the sector boundary has only zeros, and the neighbouring rows have others there.
  private func canBeTorn(
    _ bytes: UnsafeRawBufferPointer, _ rowOffset: Int, _ cut: Int, _ highest: NeedleID
  ) -> Bool {
    if bytes[(rowOffset + cut)..<(rowOffset + width.rowBytes)].allSatisfy({ $0 == 0 }) { return true }
    guard bytes[rowOffset..<(rowOffset + cut)].allSatisfy({ $0 == 0 }) else { return false }
    let next = rowOffset + width.rowBytes
    guard cut < 8, next + 8 <= bytes.count else { return true }
    // IDs mostly increase: if those before and after begin with as many zeros, they are correct here as well.
    let later = UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: next, as: UInt64.self))
    return later == 0 || max(later, highest.rawValue) >> UInt64(64 - 8 * cut) != 0
  }

  /// True when the row has no record, or has the one that the complete row would refer to.
  private func isTorn(_ row: IndexEntry, _ cut: Int) throws(FileError) -> Bool {
    if row.offset == 0 { return row.size != IndexEntry.tombstoneSize }
    var bytes = ByteBuffer(capacity: NeedleVersion.headerBytes)
    try data.read(into: &bytes, count: NeedleVersion.headerBytes, at: row.offset)
    guard let header = NeedleHeader(bytes.readable), header.size == max(row.size, 0) else { return true }
    if header.id == row.id { return false }
    // A record may be stored under another ID, but not under a part of its own.
    let remainingBits = cut >= 8 ? 0 : UInt64.max >> UInt64(8 * cut)
    return header.id.rawValue & remainingBits == row.id.rawValue
  }
}
