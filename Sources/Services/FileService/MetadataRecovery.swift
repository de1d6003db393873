import Chunks
import Core
import Database
import Disk
import FileInterface
import Log
public import Namespace
import Projections
import Runtime
import Synchronization

/// Rebuilds names, attributes and stripes from the headers of chunks, for files that the log does not have, or has in an older state.
///
/// A file is put together in `/lost+found` and then gets the path of its newest chunk, so that an interrupted recovery can be
/// repeated. Of several files with one path, the newest gets it.
public struct MetadataRecovery {
  public struct Report: Hashable, Sendable {
    public var files = 0
    /// Files that remain in `/lost+found`.
    public var unnamedFiles = 0
    public var lostStripes = 0
  }

  public static let directories = FolderHash.topDirectories

  private let service: FileService
  private let resolver: PathResolver
  private var files: any FileOperations { resolver.files }

  public init(_ service: FileService) {
    self.service = service
    resolver = PathResolver(
      files: service.connect(as: UUID(high: 0, low: 0)), caller: service.configuration.owner)
  }

  /// - Parameter progress: called with the number of `directories` that are done.
  public func run(progress: (Int) -> Void) async throws(FileOperationError) -> Report {
    var report = Report()
    let removed = try await removedFiles()
    for number in 1...Self.directories {
      let found: [RecoveredFile]
      do throws(ChunkError) { found = try await service.chunks.recoverFiles(inTopDirectory: number) } catch {
        throw FileOperationError(error)
      }
      for file in found where !removed.contains(file.fileID) { try await recover(file, &report) }
      progress(number)
    }
    await service.checkpoint()
    try await service.checkpointer.sync()
    return report
  }

  /// Returns the files that the log has removed for good. A crash, or a disk that was away, may have left their chunks.
  private func removedFiles() async throws(FileOperationError) -> Set<UUID> {
    var (existing, removed) = ([UInt64: UUID](), Set<UUID>())
    // The last event is the record of a sync, or of the start.
    let last = (service.namespace.positions.first?.next.value ?? 1) - 1
    try await service.readEvents(0..<last) { event, _ in
      switch event {
      case .created(let event) where event.kind == .file:
        existing[event.inode] = UUID(bytes: event.fileID.readable)
      case .removed(let event):
        removed.formUnion(event.inodes.compactMap { existing.removeValue(forKey: $0) })
      default: break
      }
    }
    return removed
  }

  private func recover(_ file: RecoveredFile, _ report: inout Report) async throws(FileOperationError) {
    let known = try await service.read { queries throws(DatabaseError) -> (StoredInode, String?)? in
      guard let inode = try await queries.inode(withID: file.fileID) else { return nil }
      let path = try await queries.path(of: inode.attributes.inode)
      return (inode, path)
    }
    if let known, known.1 != Self.unnamedPath(file.fileID) {
      return try await update(known.0, from: file, &report)
    }
    let inode: InodeNumber
    if let known { inode = known.0.attributes.inode } else { inode = try await create(file) }
    report.files += 1
    report.lostStripes += try await addStripes(of: file, to: inode)
    report.unnamedFiles += try await name(file)
  }

  /// Adds the stripes that were written after the log's backup, or that an earlier recovery has found lost. A stripe
  /// that can be read is never replaced.
  private func update(_ known: StoredInode, from file: RecoveredFile, _ report: inout Report)
    async throws(FileOperationError)
  {
    let attributes = known.attributes
    let stripeBytes = attributes.storedBytes > 0 ? UInt64(known.stripeBytes) : stripeBytes(of: file)
    let logged = Dictionary(
      try await service.stripes(of: attributes.inode, from: 0).map { ($0.index, $0) }
    ) { first, _ in first }
    // Chunks from before the log's last change are leftovers of content that was removed.
    let newer = file.description.modified.flatMap { $0 > attributes.changed ? $0 : nil }
    let size = min(
      newer == nil ? attributes.size : file.description.fileBytes ?? attributes.size, UInt64(Int64.max))
    let end = (size + stripeBytes - 1) / stripeBytes
    func isNew(_ index: UInt64) -> Bool {
      logged[index] == nil && index < end && file.stripeTimes[index].map { $0 > attributes.changed } == true
    }
    var (added, isRelinked) = ([FileStripe](), false)
    for stripe in file.stripes where stripe.fits(stripeBytes) && stripe.index < end {
      if isNew(stripe.index) { added.append(FileStripe(stripe)) }
      guard let old = logged[stripe.index] else { continue }
      if try await relink(old, of: known, to: stripe) { isRelinked = true }
      guard old.version < stripe.version else { continue }
      let damage =
        old.isPlaceholder ? nil : try await service.damage(of: service.location(of: old, in: known), .shallow)
      if damage.map({ $0.count > old.parityChunks }) ?? true { added.append(FileStripe(stripe)) }
    }
    if isRelinked || !added.isEmpty { report.files += 1 }
    if added.isEmpty { return }
    let lost = file.lostStripes.filter(isNew)
    added += lost.map { FileStripe(placeholder: $0, size: size, stripeBytes: stripeBytes) }
    try await commit(
      added, to: attributes.inode, size: size, stripeBytes: stripeBytes,
      removedFrom: size < attributes.size ? end : nil,
      modified: newer ?? attributes.modified)
    report.lostStripes += lost.count
  }

  /// Records the disks on which the missing chunks of a stripe were found, and returns whether there were any. The log names
  /// other disks if it has lost a move, or if the disks have new numbers.
  private func relink(_ logged: FileStripe, of file: StoredInode, to found: StoredStripe)
    async throws(FileOperationError) -> Bool
  {
    let before = service.location(of: logged, in: file)
    guard before.version == found.version, before.checksum == found.checksum,
      before.disks.count == found.disks.count, before.disks != found.disks
    else { return false }
    var after = before
    for damage in try await service.damage(of: before, .shallow) {
      if let disk = found.disks[damage.chunk] { after.disks[damage.chunk] = disk }
    }
    if after == before { return false }
    _ = try await service.submit(.moveStripes([FileStripe(after)], file.attributes.inode))
    return true
  }

  private func commit(
    _ stripes: [FileStripe], to inode: InodeNumber, size: UInt64, stripeBytes: UInt64,
    removedFrom: UInt64? = nil, modified: Timestamp
  ) async throws(FileOperationError) {
    for first in stride(from: 0, to: stripes.count, by: FileService.stripesPerEvent) {
      let change = ContentChange(
        inode, size: size, stripeBytes: Int(stripeBytes),
        stripes: Array(stripes[first...].prefix(FileService.stripesPerEvent)), removedFrom: removedFrom,
        modified: modified.nanoseconds)
      _ = try await service.submit(.write(change))
    }
  }

  private func stripeBytes(of file: RecoveredFile) -> UInt64 {
    let first =
      file.stripes.first.map { $0.shardBytes * $0.dataChunks } ?? service.policies.standard.stripeBytes
    return min(max(1, file.description.stripeBytes ?? UInt64(first)), 1 << 30)
  }

  private static func unnamedPath(_ file: UUID) -> String { "/lost+found/\(file)" }

  private func create(_ file: RecoveredFile) async throws(FileOperationError) -> InodeNumber {
    let entry = try await resolver.entry(at: Self.unnamedPath(file.fileID), createsDirectories: true)
    let owner = file.description.owner ?? FileDescription.Owner(mode: 0o600, user: 0, group: 0)
    let node = NewInode(
      .file, mode: owner.mode, folder: file.folder == FolderHash.prefix(for: file.fileID) ? "" : file.folder,
      fileID: file.fileID)
    let caller = Caller(user: owner.user, group: owner.group, needsCheck: false)
    return try await service.change(.create(node, name: entry.name, in: entry.directory, caller)).inode
  }

  /// Returns the number of stripes that are lost. They are stored without chunks, so that reads fail instead of returning zeros.
  private func addStripes(of file: RecoveredFile, to inode: InodeNumber) async throws(FileOperationError)
    -> Int
  {
    let (stripeBytes, size) = (stripeBytes(of: file), min(file.fileBytes, UInt64(Int64.max)))
    let lost = (file.lostStripes + file.stripes.filter { !$0.fits(stripeBytes) }.map(\.index))
      .filter { $0 < (size + stripeBytes - 1) / stripeBytes }
      .map { FileStripe(placeholder: $0, size: size, stripeBytes: stripeBytes) }
    let lostIndexes = Set(lost.map(\.index))
    let present = Set(
      try await service.stripes(of: inode, from: 0).filter {
        !$0.isPlaceholder || lostIndexes.contains($0.index)
      }
      .map(\.index))
    let found = file.stripes.filter { $0.fits(stripeBytes) }.map(FileStripe.init) + lost
    try await commit(
      found.filter { !present.contains($0.index) }, to: inode, size: size, stripeBytes: stripeBytes,
      modified: file.description.modified ?? file.modified)
    return lost.count
  }

  /// Gives a file its path. Returns 1 if it, or the older file that had the path, is in `/lost+found` then.
  private func name(_ file: RecoveredFile) async throws(FileOperationError) -> Int {
    guard let path = file.description.path else { return 1 }
    let source = try await resolver.entry(at: Self.unnamedPath(file.fileID))
    do throws(FileOperationError) {
      let target = try await resolver.entry(at: path, createsDirectories: true)
      let other = try await service.read { queries throws(DatabaseError) in
        try await queries.lookUp(target.name, in: target.directory)?.attributes
      }
      if let other {
        guard other.kind == .file, other.modified < file.description.modified ?? file.modified else {
          return 1
        }
        try await files.rename(
          target.name, in: target.directory, to: ByteBuffer("\(other.fileID)"), in: source.directory, .keep,
          as: .root)
      }
      try await files.rename(
        source.name, in: source.directory, to: target.name, in: target.directory, .keep, as: .root)
      return other == nil ? 0 : 1
    } catch {
      if error.number == .inputOutput { throw error }
      // The path is invalid, or leads through a file.
      return 1
    }
  }
}

extension StoredStripe {
  fileprivate func fits(_ stripeBytes: UInt64) -> Bool {
    offset.quotientAndRemainder(dividingBy: stripeBytes) == (index, 0) && contentBytes <= stripeBytes
  }
}

extension FileStripe {
  fileprivate init(placeholder index: UInt64, size: UInt64, stripeBytes: UInt64) {
    let bytes = Int(min(stripeBytes, size - index * stripeBytes))
    self.init(
      index: index, version: 0, contentBytes: bytes, chunkBytes: bytes, dataChunks: 1, parityChunks: 1,
      checksum: 0, disks: [0, 0])
  }

  /// True for a stripe of which the recovery has found too few chunks.
  var isPlaceholder: Bool { version == 0 }
}
