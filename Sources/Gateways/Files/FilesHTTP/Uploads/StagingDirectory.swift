import Core
import Disk
import FileInterface
import Namespace
import Observability
import Runtime

/// The directory with files that are being uploaded, which only root may enter.
///
/// `ID.data` has the content, until it is renamed to its destination. A resumable upload also has the empty file `ID`, with
/// its `Upload` in an extended attribute. That is created second and removed first, so that it stands alone only for a
/// finished upload, or one whose content root has deleted.
struct StagingDirectory: Sendable {
  static let name = FileName.staging
  static let policyAttribute = ByteBuffer("user.wormfs.policy")
  /// The time after its last part at which a `ForwardedUpload` counts as interrupted. The slowest client that
  /// is not cut off needs less for a part.
  private static let partsKeptNanoseconds: Int64 = 6 * 3600 * 1_000_000_000

  let files: any FileOperations
  let paths: KeyedMutex<ResourcePath>
  let time: any TimeSource
  let logger: Logger
  let started: Timestamp
  let kept: Duration

  /// Nil before the first upload.
  func find() async throws -> InodeNumber? {
    guard let found = try await files.find(Self.name, in: .root, as: .root) else { return nil }
    // Users who could write here could upload in the name of others.
    guard found.isDirectory, found.user == 0, found.mode & 0o022 == 0 else {
      throw FileOperationError(.inputOutput, "/.uploads must be a directory that only root can change")
    }
    return found.inode
  }

  private func findOrCreate() async throws -> InodeNumber {
    if let inode = try await find() { return inode }
    return try await paths.withLock(ResourcePath().appending(Self.name)) {
      if let inode = try await find() { return inode }
      return try await files.create(NewNode(.directory, mode: 0o700), as: Self.name, in: .root, as: .root)
        .inode
    }
  }

  func name(_ id: UUID = .random()) async throws -> StagedFile {
    StagedFile(id: id, directory: try await findOrCreate())
  }

  /// Creates a file with the storage policy of its destination, and opens it for writing.
  func create(_ staged: StagedFile, for entry: FileRequest.Entry, _ access: FileAccess) async throws
    -> OpenedFile
  {
    // Chunks record this mode, which without the ACL may permit the group and the others more than they have.
    let mode = access.acl == nil ? access.mode : access.mode & 0o700
    let file = try await files.createAndOpen(
      NewNode(.file, mode: mode), as: staged.contentName, in: staged.directory,
      [.write, .exclusive], as: access.owner)
    do {
      let model = entry.existing?.kind == .file ? entry.existing : nil
      let inode = file.attributes.inode
      if let policy = try await files.findAttribute(
        Self.policyAttribute, of: (model ?? entry.directory).inode),
        try await policy != files.findAttribute(Self.policyAttribute, of: inode)
      {
        try await files.setExtendedAttribute(
          Self.policyAttribute, to: policy, .createOrReplace, of: inode, as: .root)
      }
    } catch {
      try await uncancelled { try await files.close(file.handle) }.get()
      throw error
    }
    return file
  }

  func remove(_ staged: StagedFile) async throws {
    for name in [staged.recordName, staged.contentName] {
      do { try await files.unlink(name, in: staged.directory, as: .root) } catch {
        if error.number != .notFound { throw error }
      }
    }
  }

  /// Removes a file after another error, which is the one to report. The next expiry tries again.
  func abandon(_ staged: StagedFile) async {
    if case .failure(let error) = await uncancelled({ try await remove(staged) }) {
      logger.warning("removing an unfinished upload failed", ["cause": .error(error)])
    }
  }

  /// The expiry of an upload whose content, or finished record, has these attributes.
  func expiry(of attributes: FileAttributes) -> Timestamp {
    Timestamp(nanoseconds: attributes.modified.nanoseconds &+ Int64(kept.wholeNanoseconds))
  }

  func removeExpired() async {
    do {
      guard let directory = try await find() else { return }
      try await files.forEachEntry(of: directory, as: .root) { entry in
        guard let id = UUID(String(entry.name.lossyText.prefix { $0 != "." })) else { return }
        let staged = StagedFile(id: id, directory: directory)
        try await paths.withLock(staged.path) {
          let record = try await files.find(staged.recordName, in: directory, as: .root)
          guard let last = try await files.find(staged.contentName, in: directory, as: .root) ?? record
          else { return }
          // A follower continues its upload with the next leader. The ID of such an upload has the version 5.
          let isAwaited =
            id.version == 5
            && last.modified.nanoseconds + Self.partsKeptNanoseconds > time.earliest.nanoseconds
          let isInterrupted = record == nil && !isAwaited && (last.created < started || id.version == 5)
          if isInterrupted || expiry(of: last) <= time.earliest { try await remove(staged) }
        }
      }
    } catch {
      if !Task.isCancelled { logger.warning("removing expired uploads failed", ["cause": .error(error)]) }
    }
  }
}

/// A file in the staging directory.
struct StagedFile: Sendable {
  let id: UUID
  let directory: InodeNumber

  var recordName: ByteBuffer { ByteBuffer("\(id)") }
  var contentName: ByteBuffer { ByteBuffer("\(id).data") }
  /// The URL of a resumable upload.
  var path: ResourcePath { ResourcePath().appending(StagingDirectory.name).appending(recordName) }
}

extension ResourcePath {
  var isStaging: Bool { names.first == StagingDirectory.name }
}

extension FileAccess {
  /// The caller for the steps of an upload whose permissions were checked at its beginning.
  var owner: Caller { Caller(user: user, group: group, needsCheck: false) }
}
