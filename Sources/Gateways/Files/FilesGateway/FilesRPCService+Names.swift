import Core
import Disk
import EventLog
import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
import Protobuf
import Runtime
import Synchronization

extension Wormfs_AttrResponse {
  init(_ attributes: FileAttributes) {
    self.init()
    attr = Wormfs_Attr(attributes)
  }
}

/// Names, attributes and extended attributes.
extension FilesRPCService: Wormfs_WormFSServiceProvider {
  public func lookup(
    _ request: Wormfs_LookupRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      let caller = try client.caller(of: request)
      return Wormfs_AttrResponse(
        try await client.files.lookUp(
          request.name, in: try await self.inode(request.parent, client), as: caller))
    }
  }

  public func getAttr(
    _ request: Wormfs_GetAttrRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      do throws(FileOperationError) {
        let inode = try await inode(of: request.ref, client, followsLast: false)
        return Wormfs_AttrResponse(try await client.files.attributes(of: inode))
      } catch {
        // No path leads to a deleted inode, but its owner may still have a descriptor of it.
        guard error.number == .stale, case .ino(let number) = request.ref.target else { throw error }
        let attributes = try await client.files.attributes(of: InodeNumber(number))
        guard attributes.links == 0 && attributes.user == client.user.user else { throw error }
        return Wormfs_AttrResponse(attributes)
      }
    }
  }

  public func setAttr(
    _ request: Wormfs_SetAttrRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      guard let change = AttributeChange(request) else {
        throw FileOperationError(.invalid, "unknown attributes, or a time out of range")
      }
      let caller = try client.caller(of: request)
      let inode = try await self.inode(of: request.ref, client, as: caller)
      let handle = request.lockID.isEmpty ? nil : try self.handle(request.lockID, of: client).handle
      return Wormfs_AttrResponse(
        try await client.files.setAttributes(change, of: inode, through: handle, as: caller))
    }
  }

  public func truncate(
    _ request: Wormfs_TruncateRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respond(to: call, .changing) { client throws(FileOperationError) in
      let caller = try client.caller(of: request)
      let inode = try await inode(of: request.ref, client, as: caller)
      var open: FileSession.OpenHandle?
      if case .handle(let bytes) = request.ref.target { open = try handle(bytes, of: client) }
      try await checkGeneration(request.expectedGeneration, of: inode, client)
      return Wormfs_AttrResponse(
        try await client.files.setAttributes(
          AttributeChange(size: request.size), of: inode, through: open?.handle, as: caller))
    }
  }

  // MARK: Creating and removing

  public func mkdir(
    _ request: Wormfs_MkdirRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      let caller = try client.caller(
        of: request, user: request.hasUid ? request.uid : nil, group: request.hasGid ? request.gid : nil)
      return Wormfs_AttrResponse(
        try await client.files.create(
          NewNode(
            .directory, mode: request.mode, maskedBits: request.maskedBits,
            fileID: client.fileID(for: request)), as: request.name,
          in: try await self.inode(request.parent, client),
          as: caller))
    }
  }

  public func symlink(
    _ request: Wormfs_SymlinkRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      let caller = try client.caller(of: request)
      return Wormfs_AttrResponse(
        try await client.files.create(
          NewNode(.symbolicLink, mode: 0o777, target: request.target, fileID: client.fileID(for: request)),
          as: request.name,
          in: try await self.inode(request.parent, client), as: caller))
    }
  }

  public func mknod(
    _ request: Wormfs_MknodRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      let kind = InodeKind(rawValue: request.kind.rawValue)
      guard let kind, kind != .directory, kind != .symbolicLink else {
        throw FileOperationError(.invalid, "Mknod creates files, pipes, sockets and devices")
      }
      // A mount without nodev would give access to the devices of its machine.
      if (kind == .characterDevice || kind == .blockDevice) && client.user.role != .admin {
        throw FileOperationError(.notPermitted, "creating a device needs the role admin")
      }
      let caller = try client.caller(of: request)
      return Wormfs_AttrResponse(
        try await client.files.create(
          NewNode(
            kind, mode: request.mode, maskedBits: request.maskedBits, device: request.rdev,
            fileID: client.fileID(for: request)),
          as: request.name,
          in: try await self.inode(request.parent, client), as: caller))
    }
  }

  public func link(
    _ request: Wormfs_LinkRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      let caller = try client.caller(of: request)
      let inode = try await self.inode(of: request.ref, client, as: caller, followsLast: false)
      return Wormfs_AttrResponse(
        try await client.files.link(
          inode, as: request.name, in: try await self.inode(request.parent, client), as: caller))
    }
  }

  public func unlink(
    _ request: Wormfs_UnlinkRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Empty {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      let caller = try client.caller(of: request)
      try await client.files.unlink(
        request.name, in: try await self.inode(request.parent, client), as: caller)
      return Wormfs_Empty()
    }
  }

  public func rmdir(
    _ request: Wormfs_UnlinkRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Empty {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      let caller = try client.caller(of: request)
      try await client.files.removeDirectory(
        request.name, in: try await self.inode(request.parent, client), as: caller)
      return Wormfs_Empty()
    }
  }

  public func rename(
    _ request: Wormfs_RenameRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Empty {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      guard let mode = RenameMode(rawValue: Int(request.flags)) else {
        throw FileOperationError(.invalid, "unknown flags of a rename: \(request.flags)")
      }
      let caller = try client.caller(of: request)
      try await client.files.rename(
        request.oldName, in: try await self.inode(request.oldParent, client), to: request.newName,
        in: try await self.inode(request.newParent, client), mode, as: caller)
      return Wormfs_Empty()
    }
  }

  public func readLink(
    _ request: Wormfs_ReadLinkRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_ReadLinkResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      let inode = try await inode(of: request.ref, client, followsLast: false)
      var response = Wormfs_ReadLinkResponse()
      response.target = try await client.files.target(ofLink: inode)
      return response
    }
  }

  // MARK: Directories

  /// Entries in a response.
  private static let entriesMaximum = 4096
  /// The ACLs in a response, which has to fit into a message.
  private static let aclBytesMaximum = 1 << 20

  public func readDir(
    _ request: Wormfs_ReadDirRequest, _ responses: GRPCResponseWriter<Wormfs_ReadDirResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let client = try client(of: call, .reading)
    try await takeNotices(of: call, client)
    var cookie = UInt64(0)
    var isDone = false
    let caller = try await attempt(call) { () throws(FileOperationError) in
      guard let start = DirectoryCursor.cookie(request.cursor) else {
        throw FileOperationError(.invalid, "invalid cursor")
      }
      cookie = start
      return try client.caller(of: request)
    }
    let maximum = request.max == 0 ? Self.entriesMaximum : min(Int(request.max), Self.entriesMaximum)
    while !isDone {
      let (found, showsAttributes) = try await attempt(call) { () throws(FileOperationError) in
        try await RequestBarrier.scope { () throws(FileOperationError) in
          let directory = try await self.inode(request.ino, client)
          let found = try await client.files.entries(
            of: directory, after: cookie, maximum: maximum, keepsAccessTime: request.keepsAtime, as: caller)
          guard request.withAttrs && caller.needsCheck && !found.isEmpty else {
            return (found, request.withAttrs)
          }
          // As for a lookup, attributes need the permission to search the directory.
          return (
            found,
            Permissions.allow(.execute, of: try await client.files.attributes(of: directory), for: caller)
          )
        }
      }
      var aclBytes = 0
      let entries = found.prefix { entry in
        aclBytes += entry.attributes.accessACL?.encodedBytes ?? 0
        aclBytes += entry.attributes.defaultACL?.encodedBytes ?? 0
        return aclBytes <= Self.aclBytesMaximum
      }
      var response = Wormfs_ReadDirResponse()
      response.entries = entries.map { Wormfs_ReadDirResponse.Entry($0, withAttributes: showsAttributes) }
      // A client that asks for one page is spared the call for an empty page.
      response.end =
        entries.isEmpty || request.max != 0 && entries.count == found.count && found.count < maximum
      try await responses.send(response)
      cookie = entries.last?.cookie ?? cookie
      isDone = entries.isEmpty || request.max != 0
    }
  }

  // MARK: Extended attributes

  public func getXattr(
    _ request: Wormfs_XattrRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_GetXattrResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      let inode = try await inode(of: request.ref, client)
      if Self.isHidden(request.name, from: client) { throw FileOperationError(.noData) }
      if client.user.role != .admin && [UInt8](request.name).starts(with: "user.".utf8) {
        try Permissions.check(
          .read, of: try await client.files.attributes(of: inode), for: try client.caller(of: request))
      }
      var response = Wormfs_GetXattrResponse()
      response.value = try await client.files.extendedAttribute(request.name, of: inode)
      return response
    }
  }

  public func listXattr(
    _ request: Wormfs_XattrRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_ListXattrResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      var response = Wormfs_ListXattrResponse()
      response.names = try await client.files.extendedAttributes(of: try await inode(of: request.ref, client))
        .filter { !Self.isHidden($0, from: client) }
      return response
    }
  }

  /// As on Linux, only root knows of the scope `trusted`.
  private static func isHidden(_ name: ByteBuffer, from client: Client) -> Bool {
    client.user.role != .admin && client.user.user != 0 && [UInt8](name).starts(with: "trusted.".utf8)
  }

  public func setXattr(
    _ request: Wormfs_XattrRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Empty {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      guard let mode = ExtendedAttributeMode(rawValue: Int(request.flags)) else {
        throw FileOperationError(.invalid, "unknown flags of an extended attribute: \(request.flags)")
      }
      let caller = try client.caller(of: request)
      let inode = try await self.inode(of: request.ref, client, as: caller)
      try await client.files.setExtendedAttribute(
        request.name, to: request.value, mode, of: inode, as: caller)
      return Wormfs_Empty()
    }
  }

  public func removeXattr(
    _ request: Wormfs_XattrRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Empty {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      let caller = try client.caller(of: request)
      let inode = try await self.inode(of: request.ref, client, as: caller)
      try await client.files.removeExtendedAttribute(request.name, of: inode, as: caller)
      return Wormfs_Empty()
    }
  }

  // MARK: The file system

  public func statFs(
    _ request: Wormfs_Empty, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_StatFsResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      Wormfs_StatFsResponse(try await client.files.statistics())
    }
  }

  /// Replaces the change of a name that the user cannot list by one of its directory.
  private func visible(_ change: FileSystemChange, to client: Client) async -> FileSystemChange {
    guard client.user.role != .admin, case .name(_, let directory) = change else { return change }
    do {
      let attributes = try await client.files.attributes(of: try await inode(directory.rawValue, client))
      try Permissions.check(.read, of: attributes, for: try client.caller(nil))
      return change
    } catch {
      return .inode(directory)
    }
  }

  public func watchEvents(
    _ request: Wormfs_Empty, _ responses: GRPCResponseWriter<Wormfs_MetaEvent>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let client = try client(of: call, .reading)
    let user = client.user.name
    let maximum = configuration.sessionsMaximum
    let count = watches.withLock {
      $0[user, default: 0] += 1
      return $0[user, default: 0]
    }
    defer { watches.withLock { $0[user, default: 0] -= 1 } }
    if count > maximum {
      throw try fail(call, FileOperationError(.tooManyOpenFiles, "a user may have \(maximum) watches"))
    }
    let sender = EventSender(responses)
    let outcome = await withTaskGroup(of: Result<Void, GRPCStatus>.self) { group in
      group.addTask {
        await Result { () async throws(GRPCStatus) in
          try await self.attempt(call) { () throws(FileOperationError) in
            try await client.files.watch { change in
              do throws(GRPCStatus) { try await sender.send(await self.visible(change, to: client)) } catch {
                // The client has disconnected, which cancels the call.
              }
            }
          }
        }
      }
      // The watch has begun when this continues, so that the client misses nothing after the first event.
      await call.loop.yield()
      group.addTask { await Result { () async throws(GRPCStatus) in try await sender.send(.all) } }
      group.addTask {
        await Self.awaitDraining(of: call)
        return .failure(
          call.isDraining ? Self.shuttingDown : GRPCStatus(.cancelled, "the watch was cancelled"))
      }
      // The first event ends with success, the other tasks only when the call does.
      var outcome: Result<Void, GRPCStatus> = .success(())
      for await result in group {
        outcome = result
        if case .failure = result { break }
      }
      group.cancelAll()
      return outcome
    }
    try outcome.get()
  }
}

/// Sends the events of a watch one after the other, from several tasks.
private final class EventSender: Sendable {
  private let responses: GRPCResponseWriter<Wormfs_MetaEvent>
  private let mutex = AsyncMutex()
  private let sequence = Atomic<UInt64>(0)

  init(_ responses: GRPCResponseWriter<Wormfs_MetaEvent>) { self.responses = responses }

  func send(_ change: FileSystemChange) async throws(GRPCStatus) {
    await mutex.lock()
    defer { mutex.unlock() }
    let number = sequence.wrappingAdd(1, ordering: .relaxed).newValue
    try await responses.send(Wormfs_MetaEvent(change, sequence: number))
  }
}

extension Wormfs_ReadDirResponse.Entry {
  init(_ entry: FileInterface.DirectoryEntry, withAttributes: Bool) {
    self.init()
    name = entry.name
    ino = entry.attributes.inode.rawValue
    kind = Wormfs_Attr.Kind(entry.attributes.kind)
    cursor = DirectoryCursor.bytes(entry.cookie)
    if withAttributes { attr = Wormfs_Attr(entry.attributes) }
  }
}
