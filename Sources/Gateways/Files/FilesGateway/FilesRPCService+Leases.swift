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

  func store(_ request: Wormfs_CreateRequest, _ mode: OpenMode, as caller: Caller, _ client: Client)
    async throws(FileOperationError) -> OpenedFile
  {
    guard let files = client.session.leasing, let change = AttributeChange(request.change),
      let created = Timestamp(request.crtime)
    else {
      throw FileOperationError(.invalid, "no name of the client, unknown attributes, or a time out of range")
    }
    let directory = InodeNumber(request.parent)
    // Like an open file, a leased directory needs no path.
    if !files.hasLease(of: directory) { _ = try await inode(request.parent, client) }
    var file = NewFile(
      InodeNumber(request.ino), NewInode(.file, mode: request.mode, maskedBits: request.maskedBits),
      name: request.name,
      in: directory, as: caller, at: created)
    file.change = change
    return try await files.store(file, content: request.content, mode)
  }
}

extension Wormfs_LeaseRequest: CallerRequest {}
