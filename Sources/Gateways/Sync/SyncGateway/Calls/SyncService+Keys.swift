import Core
import Database
import Projections
import Sync
import SyncProtocol

extension SyncService {
  func listRecordKeys(
    _ call: ListRecordKeysCall, _ connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> ListKeysResult<RecordKey> {
    try await list(call, for: .sync, connection, &chunks) { view, space, position throws(DatabaseError) in
      try await view.recordKeys(of: space, from: position)
    } behind: {
      .behindRecord($0)
    } make: { key in
      var listed = RecordKey()
      listed.id = key.id.text()
      listed.dek = key.key
      listed.cursor = key.cursor
      return listed
    }
  }

  func listFileKeys(
    _ call: ListFileKeysCall, _ connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> ListKeysResult<FileKey> {
    try await list(call, for: .files, connection, &chunks) { view, space, position throws(DatabaseError) in
      try await view.fileKeys(of: space, from: position)
    } behind: {
      .behindFile($0)
    } make: { key in
      var listed = FileKey()
      listed.id = key.id.text()
      listed.dek = key.key
      listed.cursor = key.cursor
      return listed
    }
  }

  /// Lists keys in pages: in chunks, and a short list in the result as well.
  ///
  /// A key that changes in the meantime moves to the end of the list. The caller then has to pull anyway.
  private func list<Key: ListedKey>(
    _ call: ListKeysCall<Key>, for scope: AccessScopes, _ connection: SyncConnection,
    _ chunks: inout ChunkWriter,
    page:
      @escaping @Sendable (SyncQueries, SpaceID, EntryPosition) async throws(DatabaseError) -> [StoredKey],
    behind: (StoredKey) -> EntryPosition, make: (StoredKey) -> Key
  ) async throws(RPCError) -> ListKeysResult<Key> {
    let space = try SpaceID(parameter: call.space)
    try Self.check(scope, of: connection)
    _ = try await open(space, toRead: call.ucan, for: connection)
    var position = EntryPosition.after(call.since ?? 0)
    var repeated: [Key] = []
    var bytes: Int = 0
    while true {
      let from = position
      let keys = try await view { view throws(DatabaseError) in try await page(view, space, from) }
      guard let last = keys.last else { break }
      chunks.heldBytes = (keys.count + repeated.count) * Self.listedKeyBytes
      for key in keys {
        let listed = make(key)
        try await chunks.send(listed)
        bytes += Self.listedKeyBytes
        if bytes <= SyncLimits.repeatedKeysBytesMaximum { repeated.append(listed) }
      }
      position = behind(last)
    }
    var result = ListKeysResult<Key>()
    result.chunks = chunks.count
    if bytes <= SyncLimits.repeatedKeysBytesMaximum { result.keys = repeated }
    return result
  }

  /// The maximum size of a key in a frame.
  private static var listedKeyBytes: Int { 128 }

  private static func check(_ scope: AccessScopes, of connection: SyncConnection) throws(RPCError) {
    guard connection.identity.scopes.contains(scope) else {
      throw RPCError(.forbidden, "\(scope == .files ? "files" : "sync") scope required")
    }
  }

  // MARK: Rewrapping

  func rewrapRecordKeys(
    _ call: RewrapRecordKeysCall, _ connection: SyncConnection
  ) async throws(RPCError) -> RewrapResult {
    try await rewrap(call, for: .sync, connection) { .rewrapRecords($0) }
  }

  func rewrapFileKeys(
    _ call: RewrapFileKeysCall, _ connection: SyncConnection
  ) async throws(RPCError) -> RewrapResult {
    try await rewrap(call, for: .files, connection) { .rewrapFiles($0) }
  }

  private func rewrap<Key: ListedKey>(
    _ call: RewrapKeysCall<Key>, for scope: AccessScopes, _ connection: SyncConnection,
    change: ([ReplacedKey]) -> SpaceChange
  ) async throws(RPCError) -> RewrapResult {
    let space = try SpaceID(parameter: call.space)
    try Self.check(scope, of: connection)
    let caller = try await open(space, toChange: call.ucan, for: connection)
    let keys = try call.checkedKeys().map { ReplacedKey($0.id, $0.key) }
    let reply = try await submit(.change(space, change(keys), by: caller)) { refusal in
      switch refusal {
      case .wrongEpoch: RPCError(.conflict, "dek epoch mismatch")
      case .noRecord, .noFile: RPCError(.badRequest, "\(refusal)")
      default: nil
      }
    }
    var result = RewrapResult()
    result.count = Int32(clamping: reply.count)
    return result
  }
}
