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
    case start
    case stop

    var event: NamespaceEvent {
      var run = Varve_Files_V1_RunChanged()
      run.isRunning = self == .start
      return self == .start || self == .stop ? .runChanged(run) : .written(Varve_Files_V1_ContentWritten())
    }
  }

  /// The events from offset 10 on, for a mark that ends at 12.
  static let cases: [([Step], Bool?)] = [
    ([.write, .write, .start], true),
    ([.write, .write, .laterWrite, .stop, .start], true),
    ([.write], nil),
    ([.write, .start, .write], false),
    ([.laterWrite, .laterWrite], false),
  ]

  @Test(arguments: cases) func decidesWhetherChangesHaveSurvived(steps: [Step], isDurable: Bool?) {
    let check = MarkCheck(mark: LogMark(start: 5, synced: 10, end: 12, time: 100))
    let verdicts = zip(check.first..., steps).compactMap { offset, step in
      let time: Int64 = if case .laterWrite = step { 101 } else { 100 }
      return check.verdict(
        after: step.event, at: EventPosition(partition: 0, offset: offset, time: time))
    }
    #expect(verdicts.first == isDurable)
  }
}
