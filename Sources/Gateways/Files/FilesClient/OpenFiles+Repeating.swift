import Core
import Disk
import FileInterface
import FilesProtocol
import GRPC
import Namespace
import Observability
import Runtime

/// The driver of `Repetition`.
extension OpenFiles {
  private typealias Methods = Wormfs_WormFSService.Methods

  /// The number of attempts for a file that keeps changing.
  private static let examinationsMaximum = 5

  /// Repeats the changes that the node has lost. If that might harm what others have written, they are discarded.
  func repeatChanges(of file: RemoteFile, through handle: ByteBuffer, in session: NodeSession)
    async throws(CallError)
  {
    do throws(CallError) {
      for _ in 0..<Self.examinationsMaximum {
        if try await tryRepeating(file, through: handle, in: session) { return }
      }
      throw Self.conflict
    } catch {
      guard case .failed(let cause) = error, cause.number != .interrupted else { throw error }
      logger.error(
        "unflushed changes were dropped; writing to the file fails until it is opened again",
        ["inode": .describing(file.inode), "cause": .error(cause)])
      file.discard(FileOperationError(.inputOutput, "unflushed changes were dropped: \(cause)"))
    }
  }

  private static let conflict = CallError.failed(
    FileOperationError(.inputOutput, "the file has changed while the client was away"))

  /// Returns false if nothing was done, because the file has changed since it was examined.
  private func tryRepeating(_ file: RemoteFile, through handle: ByteBuffer, in session: NodeSession)
    async throws(CallError) -> Bool
  {
    let (writes, appends) = (file.writes, file.mode.contains(.append))
    if !writes.contains(where: \.isDone) { return true }
    if writes.contains(where: \.isTruncation) {
      // The generation does not show what others have written and not flushed.
      var request = Wormfs_HandleRequest()
      (request.handle, request.brief) = (handle, true)
      _ = try await session.call(Methods.flush, request)
    }
    var query = Wormfs_GetAttrRequest()
    query.ref.handle = handle
    let found = try await session.call(Methods.getAttr, query).attr
    guard let planned = Repetition(writes, appends: appends, generation: found.generation, size: found.size)
    else { throw Self.conflict }
    var repetition = planned
    if !planned.doubtful.isEmpty || !planned.holes.isEmpty {
      // The file may be open for writing only.
      repetition = try await withHandle(of: file, .read, in: session) { reader throws(CallError) in
        try await compare(planned, through: reader, in: session)
      }
    }
    do {
      if appends && !repetition.missing.isEmpty {
        // Through a handle for appending, they would be written to the end.
        try await withHandle(of: file, .write, in: session) { writer throws(CallError) in
          try await send(repetition, of: file, through: writer, expecting: found.generation, in: session)
        }
      } else {
        try await send(repetition, of: file, through: handle, expecting: found.generation, in: session)
      }
    } catch {
      guard case .failed(let cause) = error, cause.number == .wouldBlock else { throw error }
      return false
    }
    return true
  }

  private func compare(_ planned: Repetition, through handle: ByteBuffer, in session: NodeSession)
    async throws(CallError) -> Repetition
  {
    var repetition = planned
    let partBytes = RemoteFileSystem.partBytes
    for run in Repetition.runs(of: planned.doubtful, bytesMaximum: UInt64(partBytes)) {
      let count = run.reduce(0) { $0 + $1.bytes.count }
      var content = try await session.read(handle, at: run[0].offset, count: count)
      if content.count != count { throw Self.conflict }
      for part in run {
        if !repetition.compare(part, with: content.split(part.bytes.count)) { throw Self.conflict }
      }
    }
    for hole in planned.holes {
      for offset in stride(from: hole.lowerBound, to: hole.upperBound, by: partBytes) {
        let count = min(partBytes, Int(hole.upperBound - offset))
        let content = try await session.read(handle, at: offset, count: count)
        if !Repetition.isBlank(content) { throw Self.conflict }
      }
    }
    return repetition
  }

  /// Only the first call names the generation, since a checkpoint may commit that call before the next one.
  private func send(
    _ repetition: Repetition, of file: RemoteFile, through handle: ByteBuffer, expecting generation: UInt64,
    in session: NodeSession
  ) async throws(CallError) {
    var expected = generation
    if repetition.truncates {
      var request = Wormfs_TruncateRequest()
      request.ref.handle = handle
      (request.expectedGeneration, expected) = (expected, 0)
      if session.isAdmin { request.caller = Wormfs_Caller(file.caller) }
      _ = try await session.call(Methods.truncate, request)
    }
    for run in Repetition.runs(of: repetition.missing) {
      var request = Wormfs_WriteRequest()
      (request.handle, request.offset, request.brief) = (handle, run[0].offset, true)
      (request.expectedGeneration, expected) = (expected, 0)
      let call = try await session.start(Methods.write)
      _ = try await call.call { () throws(GRPCStatus) in
        for part in run {
          request.data = part.bytes
          try await call.requests.send(request)
          request = Wormfs_WriteRequest()
        }
        try await call.requests.finish()
        return try await call.only()
      }
    }
  }

  /// Runs `body` with another handle of a file.
  func withHandle<Output: Sendable>(
    of file: RemoteFile, _ mode: OpenMode, in session: NodeSession,
    _ body: (ByteBuffer) async throws(CallError) -> Output
  ) async throws(CallError) -> Output {
    let handle = try await open(file, mode, in: session).handle
    let result = await Result { () async throws(CallError) -> Output in try await body(handle) }
    try await session.release(handle)
    return try result.get()
  }
}
