import FileInterface
import Namespace
import Projections
import Testing

@testable import FileService

struct MarkCheckTests {
  enum Step: Sendable {
    case write
    /// A write after the time of the mark.
    case laterWrite
    case rollback
    case start
    case sync(Int64, kept: Range<Int64> = 0..<0)

    func event(at offset: Int64) -> NamespaceEvent {
      var (write, record) = (Varve_Files_V1_ContentWritten(), Varve_Files_V1_ChunksSynced())
      switch self {
      case .write, .laterWrite: return .written(write)
      case .rollback:
        write.isRollback = true
        return .written(write)
      case .start: (record.offset, record.leaksFrom) = (10, offset)
      case .sync(let synced, let kept):
        (record.offset, record.keptFrom, record.keptUntil) = (synced, kept.lowerBound, kept.upperBound)
      }
      return .chunksSynced(record)
    }
  }

  /// The events from offset 10 on, for a mark that ends at 12.
  static let cases: [([Step], Bool?)] = [
    ([.write, .write, .start, .sync(13)], true),
    ([.write, .write, .sync(12), .write, .start, .rollback], true),
    ([.write, .write, .start, .sync(10, kept: 0..<13)], true),
    ([.write, .write, .start, .sync(10, kept: 12..<13)], nil),
    ([.write, .write, .sync(11), .start, .rollback, .sync(15)], false),
    ([.write, .start, .write, .sync(13)], false),
    ([.laterWrite, .laterWrite, .sync(12)], false),
  ]

  @Test(arguments: cases) func decidesWhetherChangesHaveSurvived(steps: [Step], isDurable: Bool?) {
    let check = MarkCheck(mark: LogMark(start: 5, synced: 10, end: 12, time: 100))
    let verdicts = zip(check.first..., steps).compactMap { offset, step in
      let time: Int64 = if case .laterWrite = step { 101 } else { 100 }
      return check.verdict(
        after: step.event(at: offset), at: EventPosition(partition: 0, offset: offset, time: time))
    }
    #expect(verdicts.first == isDurable)
  }
}
