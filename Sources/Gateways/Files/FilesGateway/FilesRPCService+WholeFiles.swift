import Core
import Disk
import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
import Observability
import Runtime

/// Files as a whole, and their stripes.
extension FilesRPCService {
  public func storeFile(
    _ requests: GRPCRequestStream<Wormfs_StoreFileRequest>, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_StoreFileResponse {
    let client = try client(of: call, .changing)
    var iterator = requests.makeAsyncIterator()
    guard let first = try await iterator.next() else {
      throw GRPCStatus(.invalidArgument, "StoreFile needs a request with the path")
    }
    try await attempt(call) { () throws(FileOperationError) in try client.session.quota.take() }
    defer { client.session.quota.giveBack() }
    do {
      if !first.fileID.isEmpty && client.user.role != .admin {
        throw FileOperationError(.notPermitted, "choosing the id of a file needs the role admin")
      }
      var upload = try Upload(first, to: client.files, as: try client.caller(nil))
      return try await upload.store(administration, on: call.loop, logger: logger) {
        try await iterator.next()?.data
      }
    } catch let error as FileOperationError {
      throw try fail(call, error)
    } catch {
      throw error as? GRPCStatus ?? GRPCStatus(.internal, "\(error)")
    }
  }

  public func retrieveFile(
    _ request: Wormfs_RetrieveFileRequest, _ responses: GRPCResponseWriter<Wormfs_RetrieveFileResponse>,
    _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let client = try client(of: call, .reading)
    try await attempt(call) { () throws(FileOperationError) in try client.session.quota.take() }
    defer { client.session.quota.giveBack() }
    let file = try await attempt(call) { () throws(FileOperationError) in
      let caller = try client.caller(nil)
      return try await client.files.open(
        try await inode(of: request.ref, client, as: caller), .read, as: caller)
    }
    let result = await Result { () async throws(GRPCStatus) in
      let parts = ContentParts(client: client, handle: file.handle, offset: 0, end: .max)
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
    var last = request.cursor
    let maximum = request.pageSize == 0 ? Self.filesStandard : min(Int(request.pageSize), Self.filesMaximum)
    while true {
      let files = try await attempt(call) { () throws(FileOperationError) in
        try await administration.files(
          withPrefix: request.prefix, after: last.isEmpty ? nil : last, maximum: maximum)
      }
      last = files.last?.pathBytes ?? last
      var response = Wormfs_ListFilesResponse()
      response.files = files.map { Wormfs_FileInfo($0) }
      response.nextCursor = last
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
    try await admitStripeCall()
    defer { stripeCalls.release() }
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
    try await admitStripeCall()
    defer { stripeCalls.release() }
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

  private func admitStripeCall() async throws(GRPCStatus) {
    do { try await stripeCalls.acquire() } catch {
      throw GRPCStatus(.cancelled, "the call was cancelled while it waited for other calls with stripes")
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

extension Wormfs_StripeResponse {
  fileprivate init(_ stripe: FileStripeContent, index: UInt64) {
    self.init()
    stripeIndex = index
    generation = stripe.generation
    stripeSize = UInt64(stripe.stripeBytes)
  }
}
