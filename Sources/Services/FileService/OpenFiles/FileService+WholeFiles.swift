import Chunks
import Core
import Disk
import Namespace
import Observability
import Runtime

/// Small uploads, whose chunks are written before the file exists. A single command then records the file
/// with its content.
extension FileService {
  /// The errors that prove that a command has appended no events.
  private static let refusals: [ErrorNumber] = [
    .exists, .notFound, .stale, .isDirectory, .busy, .notPermitted,
  ]

  /// - Parameter model: the file or directory whose policy applies.
  func store(_ bytes: ByteBuffer, as whole: WholeFile, like model: InodeNumber, by client: UUID)
    async throws(FileOperationError) -> NamespaceDomain.Reply
  {
    try requireSpaceInLog()
    let coding = try await coding(of: try await inode(model), isNew: false)
    if !bytes.isEmpty { try checkParity(of: coding) }
    let now = clock.now()
    let access = whole.access
    let size = UInt64(bytes.count)
    var random = SystemRandomNumberGenerator()
    let id = UUID(version7: now.milliseconds, random: (random.next(), random.next()))
    // The inode number is a placeholder, since the command assigns the real number.
    var attributes = FileAttributes(
      inode: InodeNumber(0), fileID: id, kind: .file, mode: access.mode, links: 1, user: access.user,
      group: access.group, size: size, storedBytes: size, accessed: now, modified: now, changed: now,
      created: now, generation: 1)
    attributes.accessACL = access.acl
    let file = OpenFile(attributes, coding: coding, folder: folder(of: StoredInode(attributes)), isNew: true)
    await openFiles.beginRecording(file)
    defer { openFiles.endRecording(file) }
    let provenance = Provenance.current
    return try await (EventLoop.current ?? group.next()).runUncancelled { () throws(FileOperationError) in
      try await provenance.bind { () throws(FileOperationError) in
        let content = try await self.writeStripes(bytes, of: file)
        do throws(FileOperationError) {
          return try await self.submit(.storeFile(whole, id: id, content), by: client)
        } catch {
          if Self.refusals.contains(error.number) { self.garbage.add(content.stripes.map(file.location)) }
          throw error
        }
      }
    }
  }

  private func writeStripes(_ bytes: ByteBuffer, of file: OpenFile) async throws(FileOperationError)
    -> ContentChange
  {
    var content = ContentChange(file.inode, size: UInt64(bytes.count), stripeBytes: file.coding.stripeBytes)
    var rest = bytes
    do {
      while !rest.isEmpty {
        let part = StripeBuffer(rest.split(min(rest.count, content.stripeBytes)))
        content.stripes.append(
          try await writeStripe(
            part, UInt64(content.stripes.count), of: file,
            defers: bytes.count <= ChunkStore.deferredBytesMaximum))
      }
      content.stripes = try await makeDurable(content.stripes, of: file)
      content.journaled = file.journaled(of: content.stripes)
    } catch {
      garbage.add(content.stripes.map(file.location))
      throw error
    }
    return content
  }
}
