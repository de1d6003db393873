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

  /// Lists keys in pages: in chunks, and in the result as well if they fit.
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
    while true {
      let from = position
      let keys = try await view { view throws(DatabaseError) in try await page(view, space, from) }
      guard let last = keys.last else { break }
      chunks.heldBytes = (keys.count + repeated.count) * Self.listedKeyBytes
      for key in keys {
        let listed = make(key)
        try await chunks.send(listed)
        if repeated.count < SyncLimits.repeatedKeysMaximum { repeated.append(listed) }
      }
      position = behind(last)
    }
    var result = ListKeysResult<Key>()
    result.chunks = chunks.count
    if repeated.count == chunks.count { result.keys = repeated }
    return result
  }

  /// The maximum size of a key in a frame.
  private static var listedKeyBytes: Int { 166 }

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
    var caller = try await open(space, toChange: call.ucan, for: connection)
    caller.version = call.version
    let keys = try call.checkedKeys()
    let reply = try await submit(.change(space, change(keys), by: caller)) { refusal in
      switch refusal {
      case .wrongEpoch: RPCError(.conflict, "dek epoch mismatch")
      case .keyChanged: RPCError(.conflict, "\(refusal)")
      case .noRecord, .noFile: RPCError(.badRequest, "\(refusal)")
      default: nil
      }
    }
    var result = RewrapResult()
    result.count = Int32(clamping: reply.count)
    return result
  }

  // MARK: Random keys of epochs

  func putKeyShares(
    _ call: PutKeySharesCall, _ connection: SyncConnection
  ) async throws(RPCError) -> PutKeySharesCall.Result {
    let space = try SpaceID(parameter: call.space)
    let caller = try await open(space, toChange: call.ucan, with: .admin, for: connection)
    guard !call.keys.isEmpty else { throw RPCError(.badRequest, "missing keys") }
    let shares = call.keys.map { KeyShare(for: $0.member, $0.key) }
    let reply = try await decideKey(of: Int(call.epoch), in: space, shares: shares, by: caller)
    return PutKeySharesCall.Result { $0.count = Int32(clamping: reply.count) }
  }

  /// Clients derive the key after `not_found`, and keep it. So that error is sent only if the epoch will never have another key.
  func getKeyShare(
    _ call: GetKeyShareCall, _ connection: SyncConnection
  ) async throws(RPCError) -> GetKeyShareCall.Result {
    let id = try SpaceID(parameter: call.space)
    let epoch = Int(call.epoch)
    let member = connection.identity.did
    // The space is read before the shares, so that no decision can fall between the two unnoticed.
    let space = try await open(id, toRead: call.ucan, for: connection)
    let (share, hasShares) = try await view { view throws(DatabaseError) in
      (
        try await view.keyShare(of: epoch, for: member, in: id),
        try await view.hasKeyShares(of: epoch, in: id)
      )
    }
    if let share { return GetKeyShareCall.Result { $0.key = share } }
    if hasShares { throw RPCError(.forbidden, "the key of epoch \(epoch) was not shared with this member") }
    if epoch > space.keyGeneration { throw RPCError(.conflict, "epoch \(epoch) has not begun") }
    if epoch == space.keyGeneration, space.isKeyUndecided {
      guard space.rootKey == nil || authorizer.isAdministrator(of: space, credentials(connection, call.ucan))
      else { throw RPCError(.conflict, "the key of epoch \(epoch) has not been shared yet") }
      // This administrator completes an interrupted change of the key.
      _ = try await decideKey(of: epoch, in: id, shares: [], by: SyncCaller())
    }
    throw RPCError(.notFound, "epoch \(epoch) has no key shares")
  }

  private func decideKey(
    of epoch: Int, in space: SpaceID, shares: [KeyShare], by caller: SyncCaller
  ) async throws(RPCError) -> SyncDomain.Reply {
    try await submit(.change(space, .decideKey(epoch: epoch, shares: shares), by: caller)) { refusal in
      switch refusal {
      case .keyDecided, .epochMismatch: RPCError(.conflict, "\(refusal)")
      case .unfitShares, .unfitText: RPCError(.badRequest, "\(refusal)")
      default: nil
      }
    }
  }
}
