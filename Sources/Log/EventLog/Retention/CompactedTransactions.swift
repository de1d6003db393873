import Disk

/// Confirms the outcome of the transactions in the segments of a compaction pass by their end markers. If an
/// aborted transaction were missing from the `.txnindex` files, its records would replace committed records
/// permanently.
struct CompactedTransactions {
  private let table: SegmentTable
  private let gaps: KnownGaps
  private var check: TransactionCheck
  /// The offset after the last batch. It begins at the log start, before which aborted transactions are forgotten.
  private var next: LogOffset

  init(_ table: SegmentTable) throws(LogError) {
    self.table = table
    gaps = try LogError.wrapFileErrors { () throws(FileError) in try KnownGaps.load(table.directory).gaps }
    check = TransactionCheck(table.directory, stored: table.abortedTransactions)
    next = table.extent(.durable).first
  }

  /// Records the next batch of the pass.
  mutating func note(_ batch: RecordBatch, inSegment base: Int64) {
    if advance(over: batch.header) { check.note(batch, inSegment: base) }
  }

  /// Reads on to the markers that follow the segments of the pass, and throws if any marker contradicts the files.
  mutating func confirm() throws(LogError) {
    if check.awaitsMarker {
      var options = BatchReader.Options()
      options.controlBatches = true
      var reader = try BatchReader(table, from: next, options: options)
      while check.awaitsMarker, let batch = try reader.next() {
        let header = batch.header
        guard advance(over: header), header.attributes.isControl else { continue }
        check.note(batch, inSegment: table.segments.last { $0.base <= header.baseOffset }?.base ?? 0)
      }
    }
    guard let issue = check.issue else { return }
    throw .damaged(
      Corruption(
        partition: table.directory.partition, segment: issue.file, position: 0, expected: issue.expected,
        found: issue.found))
  }

  /// Moves `next` past a batch. Returns false for a batch before the log start.
  private mutating func advance(over header: RecordBatchHeader) -> Bool {
    let previous = next
    guard header.nextOffset > previous.value else { return false }
    if !gaps.parts(from: previous.value, to: header.baseOffset).isEmpty { check.noteGap() }
    next = LogOffset(header.nextOffset)
    return true
  }
}
