import Core
import Disk

/// Checks the `.txnindex` files of a partition against its end markers. A wrong entry would show aborted
/// records to consumers, or hide committed records.
struct TransactionCheck {
  /// The outcomes that the `.txnindex` files assign to the batches of a transaction so far.
  private struct OpenTransaction {
    var hasAborted = false
    var hasCommitted = false
  }

  private let directory: SegmentDirectory
  private let stored: AbortedTransactions
  private var open: [Int64: OpenTransaction] = [:]
  /// The first contradiction. One issue is enough, because all files are rebuilt together.
  private(set) var issue: VerificationIssue?

  init(_ directory: SegmentDirectory, stored: AbortedTransactions) {
    self.directory = directory
    self.stored = stored
  }

  /// True while the marker of a transaction is still to come.
  var awaitsMarker: Bool { issue == nil && !open.isEmpty }

  /// Checks the next valid batch.
  ///
  /// - Parameter base: the base offset of its segment.
  mutating func note(_ batch: RecordBatch, inSegment base: Int64) {
    let header = batch.header
    guard header.attributes.isTransactional, issue == nil else { return }
    guard header.attributes.isControl else {
      // Compaction may keep an empty batch of a transaction for its producer's sequence.
      if header.recordCount == 0 { return }
      let side = stored.contains(header) ? \OpenTransaction.hasAborted : \OpenTransaction.hasCommitted
      open[header.producerID, default: OpenTransaction()][keyPath: side] = true
      return
    }
    guard let transaction = open.removeValue(forKey: header.producerID) else { return }
    let isAbort = batch.bytes.withReadableBytes { ControlRecord.isAbort($0) }
    guard isAbort ? transaction.hasCommitted : transaction.hasAborted else { return }
    issue = VerificationIssue(
      .rebuildable, directory.transactionIndex(base),
      expected:
        "the transaction that ends at offset \(header.baseOffset) as \(isAbort ? "aborted" : "committed")",
      found: "the opposite")
  }

  /// Forgets the open transactions, since their markers may have been among missing records.
  mutating func noteGap() { open.removeAll() }
}
