/// Finds needles whose rows a shard index has lost. Nothing records the length of the index. But it is sorted,
/// so a truncated one lacks the highest IDs, and the data has records with such IDs and no tombstones.
struct LostShardRows {
  private let id: VolumeID
  private let highest: NeedleID?
  private var needles: Set<NeedleID> = []

  /// Throws for a row that is neither a needle nor a deletion. Blocks.
  init(_ rows: SortedIndexFile, of id: VolumeID) throws(ErasureError) {
    self.id = id
    highest = rows.count == 0 ? nil : rows[rows.count - 1].id
    for index in 0..<rows.count where !rows[index].isLive && rows[index].size != IndexEntry.tombstoneSize {
      throw .incompleteIndex(id, "row \(index + 1) is invalid")
    }
  }

  /// Takes the next record of the data.
  mutating func note(_ header: NeedleHeader) {
    if let highest, header.id <= highest { return }
    if header.size > 0 { needles.insert(header.id) } else { needles.remove(header.id) }
  }

  /// Throws if a needle of the records has no row, unless it is known to be deleted.
  func check(deleted: Set<NeedleID>) throws(ErasureError) {
    let lost = needles.subtracting(deleted)
    guard let first = lost.min() else { return }
    throw .incompleteIndex(id, "it ends before needle \(first), and lacks \(lost.count) in all")
  }
}
