import Core
import Crypto
import Database
import Observability
import Projections
import Runtime
import Sync
import SyncProtocol

extension SyncService {
  /// Handles a push. Errors are part of the result: their code tells clients whether to pull and retry.
  func push(_ call: PushCall, _ connection: SyncConnection) async -> PushResult {
    var result = PushResult()
    do throws(RPCError) {
      let space = try SpaceID(parameter: call.space)
      let caller: SyncCaller
      do throws(AuthorizationError) {
        caller = try await authorizer.open(
          space, toChange: credentials(connection, call.ucan), by: connection.id)
      } catch {
        if case .otherServer(let server) = error {
          return try await push(call, to: space, at: server, connection)
        }
        throw RPCError(error)
      }
      result.cursor = try await push(call, to: space, by: caller)
      result.isOK = true
    } catch {
      result.error = error.code
    }
    return result
  }

  /// Pushes for an authorized caller. Returns the cursor of the change; 0 when a new space has none.
  func push(
    _ call: PushCall, to space: SpaceID, by caller: SyncCaller
  ) async throws(RPCError) -> SpaceCursor {
    var caller = caller
    caller.version = call.version
    let digest = call.operation == nil ? nil : call.digest
    let command = SyncCommand.change(space, .push(try call.records(), digest: digest), by: caller)
    let reply: SyncDomain.Reply
    do throws(CommandError<SyncError>) {
      let id = call.operation.map { command.identifier(of: $0) }
      reply = try await spaces.submit(command, id: id).reply
    } catch {
      throw RPCError(pushing: call, error, logger)
    }
    guard digest == nil || reply.pushDigest == digest else {
      throw RPCError(.badRequest, "the op_id was used for a push with other changes")
    }
    return SpaceCursor(reply.cursor)
  }
}

extension PushCall {
  /// The error for a key of an old epoch, by the name that the client knows.
  var staleKeyCode: ErrorCode { version == .february ? .keyGenerationStale : .epochStale }

  /// The digest of the changes.
  fileprivate var digest: ByteBuffer {
    var hash = SHA256()
    for change in changes {
      hash.update(
        ByteBuffer(
          "\(change.id) \(change.expectedCursor) \(change.blob?.count ?? -1) \(change.dek?.count ?? -1) "))
      for case let bytes? in [change.blob, change.dek] { hash.update(bytes) }
    }
    var digest = ByteBuffer()
    digest.append(hash.finalize())
    return digest
  }

  fileprivate func records() throws(RPCError) -> [RecordChange] {
    let ids: [UUID]
    do throws(ErrorCode) { ids = try recordIDs() } catch { throw RPCError(error, "the push is malformed") }
    var records: [RecordChange] = []
    records.reserveCapacity(ids.count)
    for (id, change) in zip(ids, changes) {
      var key: WrappedKey?
      if let dek = change.dek {
        key = WrappedKey(dek)
        if key == nil { throw RPCError(.badRequest, "invalid wrapped dek") }
      }
      records.append(RecordChange(id, expecting: change.expectedCursor, change.blob, key: key))
    }
    return records
  }
}

extension RPCError {
  fileprivate init(pushing call: PushCall, _ error: CommandError<SyncError>, _ logger: Logger) {
    let code: ErrorCode? =
      switch error {
      case .refused(let refusal):
        switch refusal {
        case .conflict: .conflict
        case .noSpace: .notFound
        case .notPersonal: .forbidden
        case .staleKey, .outdatedClient: call.staleKeyCode
        case .wrongEpoch, .missingKey, .duplicateRecord: .badRequest
        case .tooManyRecords, .contentTooLarge, .pushTooLarge: .payloadTooLarge
        default: nil
        }
      case .tooLarge: .payloadTooLarge
      case .overloaded: .rateLimited
      case .badIdentifier, .unavailable: nil
      }
    if code == nil { logger.warning("sync push failed", ["cause": .string("\(error)")]) }
    self.init(code ?? .internal, "\(error)")
  }
}

extension SyncService {
  /// Handles a pull. Spaces that the caller may not read are skipped.
  func pull(
    _ call: PullCall, _ connection: SyncConnection, _ chunks: inout ChunkWriter
  ) async throws(RPCError) -> PullResult {
    try call.check()
    connection.workarounds.pullBegan()
    var hasFailed = true
    defer { connection.workarounds.pullEnded(chunks, hasFailed: hasFailed) }
    var granted: Set<SpaceID> = []
    for entry in call.spaces where !granted.contains(named: entry.id) {
      let space: SpaceID
      do throws(RPCError) { space = try SpaceID(parameter: entry.id) } catch { continue }
      let credentials = credentials(connection, entry.ucan)
      var known: StoredSpace?
      do throws(AuthorizationError) {
        let state = try await authorizer.open(space, toRead: credentials)
        connection.workarounds.pullOpened(state)
        if state.needsRenewal(afterLossAt: spaces.lastLoss()) {
          await renewCursors(of: space, after: state.cursor, by: SyncCaller())
        } else if entry.since == state.cursor {
          known = state
        }
        if entry.since > state.cursor { await renewCursors(of: space, after: entry.since, credentials) }
      } catch {
        // Skipping the space would tell the client that it has everything.
        if case .unavailable = error { throw RPCError(error) }
        if case .otherServer(let server) = error {
          granted.insert(space)
          try await pull(space, entry, at: server, connection, &chunks)
        }
        continue
      }
      granted.insert(space)
      try await pull(space, as: entry.id, since: entry.since, knowing: known, connection, &chunks) { state in
        !connection.workarounds.hidesRewrap(in: state) || authorizer.isAdministrator(of: state, credentials)
      }
    }
    hasFailed = false
    return PullResult { $0.chunks = chunks.count }
  }

  private static let cursorLeadMaximum: Int64 = 10_000

  /// Handles a client that knows later changes than the log has, which was restored from an older copy. Otherwise clients
  /// would ignore all changes until their cursors are reached again.
  private func renewCursors(
    of space: SpaceID, after cursor: SpaceCursor, _ credentials: SpaceAuthorizer.Credentials
  ) async {
    // A new timeline takes its cursors from the clock. One far beyond that is made up, and would defeat the next renewal.
    guard cursor.value <= credentials.loop.time.wall.milliseconds + Self.cursorLeadMaximum else { return }
    do throws(AuthorizationError) {
      let caller = try await authorizer.open(space, toChange: credentials)
      logger.warning(
        "a client is ahead of the log, which may have been restored: all clients pull again",
        ["space": .string("\(space)"), "cursor": .string("\(cursor)")])
      await renewCursors(of: space, after: cursor, by: caller)
    } catch {
      return  // a client that may write will notice it as well
    }
  }

  /// After a failure, the next pull tries again.
  private func renewCursors(of space: SpaceID, after cursor: SpaceCursor, by caller: SyncCaller) async {
    do throws(CommandError<SyncError>) {
      try await spaces.submit(.change(space, .renewCursors(after: cursor), by: caller))
    } catch {
      logger.warning("renewing cursors failed", ["cause": .string("\(error)")])
    }
  }

  /// Sends the changes of a space that the caller may read.
  ///
  /// - Parameters:
  ///   - name: the space's id as the caller wrote it.
  ///   - since: the last change that the caller has.
  ///   - showsRewrap: returns whether the caller is told that keys are being rewrapped. Administrators then complete the rewrap,
  ///     and the others wait.
  func pull(
    _ space: SpaceID, as name: String, since: SpaceCursor, knowing known: StoredSpace? = nil,
    _ connection: SyncConnection,
    _ chunks: inout ChunkWriter, showsRewrap: (StoredSpace) -> Bool = { _ in true }
  ) async throws(RPCError) {
    let cursor = PullCursor(
      space, since: since, repeating: connection.workarounds.repetition(of: space, since: since), in: spaces,
      on: connection.loop, frames: chunks.recordFrames(in: name))
    let pages = cursor.begin(knowing: known)
    defer { pages.end() }
    var commit: PullCommit?
    while let page = await pages.receive() {
      switch page {
      case .failed(let error):
        // A result without an error would tell the client that it has everything.
        logger.warning("sync pull failed", ["cause": .string("\(error)")])
        throw RPCError(.internal, "the space cannot be read at the moment")
      case .began(let state):
        var begin = PullBegin()
        begin.space = name
        begin.previous = since
        begin.cursor = state.cursor
        begin.epoch = Int32(clamping: state.keyGeneration)
        begin.keyGeneration = Int32(clamping: state.lastDerivedEpoch ?? state.keyGeneration)
        if let epoch = state.rewrapEpoch, showsRewrap(state) {
          begin.rewrapEpoch = Int32(clamping: epoch)
        }
        connection.workarounds.pullSends(space, since: since, upTo: state.cursor)
        try await chunks.send(begin)
        var end = PullCommit()
        end.space = name
        end.previous = since
        end.cursor = state.cursor
        commit = end
      case .entries(let entries):
        chunks.heldBytes = entries.reduce(0) { $0 + $1.contentBytes }
        for entry in entries { try await chunks.send(entry, in: name) }
        commit?.count += Int32(clamping: entries.count)
      case .records(let frames):
        try await chunks.send(frames)
        commit?.count += Int32(clamping: frames.count)
      }
    }
    if let commit { try await chunks.send(commit) }
  }
}

extension ChunkWriter {
  fileprivate mutating func send(_ entry: SpaceEntry, in space: String) async throws(RPCError) {
    switch entry {
    case .record(let record):
      var chunk = PulledRecord()
      chunk.space = space
      chunk.record = SyncRecord(record)
      try await send(chunk)
    case .member(let member):
      var chunk = PulledMembership()
      chunk.space = space
      chunk.cursor = member.cursor
      chunk.entries = [MembershipEntry(member)]
      try await send(chunk)
    case .file(let file):
      var chunk = PulledFile()
      chunk.space = space
      chunk.id = file.id.text()
      chunk.recordID = file.record.text()
      chunk.cursor = file.cursor
      chunk.dek = file.key ?? ByteBuffer()
      chunk.size = file.size == 0 ? nil : Int64(file.size)
      chunk.isDeleted = file.isDeleted ? true : nil
      try await send(chunk)
    }
  }
}

extension SpaceEntry {
  fileprivate var contentBytes: Int {
    switch self {
    case .record(let record): record.content?.count ?? 0
    case .member(let member): member.payload.count
    case .file: 0
    }
  }
}

extension SyncRecord {
  init(_ record: StoredRecord) {
    self.init()
    id = record.id.text()
    blob = record.content
    cursor = record.cursor
    dek = record.key
    isDeleted = record.isDeleted
  }
}

extension MembershipEntry {
  init(_ member: StoredMember) {
    self.init()
    sequence = Int32(clamping: member.sequence)
    previousHash = member.previousHash
    entryHash = member.entryHash
    payload = member.payload
  }
}
