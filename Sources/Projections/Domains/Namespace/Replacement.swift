public import Core
import Database
import Disk
import Projections

/// The removal of a tree that another file or tree is going to replace, as for WebDAV's MOVE and COPY.
///
/// The removal takes many commands, between which other clients may rename the source, or a directory above
/// it, into the tree. Each command is therefore decided on the condition that the source is still outside.
public struct Replacement: Hashable, Sendable {
  /// The root of the tree that is removed.
  public var replaced: InodeNumber
  public var source: InodeNumber
  public var sourceName: ByteBuffer
  public var sourceDirectory: InodeNumber

  public init(
    of replaced: InodeNumber, by source: InodeNumber, named name: ByteBuffer, in directory: InodeNumber
  ) {
    self.replaced = replaced
    self.source = source
    sourceName = name
    sourceDirectory = directory
  }

  /// The error of a removal whose condition does not hold.
  public static let renamed = FileOperationError(
    .invalid, "the source or the destination was renamed meanwhile")
}

extension NamespaceDecider {
  /// Removes a name of the replaced tree, of a file or of an empty directory.
  func remove(
    _ name: ByteBuffer, in directory: InodeNumber, for replacement: Replacement, _ caller: Caller
  ) async throws(DecisionFailure) -> Decision<NamespaceDomain> {
    guard let removed = try await entry(name, in: directory) else { throw refuse(.notFound) }
    let tree = replacement.replaced
    let source = replacement.source
    // The source of a copy may be in a snapshot.
    let named = try await read { queries throws(DatabaseError) in
      try await queries.lookUp(replacement.sourceName, in: replacement.sourceDirectory)
    }
    guard named?.attributes.inode == source,
      (name, directory) != (replacement.sourceName, replacement.sourceDirectory),
      try await !isInside(replacement.sourceDirectory, tree), try await !isInside(directory, source)
    else { throw .refused(Replacement.renamed) }
    if removed.inode != tree, try await !isInside(directory, tree) { throw .refused(Replacement.renamed) }
    return try await decide(
      removed.kind == .directory
        ? .removeDirectory(name: name, in: directory, caller) : .unlink(name: name, in: directory, caller))
  }
}
