import Core
import Files
import FilesProtocol
import Namespace
import Observability
import Runtime

/// The directory with files that are being uploaded, which only root may enter.
///
/// `ID.data` has the content, until it is renamed to its destination. A resumable upload also has the empty file `ID`, with
/// its `Upload` in an extended attribute. That is created second and removed first, so that it stands alone only for a
/// finished upload.
struct StagingDirectory: Sendable {
  static let name = ByteBuffer(".uploads")
  static let policyAttribute = ByteBuffer("user.wormfs.policy")

  let files: any FileOperations
  let paths: PathMutex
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
    return try await paths.holding(ResourcePath().appending(Self.name)) {
      if let inode = try await find() { return inode }
      return try await files.create(NewNode(.directory, mode: 0o700), as: Self.name, in: .root, as: .root)
        .inode
    }
  }

  /// Creates an empty file with the storage policy of its destination.
  func createFile(for entry: FileRequest.Entry) async throws -> (StagedFile, InodeNumber) {
    var random = SystemRandomNumberGenerator()
    let staged = StagedFile(id: UUID(version4: &random), directory: try await findOrCreate())
    let file = try await files.create(
      NewNode(.file, mode: 0o600), as: staged.contentName, in: staged.directory, as: .root)
    let model = entry.existing?.kind == .file ? entry.existing : nil
    if let policy = try await files.findAttribute(Self.policyAttribute, of: (model ?? entry.directory).inode),
      try await policy != files.findAttribute(Self.policyAttribute, of: file.inode)
    {
      try await files.setExtendedAttribute(
        Self.policyAttribute, to: policy, .createOrReplace, of: file.inode, as: .root)
    }
    return (staged, file.inode)
  }

  func remove(_ staged: StagedFile) async throws {
    for name in [staged.recordName, staged.contentName] {
      do throws(FileOperationError) { try await files.unlink(name, in: staged.directory, as: .root) } catch {
        if error.number != .notFound { throw error }
      }
    }
  }

  /// Removes a file after another error, which is the one to report. The next expiry tries again.
  func abandon(_ staged: StagedFile) async {
    do { try await remove(staged) } catch {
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
        try await paths.holding(staged.path) {
          let record = try await files.find(staged.recordName, in: directory, as: .root)
          guard let last = try await files.find(staged.contentName, in: directory, as: .root) ?? record
          else { return }
          let isInterrupted = record == nil && last.created < started
          if isInterrupted || expiry(of: last) <= time.wall { try await remove(staged) }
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
