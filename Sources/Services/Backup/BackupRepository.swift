import CommandLine
package import Core
package import Disk
package import Runtime
import S3

/// The receiver of progress and warnings: a job of a node, or the terminal of a command.
package struct BackupObserver: Sendable {
  package typealias Advance = @Sendable (_ bytes: Int) -> Void

  package let begin: @Sendable (_ step: String, _ bytes: Int) -> Advance
  package let warn: @Sendable (String) -> Void
  /// Shows that work goes on which no step counts.
  package var heartbeat: @Sendable () -> Void = {}

  package init(
    begin: @escaping @Sendable (String, Int) -> Advance = { _, _ in { _ in } },
    warn: @escaping @Sendable (String) -> Void
  ) {
    self.begin = begin
    self.warn = warn
  }
}

extension BackupObserver {
  /// Cancels `body` once it has reported no progress for some minutes. A limit on the whole time would fit no size of data.
  package func withDeadline<Output: Sendable>(
    _ time: any TimeSource, stallMinutes: Int = 15,
    _ body: @escaping @Sendable (BackupObserver) async throws -> Output
  ) async throws -> Output {
    let progress = LockedValue(time.monotonic)
    let beat: @Sendable () -> Void = { progress.withLock { $0 = time.monotonic } }
    var watched = BackupObserver(
      begin: { step, bytes in
        beat()
        let advance = begin(step, bytes)
        return {
          beat()
          advance($0)
        }
      }, warn: warn)
    watched.heartbeat = beat
    return try await withThrowingTaskGroup(of: Output.self) { [watched] group in
      group.addTask { try await body(watched) }
      group.addTask {
        try await waitWhile {
          progress.withLock { time.monotonic.since($0) } < .seconds(60 * stallMinutes)
        }
        throw CommandFailure(
          .inputOutput, "the backup has made no progress for \(stallMinutes.counted("minute"))",
          hint: "check its location and the node's disks")
      }
      defer { group.cancelAll() }
      guard let first = try await group.next() else { throw CancellationError() }
      return first
    }
  }
}

/// A file of a repository that is missing or has changed. Unlike after other errors, trying again does not help.
package struct BackupDamage: Error, CustomStringConvertible {
  package let description: String
}

/// The backups of one node, cluster or volume server. A *point* is a manifest that lists all its entries, and points share their packs.
/// *Increments* continue the log of a node from point to point.
package struct BackupRepository: Sendable {
  static let manifestFolder = "backups"
  static let packFolder = "packs"
  /// A pack ends with the length of its list of entries, and a checksum.
  private static let trailerBytes = 8
  static let packBytesMaximum = 1 << 30
  /// Pieces that are read at the same time, which hides the latency of a bucket.
  private static let readsMaximum = 8

  let store: any BackupStore
  let codec: BackupCodec
  let loop: EventLoop
  let pool: BlockingPool
  package let observer: BackupObserver
  var cache: IncrementCache?

  package init(
    _ store: any BackupStore, _ codec: BackupCodec, on loop: EventLoop, pool: BlockingPool,
    observer: BackupObserver
  ) {
    self.store = store
    self.codec = codec
    self.loop = loop
    self.pool = pool
    self.observer = observer
  }

  package var location: String { store.location }

  package static func path(_ id: BackupID) -> String { "\(manifestFolder)/\(id)" }
  static func path(_ id: PackID) -> String {
    id.isIncrement ? IncrementFile.path(of: id.number) : "\(packFolder)/\(id)"
  }

  func damage(_ path: String, _ problem: String) -> BackupDamage {
    BackupDamage(description: "\(location)/\(path) \(problem)")
  }

  // MARK: Manifests

  /// Oldest first.
  package func backups() async throws -> [BackupID] {
    try await store.list(Self.manifestFolder).keys.compactMap { BackupID($0) }.sorted()
  }

  package func requireBackups() async throws -> [BackupID] {
    let all = try await backups()
    if all.isEmpty {
      throw CommandFailure(.data, "\(location) has no backup", hint: "`varve backup create` makes one")
    }
    return all
  }

  package func manifest(of id: BackupID) async throws -> Manifest {
    let path = Self.path(id)
    guard let bytes = try await store.list(Self.manifestFolder)[id.description] else {
      throw CommandFailure(
        .data, "\(location) has no backup \(id)", hint: "`varve backup list` shows its backups")
    }
    guard bytes <= Manifest.bytesMaximum else { throw damage(path, "is too large for a manifest") }
    let content = try await store.read(path, 0..<bytes)
    return try await pool.blocking {
      do { return try codec.manifest(in: content, of: id, at: path) } catch let error
        where !(error is CommandFailure)
      {
        throw damage(path, "cannot be read: \(error)")
      }
    }
  }

  /// Warns of a damaged manifest, and returns nil for it.
  package func intactManifest(of id: BackupID) async throws -> Manifest? {
    do { return try await manifest(of: id) } catch let damage as BackupDamage {
      observer.warn(damage.description)
      return nil
    }
  }

  // MARK: Packs

  /// The sizes of all packs.
  func packs() async throws -> [PackID: Int] {
    try await store.list(Self.packFolder).reduce(into: [:]) { packs, file in
      if let id = PackID(file.key) { packs[id] = file.value }
    }
  }

  /// Warns and returns false if a pack of a backup is missing or too short. It reads no content.
  package func hasPacks(of manifest: Manifest) async throws -> Bool {
    hasPacks(of: manifest, among: try await packs())
  }

  func hasPacks(of manifest: Manifest, among sizes: [PackID: Int]) -> Bool {
    for entry in manifest.entries {
      for piece in entry.pieces where !piece.pack.isIncrement && piece.end > sizes[piece.pack] ?? 0 {
        observer.warn(
          damage(Self.path(piece.pack), "is missing or truncated, so the backup \(manifest.id) is incomplete")
            .description)
        return false
      }
    }
    return true
  }

  /// - Parameter completed: the entries that end in this pack, from which a backup continues after an interruption.
  func write(_ pieces: [ByteBuffer], completed: Manifest, as pack: PackID) async throws {
    let parts = try await pool.blocking {
      var trailer = try codec.seal(completed, for: Self.path(pack))
      trailer.append(bigEndian: UInt32(trailer.count))
      trailer.append(bigEndian: (pieces + [trailer]).checksum)
      return pieces + [trailer]
    }
    try await store.write(parts, to: Self.path(pack))
  }

  func completedEntries(in pack: PackID, bytes: Int) async throws -> [BackupEntry] {
    let end = bytes - Self.trailerBytes
    guard end >= 0, bytes <= Self.packBytesMaximum else { return [] }
    let length = Int(try await store.read(Self.path(pack), end..<bytes).word(at: 0))
    let list = try await store.read(Self.path(pack), max(0, end - length)..<end)
    // The entries of a damaged pack are copied again.
    return (try? codec.manifest(in: list, of: pack.backup, at: Self.path(pack)))?.entries ?? []
  }

  // MARK: Entries

  private func read(_ piece: Piece, of key: BackupEntry.Key) async throws -> ByteBuffer {
    let path = Self.path(piece.pack)
    let content: ByteBuffer
    do { content = try await stored(piece) } catch {
      let isMissing = (error as? FileError)?.isNotFound ?? (error as? ObjectStorageError)?.isNotFound ?? false
      let sizes = isMissing ? [:] : try await store.list(FilePath(path).parent.string)
      if sizes[FilePath(path).name] ?? 0 >= piece.end { throw error }
      throw damage(path, "is missing or truncated, and with it the \(key)")
    }
    guard let opened = try await pool.blocking({ open(content, as: piece, of: key) }) else {
      throw damage(path, "is damaged in the \(key)")
    }
    return opened
  }

  private func stored(_ piece: Piece) async throws -> ByteBuffer {
    let range = piece.offset..<piece.end
    if piece.pack.isIncrement, let cache,
      let block = try await pool.blocking({ try cache.read(range, of: piece.pack.number) })
    {
      return block
    }
    return try await store.read(Self.path(piece.pack), range)
  }

  /// Returns nil for a damaged piece. The kind of damage makes no difference to an operator.
  private func open(_ block: ByteBuffer, as piece: Piece, of key: BackupEntry.Key) -> ByteBuffer? {
    let label = Piece.label(of: key, in: piece.pack, digest: piece.digest)
    guard let content = try? codec.open(block, in: piece.pack.backup, label: label, bytesMaximum: piece.bytes)
    else { return nil }
    return (content.count, Piece.digest(of: content)) == (piece.bytes, piece.digest) ? content : nil
  }

  /// Passes on the verified pieces of an entry in their order, for as long as `take` returns true.
  package func read(_ entry: BackupEntry, _ take: (ByteBuffer) async throws -> Bool) async throws {
    try await forEach(entry.pieces, ahead: Self.readsMaximum) {
      try await read($0, of: entry.key)
    } take: { _, content in
      try await take(content.get())
    }
  }

  package func content(of entry: BackupEntry) async throws -> ByteBuffer {
    var parts: [ByteBuffer] = []
    for piece in entry.pieces { parts.append(try await read(piece, of: entry.key)) }
    return ByteBuffer(joining: parts)
  }

  /// Writes an entry to a file, which appears only when it is complete. The caller syncs the file system.
  package func restore(_ entry: BackupEntry, to path: FilePath, _ advance: BackupObserver.Advance)
    async throws
  {
    let files = LocalFileSystem()
    let (file, temporary) = try await pool.blocking {
      try files.createDirectories(path.parent)
      return try files.createTemporaryFile(in: path.parent, for: "restore")
    }
    var position = 0
    try await read(entry) { piece in
      try await pool.blocking { [position] in try file.write(piece, at: position) }
      position += piece.count
      advance(piece.count)
      return true
    }
    try await pool.blocking {
      // Volumes expire by this time.
      try file.setModified(Timestamp(nanoseconds: entry.modified * 1_000_000))
      try file.close()
      try files.rename(temporary, to: path)
    }
  }

  // MARK: Verifying

  /// Reads every byte of some backups, and returns a sentence for each file that is damaged or missing.
  ///
  /// - Parameter turn: limits the packs that are read.
  package func verify(_ ids: [BackupID], turn: VerificationTurn? = nil, bytesPerSecond: Int? = nil)
    async throws -> (problems: [String], bytes: Int)
  {
    var problems = [String]()
    var needed = [PackID: [Piece: BackupEntry.Key]]()
    for id in ids {
      do {
        let manifest = try await manifest(of: id)
        problems += manifest.omissions.map { "the backup \(id) is incomplete: \($0)" }
        for entry in manifest.entries {
          for piece in entry.pieces { needed[piece.pack, default: [:]][piece] = entry.key }
        }
      } catch let damage as BackupDamage {
        problems.append(damage.description)
      }
    }
    if let turn { needed = needed.filter { turn.includes($0.key) } }
    var pace = Pace(perSecond: bytesPerSecond, time: loop.time)
    let sizes = try await packs()
    let total = needed.keys.reduce(0) { $0 + min(sizes[$1] ?? 0, Self.packBytesMaximum) }
    let advance = observer.begin("verifying", total)
    try await forEach(needed.sorted { $0.key < $1.key }, ahead: 3) {
      try await problem(of: $0.key, bytes: sizes[$0.key], needed: $0.value)
    } take: { pack, outcome in
      if let problem = try outcome.get() { problems.append(damage(Self.path(pack.key), problem).description) }
      advance(sizes[pack.key] ?? 0)
      try await pace.wait(after: sizes[pack.key] ?? 0, on: loop)
      return true
    }
    return (problems, total)
  }

  private func problem(of pack: PackID, bytes: Int?, needed: [Piece: BackupEntry.Key]) async throws -> String?
  {
    guard let bytes else { return "is missing" }
    guard bytes <= Self.packBytesMaximum else { return "is too large for a pack" }
    let content = try await store.read(Self.path(pack), 0..<bytes)
    return try await pool.blocking {
      for (piece, key) in needed.sorted(by: { $0.key.offset < $1.key.offset })
      where piece.end > bytes
        || open(content.slice(from: piece.offset, count: piece.storedBytes), as: piece, of: key) == nil
      {
        return "is damaged in the \(key)"
      }
      return content.endsWithChecksum ? nil : "is damaged in a part that no restore needs"
    }
  }

}

/// Polls a condition on a thread of its own, which neither a call that hangs nor the work of a backup can delay.
func waitWhile(_ condition: @escaping @Sendable () -> Bool) async throws {
  guard condition() else { return }
  var configuration = EventLoopGroup.Configuration(loops: 1)
  configuration.poolThreads = 1
  let group = try EventLoopGroup(configuration)
  let loop = group.next()
  try await withCleanup {
    try await loop.poll(every: .milliseconds(250), while: condition)
  } cleanup: {
    await group.shutdown()
  }
}

extension EventLoop {
  /// Waits for as long as a condition holds, and at most until a deadline.
  package func poll(
    every pause: Duration = .milliseconds(5), until deadline: MonotonicInstant = .never,
    while condition: @escaping @Sendable () -> Bool
  ) async throws {
    try await run { [self] () async throws(CancellationError) in
      while condition() && time.monotonic < deadline { try await sleep(for: pause) }
    }
  }
}

/// Loads up to `ahead` inputs at the same time, and passes the outcomes on in their order, for as long as `take` returns true.
package func forEach<Input: Sendable, Output: Sendable>(
  _ inputs: [Input], ahead: Int, load: @escaping @Sendable (Input) async throws -> Output,
  take: (Input, Result<Output, any Error>) async throws -> Bool
) async throws {
  try await withThrowingTaskGroup(of: (Int, Result<Output, any Error>).self) { group in
    defer { group.cancelAll() }
    var started = 0
    var loaded = [Int: Result<Output, any Error>]()
    for index in inputs.indices {
      while started < min(inputs.count, index + ahead) {
        group.addTask { [started] in (started, await Result { try await load(inputs[started]) }) }
        started += 1
      }
      while loaded[index] == nil, let (position, outcome) = try await group.next() {
        loaded[position] = outcome
      }
      try Task.checkCancellation()
      guard let outcome = loaded.removeValue(forKey: index), try await take(inputs[index], outcome) else {
        return
      }
    }
  }
}
