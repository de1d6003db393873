import Core
import Database
import Disk
import FileInterface
import Namespace
import Runtime

/// The directory in which a rollback puts the files that have no name. Only the node's user can enter it.
struct LostAndFound {
  private let service: FileService
  private var name = "lost+found"

  var path: String { "/\(name)" }

  /// Chooses the first of `lost+found`, `lost+found.1` and so on that is free or closed. It is created with its first file.
  init(_ service: FileService) async throws(FileOperationError) {
    self.service = service
    var number = 0
    while let found = try await lookUp(ByteBuffer(name), in: .root), !isClosed(found) {
      number += 1
      name = "lost+found.\(number)"
    }
  }

  private func isClosed(_ found: FileAttributes) -> Bool {
    found.kind == .directory && found.user == service.configuration.owner.user && found.mode & 0o77 == 0
  }

  private func lookUp(_ name: ByteBuffer, in directory: InodeNumber) async throws(FileOperationError)
    -> FileAttributes?
  {
    try await service.read { queries throws(DatabaseError) in
      try await queries.lookUp(name, in: directory)?.attributes
    }
  }

  func directory() async throws(FileOperationError) -> InodeNumber {
    if let found = try await lookUp(ByteBuffer(name), in: .root) { return found.inode }
    return try await service.change(
      .create(
        NewInode(.directory, mode: 0o700), name: ByteBuffer(name), in: .root, service.configuration.owner)
    ).inode
  }
}
