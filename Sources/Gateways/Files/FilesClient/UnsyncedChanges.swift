import Core
import Disk
import FileInterface
import FilesProtocol
import GRPC
import Namespace
import Observability
import Runtime

/// The inodes with changes that a node has committed but may not have synced, and those whose changes may be lost.
///
/// The client cannot repeat such changes. Like Linux after a failed writeback, it fails the next sync instead. Unlike there,
/// the program has outlived the loss and may be in the middle of a save, so the steps that would complete that save fail too.
final class UnsyncedChanges: Sendable {
  /// The changes that one run of a node has acknowledged.
  private struct Run {
    let bootID: String
    var mark: LogMark?
    /// The number of the last change of each inode, the end of the log after it, and whether any has changed its content.
    var inodes: [InodeNumber: (number: UInt64, end: Int64, isWritten: Bool)] = [:]
    var lastNumber: UInt64 = 0
  }

  private struct State {
    /// By `NodeSession.run`.
    var runs: [String: Run] = [:]
    var lastNumber: UInt64 = 0
    var lost: Set<InodeNumber> = []
    /// The files that may have lost content, until a program has been told or has emptied them.
    var incomplete: Set<InodeNumber> = []
    /// The sync of any directory covers all files, so the next one reports a loss too.
    var failsAnyDirectory = false
  }

  private static let inodesMaximum = 1 << 18
  private static let loss = FileOperationError(.inputOutput, "earlier changes may have been lost")

  private let logger: Logger
  private let state = LockedValue(State())

  init(logger: Logger) { self.logger = logger }

  /// A sync that begins now covers the changes up to this number.
  var lastNumber: UInt64 { state.withLock { $0.lastNumber } }

  /// True if the client should sync to save memory, because the node's marks do not show its checkpoints.
  var isFull: Bool { state.withLock { $0.runs.values.contains { $0.inodes.count > Self.inodesMaximum } } }

  /// Notes a change whose response has arrived.
  func note(_ inodes: [InodeNumber], changesContent: Bool, in session: NodeSession) {
    if inodes.isEmpty { return }
    let mark = session.mark
    state.withLock { state in
      var run = state.runs.removeValue(forKey: session.run) ?? Run(bootID: session.bootID, mark: mark)
      if let mark, let last = run.mark, mark.end >= last.end {
        if mark.synced > last.synced { run.inodes = run.inodes.filter { $0.value.end > mark.synced } }
        run.mark = mark
      }
      state.lastNumber += 1
      run.lastNumber = state.lastNumber
      for inode in inodes {
        let isWritten = changesContent || run.inodes[inode]?.isWritten == true
        run.inodes[inode] = (run.lastNumber, run.mark?.end ?? 0, isWritten)
      }
      state.runs[session.run] = run
    }
  }

  /// Forgets the changes that a sync has made durable.
  func noteSync(through number: UInt64, in session: NodeSession) async throws(CallError) {
    // A response of an earlier run may have arrived after the session was opened.
    try await checkEarlierRuns(in: session)
    state.withLock { state in
      guard var run = state.runs.removeValue(forKey: session.run) else { return }
      run.inodes = run.inodes.filter { $0.value.number > number }
      if !run.inodes.isEmpty { state.runs[session.run] = run }
    }
  }

  /// Finds out whether the changes of earlier runs have survived.
  func checkEarlierRuns(in session: NodeSession) async throws(CallError) {
    while let (name, run) = state.withLock({ $0.runs.first { $0.key != session.run } }) {
      if session.isAbandoned { throw .sessionEnded }
      let isDurable = try await isDurable(run, in: session)
      let isCurrent = state.withLock { state in
        guard state.runs[name]?.lastNumber == run.lastNumber else { return false }
        state.runs[name] = nil
        if !isDurable {
          state.lost.formUnion(run.inodes.keys)
          state.incomplete.formUnion(run.inodes.filter(\.value.isWritten).keys)
          state.failsAnyDirectory = true
        }
        return true
      }
      if isCurrent && !isDurable {
        logger.error(
          "the node may have lost unsynced changes",
          [
            "inodes": .int(run.inodes.count),
            "effect":
              "the next fsync of each of them, and of a directory, fails; so do saves that were under way",
            "hint": "check what was changed through this mount just before the node failed",
          ])
      }
    }
  }

  private func isDurable(_ run: Run, in session: NodeSession) async throws(CallError) -> Bool {
    guard let mark = run.mark else { return run.bootID == session.bootID }
    var request = Wormfs_CheckMarkRequest()
    request.mark = mark.description
    do {
      return try await session.call(Wormfs_WormFSService.Methods.checkMark, request).isDurable
    } catch {
      guard case .failed(let cause) = error, cause.number != .interrupted else { throw error }
      logger.warning("checking for lost changes failed", ["cause": .error(cause)])
      return false
    }
  }

  /// Throws the error of lost changes, once.
  func reportLoss(of inode: InodeNumber, isDirectory: Bool) throws(FileOperationError) {
    let isLost = state.withLock { state in
      let coversLoss = isDirectory && exchange(&state.failsAnyDirectory, with: false)
      let isIncomplete = state.incomplete.remove(inode) != nil
      return state.lost.remove(inode) != nil || isIncomplete || coversLoss
    }
    if isLost { throw Self.loss }
  }

  // MARK: Saves without a sync

  var hasIncompleteFiles: Bool { state.withLock { !$0.incomplete.isEmpty } }

  /// Notes that writes have failed after they had returned.
  func noteIncomplete(_ inode: InodeNumber) { _ = state.withLock { $0.incomplete.insert(inode) } }

  /// Throws once if a file may have lost content, before a call would add to it or give it another name.
  func reportIncomplete(_ inode: InodeNumber) throws(CallError) {
    if state.withLock({ $0.incomplete.remove(inode) }) != nil { throw .failed(Self.loss) }
  }

  /// Throws if a file may have lost content. Many programs ignore the errors of `close`, so this does not count as a report.
  func checkComplete(_ inode: InodeNumber) throws(FileOperationError) {
    if state.withLock({ $0.incomplete.contains(inode) }) { throw Self.loss }
  }

  /// Notes that a new save of a file begins, which does not depend on what was lost.
  func noteEmptied(_ inode: InodeNumber) { _ = state.withLock { $0.incomplete.remove(inode) } }
}
