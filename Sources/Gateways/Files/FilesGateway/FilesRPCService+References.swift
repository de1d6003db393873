import Core
import Disk
import FileInterface
import FilesProtocol
import Namespace

extension FilesRPCService {
  /// The inode with a number. Numbers are easy to guess, so the user needs a path to it, or has it open.
  func inode(_ number: UInt64, _ client: Client) async throws(FileOperationError) -> InodeNumber {
    let inode = InodeNumber(number)
    if client.user.role == .admin || client.session.hasOpen(inode) { return inode }
    if try await administration.isReachable(inode, by: try client.caller(nil)) { return inode }
    if try await client.files.attributes(of: inode).links == 0 { throw FileOperationError(.stale) }
    throw FileOperationError(.accessDenied, "a directory on the way to the file cannot be searched")
  }

  /// The inode that a request refers to.
  func inode(
    of ref: Wormfs_Ref, _ client: Client, as requested: Caller? = nil, followsLast: Bool = true
  ) async throws(FileOperationError) -> InodeNumber {
    switch ref.target {
    case .ino(let number): return try await inode(number, client)
    case .path(let path):
      let caller = if let requested { requested } else { try client.caller(nil) }
      return try await PathResolver(files: client.files, caller: caller).inode(
        at: path, followsLast: followsLast)
    case .fileID(let bytes):
      guard let id = UUID(bytes: bytes.readable) else {
        throw FileOperationError(.invalid, "a file id has 16 bytes, not \(bytes.count)")
      }
      return try await inode(try await administration.inode(of: id).rawValue, client)
    case .handle(let bytes): return try handle(bytes, of: client).inode
    case nil: throw FileOperationError(.invalid, "the request names no file")
    }
  }
}
