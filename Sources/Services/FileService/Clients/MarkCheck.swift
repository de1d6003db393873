import Chunks
import Core
import Disk
import EventLog
public import FileInterface
public import Namespace
import Projections
import Runtime

/// Decides from the events around a `LogMark` whether the changes before it have survived, without I/O.
struct MarkCheck {
  let mark: LogMark

  /// The first offset whose event has to be examined.
  var first: Int64 { max(0, min(max(mark.start, mark.synced), mark.end - 1)) }

  /// Returns whether the changes are durable; nil if later events decide.
  func verdict(after event: NamespaceEvent, at position: EventPosition) -> Bool? {
    // A later run has written over lost events. The time check also detects a run that began before `first`.
    if case .runChanged(let run) = event, run.isRunning, position.offset >= mark.start { return false }
    if position.time > mark.time { return false }
    return position.offset >= mark.end - 1 ? true : nil
  }
}

extension FileAdministrator {
  public var keepsEveryCommit: Bool { service.durability.keepsEveryCommit }

  public var mark: LogMark? {
    if keepsEveryCommit { return nil }
    return LogMark(
      start: service.runStart.withLock { $0.startOffset }, synced: service.checkpointer.syncedOffset,
      end: service.checkpointer.end, time: service.time.wall.milliseconds)
  }

  public func isDurable(_ mark: LogMark) async throws(FileOperationError) -> Bool {
    // Each start ends with a sync, so the events that were in the log at the start are durable.
    let check = MarkCheck(mark: mark)
    let start = service.runStart.withLock { $0.startOffset }
    guard mark.end < start, let partition = service.namespace.positions.first?.partition else { return false }
    do {
      // If the events have been deleted, their durability cannot be proved.
      if try await service.namespace.firstOffset(in: partition).value > check.first { return false }
      var feed = try service.namespace.events(from: ConsistencyToken(partition, next: LogOffset(check.first)))
      while true {
        for entry in try await feed.next() where entry.eventPosition.offset >= check.first {
          if let verdict = check.verdict(after: entry.event, at: entry.eventPosition) { return verdict }
        }
      }
    } catch {
      throw FileOperationError(.inputOutput, "reading the events of an earlier run failed: \(error)")
    }
  }
}
