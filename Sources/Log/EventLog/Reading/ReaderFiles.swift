import Disk
import Observability
import Runtime

/// The segment files that the readers of a log keep open between reads.
///
/// Clients decide how many readers there are and how long they pause, so the log closes their files: the
/// oldest file at the limit, and idle files periodically. That also frees the space of deleted segments. A
/// reader that finds its file closed opens the segment again at its offset, as a new reader would.
final class ReaderFiles: Sendable {
  private struct Entry {
    let file: File
    /// True if the file was not read since the last call of `closeIdle`.
    var isIdle = false
  }

  private struct State {
    /// The open files by their tickets, which are assigned in ascending order.
    var entries: [UInt64: Entry] = [:]
    var nextTicket: UInt64 = 0
    /// A lower bound of the tickets of all open files.
    var oldestTicket: UInt64 = 0
  }

  private let state = LockedValue(State())
  private let maximum: Int
  private let openFiles: Gauge

  /// - Parameter openFiles: counts the open files.
  init(maximum: Int, openFiles: Gauge) {
    self.maximum = max(1, maximum)
    self.openFiles = openFiles
  }

  // A file is closed with its last reference, so a read in progress is not disturbed. The functions below
  // release removed entries outside the lock, because closing a deleted file waits for the disk.

  /// Closes the files that were not read since the last call.
  func closeIdle() {
    let idle = state.withLock { state in
      let all = state.entries
      state.entries = all.filter { !$0.value.isIdle }.mapValues { Entry(file: $0.file, isIdle: true) }
      return all.values.filter(\.isIdle)
    }
    openFiles.decrement(by: Int64(idle.count))
  }

  fileprivate func add(_ file: File) -> UInt64 {
    let (ticket, oldest) = state.withLock { state -> (UInt64, Entry?) in
      var oldest: Entry?
      if state.entries.count >= maximum {
        if state.entries[state.oldestTicket] == nil { state.oldestTicket = state.entries.keys.min() ?? 0 }
        oldest = state.entries.removeValue(forKey: state.oldestTicket)
        state.oldestTicket += 1
      }
      defer { state.nextTicket += 1 }
      state.entries[state.nextTicket] = Entry(file: file)
      return (state.nextTicket, oldest)
    }
    if oldest == nil { openFiles.increment() }
    return ticket
  }

  fileprivate func use(_ ticket: UInt64) -> File? {
    state.withLock { state in
      state.entries[ticket]?.isIdle = false
      return state.entries[ticket]?.file
    }
  }

  fileprivate func remove(_ ticket: UInt64) {
    if state.withLock({ $0.entries.removeValue(forKey: ticket) }) != nil { openFiles.decrement() }
  }
}

/// The segment file of one reader. It is closed when the reader drops it, or earlier by `ReaderFiles`.
final class ReaderFile: Sendable {
  private enum Owner {
    case reader(File)
    case log(ReaderFiles, ticket: UInt64)
  }

  let path: FilePath
  private let owner: Owner

  /// - Parameter files: nil to keep the file open.
  init(_ file: File, in files: ReaderFiles?) {
    path = file.path
    owner = files.map { .log($0, ticket: $0.add(file)) } ?? .reader(file)
  }

  deinit {
    if case .log(let files, let ticket) = owner { files.remove(ticket) }
  }

  /// The file for one read; nil if it was closed.
  func use() -> File? {
    switch owner {
    case .reader(let file): file
    case .log(let files, let ticket): files.use(ticket)
    }
  }
}
