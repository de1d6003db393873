import Core
import Disk

/// Reads the aborted transactions of a partition from its segments.
///
/// The end marker of a transaction may have been among lost offsets, so that the transaction seems to
/// continue with the producer's next transaction. The marker's damaged bytes, or the stored aborted
/// transactions and the latest producer snapshot, then show how the transaction ended.
struct TransactionReplay {
  /// An end marker that belongs in a gap.
  struct Marker: Equatable {
    let offset: Int64
    let kind: ControlRecord.Kind
    /// The last batch of the transaction.
    let last: RecordBatchHeader
  }

  /// The reliability of the `.txnindex` files.
  enum Trust {
    case confirmed
    /// There is no manifest to compare the files with.
    case assumed
    case contradicted
  }

  private struct OpenTransaction {
    let first: Int64
    var last: RecordBatchHeader
    /// The lost offsets after the last batch.
    var gaps: [Range<Int64>] = []
  }

  private let directory: SegmentDirectory
  private let stored: AbortedTransactions
  private let trust: Trust
  /// The offset of the latest producer snapshot, up to which the stored transactions are complete.
  private var snapshotOffset: Int64 = 0
  /// The first offsets of the transactions that were open at `snapshotOffset`, by producer.
  private var openAtSnapshot: [Int64: Int64] = [:]
  private let gaps: KnownGaps
  private let newGaps: KnownGaps
  private var open: [Int64: OpenTransaction] = [:]
  private var found: [AbortedTransaction] = []
  /// The latest damaged marker of each producer that could be corrected.
  private var corrected: [Int64: RecordBatch] = [:]

  private(set) var markers: [Marker] = []
  /// A sentence for each transaction whose outcome the new gaps make uncertain.
  private(set) var doubts: [String] = []
  /// The first invalid bytes that may have been a marker.
  private(set) var damage: Corruption?

  var aborted: AbortedTransactions { AbortedTransactions(found) }

  /// - Parameters:
  ///   - gaps: all lost offsets.
  ///   - newGaps: the lost offsets that no earlier repair has accepted.
  init(_ directory: SegmentDirectory, gaps: KnownGaps, newGaps: KnownGaps = .none) throws(FileError) {
    self.directory = directory
    self.gaps = gaps
    self.newGaps = newGaps
    let files = try AbortedTransactionFiles(directory: directory).read()
    let stored = AbortedTransactions(files.flatMap { $0.entries ?? [] })
    self.stored = stored
    if let manifest = try PartitionManifest.read(directory) {
      trust = manifest.confirms(stored) ? .confirmed : .contradicted
    } else {
      trust = files.allSatisfy { $0.entries != nil } ? .assumed : .contradicted
    }
    guard let (offset, snapshot) = try ProducerSnapshots(directory: directory).latest() else { return }
    snapshotOffset = offset
    for entry in snapshot.entries where entry.currentTransactionFirstOffset >= 0 {
      openAtSnapshot[entry.producerID] = entry.currentTransactionFirstOffset
    }
  }

  /// Reads the valid batches before `end`.
  mutating func run(_ segments: [(base: Int64, path: FilePath)], end: Int64) throws(FileError) {
    var next = segments.first?.base ?? end
    for (index, segment) in segments.enumerated() where segment.base < end {
      let isLast = index + 1 == segments.count
      let scope = SegmentIterator.Scope(
        base: segment.base, bound: isLast ? .max : segments[index + 1].base, isContiguous: false,
        acceptedGaps: gaps, durableEnd: isLast ? end : 0, records: false, restoresOffsets: true)
      let file = try directory.files.open(segment.path, .read)
      var iterator = SegmentIterator(file, fileBytes: try file.status().bytes, scope)
      while iterator.expected < end, let step = try iterator.next() {
        if case .bad(let range, let expected, let error) = step, damage == nil, !open.isEmpty {
          damage = Corruption(
            partition: directory.partition, segment: segment.path, position: range.lowerBound,
            expected: "a batch with offset \(expected), which may end a transaction", found: error.description
          )
        }
        if case .bad(let range, _, _) = step, !open.isEmpty,
          let marker = try Self.correctedMarker(in: file, at: range.lowerBound)
        {
          corrected[marker.header.producerID] = marker
        }
        guard case .batch(let batch, _) = step, batch.header.nextOffset <= end,
          newGaps.parts(from: batch.header.baseOffset, to: batch.header.nextOffset).isEmpty
        else { continue }
        noteGaps(from: next, to: batch.header.baseOffset)
        note(batch)
        next = batch.header.nextOffset
      }
      try file.close()
    }
    noteGaps(from: next, to: end)
    for transaction in open.values.sorted(by: { $0.first < $1.first }) { resolve(transaction, before: nil) }
  }

  /// The outcome of a transaction that stays open.
  private static let openOutcome =
    "holds back consumers of committed records until a node with the Kafka gateway starts, which aborts it, unless "
    + "its producer has a transaction open in this partition, whose outcome it then shares"

  /// Adds a doubt for each transaction that a truncation leaves without its marker.
  mutating func noteTruncation() {
    for transaction in open.values.sorted(by: { $0.first < $1.first }) {
      doubts.append("\(name(of: transaction)) has no end marker before the cut: it \(Self.openOutcome)")
    }
  }

  private mutating func noteGaps(from start: Int64, to end: Int64) {
    if open.isEmpty { return }
    let parts = gaps.parts(from: start, to: end)
    if parts.isEmpty { return }
    for producer in Array(open.keys) { open[producer]?.gaps += parts }
  }

  private mutating func note(_ batch: RecordBatch) {
    let header = batch.header
    guard header.attributes.isTransactional else { return }
    if let transaction = open[header.producerID] { resolve(transaction, before: batch) }
    if header.attributes.isControl {
      close(header.producerID, at: header.lastOffset, isAbort: Self.isAbort(batch))
    } else {
      open[header.producerID] = OpenTransaction(
        first: open[header.producerID]?.first ?? header.baseOffset, last: header)
    }
  }

  private static func isAbort(_ batch: RecordBatch) -> Bool {
    batch.header.attributes.isControl && batch.bytes.withReadableBytes { ControlRecord.isAbort($0) }
  }

  private mutating func close(_ producer: Int64, at offset: Int64, isAbort: Bool) {
    guard let transaction = open.removeValue(forKey: producer), isAbort else { return }
    found.append(
      AbortedTransaction(
        producerID: producer, firstOffset: transaction.first, lastOffset: offset,
        lastStableOffset: open.values.reduce(offset + 1) { min($0, $1.first) }))
  }

  // MARK: Gaps

  /// The size of every end marker.
  private static let markerBytes = 78

  /// Returns the corrected end marker at a position, if only one bit of the marker is wrong. In so few bytes,
  /// the checksum identifies that bit.
  private static func correctedMarker(in file: File, at position: Int) throws(FileError) -> RecordBatch? {
    var stored = ByteBuffer()
    try file.read(into: &stored, count: markerBytes, at: position)
    guard stored.count == markerBytes else { return nil }
    // The checksum does not cover the base offset.
    for bit in Int64.bitWidth..<8 * markerBytes {
      var candidate = [UInt8](stored)
      candidate[bit / 8] ^= 1 << (bit % 8)
      let bytes = ByteBuffer(candidate)
      if let header = BatchDetector.header(bytes), header.attributes.isControl,
        header.totalBytes == markerBytes,
        bytes.withReadableBytes({ RecordBatch.checksumIsRight(header, $0) })
      {
        return RecordBatch(trusted: header, bytes: bytes)
      }
    }
    return nil
  }

  /// Ends a transaction whose marker was in one of its gaps.
  ///
  /// - Parameter next: the producer's next batch, if it has one.
  private mutating func resolve(_ transaction: OpenTransaction, before next: RecordBatch?) {
    guard let gapsEnd = transaction.gaps.last?.upperBound else { return }
    let producer = transaction.last.producerID
    let last = transaction.last.lastOffset
    if let marker = corrected[producer],
      transaction.gaps.contains(where: { $0.contains(marker.header.baseOffset) }),
      end(transaction, Self.isAbort(marker) ? .abort : .commit, at: marker.header.baseOffset)
    {
      return
    }
    let isInSnapshot = snapshotOffset > last
    let wasStillOpen = isInSnapshot && openAtSnapshot[producer] ?? .max <= last
    if wasStillOpen && snapshotOffset >= gapsEnd { return }

    let entry = stored.overlapping(last..<last + 1).first { $0.producerID == producer }
    if let entry, transaction.gaps.contains(where: { $0.contains(entry.lastOffset) }),
      end(transaction, .abort, at: entry.lastOffset)
    {
      if trust != .confirmed { doubt(transaction, "counts as aborted") }
    } else if entry != nil && trust != .contradicted {
      // The transaction was aborted after the gaps, so its marker is not lost.
      return
    } else if isInSnapshot && !wasStillOpen && trust != .contradicted
      && (next.map(isCommitted) ?? false || end(transaction, .commit))
    {
      if trust != .confirmed { doubt(transaction, "counts as committed") }
    } else if next == nil {
      // The producer may still commit the transaction, which only the coordinator knows.
      doubt(transaction, Self.openOutcome)
    } else {
      doubt(transaction, "shares the outcome of the producer's next end marker")
    }
  }

  /// True for a batch of a transaction that is known to be committed.
  private func isCommitted(_ batch: RecordBatch) -> Bool {
    let header = batch.header
    return header.baseOffset < min(snapshotOffset, openAtSnapshot[header.producerID] ?? .max)
      && !Self.isAbort(batch) && !stored.contains(header)
  }

  /// Adds a marker, by default at the first free offset of the gaps; false if there is no place for it.
  private mutating func end(
    _ transaction: OpenTransaction, _ kind: ControlRecord.Kind, at known: Int64? = nil
  ) -> Bool {
    var free = known
    if known == nil {
      free = transaction.gaps.joined().first { offset in
        !markers.contains { $0.offset == offset } && stored.entries(from: offset).first?.lastOffset != offset
      }
    }
    guard let offset = free else { return false }
    markers.append(Marker(offset: offset, kind: kind, last: transaction.last))
    close(transaction.last.producerID, at: offset, isAbort: kind == .abort)
    return true
  }

  private func isNew(_ transaction: OpenTransaction) -> Bool {
    transaction.gaps.contains { !newGaps.parts(from: $0.lowerBound, to: $0.upperBound).isEmpty }
  }

  private mutating func doubt(_ transaction: OpenTransaction, _ outcome: String) {
    guard isNew(transaction) else { return }
    doubts.append(
      "\(name(of: transaction)) may have ended among the lost offsets, and nothing confirms how: it \(outcome)"
    )
  }

  private func name(of transaction: OpenTransaction) -> String {
    "the transaction of producer \(transaction.last.producerID) at offsets \(transaction.first) to "
      + "\(transaction.last.lastOffset)"
  }
}

extension TransactionReplay.Marker {
  func encoded() throws(LogError) -> ByteBuffer {
    let batch = try RecordBatch(
      ending: kind, producerID: last.producerID, producerEpoch: last.producerEpoch, coordinatorEpoch: 0,
      timestamp: last.maxTimestamp)
    // The checksum does not cover the base offset.
    var bytes = ByteBuffer()
    bytes.append(bigEndian: offset)
    bytes.append(batch.bytes.slice(from: bytes.count, count: batch.bytes.count - bytes.count))
    return bytes
  }
}
