import Core
import Disk
import FileInterface
import FilesProtocol
import GRPC
import Namespace
import Runtime

/// Shows whether the content of a file has changed.
struct ContentVersion: Sendable {
  let generation: UInt64
  let modified: Timestamp

  init(_ attributes: FileAttributes) { (generation, modified) = (attributes.generation, attributes.modified) }

  /// True if nothing was committed since, or only what had been written before. That takes one generation, whereas a client
  /// that writes and then sets the former time again takes two.
  func isCurrent(in attributes: FileAttributes) -> Bool {
    generation == attributes.generation
      || generation &+ 1 == attributes.generation && modified == attributes.modified
  }
}

extension [RemoteFileSystem.Doubt] {
  /// Throws unless an inode proves that none of these tries was executed, so that the call may be sent again.
  ///
  /// The state of the files proves nothing, since another client may have undone the call. The time of the last change does.
  ///
  /// - Parameter witness: an inode whose time of change the call sets.
  func checkNotExecuted(witness: FileAttributes) throws(CallError) {
    if let first, witness.changed > first.lastSeenChange { throw RemoteFileSystem.doubtfulChange }
  }

  func checkNotExecuted(witness: InodeNumber, in session: NodeSession) async throws(CallError) {
    if !isEmpty { try checkNotExecuted(witness: try await session.attributes(of: witness)) }
  }
}

extension AttributeChange {
  /// True if the size is all that changes, apart from the times that a truncation sets.
  var onlyTruncates: Bool { size != nil && mode == nil && user == nil && group == nil }

  /// True if an inode has all these attributes. A size does not show whether the content was cut.
  func isApplied(in found: FileAttributes) -> Bool {
    size == nil && (mode ?? found.mode) & 0o7777 == found.mode && user ?? found.user == found.user
      && group ?? found.group == found.group && accessed ?? .at(found.accessed) == .at(found.accessed)
      && modified ?? .at(found.modified) == .at(found.modified)
  }
}

/// Changes of content whose response was lost with their session. They may have been done, and another client may have
/// written since, so they are sent again only if that replaces nothing of it. A lock on the file rules that out.
extension RemoteFileSystem {
  static let doubtfulChange = CallError.failed(
    FileOperationError(.inputOutput, "the node was lost during the call, and the file has changed since"))

  /// Returns false if the bytes are in the file already, and throws if other new content may be in their place.
  ///
  /// - Parameter before: what the client knew of the file before the first try.
  func needsWrite(
    _ bytes: ByteBuffer, to file: RemoteFile, at offset: UInt64,
    before: (version: ContentVersion, end: UInt64), _ attempt: Attempt
  ) async throws(CallError) -> Bool {
    let session = attempt.session
    if attempt.doubtful.isEmpty || files.locks.hasLock(on: file.inode) { return true }
    // By now the client's own repeated writes may have been committed, which would pass for those of another.
    if let found = file.reopened, before.version.isCurrent(in: found) { return true }
    // The file may be open for writing only.
    let found = try await files.withHandle(of: file, .read, in: session) { reader throws(CallError) in
      try await session.read(reader, at: offset, count: bytes.count)
    }
    if found == bytes { return false }
    // A part may have been stored. Behind the former end of the file, the rest is blank then.
    let replaced = Int(min(before.end - min(before.end, offset), UInt64(bytes.count)))
    let isOwn = zip([UInt8](found), [UInt8](bytes)).enumerated().allSatisfy { index, byte in
      byte.0 == byte.1 || index >= replaced && byte.0 == 0
    }
    guard isOwn, found.count >= replaced else { throw Self.doubtfulChange }
    return true
  }

  /// Precedes each try of a truncation. Throws if it might cut off what another client has written after an earlier try.
  ///
  /// - Parameter before: shared by the tries; the file before the first one that was sent.
  /// - Returns: the size that the file would have again if the truncation were lost, with an unflushed one before it.
  func prepareTruncation(
    of inode: InodeNumber, to size: UInt64, before: LockedValue<ContentVersion?>, _ attempt: Attempt
  ) async throws(CallError) -> UInt64 {
    let found = try await attempt.session.attributes(of: inode)
    let version = before.withLock { version in
      let first = version ?? ContentVersion(found)
      version = first
      return first
    }
    guard
      attempt.doubtful.isEmpty || found.size == size || version.isCurrent(in: found)
        || files.locks.hasLock(on: inode)
    else { throw Self.doubtfulChange }
    if found.size > 0 { return found.size }
    return files.writers(of: inode).flatMap(\.writes).first(where: \.isTruncation)?.formerSize ?? 0
  }
}
