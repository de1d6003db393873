import Core
import Disk

/// An aborted transaction of a partition. Readers skip its records.
public struct AbortedTransaction: Hashable, Sendable {
  public let producerID: Int64
  /// The offset of the transaction's first record.
  public let firstOffset: Int64
  /// The offset of the transaction's end marker.
  public let lastOffset: Int64
  /// The partition's last stable offset after the marker.
  public let lastStableOffset: Int64

  public init(producerID: Int64, firstOffset: Int64, lastOffset: Int64, lastStableOffset: Int64) {
    self.producerID = producerID
    self.firstOffset = firstOffset
    self.lastOffset = lastOffset
    self.lastStableOffset = lastStableOffset
  }
}

/// The aborted transactions of a partition, in the order of their ends.
struct AbortedTransactions: Sendable {
  private(set) var entries: ContiguousArray<AbortedTransaction> = []

  init(_ entries: some Sequence<AbortedTransaction> = []) {
    // The same end may be listed in the files of two segments that compaction has merged.
    for entry in entries.sorted(by: { $0.lastOffset < $1.lastOffset })
    where entry.lastOffset != self.entries.last?.lastOffset {
      self.entries.append(entry)
    }
  }

  mutating func append(_ new: some Sequence<AbortedTransaction>) { entries.append(contentsOf: new) }

  /// Removes the transactions that end before `offset`.
  mutating func removeAll(before offset: Int64) {
    entries.removeFirst(entries.partitionPoint { $0.lastOffset < offset })
  }

  /// The transactions that end at or after `offset`.
  func entries(from offset: Int64) -> ArraySlice<AbortedTransaction> {
    entries[entries.partitionPoint { $0.lastOffset < offset }...]
  }

  /// The CRC-32C of the transactions that end at or after `offset`, encoded as in a `.txnindex` file.
  func checksum(from offset: Int64) -> UInt32 {
    AbortedTransactionFiles.encode(entries(from: offset)).withReadableBytes { CRC32C.checksum(of: $0) }
  }

  /// The transactions with records or ends in a range of offsets.
  func overlapping(_ range: Range<Int64>) -> [AbortedTransaction] {
    let start = entries.partitionPoint { $0.lastOffset < range.lowerBound }
    return entries[start...].filter { $0.firstOffset < range.upperBound }
  }

  /// True for a batch of an aborted transaction.
  func contains(_ header: RecordBatchHeader) -> Bool {
    guard header.attributes.isTransactional else { return false }
    let start = entries.partitionPoint { $0.lastOffset < header.baseOffset }
    return entries[start...].contains {
      $0.producerID == header.producerID && $0.firstOffset <= header.baseOffset
    }
  }
}

/// The `.txnindex` files of a partition, in Kafka's layout. Each file lists the aborted transactions that end
/// in one segment, and is written when the segment is sealed and at a clean shutdown. Recovery adds the
/// transactions after the last producer snapshot. The manifest has a checksum of the transactions.
struct AbortedTransactionFiles {
  let directory: SegmentDirectory

  private static let entryBytes = 34
  private static let version: Int16 = 0
  /// A read limit above the size of any valid file.
  private static let bytesMaximum = 256 << 20

  /// Writes the aborted transactions that end in a segment. A segment without aborted transactions has no
  /// file.
  func write(_ entries: some Collection<AbortedTransaction>, base: Int64) throws(FileError) {
    if entries.isEmpty { return }
    try directory.files.replace(atomically: directory.transactionIndex(base), with: Self.encode(entries))
  }

  static func encode(_ entries: some Collection<AbortedTransaction>) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: entries.count * Self.entryBytes)
    for entry in entries {
      bytes.append(bigEndian: Self.version)
      bytes.append(bigEndian: entry.producerID)
      bytes.append(bigEndian: entry.firstOffset)
      bytes.append(bigEndian: entry.lastOffset)
      bytes.append(bigEndian: entry.lastStableOffset)
    }
    return bytes
  }

  /// Replaces all files, after the transactions were read from the segments with these base offsets.
  func replaceAll(_ aborted: AbortedTransactions, bases: [Int64]) throws(FileError) {
    let bySegment = Dictionary(grouping: aborted.entries) { entry in
      bases[max(0, bases.partitionPoint { $0 <= entry.lastOffset } - 1)]
    }
    for (base, entries) in bySegment { try write(entries, base: base) }
    for file in try read() where bySegment[file.base] == nil {
      try directory.files.removeDurably(directory.transactionIndex(file.base))
    }
  }

  /// Reads all files. The entries of a malformed file are nil.
  func read() throws(FileError) -> [(base: Int64, entries: [AbortedTransaction]?)] {
    var found: [(base: Int64, entries: [AbortedTransaction]?)] = []
    for entry in try directory.files.list(directory.path) {
      guard let name = SegmentFileName.parse(entry.name), name.kind == .txnindex else { continue }
      // Retention in another process may have removed the file meanwhile.
      let bytes = try FileError.nilIfNotFound { () throws(FileError) in
        try directory.files.contents(of: directory.path / entry.name, bytesMaximum: Self.bytesMaximum)
      }
      if let bytes { found.append((name.base, Self.parse(bytes))) }
    }
    return found
  }

  /// The transactions of all files that are not malformed.
  func readAll() throws(FileError) -> AbortedTransactions {
    AbortedTransactions(try read().flatMap { $0.entries ?? [] })
  }

  /// Reads all files, and removes the files without a transaction at or after `first`.
  ///
  /// - Returns: nil if a file is unreadable, so that the segments must be read.
  func load(first: Int64) throws(FileError) -> AbortedTransactions? {
    var found: [AbortedTransaction] = []
    for file in try read() {
      guard let entries = file.entries else { return nil }
      if entries.contains(where: { $0.lastOffset >= first }) {
        found += entries
      } else {
        try directory.files.remove(directory.transactionIndex(file.base))
      }
    }
    return AbortedTransactions(found.filter { $0.lastOffset >= first })
  }

  /// Parses a `.txnindex` file; nil if the bytes are malformed.
  static func parse(_ bytes: ByteBuffer) -> [AbortedTransaction]? {
    guard bytes.count.isMultiple(of: entryBytes) else { return nil }
    return bytes.withReadableBytes { bytes -> [AbortedTransaction]? in
      guard let base = bytes.baseAddress else { return [] }
      var entries: [AbortedTransaction] = []
      for start in stride(from: 0, to: bytes.count, by: entryBytes) {
        let version: Int16 = base.bigEndian(at: start)
        let entry = AbortedTransaction(
          producerID: base.bigEndian(at: start + 2), firstOffset: base.bigEndian(at: start + 10),
          lastOffset: base.bigEndian(at: start + 18), lastStableOffset: base.bigEndian(at: start + 26))
        guard version == Self.version, entry.producerID >= 0, entry.firstOffset >= 0,
          entry.lastOffset >= entry.firstOffset
        else { return nil }
        entries.append(entry)
      }
      return entries
    }
  }
}
