import Core
import Files
public import FilesProtocol
public import GRPC
import Namespace
import Observability
import Runtime

/// Files as a whole, and their stripes.
extension FilesRPCService {
  /// The extended attribute that sets the storage policy of an empty file: `k+m/stripe size`.
  private static let policyAttribute = ByteBuffer("user.wormfs.policy")

  public func storeFile(
    _ requests: GRPCRequestStream<Wormfs_StoreFileRequest>, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_StoreFileResponse {
    let client = try client(of: call, .changing)
    var iterator = requests.makeAsyncIterator()
    guard let first = try await iterator.next() else {
      throw GRPCStatus(.invalidArgument, "StoreFile needs a request with the path")
    }
    let upload = try await attempt(call) { () throws(FileOperationError) in
      try await Upload.begin(first, client, policyAttribute: Self.policyAttribute)
    }
    var (data, checksum, size) = (first.data, CRC32(), UInt64(0))
    do throws(GRPCStatus) {
      while true {
        data.withReadableBytes { checksum.update($0) }
        if !data.isEmpty {
          try await attempt(call) { () throws(FileOperationError) in
            try await client.files.write(data, to: upload.file.handle, at: size)
          }
        }
        size += UInt64(data.count)
        guard let next = try await iterator.next() else { break }
        data = next.data
      }
      try await attempt(call) { () throws(FileOperationError) in try await upload.finish() }
    } catch {
      // The call may be cancelled, which would end the removal too.
      call.loop.spawn { await upload.abandon(self.logger) }
      throw error
    }
    var response = Wormfs_StoreFileResponse()
    response.fileID = upload.file.attributes.fileID.bytes
    response.size = size
    response.crc32 = checksum.value
    return response
  }

  public func retrieveFile(
    _ request: Wormfs_RetrieveFileRequest, _ responses: GRPCResponseWriter<Wormfs_RetrieveFileResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let client = try client(of: call, .reading)
    let file = try await attempt(call) { () throws(FileOperationError) in
      let caller = try client.caller(nil)
      return try await client.files.open(
        try await inode(of: request.ref, client, as: caller), .read, as: caller)
    }
    let result = await Result { () async throws(GRPCStatus) in
      let parts = ContentParts(files: client.files, handle: file.handle, offset: 0, end: .max)
      try await parts.forEach(self, call) { _, data, _ throws(GRPCStatus) in
        var response = Wormfs_RetrieveFileResponse()
        response.data = data
        try await responses.send(response)
      }
    }
    try await attempt(call) { () throws(FileOperationError) in try await client.files.close(file.handle) }
    try result.get()
  }

  public func deleteFile(
    _ request: Wormfs_DeleteFileRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Empty {
    try await respond(to: call, .changing) { client throws(FileOperationError) in
      let caller = try client.caller(nil)
      if case .path(let path) = request.ref.target {
        let entry = try await PathResolver(files: client.files, caller: caller).entry(at: path)
        try await client.files.unlink(entry.name, in: entry.directory, as: caller)
      } else {
        try await administration.remove(try await inode(of: request.ref, client, as: caller), as: caller)
      }
      return Wormfs_Empty()
    }
  }

  // MARK: Lists

  private static let filesMaximum = 10_000
  private static let filesStandard = 1000

  public func listFiles(
    _ request: Wormfs_ListFilesRequest, _ responses: GRPCResponseWriter<Wormfs_ListFilesResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    _ = try client(of: call, .administration)
    guard var last = String(validating: request.cursor) else {
      throw GRPCStatus(.invalidArgument, "invalid cursor")
    }
    let maximum = request.pageSize == 0 ? Self.filesStandard : min(Int(request.pageSize), Self.filesMaximum)
    while true {
      let files = try await attempt(call) { () throws(FileOperationError) in
        try await administration.files(
          withPrefix: request.prefix, after: last.isEmpty ? nil : last, maximum: maximum)
      }
      last = files.last?.path ?? last
      var response = Wormfs_ListFilesResponse()
      response.files = files.map { Wormfs_FileInfo($0) }
      response.nextCursor = ByteBuffer(last)
      response.end = files.isEmpty
      try await responses.send(response)
      if files.isEmpty { return }
    }
  }

  // MARK: Stripes

  public func readStripe(
    _ request: Wormfs_StripeRequest, _ responses: GRPCResponseWriter<Wormfs_StripeResponse>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    _ = try client(of: call, .administration)
    let stripe = try await attempt(call) { () throws(FileOperationError) in
      let stripe = try await administration.stripe(request.stripeIndex, of: try Self.fileID(request.fileID))
      guard request.generation == 0 || request.generation == stripe.generation else {
        throw FileOperationError(.wouldBlock, "the file has the generation \(stripe.generation)")
      }
      return stripe
    }
    var response = Wormfs_StripeResponse(stripe, index: request.stripeIndex)
    var content = stripe.content
    response.crc32 = content.withReadableBytes { CRC32.checksum(of: $0) }
    repeat {
      response.data = content.split(min(content.count, Self.partBytes))
      try await responses.send(response)
    } while !content.isEmpty
  }

  public func writeStripe(
    _ requests: GRPCRequestStream<Wormfs_StripeRequest>, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_StripeResponse {
    _ = try client(of: call, .administration)
    var iterator = requests.makeAsyncIterator()
    guard let first = try await iterator.next() else {
      throw GRPCStatus(.invalidArgument, "WriteStripe needs a request with the stripe")
    }
    var content = first.data
    while let next = try await iterator.next() {
      content.append(next.data)
      guard content.count <= Self.stripeBytesMaximum else {
        throw GRPCStatus(
          .resourceExhausted, "the stripe has more than \(Self.stripeBytesMaximum) bytes")
      }
    }
    let bytes = content
    return try await attempt(call) { () throws(FileOperationError) in
      guard bytes.withReadableBytes({ CRC32.checksum(of: $0) }) == first.crc32 else {
        throw FileOperationError(.invalid, "the content does not have the CRC32 of the request")
      }
      let stripe = try await administration.writeStripe(
        first.stripeIndex, of: try Self.fileID(first.fileID), bytes,
        expecting: first.generation == 0 ? nil : first.generation)
      var response = Wormfs_StripeResponse(stripe, index: first.stripeIndex)
      response.crc32 = first.crc32
      return response
    }
  }

  private static let stripeBytesMaximum = 64 << 20

  static func fileID(_ bytes: ByteBuffer) throws(FileOperationError) -> UUID {
    guard let id = UUID(bytes: bytes.readable) else {
      throw FileOperationError(.invalid, "a file id has 16 bytes, not \(bytes.count)")
    }
    return id
  }
}

/// A file that is written under a temporary name, so that readers see all of it or none.
private struct Upload: Sendable {
  let files: any FileOperations
  let caller: Caller
  let directory: InodeNumber
  let name: ByteBuffer
  let temporary: ByteBuffer
  let file: OpenedFile

  static func begin(
    _ request: Wormfs_StoreFileRequest, _ client: FilesRPCService.Client, policyAttribute: ByteBuffer
  ) async throws(FileOperationError) -> Upload {
    let (files, caller) = (client.files, try client.caller(nil))
    let entry = try await PathResolver(files: files, caller: caller).entry(
      at: request.path, createsDirectories: true)
    var random = SystemRandomNumberGenerator()
    let temporary = ByteBuffer(".upload-\(UUID(version4: &random))")
    let node = NewNode(.file, mode: request.mode == 0 ? 0o644 : request.mode, path: request.path)
    let file = try await files.createAndOpen(
      node, as: temporary, in: entry.directory, [.write, .exclusive], as: caller)
    let upload = Upload(
      files: files, caller: caller, directory: entry.directory, name: entry.name, temporary: temporary,
      file: file)
    if request.hasPolicy {
      let policy = request.policy
      try await files.setExtendedAttribute(
        policyAttribute,
        to: ByteBuffer("\(policy.dataShards)+\(policy.parityShards)/\(policy.stripeSize)"), .createOrReplace,
        of: file.attributes.inode, as: caller)
    }
    return upload
  }

  func finish() async throws(FileOperationError) {
    try await files.sync(file.handle)
    try await files.close(file.handle)
    try await files.rename(temporary, in: directory, to: name, in: directory, .replace, as: caller)
  }

  /// Removes the temporary file.
  func abandon(_ logger: Logger) async {
    do throws(FileOperationError) { try await files.close(file.handle) } catch {
      logger.debug("closing an unfinished upload failed", ["cause": .error(error)])
    }
    do throws(FileOperationError) {
      try await files.unlink(temporary, in: directory, as: caller)
    } catch {
      logger.warning(
        "removing an unfinished upload failed",
        ["name": .text(temporary), "directory": .describing(directory), "cause": .error(error)])
    }
  }
}

extension Wormfs_StripeResponse {
  fileprivate init(_ stripe: FileStripeContent, index: UInt64) {
    self.init()
    stripeIndex = index
    generation = stripe.generation
    stripeSize = UInt64(stripe.stripeBytes)
  }
}

extension Wormfs_FileInfo {
  fileprivate init(_ file: FileSummary) {
    self.init()
    fileID = file.fileID.bytes
    path = file.path
    size = file.size
    stripeCount = file.stripes
    chunkCount = file.chunks
    created = Wormfs_Time(file.created)
    checksum = file.checksum ?? 0
  }
}
