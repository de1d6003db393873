/// The documents of a search index whose rows have changed, and the order in which they are read again.
///
/// Edits come first. Counters change with every collection, and reading their documents as often would slow down those writes, so
/// they take turns.
public struct OutdatedDocuments: Sendable {
  /// Beyond these, the ids are dropped, and all rows are read again.
  static let editedMaximum = 10_000
  static let countedMaximum = 500_000
  /// The documents of one turn.
  static let editedPerTurn = 500
  static let countedPerTurn = 20

  private var edited: Set<Int64> = []
  private var counted: Set<Int64> = []
  /// The ids that `counted` had when this was last empty. They go first, so that no document waits forever.
  private var queue: [Int64] = []
  private var needsScan = false

  public init() {}

  public var hasEdits: Bool { !edited.isEmpty }

  public var isEmpty: Bool { edited.isEmpty && counted.isEmpty && queue.isEmpty && !needsScan }

  /// - Parameter isEdited: false if only counters of the document have changed.
  public mutating func add(_ id: Int64, isEdited: Bool) {
    if isEdited { edited.insert(id) } else { counted.insert(id) }
    if edited.count > Self.editedMaximum || counted.count > Self.countedMaximum { addAll() }
  }

  public mutating func addAll() {
    edited = []
    counted = []
    queue = []
    needsScan = true
  }

  /// Returns true if all rows have to be read again, which the caller now begins.
  public mutating func takeScan() -> Bool { exchange(&needsScan, with: false) }

  /// Removes and returns the ids of the next turn.
  public mutating func takeTurn() -> Set<Int64> {
    if queue.isEmpty { queue = Array(exchange(&counted, with: [])) }
    let ids = Set(edited.prefix(Self.editedPerTurn)).union(queue.suffix(Self.countedPerTurn))
    edited.subtract(ids)
    queue.removeLast(min(queue.count, Self.countedPerTurn))
    return ids
  }
}
