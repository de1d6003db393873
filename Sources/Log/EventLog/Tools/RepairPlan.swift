public import Disk

/// The steps by which a repair changes a partition.
public struct RepairPlan: Sendable {
  public let partition: PartitionID
  public let issues: [VerificationIssue]
  /// The steps in their order; empty if the partition needs no repair.
  public let steps: [RepairStep]
  /// The directory with the removed data; nil if nothing is removed, or in a dry run.
  public internal(set) var aside: FilePath?
  /// Offsets that are missing after the repair. When the partition is truncated these include valid records
  /// after the corruption, and new records get these offsets.
  public let lost: [OffsetRange]
  /// A sentence for each consequence of the loss, such as a transaction that may have lost its end marker, and whose outcome is
  /// therefore uncertain.
  public internal(set) var doubts: [String]
  /// True if batches are kept that may be bytes of a damaged batch's records. `doubts` names them.
  public let isUncertain: Bool
  /// The range of offsets after the repair.
  public let extent: OffsetRange

  /// False after a dry run, and if the repair would lose records without the permission to do so.
  public internal(set) var isExecuted = false

  public var isEmpty: Bool { steps.isEmpty }

  let segmentActions: [SegmentAction]
  /// The accepted gaps after the repair.
  let gaps: KnownGaps
  /// The original end, which remains published until the repair is complete.
  let endBefore: Int64
  /// True if records are removed, which changes the end or leaves a gap.
  let isCutting: Bool
  /// The new content of the `.txnindex` files; nil if the files stay unchanged.
  let aborted: AbortedTransactions?
}

/// The treatment of a segment.
struct SegmentAction {
  enum Kind: Equatable {
    case keep
    /// Keeps only these runs of batches.
    case rewrite([SegmentAnalysis.Run])
    case moveAside
  }

  let base: Int64
  let path: FilePath
  var action: Kind
  /// The reason for a change.
  var reason = ""
  var rebuildsIndex = false
  var misplaced: [SegmentIterator.Misplaced] = []
  /// The end of the partition, if a batch without records has to mark it.
  var emptyBatchBefore: Int64?
  /// Replacements for lost end markers, in the order of their offsets.
  var markers: [TransactionReplay.Marker] = []
}

/// A change to one file by a repair.
public struct RepairStep: Hashable, Sendable {
  public enum Action: String, CaseIterable, Hashable, Sendable {
    /// Moves the file into the directory of removed data.
    case moveAside = "move aside"
    /// Preserves the file in the directory of removed data and replaces it by its valid batches.
    case rewrite
    /// Creates an empty segment, so that offsets continue.
    case begin
    /// Rebuilds an index from its segment.
    case rebuild
    case update
    /// Removes a file without information of its own.
    case remove
    /// Renames a compacted segment and removes the segments that it replaces.
    case finishSwap = "finish swap"
  }

  public let action: Action
  public let file: FilePath
  public let reason: String

  init(_ action: Action, _ file: FilePath, _ reason: String) {
    self.action = action
    self.file = file
    self.reason = reason
  }
}

extension RepairStep: CustomStringConvertible {
  public var description: String { "\(action.rawValue) \(file): \(reason)" }
}
