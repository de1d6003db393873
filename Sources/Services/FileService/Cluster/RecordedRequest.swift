import Chunks
public import Core
import Disk
public import FileInterface
public import Namespace
import Projections
import Protobuf
public import Runtime

/// A client's request whose change is committed with an idempotency key.
///
/// After a failover the client must know whether to send the request again. The files cannot show that, since
/// other requests may have changed them in the same way, or have undone the change. A single node records
/// nothing: a power failure may lose the end of its log, so a missing record would prove nothing.
enum RecordedRequest {
  /// The age up to which a missing reply proves that a request was not executed. It is half of the time for
  /// which replies are stored, since the clocks of the nodes may differ.
  fileprivate static let lifetimeNanoseconds: Int64 = 12 * 3600 * 1_000_000_000

  @TaskLocal fileprivate static var key: LockedValue<ByteBuffer?>?

  /// Returns the idempotency key of the task's request, but only once. A second command with the same key
  /// would be mistaken for a retry of the first.
  static func takeKey() -> ByteBuffer? { key?.withLock { $0.take() } }
}

extension FileService {
  /// Like `commitLocked`, for the commit that completes the task's request.
  func commitRequest(
    to file: OpenFile, setting change: AttributeChange = AttributeChange(), as caller: Caller = .root
  ) async throws(FileOperationError) {
    file.withBuffer {
      $0.request.key = RecordedRequest.takeKey()
      $0.request.attributes = change
      $0.request.caller = caller
    }
    defer { file.withBuffer { $0.request = ContentChange.Request() } }
    try await commitLocked(file)
  }
}

extension FileAdministrator {
  public func record<Output>(
    request id: UUID, _ body: () async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> Output {
    await service.runningRequests.lock(id)
    defer { service.runningRequests.unlock(id) }
    return try await RecordedRequest.$key.withValue(LockedValue(ByteBuffer(id.text()))) {
      await Result { () async throws(FileOperationError) in try await body() }
    }.get()
  }

  public func outcome(ofRequest id: UUID, sentAfter time: Timestamp) async throws(FileOperationError)
    -> RequestOutcome
  {
    await service.runningRequests.lock(id)
    service.runningRequests.unlock(id)
    do {
      if let stored = try await service.namespace.storedReply(to: ByteBuffer(id.text())) {
        let reply = try NamespaceDomain.Reply(serializedBytes: stored)
        return .executed(FileAttributes(reply.attributes)?.inode ?? InodeNumber(0))
      }
    } catch {
      try await service.confirmLeadership()
      throw FileOperationError(.inputOutput, "looking for a request failed: \(error)")
    }
    let isRecent = time.nanoseconds > service.time.wall.nanoseconds - RecordedRequest.lifetimeNanoseconds
    return isRecent && keepsEveryCommit && service.namespace.refusal == nil
      ? .notExecuted : .unknown
  }
}
