import Core
import Disk
import Observability
import Runtime

/// The numbers of reads and writes of content that a disk has been given since it was opened.
public struct DiskTransfers: Sendable {
  public fileprivate(set) var reads = 0
  public fileprivate(set) var writes = 0
}

/// A disk that is a directory of this machine. All calls of its file system run on its own `DiskQueue`.
///
/// A chunk is in a file of its own, or in one of the `packs`, which are searched first.
final class LocalChunkDisk: ChunkDisk {
  private struct State {
    /// An open descriptor of the root, and its device. The descriptor stays open, since it reports only the
    /// errors that occur after it was opened.
    var root: (file: File, device: UInt64)?
    /// The error of a failed sync that no caller has received yet. The kernel reports it only once, perhaps
    /// to a caller that has given up, so the next caller gets it.
    var syncFailure: ChunkError?
    var incarnation = UInt64.random(in: 1 ... .max)
    var isProbing = false
    var hasCreatedChunk = false
    var transfers = DiskTransfers()
  }

  let root: FilePath
  let files: any FileSystem
  let queue: DiskQueue
  let packs: ChunkPacks
  let unsynced = UnsyncedFiles()
  /// False if new chunks always get files of their own.
  let packsChunks: Bool
  let minFreeBytes: UInt64
  let number: DiskNumber
  private let marker: DiskMarker
  private let time: any TimeSource
  private let random: any RandomSource
  let log: Logger
  private let state = LockedValue(State())

  /// - Parameter onStall: called with true when the disk stalls, and with false when it responds again.
  init(
    _ disk: DiskConfiguration, of store: ChunkStoreConfiguration, files: any FileSystem, time: any TimeSource,
    random: any RandomSource, log: Logger, onStall: @escaping @Sendable (Bool) -> Void
  ) throws(ChunkError) {
    root = disk.path
    number = disk.number
    marker = DiskMarker(diskID: disk.id, nodeID: store.nodeID, clusterID: store.clusterID)
    self.files = files
    self.time = time
    self.random = random
    self.log = log
    packs = ChunkPacks(
      onDisk: root, files: files, unsynced: unsynced, time: time, random: random, log: log
    )
    packsChunks = store.packsChunks
    minFreeBytes = disk.minFreeBytes
    queue = try DiskQueue(disk.number, threads: store.threadsPerDisk, policy: store.monitoring, time: time)
    queue.onEvent { [weak self] event in
      if event == .longSync { self?.beginProbe() } else { onStall(event == .stalled) }
    }
  }

  deinit { queue.stop() }

  var isBusy: Bool { queue.isBusy }
  var name: String { marker.diskID }
  var transfers: DiskTransfers { state.withLock { $0.transfers } }

  /// The device of the disk's file system, or nil before the first check and after `close`.
  var device: UInt64? { state.withLock { $0.root?.device } }

  /// A random number that changes whenever unsynced writes may have been lost. A sync covers only the writes
  /// of its own incarnation.
  var incarnation: UInt64 { state.withLock { $0.incarnation } }

  /// Runs calls of the file system on the queue, see `DiskQueue.run`.
  func run<Output: Sendable>(
    _ lane: DiskQueue.Schedule.Lane, _ patience: Patience = .untilStalled, bytes: Int = 0,
    transfers: Int = 1, mustRun: Bool = false,
    _ body: @escaping @Sendable (DiskQueue.Progress) throws(FileError) -> Output
  ) async throws(ChunkError) -> Output {
    if bytes > 0 {
      state.withLock {
        if lane == .read { $0.transfers.reads += transfers } else { $0.transfers.writes += transfers }
      }
    }
    return try await queue.run(lane, patience, bytes: bytes, mustRun: mustRun) {
      progress throws(ChunkError) in
      do throws(FileError) { return try body(progress) } catch { throw .file(error) }
    }
  }

  // MARK: Checks

  func initialize() async throws(ChunkError) { try await initialize(with: marker) }

  func initialize(with marker: DiskMarker) async throws(ChunkError) {
    try await queue.run(.sync, .untilStalled.extended) { [self] _ throws(ChunkError) in
      do throws(DiskMarkerError) {
        try marker.initialize(root, isKnown: true, at: time.wall, in: files)
      } catch { throw .marker(error) }
    }
  }

  /// Reads the disk's marker. Returns nil if the marker is missing.
  func readMarker() async throws(ChunkError) -> DiskMarker? {
    try await queue.run(.read) { [self] _ throws(ChunkError) -> DiskMarker? in
      do throws(DiskMarkerError) { return try DiskMarker(at: root, in: files) } catch {
        guard case .missing = error else { throw .marker(error) }
        return nil
      }
    }
  }

  func hasLostMarker() async throws(ChunkError) -> Bool {
    try await run(.read) { [self] _ throws(FileError) in
      do throws(DiskMarkerError) {
        _ = try DiskMarker(at: root, in: files)
        return false
      } catch {
        if case .file(let cause) = error { throw cause }
      }
      return try files.hasTopDirectories(in: root)
    }
  }

  func check(writes: Bool) async throws(ChunkError) -> StorageSpace {
    try await check(for: marker, writes: writes)
  }

  /// Checks the disk against a marker and returns its space. After a remount, it throws `DiskError.remounted`
  /// until `close`.
  func check(for marker: DiskMarker, writes: Bool) async throws(ChunkError) -> StorageSpace {
    try await queue.run(writes ? .change : .read) { [self] progress throws(ChunkError) in
      do throws(DiskMarkerError) {
        let found = try DiskMarker(at: root, in: files)
        if !found.namesSameDisk(as: marker) { throw .foreign(found, expected: marker) }
      } catch {
        if case .file(let cause) = error { throw .file(cause) }
        throw .marker(error)
      }
      if let file = state.withLock({ $0.root?.file }), !isRoot(file) { throw .disk(.remounted(number)) }
      do throws(FileError) {
        if writes { try probe(progress) }
        let space = try files.space(at: root)
        lock(try openRoot())
        try packs.check(progress.record)
        return space
      } catch {
        throw .file(error)
      }
    }
  }

  private func openRoot() throws(FileError) -> File {
    if let file = state.withLock({ $0.root?.file }) { return file }
    let file = try files.open(root, [.read, .directory])
    let device = try file.status().device
    return state.withLock { state in
      // A concurrent check may have opened the root first.
      if let first = state.root?.file { return first }
      state.root = (file, device)
      packs.invalidate()
      return file
    }
  }

  /// True if a descriptor refers to the directory that is at the root's path now, and its file system
  /// responds.
  private func isRoot(_ file: File) -> Bool {
    guard let opened = try? file.status(), let found = try? files.status(of: root) else { return false }
    return opened.device == found.device && opened.inode == found.inode
  }

  /// True if the disk that was checked is still at its path.
  var isInPlace: Bool { state.withLock { $0.root?.file }.map(isRoot) ?? false }

  /// Locks the root to show other processes that the disk is in use, for as long as its root is open.
  private func lock(_ file: File) {
    do { try file.lock() } catch {
      // Some file systems cannot lock a directory. Otherwise the next check tries again.
      log.debug("disk not locked", ["disk": .string(marker.diskID), "cause": .error(error)])
    }
  }

  /// Releases the disk until the next check, so that it can be unmounted.
  func close() {
    _ = state.withLock { state in
      state.incarnation = .random(in: 1 ... .max)
      return state.root.take()
    }
    unsynced.includeAll()
  }

  /// Checks that the disk takes writes. A full disk passes: its chunks can be read.
  private func probe(_ progress: DiskQueue.Progress) throws(FileError) {
    packs.closeOpenPack()
    do {
      // The top directories are missing after `rm -r *`, which spares the marker.
      try files.createTopDirectories(in: root)
      unsynced.includeAll()
      progress.record()
      // The root may accept files although the top directories do not, as after a `chown` without -R.
      try storeProbeFile(in: root / FolderHash.directoryName(1))
    } catch {
      if !error.isOutOfSpace { throw error }
    }
  }

  /// Creates the file by which a single node knows that the disk has chunks of a cluster.
  func markAsHeld() async throws(ChunkError) {
    try await run(.change) { [self] _ throws(FileError) in
      do throws(FileError) {
        try files.open(root / DiskMarker.clusterFileName, [.write, .create]).close()
      } catch {
        if !error.isOutOfSpace { throw error }
      }
    }
  }

  /// Stores a small file, reads it and removes it.
  private func storeProbeFile(in directory: FilePath) throws(FileError) {
    // The name is random, since checks may run at the same time.
    let path = directory / ".wormfs_probe.\(random.next(below: .max))"
    let file = try files.open(path, [.read, .write, .create, .truncate])
    try files.remove(path)
    let bytes = marker.encoded()
    try file.write(bytes, at: 0)
    try file.syncData()
    var found = ByteBuffer()
    try file.read(exactly: bytes.count, into: &found, at: 0)
    try file.close()
  }

  /// The number of chunks that are read before a disk that was offline takes writes.
  private static let sampleMaximum = 200
  private static let samplePerDirectory = 4

  func sample() async throws(ChunkError) -> (chunks: Int, corrupt: Int) {
    try await run(.read) { [self] progress throws(FileError) in
      var chunks = 0
      var corrupt = 0
      for _ in 0..<Self.sampleMaximum where chunks < Self.sampleMaximum {
        let number = Int(random.next(below: UInt64(FolderHash.topDirectories))) + 1
        let found = try chunkNames(in: FolderHash.directoryName(number), progress)
        let inFolder = try found.folders.first.map { folder throws(FileError) in
          try files.chunkNames(in: folder, root).names
        }
        progress.record()
        for name in (found.names + (inFolder ?? [])).prefix(Self.samplePerDirectory) {
          if try isCorrupt(name) { corrupt += 1 }
          chunks += 1
          progress.record()
        }
      }
      return (chunks, corrupt)
    }
  }

  private func isCorrupt(_ name: ChunkFileName) throws(FileError) -> Bool {
    guard let packed = try packs.read(name) else { return try files.verifyChunk(root / name.path) != nil }
    return (try? ChunkFile(parsing: packed.bytes)) == nil
  }

  // MARK: Syncing

  func sync(_ patience: Patience) async throws(ChunkError) {
    guard let file = state.withLock({ $0.root?.file }) else { throw .disk(.offline(number, reason: nil)) }
    try await queue.run(.sync, patience) { [self] progress in
      guard let failure = failure(ofSyncing: file, progress) else { return }
      state.withLock {
        $0.syncFailure = failure
        $0.incarnation = .random(in: 1 ... .max)
      }
    }
    if let failure = state.withLock({ $0.syncFailure.take() }) { throw failure }
  }

  private func failure(ofSyncing file: File, _ progress: DiskQueue.Progress) -> ChunkError? {
    do { try unsynced.sync(file, in: files, progress.record) } catch {
      return .file(error)
    }
    // Chunks are written by path, so after a remount they may be on a file system that was not synced. A
    // directory without the marker has received no chunks.
    guard !isRoot(file), (try? files.status(of: root)) != nil else { return nil }
    return (try? files.exists(root / DiskMarker.fileName)) == false ? nil : .disk(.remounted(number))
  }

  /// Stores a small file beside a long sync. If the disk hangs, this call misses its deadline long before the sync does.
  private func beginProbe() {
    let begins = state.withLock { state in
      defer { state.isProbing = true }
      return !state.isProbing
    }
    guard begins else { return }
    queue.start { [self] in
      do throws(FileError) { try storeProbeFile(in: root) } catch {
        // An error also proves that the disk responds, and the sync reports its own errors.
        log.debug("disk not probed", ["disk": .string(marker.diskID), "cause": .error(error)])
      }
    } completion: { [state] in
      state.withLock { $0.isProbing = false }
    }
  }

  // MARK: Writing

  /// The number of attempts to create a chunk file. Concurrent calls may remove the folder together with its
  /// last chunk.
  private static let createAttemptsMaximum = 10

  func write(
    _ pieces: [ByteBuffer], as name: ChunkFileName, of fileID: UUID, _ patience: Patience
  ) async throws(ChunkError) {
    let bytes = pieces.reduce(0) { $0 + $1.count }
    let owner = try await run(.change, patience, bytes: bytes) { [self] progress throws(FileError) -> UUID? in
      if packsChunks, Pack.takes(chunkOf: bytes, inStripe: name.name.stripe),
        try pack(pieces, as: name, progress)
      {
        return nil
      }
      var isCreated = false
      do throws(FileError) {
        switch try createWithTopDirectory(name, of: fileID) {
        case .taken(let owner): return owner
        case .created(let file, let replaces):
          isCreated = true
          state.withLock { $0.hasCreatedChunk = true }
          try file.write(gathering: pieces, at: 0)
          let parent = file.path.parent
          try unsynced.add(
            chunksIn: file, from: 0, count: bytes,
            newIn: name.hasOwnFolder ? [parent, parent.parent] : [parent])
          let wasPacked = try packs.length(of: name) != nil
          if wasPacked { try packs.remove([name]) }
          // A caller that has given up has put the chunk on another disk. The file stays if it replaced a
          // chunk that a stripe may still refer to.
          if !replaces, !wasPacked, !progress.isAwaited { discard(name, isCreated: true) }
          return nil
        }
      } catch {
        discard(name, isCreated: isCreated)
        throw error
      }
    }
    if let owner { throw .folderTaken(name.folder, by: owner) }
  }

  func pack(_ chunks: [SmallChunk]) async throws(ChunkError) {
    let now = time.wall
    let bytes = chunks.reduce(0) { $0 + $1.bytes.count }
    let packed = chunks.filter { 1...Pack.chunkBytesMaximum ~= $0.bytes.count }.compactMap { chunk in
      PackedName(chunk.name).map { PackedChunk(name: $0, bytes: chunk.bytes, modified: now) }
    }
    let names = Set(packed.map(\.name)).sorted()
    guard names.count == chunks.count, bytes <= Pack.appendBytesMaximum else {
      throw .invalid("chunks do not fit into a pack")
    }
    let isInPlace = try await run(.change, bytes: bytes) { [self] progress throws(FileError) in
      try packs.withWriter(progress.record) { _ throws(FileError) in
        let former = try packs.records(of: names.map { $0...$0 }, progress.record)
        try packs.append(packed, replacing: former, syncs: true).close()
        if !former.isEmpty { try packs.storeRemovals() }
      }
      state.withLock { $0.hasCreatedChunk = true }
      return self.isInPlace
    }
    if !isInPlace { throw .disk(.remounted(number)) }
  }

  /// Writes a chunk to a pack. Returns false if the chunk needs a separate file. That includes a disk whose
  /// packs are gone, where writing the file reveals the cause.
  private func pack(_ pieces: [ByteBuffer], as name: ChunkFileName, _ progress: DiskQueue.Progress)
    throws(FileError) -> Bool
  {
    guard let packed = PackedName(name) else { return false }
    var bytes = ByteBuffer(capacity: pieces.reduce(0) { $0 + $1.count })
    for piece in pieces { bytes.append(piece) }
    let chunk = PackedChunk(name: packed, bytes: bytes, modified: time.wall)
    let written = try FileError.nilIfNotFound { () throws(FileError) in
      try packs.write(chunk)
    }
    guard let wasPacked = written else { return false }
    state.withLock { $0.hasCreatedChunk = true }
    let hadFile = try unsynced.remove(root / name.path, in: files)
    if !wasPacked, !hadFile, !progress.isAwaited { try packs.remove([name]) }
    return true
  }

  private enum Creation {
    case created(File, replaces: Bool)
    /// Another file has this folder.
    case taken(by: UUID)
  }

  /// Like `create`, but also works on a disk that was copied without its empty directories.
  private func createWithTopDirectory(_ name: ChunkFileName, of fileID: UUID) throws(FileError) -> Creation {
    do { return try create(name, of: fileID) } catch {
      let (opened, wasUsed) = state.withLock { ($0.root?.file, $0.hasCreatedChunk) }
      guard error.isNotFound, let opened, isRoot(opened), try files.exists(root / DiskMarker.fileName) else {
        throw error
      }
      // A disk that was emptied while in use must become suspect, so that its chunks are written again.
      if wasUsed, try !files.hasTopDirectories(in: root) { throw error }
    }
    let directory = (root / name.path).parent
    do { try files.createDirectory(name.hasOwnFolder ? directory.parent : directory) } catch {
      guard error.number == .exists else { throw error }
    }
    try files.syncDirectory(root)
    return try create(name, of: fileID)
  }

  /// Creates a chunk's file, and its folder if the folder is missing. The top directory is not created, so
  /// that a missing mount is an error.
  private func create(_ name: ChunkFileName, of fileID: UUID) throws(FileError) -> Creation {
    let path = root / name.path
    let isFirst = name.name.stripe == 0 && name.name.version == 1
    // The folder of a new file is probably missing.
    var createsFolder = name.hasOwnFolder && isFirst
    var attempts = 0
    var replaces = false
    while true {
      do {
        if createsFolder { try files.createDirectory(path.parent) }
      } catch {
        guard error.number == .exists else { throw error }
        if isFirst, let owner = try files.owner(ofFolder: path.parent), owner != fileID {
          return .taken(by: owner)
        }
      }
      do {
        return .created(try files.open(path, [.write, .create, .exclusive]), replaces: replaces)
      } catch {
        attempts += 1
        guard attempts < Self.createAttemptsMaximum else { throw error }
        if error.number == .exists {
          // The existing file is a damaged chunk, or was left by a crash or a failed write. Only a folder can
          // belong to another file, since a name with a prefix has the file's ID.
          if name.hasOwnFolder, case .success(let header)? = try files.readChunkHeader(path)?.header,
            header.fileID != fileID
          {
            return .taken(by: header.fileID)
          }
          try unsynced.remove(path, in: files)
          replaces = true
        } else if error.isNotFound, name.hasOwnFolder {
          createsFolder = true
        } else {
          throw error
        }
      }
    }
  }

  /// Removes the remains of a failed write, since a full disk needs the space. A file that cannot be removed
  /// is an orphan.
  ///
  /// - Parameter isCreated: false spares the file, which may be the chunk that a repair could not read.
  private func discard(_ name: ChunkFileName, isCreated: Bool) {
    do {
      if isCreated { try removeFile(name) } else { try removeFolder(of: name) }
    } catch {
      log.debug("torn chunk not removed", ["cause": .error(error)])
    }
  }

  func remove(_ names: [ChunkFileName]) async throws(ChunkError) {
    try await run(.change, mustRun: true) { [self] progress throws(FileError) in
      var failure: FileError?
      for name in names {
        do throws(FileError) { try removeFile(name) } catch { failure = error }
        progress.record()
      }
      reclaimAtOnce(try packs.remove(names, progress.record), progress)
      if let failure { throw failure }
    }
  }

  private func removeFile(_ name: ChunkFileName) throws(FileError) {
    try unsynced.remove(root / name.path, in: files)
    try removeFolder(of: name)
  }

  private func removeFolder(of name: ChunkFileName) throws(FileError) {
    if name.hasOwnFolder { try files.removeIfEmpty(root / name.folder) }
  }
}

// MARK: Reading

extension LocalChunkDisk {
  func read(
    _ name: ChunkFileName, into shard: ShardBuffer, _ patience: Patience
  ) async throws(ChunkError) -> Result<ChunkHeader, ChunkDamage.Kind> {
    try await run(.read, patience, bytes: shard.bytes.count) { [self] _ throws(FileError) in
      try read(name, into: shard, describes: false, with: ChunkPacks.Reader())
    }
  }

  private func read(
    _ name: ChunkFileName, into shard: ShardBuffer, describes: Bool, with reader: ChunkPacks.Reader
  ) throws(FileError) -> Result<ChunkHeader, ChunkDamage.Kind> {
    defer { withExtendedLifetime(shard) {} }
    let header = try find { () throws(FileError) in
      try packs.read(name, with: reader).map { Self.copy($0.bytes, into: shard.memory) }
    } otherwise: { () throws(FileError) in
      let file = try files.open(root / name.path, .read)
      let header = try Self.read(file, into: shard.memory)
      try file.close()
      return header
    }
    return header.flatMap { Self.verify($0, shard.bytes, describes: describes) }
  }

  /// Examines all chunks in one call of the queue, since waking a thread costs more than reading a small
  /// chunk.
  func examine(_ chunks: [ChunkProbe], _ depth: CheckDepth, _ patience: Patience) async throws(ChunkError)
    -> [Result<ExaminedChunk, ChunkError>]
  {
    let bytes = depth == .quick ? 0 : chunks.reduce(0) { $0 + $1.dataBytes }
    return try await run(.read, patience, bytes: bytes, transfers: chunks.count) { [self] progress in
      let reader = ChunkPacks.Reader()
      return chunks.map { chunk in
        // A disk that has stalled is not to be kept busy for a caller that has given up.
        guard progress.isAwaited else { return .failure(.disk(.stalled(number))) }
        defer { progress.record() }
        do throws(FileError) {
          if depth == .quick { return .success(.length(try length(of: chunk.name, with: reader))) }
          let shard = ShardBuffer(bytes: ShardBuffer.allocate(chunk.dataBytes))
          let header = try read(chunk.name, into: shard, describes: depth == .deep, with: reader)
          return .success(ExaminedChunk(header, data: depth == .deep ? shard.bytes : ByteBuffer()))
        } catch {
          return .failure(.file(error))
        }
      }
    }
  }

  func read(_ range: Range<Int>, of name: ChunkFileName, dataBytes: Int) async throws(ChunkError)
    -> ByteBuffer
  {
    try await run(.read, .untilLate, bytes: range.count) { [self] _ throws(FileError) in
      func read(from file: File, _ chunk: Range<Int>) throws(FileError) -> ByteBuffer {
        let headerBytes = chunk.count - dataBytes
        guard Self.headerLengths ~= headerBytes, range.upperBound <= dataBytes else { return ByteBuffer() }
        // Otherwise the kernel would treat the read of the header as the start of a sequential read, and read
        // ahead.
        try file.advise(.random)
        var bytes = ByteBuffer(capacity: headerBytes + range.count)
        try file.read(into: &bytes, count: headerBytes, at: chunk.lowerBound)
        try file.read(into: &bytes, count: range.count, at: chunk.lowerBound + headerBytes + range.lowerBound)
        return bytes
      }
      if let packed = try packs.withPlace(of: name, read) { return packed }
      return try FileError.nilIfNotFound { () throws(FileError) in
        let file = try files.open(root / name.path, .read)
        let bytes = try read(from: file, 0..<(try file.status().bytes))
        try file.close()
        return bytes
      } ?? ByteBuffer()
    }
  }

  /// Looks for a chunk in the packs, then for its file, and then in the packs again, where it may just have been moved.
  private func find<Output>(
    _ packed: () throws(FileError) -> Output?, otherwise file: () throws(FileError) -> Output
  ) throws(FileError) -> Output {
    if let found = try packed() { return found }
    do { return try file() } catch {
      guard error.isNotFound, let found = try packed() else { throw error }
      return found
    }
  }

  func verify(
    _ name: ChunkFileName, dataBytes: Int, _ patience: Patience
  ) async throws(ChunkError) -> Result<ChunkHeader, ChunkDamage.Kind> {
    try await read(name, into: ShardBuffer(bytes: ShardBuffer.allocate(dataBytes)), patience)
  }

  private static let headerLengths = ChunkFormat.version1.headerBytesMinimum...ChunkHeader.bytesMaximum

  /// Copies the data of a packed chunk into `shard`, and returns the bytes of its header, as `read` does.
  private static func copy(_ chunk: ByteBuffer, into shard: UnsafeMutableRawBufferPointer) -> Result<
    ByteBuffer, ChunkDamage.Kind
  > {
    let headerBytes = chunk.count - shard.count
    guard headerLengths ~= headerBytes else { return .failure(.wrongLength(chunk.count)) }
    chunk.slice(from: headerBytes, count: shard.count).withReadableBytes { shard.copyMemory(from: $0) }
    return .success(chunk.slice(from: 0, count: headerBytes))
  }

  private static func read(
    _ file: File, into shard: UnsafeMutableRawBufferPointer
  ) throws(FileError) -> Result<ByteBuffer, ChunkDamage.Kind> {
    let fileBytes = try file.status().bytes
    let headerBytes = fileBytes - shard.count
    guard headerLengths ~= headerBytes else { return .failure(.wrongLength(fileBytes)) }
    var header = ByteBuffer(capacity: headerBytes)
    var bytesRead = 0
    try header.withWritableBytes(minimum: headerBytes) { memory throws(FileError) in
      let memory = UnsafeMutableRawBufferPointer(rebasing: memory[..<headerBytes])
      bytesRead = try file.read(scattering: [memory, shard], at: 0)
      return headerBytes
    }
    guard bytesRead == fileBytes else { return .failure(.wrongLength(bytesRead)) }
    return .success(header)
  }

  private static func verify(
    _ header: ByteBuffer, _ data: ByteBuffer, describes: Bool
  ) -> Result<ChunkHeader, ChunkDamage.Kind> {
    let headerBytes = header.count
    do throws(ChunkFormatError) {
      let header = try header.withReadableBytes { bytes throws(ChunkFormatError) in
        guard try ChunkHeader.format(of: bytes).headerBytes == headerBytes else {
          throw .invalidHeaderLength(headerBytes)
        }
        return try ChunkHeader(parsing: bytes, includingDescription: describes)
      }
      try ChunkFile.validate(header, data)
      return .success(header)
    } catch {
      return .failure(.corrupt(error))
    }
  }

  func contents(of name: ChunkFileName, bytesMaximum: Int) async throws(ChunkError) -> ByteBuffer {
    try await run(.read, bytes: bytesMaximum) { [self] _ throws(FileError) in
      let path = root / name.path
      let bytes = try find { () throws(FileError) in
        try packs.read(name)?.bytes
      } otherwise: { () throws(FileError) in
        try files.contents(of: path, bytesMaximum: bytesMaximum)
      }
      guard bytes.count <= bytesMaximum else {
        throw .fileTooLarge(path: path, bytes: bytes.count, bytesMaximum: bytesMaximum)
      }
      return bytes
    }
  }

  /// Drops chunks from the page cache. It drops whole packs, because the kernel keeps pages that a range
  /// covers only in part.
  func dropCache(of names: [ChunkFileName]) async throws(ChunkError) {
    try await run(.read, transfers: names.count) { [self] progress throws(FileError) in
      for path in Set(
        try names.map { name throws(FileError) in try packs.path(of: name) ?? root / name.path })
      {
        do throws(FileError) {
          let file = try files.open(path, .read)
          try file.advise(.dontNeed)
          try file.close()
        } catch {
          // The read that follows reports the error.
          log.debug("chunk cache not dropped", ["cause": .error(error)])
        }
        progress.record()
      }
    }
  }

  func length(of name: ChunkFileName, _ patience: Patience) async throws(ChunkError) -> Int {
    try await run(.read, patience) { [self] _ throws(FileError) in
      try length(of: name, with: ChunkPacks.Reader())
    }
  }

  private func length(of name: ChunkFileName, with reader: ChunkPacks.Reader) throws(FileError) -> Int {
    try find { () throws(FileError) in
      try packs.length(of: name, with: reader)
    } otherwise: { () throws(FileError) in
      try files.status(of: root / name.path).bytes
    }
  }

  func list(_ directory: String) async throws(ChunkError) -> (names: [ChunkFileName], folders: [String]) {
    try await run(.read) { [self] progress throws(FileError) in
      try chunkNames(in: directory, progress)
    }
  }

  /// Lists the chunks of a directory. Files are listed before packs, so that a chunk which is being moved
  /// into a pack is not missed.
  func chunkNames(in directory: String, _ progress: DiskQueue.Progress) throws(FileError) -> (
    names: [ChunkFileName], folders: [String]
  ) {
    let found = try unlessDamaged { () throws(FileError) in try files.chunkNames(in: directory, root) }
    let (names, folders) = found ?? ([], [])
    guard let number = Int(directory) else { return (names, folders) }
    let known = Set(names)
    return (
      names + (try packs.names(inTopDirectory: number, progress.record)).filter { !known.contains($0) },
      folders
    )
  }

  func headers(of names: [ChunkFileName]) async throws(ChunkError) -> [FoundChunk] {
    try await run(.read) { [self] progress throws(FileError) in
      var chunks: [FoundChunk] = []
      let reader = ChunkPacks.Reader()
      for name in names {
        progress.record()
        let found = try unlessDamaged { () throws(FileError) in
          try FileError.nilIfNotFound { () throws(FileError) in try header(of: name, with: reader) }
        }
        guard let found else { continue }
        chunks.append(
          FoundChunk(
            disk: number, folder: name.folder, name: name.name, fileBytes: found.bytes,
            dataBytes: found.dataBytes, modified: found.modified, header: found.header))
      }
      return chunks
    }
  }

  private func header(of name: ChunkFileName, with reader: ChunkPacks.Reader) throws(FileError)
    -> FoundChunkFile
  {
    try find { () throws(FileError) in
      try packs.read(name, with: reader).map {
        FoundChunkFile($0.bytes, bytes: $0.bytes.count, modified: $0.modified)
      }
    } otherwise: { () throws(FileError) in
      try files.readExistingChunkHeader(root / name.path)
    }
  }

  /// Returns nil for a file or folder with a damaged inode or sector, so that a scan goes on. The check of
  /// its stripe reports the damage.
  private func unlessDamaged<Output>(_ read: () throws(FileError) -> Output?) throws(FileError) -> Output? {
    do { return try read() } catch {
      guard error.isCorruption || error.number == .inputOutput else { throw error }
      // Opening the marker throws if the whole disk has failed, which must not be skipped.
      try files.open(root / DiskMarker.fileName, .read).close()
      log.warning(
        "scan skips what the disk cannot read",
        ["cause": .error(error), "hint": "check its file system with fsck"])
      return nil
    }
  }

  func hasFolder(_ folder: String) async throws(ChunkError) -> Bool {
    try await run(.read) { [self] _ throws(FileError) in try files.exists(root / folder) }
  }
}
