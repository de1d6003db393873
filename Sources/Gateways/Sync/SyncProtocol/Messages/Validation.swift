public import Core
public import Crypto
public import Sync

extension SpaceID {
  /// Parses the id of a space in the parameters of a call.
  public init(parameter text: String) throws(RPCError) {
    do {
      try self.init(parsing: text)
    } catch {
      throw .invalidSpaceID
    }
  }

  /// Parses the id of a space in a notification; nil for an invalid one.
  public init?(named text: String) {
    do {
      try self.init(parsing: text)
    } catch {
      return nil  // notifications have no response
    }
  }
}

extension SubscribeCall {
  public func check() throws(RPCError) {
    guard spaces.count <= SyncLimits.subscribedSpacesMaximum else {
      throw RPCError(.badRequest, "too many spaces in subscribe request")
    }
  }
}

extension PullCall {
  public func check() throws(RPCError) {
    guard spaces.count <= SyncLimits.subscribedSpacesMaximum else {
      throw RPCError(.badRequest, "too many spaces in pull request")
    }
  }
}

extension CreateSpaceCall {
  /// Validates the id and the root key of the new space. Derived ids are reserved for personal spaces.
  public func checked() throws(RPCError) -> (id: SpaceID, rootKey: P256.PublicKey) {
    let id = try SpaceID(parameter: id)
    guard !id.isDerived else { throw .invalidSpaceID }
    guard rootPublicKey.count == 33 else { throw Self.invalidKey }
    do {
      return (id, try P256.PublicKey(rootPublicKey.readable))
    } catch {
      throw Self.invalidKey
    }
  }

  private static let invalidKey = RPCError(.badRequest, "invalid root public key")
}

extension AppendMemberCall {
  /// Checks that there is a payload with the given hash.
  public func check() throws(RPCError) {
    guard let stated = Digest<SHA256>(entryHash.readable) else {
      throw RPCError(.badRequest, "entry_hash must be 32 bytes")
    }
    guard !payload.isEmpty else { throw RPCError(.badRequest, "missing payload") }
    let maximum = isInvitationReply ? SyncLimits.invitationReplyBytesMaximum : SyncLimits.blobBytesMaximum
    guard payload.count <= maximum else {
      throw RPCError(.payloadTooLarge, "payload too large")
    }
    guard stated == SHA256.hash(payload) else {
      throw RPCError(.badRequest, "entry_hash does not match payload")
    }
  }
}

extension RevokeCall {
  /// Validates the id of the UCAN, then that of the space, which is returned.
  public func checkedSpace() throws(RPCError) -> SpaceID {
    guard !tokenID.isEmpty else { throw RPCError(.badRequest, "invalid ucan cid") }
    return try SpaceID(parameter: space)
  }
}

extension CreateInvitationCall {
  public func check() throws(RPCError) { try checkInvitation(to: mailbox, payload) }
}

extension ForwardInvitationCall {
  public func check() throws(RPCError) { try checkInvitation(to: mailbox, payload) }
}

private func checkInvitation(to mailbox: String, _ payload: String) throws(RPCError) {
  if mailbox.isEmpty { throw RPCError(.badRequest, "missing mailbox_id") }
  let isMailbox =
    mailbox.utf8.count == 64
    && mailbox.utf8.allSatisfy {
      (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0)
        || (UInt8(ascii: "a")...UInt8(ascii: "f")).contains($0)
    }
  guard isMailbox else { throw RPCError(.badRequest, "invalid mailbox_id") }
  if payload.isEmpty { throw RPCError(.badRequest, "missing payload") }
  guard payload.utf8.count <= SyncLimits.invitationBytesMaximum else {
    throw RPCError(.payloadTooLarge, "payload too large")
  }
  // It is stored as text, in which PostgreSQL allows no zero byte.
  if payload.utf8.contains(0) { throw RPCError(.badRequest, "invalid payload") }
}

extension RewrapKeysCall {
  /// Validates the keys, and returns them with the ids of their records or files.
  public func checkedKeys() throws(RPCError) -> [ReplacedKey] {
    var checked: [ReplacedKey] = []
    checked.reserveCapacity(keys.count)
    for entry in keys {
      guard let id = UUID(entry.id) else { throw RPCError(.badRequest, "invalid id") }
      guard let bytes = entry.wrappedDEK ?? entry.dek, bytes == entry.dek ?? bytes,
        let key = WrappedKey(bytes)
      else { throw RPCError(.badRequest, "invalid wrapped dek") }
      checked.append(ReplacedKey(id, key, observed: entry.observed))
    }
    return checked
  }
}

extension SetPresenceNotification {
  /// False for a notification to be ignored.
  public var isAcceptable: Bool { !space.isEmpty && data.count <= SyncLimits.presenceBytesMaximum }
}

extension SendEventNotification {
  /// False for a notification to be ignored.
  public var isAcceptable: Bool { !space.isEmpty && data.count <= SyncLimits.eventBytesMaximum }
}

extension PushCall {
  /// Validates the push and returns the ids of its records, in order.
  ///
  /// The checks have a fixed order, so that all servers report the same error: first the number of records,
  /// then each record, then their total size.
  ///
  /// - Throws: the `error` of the result.
  public func recordIDs() throws(ErrorCode) -> [UUID] {
    guard changes.count <= SyncLimits.pushedRecordsMaximum else { throw .payloadTooLarge }
    var ids: [UUID] = []
    ids.reserveCapacity(changes.count)
    var seen = Set<UUID>(minimumCapacity: changes.count)
    var bytes = 0
    for change in changes {
      guard let id = UUID(change.id), seen.insert(id).inserted else { throw .badRequest }
      let count = change.blob?.count ?? 0
      guard count <= SyncLimits.blobBytesMaximum else { throw .payloadTooLarge }
      bytes += count
      ids.append(id)
    }
    guard bytes <= SyncLimits.pushedBytesMaximum else { throw .payloadTooLarge }
    return ids
  }
}

/// The error response to an invalid upload.
public struct FileUploadError: Error, Equatable, Sendable {
  public let status: Int
  public let problem: HTTPProblem

  public init(_ status: Int, _ message: String) {
    self.status = status
    problem = HTTPProblem(message)
  }
}

/// The validated header fields of an upload. They are checked in a fixed order, before the body is read.
public struct FileUpload: Equatable, Sendable {
  public let recordID: UUID
  /// The wrapped key of the content.
  public let key: WrappedKey
  /// Size in bytes.
  public let size: Int

  /// Parses `X-Record-ID`, `X-Wrapped-DEK` and `Content-Length`.
  public init(recordID: String?, wrappedKey: String?, contentLength: String?) throws(FileUploadError) {
    guard let recordID else { throw FileUploadError(400, "X-Record-ID header required") }
    guard let record = UUID(recordID) else { throw FileUploadError(400, "X-Record-ID must be a valid UUID") }
    self.recordID = record
    guard let wrappedKey else { throw FileUploadError(400, "X-Wrapped-DEK header required") }
    key = try Self.key(wrappedKey)
    guard let contentLength else { throw FileUploadError(411, "Content-Length required") }
    guard contentLength.utf8.allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }),
      let size = Int(contentLength)
    else { throw FileUploadError(400, "invalid Content-Length header") }
    guard size <= SyncLimits.fileBytesMaximum else { throw FileUploadError(413, "file exceeds 100 MB limit") }
    self.size = size
  }

  private static func key(_ text: String) throws(FileUploadError) -> WrappedKey {
    let bytes: ByteBuffer
    do {
      bytes = try Base64.standard.decode(text)
    } catch {
      throw FileUploadError(400, "X-Wrapped-DEK must be valid base64")
    }
    guard let key = WrappedKey(bytes) else {
      throw FileUploadError(400, "the key in X-Wrapped-DEK is not 44 bytes long")
    }
    return key
  }
}
