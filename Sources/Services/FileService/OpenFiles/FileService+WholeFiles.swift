import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Runtime

/// Small uploads and the files that a mount has closed, whose content is stored before they exist. A single
/// command then records the files with their content.
extension FileService {
  /// The errors that prove that a command has appended no events.
  private static let refusals: [ErrorNumber] = [
    .exists, .notFound, .stale, .isDirectory, .busy, .notPermitted,
  ]

  /// - Parameter model: the file or directory whose policy applies.
  func store(_ bytes: ByteBuffer, as whole: WholeFile, like model: InodeNumber, by client: UUID)
    async throws(FileOperationError) -> NamespaceDomain.Reply
  {
    try space.requireSpaceInLog()
    let coding = try await coding(of: try await inode(model), isNew: false)
    if !bytes.isEmpty { try space.checkParity(of: coding) }
    let now = clock.now()
    let access = whole.access
    let size = UInt64(bytes.count)
    let id = newFileID()
    // The inode number is a placeholder, since the command assigns the real number.
    var attributes = FileAttributes(
      inode: InodeNumber(0), fileID: id, kind: .file, mode: access.mode, links: 1, user: access.user,
      group: access.group, size: size, storedBytes: size, accessed: now, modified: now, changed: now,
      created: now, generation: 1)
    attributes.accessACL = access.acl
    return try await record([(attributes, coding, bytes)], by: client) { .storeFile(whole, id: id, $0[0]) }
  }

  func create(_ files: [ClosedFile]) async throws(FileOperationError) {
    try space.requireSpaceInLog()
    let now = clock.now()
    let plans = try await read { queries throws(DatabaseError) in
      var plans: [Result<FileAttributes, FileOperationError>] = []
      for file in files { plans.append(try await queries.plan(file.new, at: now)) }
      return plans
    }
    let planned = try plans.map { plan throws(FileOperationError) in try plan.get() }
    var contents: [WholeContent] = []
    for (file, var attributes) in zip(files, planned) {
      attributes.size = UInt64(file.content.count)
      attributes.storedBytes = attributes.size
      attributes.modified = now
      contents.append((attributes, try await coding(of: file.new.name, in: file.new.directory), file.content))
    }
    _ = try await record(contents, by: nil) { changes in
      .createFiles(
        changes.indices.map { index in
          var change = changes[index]
          change.request.creation = files[index].new
          change.modified = planned[index].modified.nanoseconds
          return change
        })
    }
  }

  func newFileID() -> UUID {
    var random = SystemRandomNumberGenerator()
    return UUID(version7: clock.now().milliseconds, random: (random.next(), random.next()))
  }

  private typealias WholeContent = (attributes: FileAttributes, coding: StripeCoding, bytes: ByteBuffer)

  /// Stores the content of new files, and submits the command that is made from their changes.
  private func record(
    _ contents: [WholeContent], by client: UUID?,
    as command: @escaping @Sendable ([ContentChange]) -> NamespaceCommand
  ) async throws(FileOperationError) -> NamespaceDomain.Reply {
    let files = contents.map {
      OpenFile($0.attributes, coding: $0.coding, folder: folder(of: StoredInode($0.attributes)), isNew: true)
    }
    for file in files { await openFiles.beginRecording(file) }
    defer { for file in files { openFiles.endRecording(file) } }
    let provenance = Provenance.current
    return try await (EventLoop.current ?? group.next()).runUncancelled { () throws(FileOperationError) in
      try await provenance.bind { () throws(FileOperationError) in
        let changes = try await self.writeStripes(contents.map(\.bytes), of: files)
        do throws(FileOperationError) { return try await self.submit(command(changes), by: client) } catch {
          if Self.refusals.contains(error.number) { self.discard(changes, of: files) }
          throw error
        }
      }
    }
  }

  /// Writes the stripes of all files before it makes any of them durable, so that they share one round of syncs.
  private func writeStripes(_ contents: [ByteBuffer], of files: [OpenFile]) async throws(FileOperationError)
    -> [ContentChange]
  {
    var changes = files.map {
      ContentChange($0.inode, size: $0.attributes.size, stripeBytes: $0.coding.stripeBytes)
    }
    do {
      for (index, file) in files.enumerated() {
        var rest = contents[index]
        let defers = rest.count <= ChunkStore.deferredBytesMaximum
        while !rest.isEmpty {
          let part = StripeBuffer(rest.split(min(rest.count, file.coding.stripeBytes)))
          changes[index].stripes.append(
            try await writeStripe(part, UInt64(changes[index].stripes.count), of: file, defers: defers))
        }
      }
      for (index, file) in files.enumerated() {
        changes[index].stripes = try await makeDurable(changes[index].stripes, of: file)
        changes[index].journaled = file.journaled(of: changes[index].stripes)
      }
    } catch {
      discard(changes, of: files)
      throw error
    }
    return changes
  }

  private func discard(_ changes: [ContentChange], of files: [OpenFile]) {
    for (change, file) in zip(changes, files) { garbage.add(change.stripes.map(file.location)) }
  }
}
