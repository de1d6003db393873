import Core
public import Database
public import Disk
public import Runtime

/// Read model storage in SQLite files: one directory per projection, one file per generation, and a
/// file with the name of the current one. docs/reference/formats/read-models.md describes the layout.
public struct ReadModelDirectory: ReadModels {
  public let path: FilePath
  let files: any FileSystem
  private(set) var settings: SQLiteSettings
  /// The highest generation number that was opened, by projection. These numbers are not used again, even if
  /// their files are deleted meanwhile.
  private let opened = LockedValue<[ProjectionName: Int]>([:])

  /// The file with the name of the current generation.
  static let currentName = "current"
  /// The maximum number of files in a projection's directory.
  static let entriesMaximum = 10_000

  /// - Parameters:
  ///   - path: the directory, created with the first read model.
  ///   - settings: the settings of SQLite connections.
  public init(_ path: FilePath, files: any FileSystem, settings: SQLiteSettings = SQLiteSettings()) {
    self.path = path
    self.files = files
    self.settings = settings
  }

  public func withCache(bytes: Int) -> any ReadModels {
    var copy = self
    copy.settings.cacheBytes = bytes / 2
    copy.settings.readers = SQLiteSettings.publishedReaders
    copy.settings.readerCacheBytes = bytes / 2 / copy.settings.readers
    return copy
  }

  // MARK: Reading

  /// Returns the projections with tables, sorted.
  public func projections() throws(EngineError) -> [ProjectionName] {
    try names(in: path).compactMap { ProjectionName($0) }.sorted()
  }

  /// The entries of a directory; none if the directory is missing.
  func names(in directory: FilePath) throws(EngineError) -> [String] {
    try EngineError.wrapFileErrors { () throws(FileError) in
      guard try files.exists(directory) else { return [] }
      return try files.list(directory, entriesMaximum: Self.entriesMaximum).map(\.name)
    }
  }

  /// Returns the generations of a projection, oldest first.
  public func generations(of projection: ProjectionName) throws(EngineError) -> [Generation] {
    try names(in: path / projection.text).compactMap { Self.generation($0, of: projection) }.sorted {
      $0.number < $1.number
    }
  }

  /// Returns the generation that serves queries; nil if the projection has no tables yet.
  public func current(of projection: ProjectionName) throws(EngineError) -> Generation? {
    let file = path / projection.text / Self.currentName
    let text = try EngineError.wrapFileErrors { () throws(FileError) -> String? in
      guard try files.exists(file) else { return nil }
      return try files.contents(of: file, bytesMaximum: 256).text
    }
    guard let text else { return nil }
    let name = text.hasSuffix("\n") ? String(text.dropLast()) : text
    guard let generation = Self.generation(name, of: projection) else {
      throw .damagedCatalogue(path: file, found: name)
    }
    guard
      try EngineError.wrapFileErrors({ () throws(FileError) in try files.exists(self.file(of: generation)) })
    else {
      throw .damagedCatalogue(path: file, found: "\(name), but that file is missing")
    }
    return generation
  }

  /// Returns the SQLite file of a generation.
  public func file(of generation: Generation) -> FilePath {
    path / generation.projection.text / Self.name(generation)
  }

  static func name(_ generation: Generation) -> String {
    "\(generation.number)-v\(generation.version).sqlite"
  }

  static func generation(_ name: String, of projection: ProjectionName) -> Generation? {
    let parts = name.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count == 2, parts[1].hasPrefix("v"), parts[1].hasSuffix(".sqlite"),
      let number = Int(parts[0]), let version = Int(parts[1].dropFirst().dropLast(".sqlite".count))
    else { return nil }
    let generation = Generation(projection, number: number, version: version)
    return Self.name(generation) == name ? generation : nil
  }

  // MARK: Changing

  /// Returns a new generation without tables.
  public func newGeneration(of projection: ProjectionName, version: Int) throws(EngineError) -> Generation {
    let newest = max(
      try generations(of: projection).last?.number ?? 0, opened.withLock { $0[projection] ?? 0 })
    let generation = Generation(projection, number: newest + 1, version: version)
    try EngineError.wrapFileErrors { () throws(FileError) in
      try files.createDirectories(path / projection.text)
      // A lost file of the same name may have left its companions.
      try removeCompanions(of: generation)
    }
    return generation
  }

  /// Like `newGeneration`, as only one node uses a directory.
  public func firstGeneration(of projection: ProjectionName, version: Int) throws(EngineError) -> Generation {
    try newGeneration(of: projection, version: version)
  }

  /// Opens a generation's file, and creates it if it is missing.
  public func open(_ generation: Generation, on loop: EventLoop) async throws(EngineError) -> Store {
    opened.withLock { $0[generation.projection] = max($0[generation.projection] ?? 0, generation.number) }
    try WriteAheadLogCheck.requireIntact(beside: file(of: generation), in: files)
    do {
      return try await Store.openSQLite(file(of: generation).string, settings, on: loop)
    } catch {
      throw .database(error)
    }
  }

  /// Opens a generation's file read-only. SQLite has no timeouts, so `allowsLongQueries` has no effect.
  public func openForReading(
    _ generation: Generation, on loop: EventLoop, allowsLongQueries: Bool
  ) async throws(EngineError) -> ReadOnlyStore {
    var settings = settings
    settings.readers = SQLiteSettings.publishedReaders
    do {
      return try await ReadOnlyStore(sqlite: file(of: generation).string, settings, pool: loop.pool)
    } catch {
      throw .database(error)
    }
  }

  /// Makes the generation serve queries from now on.
  public func makeCurrent(_ generation: Generation) throws(EngineError) {
    try EngineError.wrapFileErrors { () throws(FileError) in
      let directory = path / generation.projection.text
      try files.replace(
        atomically: directory / Self.currentName, with: ByteBuffer(Self.name(generation) + "\n"))
    }
  }

  public func clearCurrent(of projection: ProjectionName) throws(EngineError) {
    try EngineError.wrapFileErrors { () throws(FileError) in
      let file = path / projection.text / Self.currentName
      if try files.exists(file) { try files.removeDurably(file) }
    }
  }

  /// Deletes a generation that is neither current nor open in any process.
  public func drop(_ generation: Generation) throws(EngineError) {
    if try current(of: generation.projection) == generation { throw .inUse(generation) }
    try EngineError.wrapFileErrors { () throws(FileError) in
      try removeCompanions(of: generation)
      let file = file(of: generation)
      if try files.exists(file) { try files.removeDurably(file) }
    }
  }

  /// Deletes the files beside a generation's file, which would be applied to a new file of the same name.
  private func removeCompanions(of generation: Generation) throws(FileError) {
    for suffix in ["-wal", "-shm", SQLitePartialCheckpoint.suffix] {
      let companion = FilePath(file(of: generation).string + suffix)
      if try files.exists(companion) { try files.removeDurably(companion) }
    }
  }

  /// Runs `body` with a temporary store in the projection's directory.
  public func withScratch<Output: Sendable>(
    of projection: ProjectionName, on loop: EventLoop, _ body: (Store) async throws(EngineError) -> Output
  ) async throws(EngineError) -> Output {
    let folder = try EngineError.wrapFileErrors { () throws(FileError) in
      // A projection without tables must not get a directory, because `projections()` would then list it.
      let parent = try files.exists(path / projection.text) ? path / projection.text : path
      try removeAbandonedScratches(in: parent)
      return try files.createTemporaryDirectory(in: parent, prefix: Self.scratchPrefix)
    }
    let lock: FileLock
    do { lock = try self.lock(folder) } catch { throw .file(error) }
    let outcome = await Result<Output, any Error> {
      let store = try await Store.openSQLite((folder / Self.scratchName).string, on: loop)
      return try await store.closing { try await body(store) }
    }
    try EngineError.wrapFileErrors { () throws(FileError) in try files.removeTree(folder) }
    do { try lock.release() } catch { throw .file(error) }
    return try outcome.mapError(\.engineError).get()
  }

  private static let scratchPrefix = "verify-"
  private static let scratchName = "replayed.sqlite"

  private func lock(_ scratch: FilePath) throws(FileError) -> FileLock {
    try FileLock(files, at: scratch / "lock", as: .current(time: SystemTime()))
  }

  func removeAbandonedScratches(in directory: FilePath) throws(FileError) {
    for entry in try files.list(directory, entriesMaximum: Self.entriesMaximum)
    where entry.name.hasPrefix(Self.scratchPrefix) {
      let folder = directory / entry.name
      do {
        // The owner locks the directory before it creates the tables, so a directory without tables may be in
        // use but not locked yet.
        guard try files.exists(folder / Self.scratchName) else { continue }
        try lock(folder).release()
        try files.removeTree(folder)
      } catch .locked {
        continue
      } catch {
        if !error.isNotFound { throw error }
      }
    }
  }

  public var location: String { path.string }

  public func close() {}
}
