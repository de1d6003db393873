import Core
import Disk
import EventLog
import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
import Runtime

/// Open files.
extension FilesRPCService {
  public func create(
    _ request: Wormfs_CreateRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_CreateResponse {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      var mode = try Self.mode(request.openFlags)
      if request.exclusive { mode.insert(.exclusive) }
      let caller = try client.caller(
        of: request, user: request.hasUid ? request.uid : nil, group: request.hasGid ? request.gid : nil)
      let opened = try await client.session.open(mode) { () throws(FileOperationError) in
        if request.ino != 0 { return try await self.store(request, mode, as: caller, client) }
        return try await client.files.createAndOpen(
          NewNode(
            .file, mode: request.mode, maskedBits: request.maskedBits, fileID: client.fileID(for: request)),
          as: request.name,
          in: try await self.inode(request.parent, client), mode, as: caller)
      }
      var response = Wormfs_CreateResponse()
      response.attr = Wormfs_Attr(opened.file.attributes)
      response.handle = opened.handle
      response.lock = self.lease(opened.handle)
      return response
    }
  }

  public func open(
    _ request: Wormfs_OpenRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_OpenResponse {
    let mode = try await attempt(call) { () throws(FileOperationError) in try Self.mode(request.openFlags) }
    let access = mode.isDisjoint(with: [.write, .truncate]) ? Access.reading : .changing
    var result = try await respondOnce(to: call, request, access) {
      client throws(FileOperationError) -> Wormfs_OpenResponse in
      var caller = try client.caller(of: request)
      let inode: InodeNumber
      if request.reopens, case .ino(let number) = request.ref.target {
        inode = InodeNumber(number)
      } else {
        inode = try await self.inode(of: request.ref, client, as: caller)
      }
      if request.openFlags & Self.directoryFlag != 0 {
        let kind = try await client.files.attributes(of: inode).kind
        if kind != .directory { throw FileOperationError(.notDirectory) }
      }
      if request.reopens && caller.needsCheck {
        // The owner could change the permissions, and had the file open before they forbade it.
        let file = try await client.files.open(inode, .reopen, as: caller)
        try await client.files.close(file.handle)
        if file.attributes.user == caller.user { caller.needsCheck = false }
        // Only the owner's deleted files need no path.
        if caller.needsCheck || file.attributes.links > 0 { _ = try await self.inode(inode.rawValue, client) }
      }
      let opened = try await client.session.open(mode) { () throws(FileOperationError) in
        try await client.files.open(inode, request.reopens ? mode.union(.reopen) : mode, as: caller)
      }
      var response = Wormfs_OpenResponse()
      response.handle = opened.handle
      response.attr = Wormfs_Attr(opened.file.attributes)
      response.lock = self.lease(opened.handle)
      return response
    }
    // The session keeps the responses to numbered requests, so the content is added afterwards.
    if request.prefetches, result.attr.kind == .file, result.attr.size <= Self.prefetchedBytesMaximum {
      let client = try client(of: call, .reading)
      result.content = try await attempt(call) { [result] () throws(FileOperationError) in
        let open = try handle(result.handle, of: client)
        // The call has passed its barrier to open the file.
        return await RequestBarrier.waived {
          await client.files.prefetch(open.handle, count: Int(result.attr.size)) ?? ByteBuffer()
        }
      }
    }
    return result
  }

  private static let prefetchedBytesMaximum: UInt64 = 64 << 10
  /// O_DIRECTORY on x86-64.
  private static let directoryFlag: UInt32 = 0o200000

  private static func mode(_ flags: UInt32) throws(FileOperationError) -> OpenMode {
    guard let mode = OpenMode(flags: flags) else {
      throw FileOperationError(.invalid, "the flags have no access mode")
    }
    return mode
  }

  // MARK: Reading

  public func read(
    _ request: Wormfs_ReadRequest, _ responses: GRPCResponseWriter<Wormfs_ReadResponse>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let client = try client(of: call, .reading)
    let handle = try await attempt(call) { () throws(FileOperationError) in
      try self.handle(request.handle, of: client).handle
    }
    let (end, overflow) = request.offset.addingReportingOverflow(UInt64(request.length))
    let parts = ContentParts(
      client: client, handle: handle, offset: request.offset, end: overflow ? .max : end)
    try await parts.forEach(self, call) { offset, data, isLast throws(GRPCStatus) in
      var response = Wormfs_ReadResponse()
      response.offset = offset
      response.data = data
      response.eof = isLast
      try await responses.send(response)
    }
  }

  /// The content of a range, in parts. While one is sent, the next is read.
  struct ContentParts {
    let client: Client
    let handle: FileHandle
    var offset: UInt64
    let end: UInt64

    /// Calls `body` with the offset and the bytes of each part, and whether the file ends with it.
    func forEach(
      _ service: FilesRPCService, _ call: GRPCCall,
      _ body: (UInt64, ByteBuffer, Bool) async throws(GRPCStatus) -> Void
    ) async throws(GRPCStatus) {
      let memory = MemoryBudget.Reservation(service.contentMemory, user: client.user.name)
      defer { memory.resize(to: 0) }
      let partBytes =
        memory.tryResize(to: 2 * FilesRPCService.partBytes)
        ? FilesRPCService.partBytes : MemoryBudget.smallMessageBytes
      var offset = offset
      var part = try await read(partBytes, at: offset, service, call)
      while true {
        let next = offset + UInt64(part.count)
        let endsFile = part.count < min(end - offset, UInt64(partBytes))
        if endsFile || next == end { return try await body(offset, part, endsFile) }
        async let following = Result { () async throws(GRPCStatus) -> ByteBuffer in
          try await read(partBytes, at: next, service, call)
        }
        try await body(offset, part, false)
        part = try await following.get()
        offset = next
      }
    }

    private func read(
      _ count: Int, at offset: UInt64, _ service: FilesRPCService, _ call: GRPCCall
    ) async throws(GRPCStatus) -> ByteBuffer {
      try await service.attempt(call) { () throws(FileOperationError) in
        try await client.files.read(handle, at: offset, count: Int(min(end - offset, UInt64(count))))
      }
    }
  }

  // MARK: Writing

  public func write(
    _ requests: GRPCRequestStream<Wormfs_WriteRequest>, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_WriteResponse {
    let client = try client(of: call, .changing)
    var iterator = requests.makeAsyncIterator()
    guard let first = try await iterator.next() else {
      throw GRPCStatus(.invalidArgument, "a write needs a request with the handle")
    }
    let open = try await attempt(call) { () throws(FileOperationError) in
      let open = try handle(first.handle, of: client)
      try await checkGeneration(first.expectedGeneration, of: open.inode, client)
      return open
    }
    if first.request != 0 { return try await writeOnce(first, to: open, client, call, &iterator) }
    guard first.deposit.isEmpty else {
      throw GRPCStatus(.invalidArgument, "a deposit needs a numbered write")
    }
    var data = first.data
    var written = UInt64(0)
    while true {
      if !data.isEmpty {
        let (offset, overflow) = first.offset.addingReportingOverflow(written)
        try await attempt(call) { () throws(FileOperationError) in
          if overflow { throw FileOperationError(.fileTooBig) }
          try await client.files.write(data, to: open.handle, at: offset)
        }
        written += UInt64(data.count)
      }
      guard let next = try await iterator.next() else { break }
      data = next.data
    }
    var response = Wormfs_WriteResponse()
    response.written = written
    response.offset = first.offset
    if !first.brief { response.attr = try await attributes(of: open.inode, client, call) }
    return response
  }

  /// Throws EAGAIN if a file has another generation, unless 0 is expected.
  func checkGeneration(_ expected: UInt64, of inode: InodeNumber, _ client: Client)
    async throws(FileOperationError)
  {
    if expected == 0 { return }
    let generation = try await client.files.attributes(of: inode).generation
    if generation != expected {
      throw FileOperationError(.wouldBlock, "the file has the generation \(generation)")
    }
  }

  /// Executes a numbered write. A repetition would append the data again, or replace what others have written since.
  private func writeOnce(
    _ request: Wormfs_WriteRequest, to open: FileSession.OpenHandle, _ client: Client, _ call: GRPCCall,
    _ iterator: inout GRPCRequestStream<Wormfs_WriteRequest>.AsyncIterator
  ) async throws(GRPCStatus) -> Wormfs_WriteResponse {
    guard try await iterator.next() == nil else {
      throw GRPCStatus(.invalidArgument, "a numbered write has one request")
    }
    return try await attempt(call) { () throws(FileOperationError) in
      try await client.session.requests.once(request.request, on: call.loop) {
        () throws(FileOperationError) in
        // Appends of other clients must not come between the write and the question where it ends.
        if open.isAppending { await self.appending.lock(open.inode) }
        defer { if open.isAppending { self.appending.unlock(open.inode) } }
        let count = try await self.write(request, to: open.handle, of: client)
        if request.syncs { try await client.files.sync(open.handle) }
        var response = Wormfs_WriteResponse()
        response.synced = request.syncs
        response.written = UInt64(count)
        response.offset = request.offset
        if request.brief && !open.isAppending { return response }
        @Sendable func current() async throws(FileOperationError) -> FileAttributes {
          try await client.files.attributes(of: open.inode)
        }
        // The commit of a sync proves more than a barrier.
        let attributes =
          request.syncs && count > 0 ? try await RequestBarrier.waived(current) : try await current()
        if open.isAppending { response.offset = attributes.size - min(attributes.size, response.written) }
        if !request.brief { response.attr = Wormfs_Attr(attributes) }
        return response
      }
    }
  }

  private func attributes(
    of inode: InodeNumber, _ client: Client, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Attr {
    try await attempt(call) { () throws(FileOperationError) in
      Wormfs_Attr(try await client.files.attributes(of: inode))
    }
  }

  public func fallocate(
    _ request: Wormfs_FallocateRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respondOnce(to: call, request) { client throws(FileOperationError) in
      guard case .handle(let bytes) = request.ref.target else {
        throw FileOperationError(.badDescriptor, "Fallocate needs a handle")
      }
      let open = try self.handle(bytes, of: client)
      let (end, overflow) = request.offset.addingReportingOverflow(request.size)
      if overflow { throw FileOperationError(.fileTooBig) }
      try await client.files.allocate(
        request.offset..<end, mode: Int32(bitPattern: request.mode), of: open.handle)
      return try await self.response(of: open.inode, client, isBrief: request.brief)
    }
  }

  public func seek(_ request: Wormfs_SeekRequest, _ call: GRPCCall) async throws(GRPCStatus)
    -> Wormfs_SeekResponse
  {
    try await respond(to: call) { client throws(FileOperationError) in
      var response = Wormfs_SeekResponse()
      response.offset = try await client.files.seek(
        try handle(request.handle, of: client).handle, from: request.offset, toHole: request.findsHole)
      return response
    }
  }

  public func share(_ request: Wormfs_ShareRequest, _ call: GRPCCall) async throws(GRPCStatus)
    -> Wormfs_ShareResponse
  {
    try await respond(to: call, .changing) { client throws(FileOperationError) in
      let open = try handle(request.handle, of: client)
      let source = try handle(request.source, of: client)
      var shared = Wormfs_ShareResponse()
      shared.size = UInt64(
        try await client.files.share(
          Int(clamping: request.size), at: request.offset, of: source.handle, with: open.handle))
      shared.attr = try await response(of: open.inode, client, isBrief: false).attr
      return shared
    }
  }

  // MARK: Storing and closing

  public func flush(
    _ request: Wormfs_HandleRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    let flushed = try await respond(to: call) { client throws(FileOperationError) in
      let open = try handle(request.handle, of: client)
      try await client.files.flush(open.handle)
      return try await response(of: open.inode, client, isBrief: request.brief)
    }
    try addMark(to: call)
    return flushed
  }

  public func fsync(
    _ request: Wormfs_HandleRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      if request.handle.isEmpty {
        let directory = try await self.inode(request.ino, client)
        try await client.files.syncDirectory(directory)
        return try await response(of: directory, client, isBrief: request.brief)
      }
      let open = try handle(request.handle, of: client)
      try await client.files.sync(open.handle)
      return try await response(of: open.inode, client, isBrief: request.brief)
    }
  }

  public func release(
    _ request: Wormfs_HandleRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_AttrResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      let open = try handle(request.handle, of: client)
      // The file may be gone after its last handle.
      let response = try await response(of: open.inode, client, isBrief: request.brief)
      try await client.session.close(open.handle.rawValue)
      return response
    }
  }

  private func response(
    of inode: InodeNumber, _ client: Client, isBrief: Bool
  ) async throws(FileOperationError) -> Wormfs_AttrResponse {
    isBrief ? Wormfs_AttrResponse() : Wormfs_AttrResponse(try await client.files.attributes(of: inode))
  }
}
