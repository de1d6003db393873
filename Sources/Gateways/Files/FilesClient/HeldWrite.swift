import Core
import Disk
import FileInterface
import Namespace
import Runtime

/// A small write that has returned, and waits for the `fsync` that will probably follow it, so that one call does both.
///
/// A write is held if the last write of the mount went to the same file, and was synced. Any other request sends the write first.
final class HeldWrite: Sendable {
  fileprivate struct State {
    var write: (file: RemoteFile, bytes: ByteBuffer, offset: UInt64)?
    /// The file of the last write, and the number of writes to that file since its last sync.
    weak var file: RemoteFile?
    var writes = 0
    var expectsSync = false
    var isSending = false
  }

  fileprivate static let bytesMaximum = 128 << 10

  fileprivate let state = LockedValue(State())
  /// Held while the write is sent.
  fileprivate let sending = AsyncSemaphore(permits: 1)
}

extension RemoteFileSystem {
  /// Returns false if the caller has to send the write.
  func hold(_ bytes: ByteBuffer, for file: RemoteFile, at offset: UInt64) async throws(FileOperationError)
    -> Bool
  {
    try await sendHeldWrite()
    let fits =
      1...HeldWrite.bytesMaximum ~= bytes.count && !file.mode.contains(.append) && !file.hasFailed
      && (try? file.checkWritable()) != nil && runs.withLock { $0.isEmpty }
      && files.writers(of: file.inode).isEmpty
    return heldWrite.state.withLock { state in
      let holds = fits && state.file === file && state.expectsSync && state.write == nil && !state.isSending
      state.writes = state.file === file ? state.writes + 1 : 1
      state.file = file
      state.expectsSync = false
      if holds { state.write = (file, bytes, offset) }
      return holds
    }
  }

  /// Notes a sync, and sends the held write of its file with the sync. Returns true if nothing is left to sync.
  func syncWithHeldWrite(_ file: RemoteFile) async throws(FileOperationError) -> Bool {
    heldWrite.state.withLock { state in
      state.expectsSync = state.file === file && exchange(&state.writes, with: 0) == 1
    }
    return try await sendHeldWrite(syncing: file)
  }

  @discardableResult
  func sendHeldWrite(syncing synced: RemoteFile? = nil) async throws(FileOperationError) -> Bool {
    guard heldWrite.state.withLock({ $0.write != nil || $0.isSending }) else { return false }
    do { try await heldWrite.sending.acquire() } catch { throw FileOperationError(.interrupted) }
    defer { heldWrite.sending.release() }
    let held = heldWrite.state.withLock { state in
      state.isSending = state.write != nil
      return state.write.take()
    }
    guard let (file, bytes, offset) = held else { return false }
    defer { heldWrite.state.withLock { $0.isSending = false } }
    // The write has returned, so it must not fail because this request is interrupted.
    return await (EventLoop.current ?? group.next()).runUncancelled { [self] in
      do throws(FileOperationError) {
        return try await write(bytes, to: file, at: offset, syncs: file === synced)
      } catch {
        noteFailure(ofReturnedWritesTo: file, error)
        return false
      }
    }
  }
}
