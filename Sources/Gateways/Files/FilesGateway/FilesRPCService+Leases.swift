import Core
import Disk
import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
import Runtime

/// Leases of directories, and the files that mounts create under them.
extension FilesRPCService {
  public func leaseDirectory(_ request: Wormfs_LeaseRequest, _ call: GRPCCall) async throws(GRPCStatus)
    -> Wormfs_LeaseResponse
  {
    try await respond(to: call, .changing) { client throws(FileOperationError) in
      let caller = try client.caller(of: request)
      let directory = try await inode(request.ino, client)
      var response = Wormfs_LeaseResponse()
      guard
        let lease = try await client.session.leasing?.lease(
          directory, serial: request.serial, block: request.block, as: caller)
      else { return response }
      response.attr = Wormfs_Attr(lease.directory)
      response.block = lease.block
      response.names = lease.names ?? []
      response.complete = lease.names != nil
      response.now = Wormfs_Time(lease.granted)
      if client.user.role != .admin { response.owner = Wormfs_Caller(caller) }
      return response
    }
  }

  public func keepLeases(_ request: Wormfs_Leases, _ call: GRPCCall) async throws(GRPCStatus) -> Wormfs_Leases
  {
    try await respond(to: call) { client throws(FileOperationError) in
      guard request.serials.count <= DirectoryLease.countMaximum else {
        throw FileOperationError(.invalid, "a client may have \(DirectoryLease.countMaximum) leases")
      }
      var response = Wormfs_Leases()
      response.serials =
        try await client.session.leasing?.keepLeases(request.serials, through: request.last)
        ?? request.serials
      return response
    }
  }

  public func createFiles(_ request: Wormfs_CreateFilesRequest, _ call: GRPCCall) async throws(GRPCStatus)
    -> Wormfs_Empty
  {
    try await respond(to: call, .changing) { client throws(FileOperationError) in
      var files: [ClosedFile] = []
      for file in request.files.prefix(ClosedFile.batchMaximum.files + 1) {
        files.append(
          ClosedFile(try await newFile(file, as: try client.caller(of: file), client), content: file.content))
      }
      guard try await client.leasing().store(closed: files) else {
        throw FileOperationError(.invalid, "the files cannot be created together")
      }
      return Wormfs_Empty()
    }
  }

  func store(_ request: Wormfs_CreateRequest, _ mode: OpenMode, as caller: Caller, _ client: Client)
    async throws(FileOperationError) -> OpenedFile
  {
    try await client.leasing().store(
      try await newFile(request, as: caller, client), content: request.content, mode)
  }

  private func newFile(_ request: Wormfs_CreateRequest, as caller: Caller, _ client: Client)
    async throws(FileOperationError) -> NewFile
  {
    guard let change = AttributeChange(request.change), let created = Timestamp(request.crtime) else {
      throw FileOperationError(.invalid, "unknown attributes, or a time out of range")
    }
    let directory = InodeNumber(request.parent)
    // Like an open file, a leased directory needs no path.
    if try !client.leasing().hasLease(of: directory) { _ = try await inode(request.parent, client) }
    var file = NewFile(
      InodeNumber(request.ino), NewInode(.file, mode: request.mode, maskedBits: request.maskedBits),
      name: request.name, in: directory, as: caller, at: created)
    file.change = change
    return file
  }
}

extension FilesRPCService.Client {
  fileprivate func leasing() throws(FileOperationError) -> any LeaseGranting {
    guard let files = session.leasing else { throw FileOperationError(.invalid, "the client has no name") }
    return files
  }
}

extension Wormfs_LeaseRequest: CallerRequest {}
