import Bangumi
import Capture
import Observability
import Runtime

/// The documents of each search index that events have made outdated.
final class SearchChanges: Sendable {
  private let outdated = LockedValue<[SearchIndex: OutdatedDocuments]>([:])
  /// The job that reads the outdated documents.
  let indexer = LockedValue<PeriodicJob?>(nil)

  var isEmpty: Bool { outdated.withLock { $0.values.allSatisfy(\.isEmpty) } }

  func update<Output>(_ index: SearchIndex, _ body: (inout OutdatedDocuments) -> Output) -> Output {
    outdated.withLock { body(&$0[index, default: OutdatedDocuments()]) }
  }

  func addAll() {
    outdated.withLock { outdated in
      for index in SearchIndex.allCases { outdated[index, default: OutdatedDocuments()].addAll() }
    }
    wakeIndexer()
  }

  /// Returns the first of some indexes whose rows all have to be read again, which the caller now begins.
  func takeScan(of indexes: [LiveIndex]) -> LiveIndex? {
    outdated.withLock { outdated in indexes.first { outdated[$0.name]?.takeScan() == true } }
  }

  func add(_ row: ChangedRow) {
    guard let source = SearchSource(table: row.table.name) else { return }
    let ids = row.values(of: source.keyColumn)
    let isEdited = row.isChanged(in: source.editedColumns)
    update(source.index) { outdated in
      for case .integer(let id) in ids { outdated.add(id, isEdited: isEdited) }
    }
    wakeIndexer()
  }

  /// Takes an event that may have changed all rows of a table.
  func add(tableOf event: CaptureEvent, _ description: (UInt32) -> Varve_Canal_V1_TableDescribed?) {
    let table: UInt32
    switch event {
    case .tableDescribed(let event): table = event.table
    case .tableTruncated(let event): table = event.table
    case .tableSnapshotEnded(let event): table = event.table
    default: return
    }
    guard let source = description(table).flatMap({ SearchSource(table: $0.name) }) else { return }
    update(source.index) { $0.addAll() }
    wakeIndexer()
  }

  private func wakeIndexer() { indexer.withLock { $0 }?.wake() }
}
