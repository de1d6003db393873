import CommandLine
package import Core
package import Disk
package import Runtime

/// Writes one point, which is a backup that stands on its own. It reads only the entries whose version has changed since the last one, and stores only their changed pieces.
///
/// The manifest is written last, so an interrupted backup does not exist. The next one takes over its packs.
package final class BackupWriter {
  package struct Options: Sendable {
    /// Nil for no limit.
    package var bytesPerSecond: Int?
    /// Takes nothing from earlier backups.
    package var isFull = false
    /// The location must have this backup or a later one. An empty mount point would otherwise pass for a new location.
    package var predecessor: BackupID?
    /// The lineage of the newest state in the location, if the new point continues its log.
    package var lineage: BackupID?
    /// If the last backup has another stamp, its records and tables may have erased data, and their packs are not used again.
    package var erasureStamp: Int64 = 0
    package var packBytes = 16 << 20

    package init() {}
  }

  /// Packs that are being written while the next one fills.
  private static let uploadsMaximum = 2
  private static let entriesPerPackMaximum = 16_384
  /// Below this size sealing a piece costs less than the way to another thread.
  private static let sealInPlaceBytes = 32 << 10

  package let repository: BackupRepository
  package var manifest: Manifest
  private let options: Options
  private var pace: Pace
  private let predecessors: [BackupID]
  private var known: [BackupEntry.Key: [BackupEntry]] = [:]
  /// The sizes of the packs to which this backup may refer.
  private var reusable: [PackID: Int] = [:]
  private var pack = (number: 0, pieces: [ByteBuffer](), bytes: 0, completed: [BackupEntry]())
  private var uploads: [Task<Void, Never>] = []
  private let failure = LockedValue<(any Error)?>(nil)
  private var advance: BackupObserver.Advance = { _ in }

  /// Makes a backup of all that `body` adds.
  ///
  /// - Parameter origins: see `Manifest.origins`.
  package static func write(
    _ source: Manifest.Source, origins: [String], to repository: BackupRepository, _ options: Options,
    time: any TimeSource, _ body: (BackupWriter) async throws -> Void
  ) async throws -> Manifest {
    let backups = try await repository.backups()
    let packs = try await repository.packs()
    if let expected = options.predecessor, !backups.contains(where: { $0 >= expected }) {
      throw CommandFailure(
        .data, "\(repository.location) no longer has the backup \(expected)",
        hint:
          "check that its disk is mounted, on every node; if the backups are gone, or went to a local disk by mistake, `varve backup create --full` begins again"
      )
    }
    // Pruning relies on the order of the names, also after the clock was set back.
    let (increment, nextIncrement) = try await repository.lastIncrement()
    let latest =
      (backups + packs.keys.map(\.backup) + [increment?.id].compactMap(\.self)).max()?.milliseconds ?? 0
    let now = time.wall.milliseconds
    var manifest = Manifest(
      id: BackupID(milliseconds: max(now, latest + 1)), source: source)
    manifest.time = now
    manifest.origins = origins
    manifest.erasureStamp = options.erasureStamp
    manifest.lineage = options.lineage ?? manifest.id
    manifest.nextIncrement = nextIncrement
    let writer = BackupWriter(manifest, after: backups, in: repository, options, time: time)
    do {
      try await writer.loadPredecessor(packs)
      try await body(writer)
      return try await writer.finish()
    } catch {
      for upload in writer.uploads { upload.cancel() }
      for upload in writer.uploads { await upload.value }
      throw error
    }
  }

  private init(
    _ manifest: Manifest, after backups: [BackupID], in repository: BackupRepository, _ options: Options,
    time: any TimeSource
  ) {
    self.manifest = manifest
    predecessors = backups
    self.repository = repository
    self.options = options
    pace = Pace(perSecond: options.bytesPerSecond, time: time)
  }

  private func loadPredecessor(_ packs: [PackID: Int]) async throws {
    var entries: [BackupEntry] = []
    var erasureStamp: Int64 = 0
    for id in predecessors.reversed() {
      guard let last = try await repository.intactManifest(of: id) else { continue }
      // Otherwise a new, empty node would prune the backups from which it should have been restored.
      guard last.origins.isEmpty || !Set(last.origins).isDisjoint(with: manifest.origins) else {
        throw Continuity.otherData(at: repository.location)
      }
      // Otherwise pruning would remove the only backups of a directory that was left out or is not mounted.
      guard manifest.source != .volumes || options.isFull || Set(last.origins).isSubset(of: manifest.origins)
      else {
        throw CommandFailure(
          .data, "the last backup in \(repository.location) has a directory that this backup would lack",
          hint:
            "mount all directories, and name each with --volumes; if the server has given one up, add --full")
      }
      // All increments may have been pruned, and their numbers must not be taken again.
      manifest.nextIncrement = max(manifest.nextIncrement, last.nextIncrement)
      erasureStamp = last.erasureStamp
      if id == predecessors.last { entries = last.entries }
      break
    }
    if options.isFull { return }
    var used: [PackID: Int] = [:]
    for entry in entries {
      for piece in entry.pieces {
        used[piece.pack, default: 0] += piece.storedBytes + 2 * entry.key.name.utf8.count
      }
    }
    // The rest of a pack that is mostly outdated is copied again, so that pruning can free it.
    reusable = packs.filter { id, bytes in used[id].map { 2 * $0 >= bytes } ?? false }
    for (id, bytes) in packs.sorted(by: { $0.key < $1.key })
    where predecessors.last.map({ $0 < id.backup }) ?? true {
      entries += try await repository.completedEntries(in: id, bytes: bytes)
      reusable[id] = bytes
      repository.observer.heartbeat()
    }
    if erasureStamp != options.erasureStamp {
      // Records and tables are written first, so a pack that begins with other content has none.
      let others = entries.filter { $0.key.kind != .segment && $0.key.kind != .tables }.flatMap(\.pieces)
      let clean = Set(others.filter { $0.offset == 0 }.map(\.pack))
      reusable = reusable.filter { clean.contains($0.key) }
    }
    // Snapshots of the file system keep several versions of a stripe.
    for entry in entries { known[entry.key, default: []].append(entry) }
  }

  private func isReusable(_ piece: Piece) -> Bool { piece.end <= reusable[piece.pack] ?? 0 }

  // MARK: Entries

  /// Begins a step of the progress.
  package func begin(_ step: String, bytes: Int) { advance = repository.observer.begin(step, bytes) }

  /// The entries of the last backup whose names begin with a prefix.
  func knownEntries(_ prefix: String) -> [BackupEntry] {
    known.filter { $0.key.name.hasPrefix(prefix) }.flatMap(\.value)
  }

  /// Takes an entry from the last backup. Returns false if that lacks this version.
  package func reuse(_ key: BackupEntry.Key, version: String) -> Bool {
    guard let entry = known[key]?.last(where: { $0.version == version }), entry.pieces.allSatisfy(isReusable)
    else {
      return false
    }
    manifest.entries.append(entry)
    advance(entry.bytes)
    return true
  }

  /// - Parameter read: returns consecutive ranges of the content.
  package func add(
    _ key: BackupEntry.Key, version: String, modified: Int64 = 0, bytes: Int,
    read: (Range<Int>) async throws -> ByteBuffer
  ) async throws {
    var entry = BackupEntry(key: key, version: version, modified: modified)
    // With the same boundaries as before, a file that has grown needs only its new end.
    var former = (known[key]?.last?.pieces ?? []).makeIterator()
    var position = 0
    while position < bytes {
      try Task.checkCancellation()
      let old = former.next()
      let count = min(old?.bytes ?? Piece.bytesMaximum, bytes - position)
      let content = try await read(position..<position + count)
      guard content.count == count else { throw CommandFailure(.data, "the \(key) is shorter than expected") }
      let kept = old.flatMap { isReusable($0) && $0.bytes == count ? $0 : nil }
      let (digest, block) = try await seal(content, of: key, unless: kept?.digest)
      if let block {
        if pack.bytes >= options.packBytes || pack.completed.count >= Self.entriesPerPackMaximum {
          try await endPack()
        }
        entry.pieces.append(
          Piece(pack: packID, offset: pack.bytes, storedBytes: block.count, bytes: count, digest: digest))
        pack.pieces.append(block)
        pack.bytes += block.count
        manifest.copiedBytes += count
      } else if let kept {
        entry.pieces.append(kept)
      }
      position += count
      advance(count)
      try await pace.wait(after: count, on: repository.loop)
    }
    manifest.entries.append(entry)
    if entry.pieces.contains(where: { $0.pack.backup == manifest.id }) { pack.completed.append(entry) }
  }

  /// Returns no block if the content has the known digest.
  private func seal(_ content: ByteBuffer, of key: BackupEntry.Key, unless known: UInt64?) async throws -> (
    UInt64, ByteBuffer?
  ) {
    let work: @Sendable () throws -> (UInt64, ByteBuffer?) = { [codec = repository.codec, packID] in
      let digest = Piece.digest(of: content)
      if digest == known { return (digest, nil) }
      let label = Piece.label(of: key, in: packID, digest: digest)
      return (digest, try codec.seal(content, in: packID.backup, label: label))
    }
    if content.count < Self.sealInPlaceBytes { return try work() }
    return try await repository.pool.blocking(work)
  }

  package func add(_ key: BackupEntry.Key, version: String, modified: Int64 = 0, content: ByteBuffer)
    async throws
  {
    try await add(key, version: version, modified: modified, bytes: content.count) {
      content.slice(from: $0.lowerBound, count: $0.count)
    }
  }

  /// Adds the first `status.bytes` of a file.
  ///
  /// - Parameter check: sees each piece that is read, on a thread of the pool.
  package func add(
    _ key: BackupEntry.Key, file: File, _ status: FileStatus, version: String? = nil,
    check: @escaping @Sendable (ByteBuffer) -> Void = { _ in }
  ) async throws {
    // Times of files are coarse, so one that has just changed may change again without getting a later one.
    let isSettled = status.modified.milliseconds < manifest.time - 2000
    let version =
      version
      ?? (isSettled ? "\(status.inode) \(status.modified.nanoseconds) \(status.bytes)" : "\(manifest.id)")
    if reuse(key, version: version) { return }
    try await add(key, version: version, modified: status.modified.milliseconds, bytes: status.bytes) {
      range in
      try await repository.pool.blocking {
        let content = try file.contents(in: range)
        check(content)
        return content
      }
    }
  }

  /// Makes the next backup read the last entry again, and so find its damage again.
  func distrustLastEntry() {
    guard let entry = manifest.entries.popLast() else { return }
    pack.completed.removeAll { $0.key == entry.key }
    manifest.entries.append(
      BackupEntry(key: entry.key, version: "", modified: entry.modified, pieces: entry.pieces))
  }

  // MARK: Packs

  private var packID: PackID { PackID(backup: manifest.id, number: pack.number) }

  /// Starts writing the pieces so far. Later ones go to another pack.
  private func endPack() async throws {
    if pack.pieces.isEmpty { return }
    try await awaitUploads(leaving: Self.uploadsMaximum - 1)
    var completed = Manifest(id: manifest.id, source: manifest.source)
    completed.entries = pack.completed
    uploads.append(
      repository.loop.spawn { [repository, failure, pieces = pack.pieces, completed, packID] in
        do { try await repository.write(pieces, completed: completed, as: packID) } catch {
          failure.withLock { $0 = $0 ?? error }
        }
      })
    pack = (pack.number + 1, [], 0, [])
  }

  private func awaitUploads(leaving count: Int) async throws {
    while uploads.count > count {
      let upload = uploads.removeFirst()
      await withTaskCancellationHandler {
        await upload.value
      } onCancel: {
        upload.cancel()
      }
    }
    if let error = failure.withLock({ $0 }) { throw error }
  }

  private func finish() async throws -> Manifest {
    try await endPack()
    try await awaitUploads(leaving: 0)
    manifest.planSpan()
    let path = BackupRepository.path(manifest.id)
    let bytes = try await repository.pool.blocking { [manifest, repository] in
      try repository.codec.seal(manifest, for: path)
    }
    try await requireNoRival()
    try await repository.store.write([bytes], to: path)
    do { try await requireNoRival() } catch let failure as CommandFailure {
      try await repository.store.remove(path)
      throw failure
    }
    guard try await repository.store.read(path, 0..<bytes.count) == bytes,
      try await repository.hasPacks(of: manifest)
    else {
      throw CommandFailure(
        .inputOutput, "\(repository.location) does not return the backup \(manifest.id) as it was written")
    }
    return manifest
  }

  /// Once another backup has finished, pruning may remove packs that this one needs.
  private func requireNoRival() async throws {
    if Set(try await repository.backups()).isSubset(of: predecessors + [manifest.id]) { return }
    throw CommandFailure(
      .temporary, "another backup was written to \(repository.location) at the same time", hint: "try again")
  }
}
