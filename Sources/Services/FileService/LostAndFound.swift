import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Runtime

/// The directory in which a recovery puts files together, and a rollback those that have no name. Only the node's user can enter it.
///
/// Paths in chunks are the input of users, and the directories that they led through may be others than the log has at these
/// paths. So nothing here follows a symbolic link, replaces a name, or lets others at a file that may have been private.
struct LostAndFound {
  /// The extended attribute with the path that a file had.
  private static let pathAttribute = ByteBuffer("user.original_path")
  /// The extended attribute of a file that may have further stripes on disks that the recovery did not see.
  fileprivate static let doubtAttribute = ByteBuffer("user.maybe_incomplete")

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

  /// Returns what has a name, which is a new, closed directory if it was free.
  private func entry(_ name: ByteBuffer, in directory: InodeNumber) async throws(FileOperationError)
    -> FileAttributes
  {
    if let found = try await lookUp(name, in: directory) { return found }
    return try await service.change(
      .create(NewInode(.directory, mode: 0o700), name: name, in: directory, service.configuration.owner))
  }

  /// Leaves permissions on the root directory only to its owner.
  func closeRoot() async throws(FileOperationError) {
    _ = try await service.submit(.setAttributes(AttributeChange(mode: 0o700), .root, .root))
  }

  func directory() async throws(FileOperationError) -> InodeNumber {
    let found = try await entry(ByteBuffer(name), in: .root)
    // Files would inherit these from the root directory, and take them along.
    if found.defaultACL != nil {
      _ = try await service.submit(
        .removeExtendedAttribute(name: AccessControlList.Kind.default.attribute, found.inode, .root))
    }
    if found.mode != 0o700 {
      _ = try await service.submit(.setAttributes(AttributeChange(mode: 0o700), found.inode, .root))
    }
    return found.inode
  }

  func create(_ node: NewInode, as name: String, user: UInt32, group: UInt32) async throws(FileOperationError)
    -> InodeNumber
  {
    let caller = Caller(user: user, group: group, needsCheck: false)
    return try await service.change(.create(node, name: ByteBuffer(name), in: try await directory(), caller))
      .inode
  }

  func note(_ path: String, of inode: InodeNumber) async throws(FileOperationError) {
    _ = try await service.submit(
      .setExtendedAttribute(name: Self.pathAttribute, value: ByteBuffer(path), .any, inode, .root))
  }

  func mark(_ inode: InodeNumber, asDoubtful isDoubtful: Bool) async throws(FileOperationError) {
    _ = try await service.submit(
      isDoubtful
        ? .setExtendedAttribute(name: Self.doubtAttribute, value: ByteBuffer("yes"), .any, inode, .root)
        : .removeExtendedAttribute(name: Self.doubtAttribute, inode, .root))
  }

  /// Takes a file in if it is an upload, and returns whether it was. The log may lack only its last rename, and a node would delete
  /// it as abandoned.
  func keep(upload file: FileAttributes, at path: String, for destination: String?)
    async throws(FileOperationError) -> Bool
  {
    let names = path.utf8.split(separator: UInt8(ascii: "/")).map { ByteBuffer($0) }
    guard let last = names.last, names.first == FileName.staging || last == FileName.upload(of: file.fileID)
    else { return false }
    var parent = InodeNumber.root
    for name in names.dropLast() {
      guard let found = try await lookUp(name, in: parent) else { return false }
      parent = found.inode
    }
    guard try await lookUp(last, in: parent)?.inode == file.inode else { return false }
    try await note(destination ?? path, of: file.inode)
    let rename = Rename(
      last, in: parent, to: ByteBuffer("\(file.fileID).upload"), in: try await directory(), .keep)
    _ = try await service.submit(.rename(rename, .root))
    return true
  }

  /// Takes in a file that the log has as deleted.
  func keep(deleted file: FileAttributes, for path: String?) async throws(FileOperationError) {
    let name = ByteBuffer("\(file.fileID).deleted")
    _ = try await service.submit(
      .restore(file.inode, name: name, in: try await directory(), former: nil, directoryModified: nil))
    if let path { try await note(path, of: file.inode) }
  }

  /// Gives a file its path. Returns false if that is taken or invalid, or leads through anything but directories.
  func move(_ name: String, to path: String) async throws(FileOperationError) -> Bool {
    let source = try await directory()
    guard let file = try await lookUp(ByteBuffer(name), in: source) else { return false }
    do {
      var names = try PathResolver.names(of: path)
      guard let last = names.popLast(), names.first != FileName.staging else { return false }
      let root = try await service.read { queries throws(DatabaseError) in try await queries.inode(.root) }
      var (parent, isHidden) = (InodeNumber.root, root.map { isClosed($0.attributes) } ?? false)
      for name in names {
        let found = try await entry(name, in: parent)
        guard found.kind == .directory, found.inode != source else { return false }
        (parent, isHidden) = (found.inode, isHidden || isClosed(found))
      }
      guard try await lookUp(last, in: parent) == nil else { return false }
      // The directory may have been closed after the end of the log, or a private one may have taken its place.
      if !isHidden {
        _ = try await service.submit(
          .setAttributes(AttributeChange(mode: file.mode & 0o700), file.inode, .root))
      }
      _ = try await service.submit(
        .rename(Rename(ByteBuffer(name), in: source, to: last, in: parent, .keep), .root))
    } catch {
      guard [.invalid, .nameTooLong, .notPermitted].contains(error.number) else { throw error }
      return false
    }
    _ = try await service.submit(.removeExtendedAttribute(name: Self.pathAttribute, file.inode, .root))
    return true
  }

  /// Writes the content of stripes into a new file for the owner of `file`, unless an earlier recovery has.
  func copy(
    _ stripes: [StoredStripe], size: UInt64, modified: Timestamp, of file: FileAttributes, at path: String
  ) async throws(FileOperationError) {
    let (files, directory) = (service.connect(as: UUID(high: 0, low: 0)), try await directory())
    let name = "\(file.fileID).\(modified.nanoseconds)"
    let (finished, partial) = (ByteBuffer(name), ByteBuffer("\(name).partial"))
    if try await lookUp(finished, in: directory) != nil { return }
    let opened = try await files.createAndOpen(
      NewNode(.file, mode: 0o600), as: partial, in: directory, [.write, .truncate], as: .root)
    let inode = opened.attributes.inode
    let written = await Result { () async throws(FileOperationError) in
      for stripe in stripes.sorted(by: { $0.index < $1.index }) {
        let content: ByteBuffer
        do throws(ChunkError) { content = try await service.chunks.read(stripe).content } catch {
          throw FileOperationError(error)
        }
        try await files.write(content, to: opened.handle, at: stripe.offset)
      }
      _ = try await files.setAttributes(
        AttributeChange(size: size), of: inode, through: opened.handle, as: .root)
      try await files.sync(opened.handle)
    }
    if case .failure = written { try await files.unlink(partial, in: directory, as: .root) }
    try await files.close(opened.handle)
    try written.get()
    let change = AttributeChange(user: file.user, group: file.group, modified: .at(modified))
    _ = try await files.setAttributes(change, of: inode, through: nil, as: .root)
    try await note(path, of: inode)
    try await files.rename(partial, in: directory, to: finished, in: directory, .keep, as: .root)
  }
}

extension FileService {
  /// True if a recovery has marked a file, since disks that it did not see may have further stripes of it.
  func isDoubtful(_ inode: InodeNumber) async throws(FileOperationError) -> Bool {
    try await read { queries throws(DatabaseError) in
      try await queries.extendedAttribute(LostAndFound.doubtAttribute, of: inode)
    } != nil
  }
}
