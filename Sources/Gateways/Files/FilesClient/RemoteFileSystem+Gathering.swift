import Core
import Disk
import FileInterface
import FilesProtocol
import GRPC
public import Namespace
import Observability
import Runtime

/// Writes that extend a file one after another, while the mount does nothing else. Once there are many, they return at once and
/// are gathered into deposits, of which one is stored while the next is filled.
final class WriteRun: Sendable {
  enum Outcome {
    /// The write does not belong to the run.
    case foreign
    /// The run is still short, so the caller sends the write.
    case counted
    case gathered
  }

  private struct State {
    /// The range of `pieces` in the file.
    var start: UInt64
    var end: UInt64
    var pieces: [ByteBuffer] = []
    var hasEnded = false

    var depositBytes: Int { Deposit.bytesMaximum - Int(start % UInt64(Deposit.bytesMaximum)) }
  }

  private static let countedBytes: UInt64 = 2 << 20
  private static let piecesMaximum = 4096

  let file: RemoteFile
  /// Held while a deposit is stored.
  let sending = AsyncSemaphore(permits: 1)
  private let first: UInt64
  private let state: LockedValue<State>

  init(of file: RemoteFile, at offset: UInt64) {
    (self.file, first) = (file, offset)
    state = LockedValue(State(start: offset, end: offset))
  }

  var isFull: Bool {
    state.withLock { $0.end - $0.start >= $0.depositBytes || $0.pieces.count >= Self.piecesMaximum }
  }

  func end() { state.withLock { $0.hasEnded = true } }

  func add(_ bytes: ByteBuffer, at offset: UInt64) -> Outcome {
    state.withLock { state in
      guard !state.hasEnded, offset == state.end else { return .foreign }
      state.end += UInt64(bytes.count)
      if offset - first < Self.countedBytes {
        state.start = state.end
        return .counted
      }
      state.pieces.append(bytes)
      return .gathered
    }
  }

  /// Removes the writes of the next deposit.
  func take() -> [Repetition.Part] {
    state.withLock { state in
      var (parts, missing) = ([Repetition.Part](), state.depositBytes)
      for index in state.pieces.indices where missing > 0 {
        let count = min(missing, state.pieces[index].count)
        parts.append(Repetition.Part(offset: state.start, bytes: state.pieces[index].split(count)))
        (state.start, missing) = (state.start + UInt64(count), missing - count)
      }
      state.pieces.removeAll(where: \.isEmpty)
      return parts
    }
  }
}

extension RemoteFileSystem {
  private static let runsMaximum = 4

  /// Returns false if the caller has to send the write.
  func gather(_ bytes: ByteBuffer, to file: RemoteFile, at offset: UInt64) async throws(FileOperationError)
    -> Bool
  {
    guard configuration.combinesCalls, file.lastSession.offersDirectReads else { return false }
    let fits =
      (1...Self.partBytes).contains(bytes.count) && !file.mode.contains(.append) && !file.hasFailed
      && (try? file.checkWritable()) != nil
    let begins = fits && offset >= Deposit.bytesMinimum && offset == file.end
    let run = runs.withLock { runs in
      if begins, runs[file.inode] == nil, runs.count < Self.runsMaximum {
        runs[file.inode] = WriteRun(of: file, at: offset)
      }
      return runs[file.inode]
    }
    if fits, let run, run.file === file {
      if run.isFull { _ = try await sendNext(of: run) }
      if case let outcome = run.add(bytes, at: offset), outcome != .foreign { return outcome == .gathered }
    }
    try await settleWrites()
    return false
  }

  public func settleWrites() async throws(FileOperationError) {
    for (inode, run) in runs.withLock({ $0 }) {
      run.end()
      while try await sendNext(of: run) {}
      runs.withLock { if $0[inode] === run { $0[inode] = nil } }
    }
  }

  /// Waits for the last deposit of a run, and begins the next. Returns false if no write is left.
  private func sendNext(of run: WriteRun) async throws(FileOperationError) -> Bool {
    do { try await run.sending.acquire() } catch { throw FileOperationError(.interrupted) }
    let parts = run.take()
    if parts.isEmpty {
      run.sending.release()
      return false
    }
    group.next().spawn { [self] in
      defer { run.sending.release() }
      do throws(FileOperationError) { try await send(parts, to: run.file) } catch {
        // The writes have returned, so nothing that follows them may succeed.
        logger.error(
          "gathered writes failed; writing to the file fails until it is opened again",
          ["inode": .describing(run.file.inode), "cause": .error(error)])
        run.file.discard(error)
        unsynced.noteIncomplete(run.file.inode)
      }
    }
    return true
  }

  private func send(_ parts: [Repetition.Part], to file: RemoteFile) async throws(FileOperationError) {
    let count = parts.reduce(0) { $0 + $1.bytes.count }
    try await limitKeptWrites(count)
    // Kept before the node has them, so that they are not taken for the content of another client.
    let writes = parts.map { file.keep($0.bytes, at: $0.offset, formerSize: $0.offset, doneIn: nil) }
    if count >= Deposit.bytesMinimum {
      let isWritten = try await connections.withDeposit(of: parts.map(\.bytes), on: file.lastSession.node) {
        name throws(FileOperationError) in try await write(deposit: name, of: parts, keptAs: writes, to: file)
      }
      if isWritten == true { return }
    }
    for (part, kept) in zip(parts, writes) {
      file.drop { $0 == kept }
      try await write(part.bytes, to: file, at: part.offset)
    }
  }

  /// Returns false if the parts have to be sent as data. No try can take effect after that.
  private func write(
    deposit: ByteBuffer, of parts: [Repetition.Part], keptAs writes: [UInt64], to file: RemoteFile
  )
    async throws(FileOperationError) -> Bool
  {
    let before = (version: file.version, end: file.end)
    return try await perform { attempt throws(CallError) in
      var request = Wormfs_WriteRequest()
      request.handle = try await self.files.handle(of: file, in: attempt.session)
      (request.deposit, request.offset) = (deposit, parts[0].offset)
      (request.request, request.brief) = (attempt.request, true)
      try file.checkWritable()
      try self.unsynced.reportIncomplete(file.inode)
      // This throws if another client may have written here after an earlier try.
      for part in parts {
        _ = try await self.needsWrite(part.bytes, to: file, at: part.offset, before: before, attempt)
      }
      do throws(CallError) {
        _ = try await attempt.session.call(Wormfs_WormFSService.Methods.write, request)
      } catch {
        guard case .failed(let cause) = error, cause.number == .wouldBlock else { throw error }
        return false
      }
      for write in writes { file.finish(write, nil) }
      if !attempt.session.isAbandoned { return true }
      for write in writes { file.resume(write) }
      throw .lateResponse
    }
  }
}
