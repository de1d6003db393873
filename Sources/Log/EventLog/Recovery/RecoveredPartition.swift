/// The state of a partition after recovery.
struct RecoveredPartition {
  var segments: ContiguousArray<SegmentInfo>
  /// The writer of the active segment; nil if the partition is read-only.
  var writer: SegmentWriter?
  var first: Int64
  var end: Int64
  var producers: ProducerTable
  var aborted = AbortedTransactions()
  /// True if the aborted transactions were read from the segments, and may differ from the `.txnindex` files.
  var hasReplayed = false
  var damage: Corruption?
  /// True if the marker of a clean shutdown exists, which the first write removes.
  var hasMarker: Bool
  /// The error that ended the recovery. Nothing is known about the records then.
  var failure: LogError?
  /// The offset from which records are not known to be committed; nil if all records are committed.
  var committedEnd: Int64?
  /// The ends of transactions from the high watermark on.
  var uncommittedEnds: [TransactionEnd] = []
  var history = ReplicaHistory()

  var highWatermark: Int64 { committedEnd ?? end }
  var firstOpenTransaction: Int64? { producers.firstOpenTransaction(despite: uncommittedEnds) }
}

/// The facts about a partition's past that a follower cannot learn from its batches.
struct ReplicaHistory {
  var epochs = LeaderEpochCheckpoint()
  var deletedBefore: Int64 = 0
  var purgedEnd: Int64 = 0
  var remoteStart: Int64?
}
