import Core
import Files
import Observability
import Runtime

extension ChunkStore {
  /// The marker that a disk must have.
  func marker(of disk: DiskConfiguration) -> DiskMarker {
    DiskMarker(diskID: disk.id, nodeID: configuration.nodeID, clusterID: configuration.clusterID)
  }

  /// Prepares a new disk. Call it once in the life of a disk, see `DiskMarker.initialize`.
  public func initialize(_ number: DiskNumber) async throws(ChunkError) {
    guard let disk = state.withLock({ $0.monitor[number] }) else { throw .disk(.notFound(number)) }
    // It may be the descriptor of a deleted directory.
    syncs.close(number)
    try await perform { [self] () throws(ChunkError) in
      do throws(DiskMarkerError) {
        try marker(of: disk.configuration).initialize(disk.configuration.path, in: files)
      } catch {
        throw .marker(error)
      }
    }
    await check([number])
  }

  /// Initializes the disks again whose marker was deleted with their content, and returns them.
  ///
  /// A disk that is not mounted has no marker either. It leaves an empty directory, as its root or above it, and is left alone.
  public func initializeDeletedDisks() async throws(ChunkError) -> [DiskInfo] {
    var deleted: [DiskInfo] = []
    for disk in disks where try await perform({ [self] in isDeleted(disk.configuration.path) }) {
      try await initialize(disk.number)
      deleted.append(disk)
    }
    return deleted
  }

  private func isDeleted(_ root: FilePath) -> Bool {
    do throws(FileError) {
      if try files.exists(root / DiskMarker.fileName) { return false }
      return try !files.list(try files.exists(root) ? root : root.parent).isEmpty
    } catch {
      log.debug("disk not examined", ["path": .describing(root), "cause": .error(error)])
      return false
    }
  }

  /// Adds a disk that was initialized before, or is to be initialized next.
  public func add(_ disk: DiskConfiguration) async throws(ChunkError) {
    do throws(DiskError) {
      try state.withLock { state throws(DiskError) in try state.monitor.add(disk) }
    } catch {
      throw .disk(error)
    }
    await check([disk.number])
  }

  /// Stops using a disk. Its files stay.
  public func removeDisk(_ number: DiskNumber) throws(ChunkError) {
    do throws(DiskError) {
      try state.withLock { state throws(DiskError) in try state.monitor.remove(number) }
    } catch {
      throw .disk(error)
    }
    syncs.close(number)
  }

  /// Lets a disk take no new chunks, while `move` empties it, or ends that.
  public func setDraining(_ number: DiskNumber, _ isDraining: Bool) {
    state.withLock { $0.monitor.setDraining(number, isDraining) }
  }

  /// Checks all disks, and returns when their states are known. Call it once before other operations.
  public func checkDisks() async { await check(disks.map(\.number)) }

  /// Checks all disks at every interval of the policy, until the task is cancelled.
  public func monitorDisks() async {
    while true {
      await checkDisks()
      do { try await time.sleep(for: configuration.monitoring.checkInterval) } catch { return }
    }
  }

  private func check(_ disks: [DiskNumber]) async {
    // One job for each disk, so that a disk that hangs does not delay the others.
    await withTaskGroup(of: Void.self) { group in
      for disk in disks {
        group.addTask { [self] in
          do throws(PoolError) {
            try await pool.run(whenFull: .wait) { [self] in checkNow(disk) }
          } catch {
            // Cancelled or shutting down: the state stays.
            log.debug("disk not checked", ["disk": .uint(UInt64(disk.rawValue))])
          }
        }
      }
    }
  }

  /// Checks the marker and the space of a disk, and after errors also whether it stores a file.
  func checkNow(_ number: DiskNumber) {
    guard let disk = state.withLock({ $0.monitor[number] }) else { return }
    let path = disk.configuration.path
    var space: StorageSpace?
    var failure = ""
    do throws(DiskMarkerError) {
      let (found, expected) = (try DiskMarker(at: path, in: files), marker(of: disk.configuration))
      let isExpected =
        found.diskID == expected.diskID && found.nodeID == expected.nodeID
        && found.clusterID == expected.clusterID
      if !isExpected { throw .foreign(found, expected: expected) }
      do throws(FileError) {
        if disk.state == .suspect || disk.state == .offline && disk.wasOnline { try probe(path) }
        space = try files.space(at: path)
        lock(try syncs.open(number, path, in: files), of: disk)
      } catch {
        throw .file(error)
      }
    } catch {
      if case .file(let cause) = error, cause.isOutOfDescriptors {
        // This says nothing about the disk, so its state stays until the next check.
        return log.warning("disk not checked", ["path": .describing(path), "cause": .error(cause)])
      }
      failure = "\(error)"
    }
    let change = state.withLock { state in
      if let space {
        return state.monitor.checkSucceeded(
          number, totalBytes: space.totalBytes, availableBytes: space.availableBytes, at: time.wall)
      }
      return state.monitor.checkFailed(number, reason: failure, at: time.wall)
    }
    if change?.to == .offline { syncs.close(number) }
    report(change)
    if change?.to == .validating {
      let failure = validate(disk)
      report(state.withLock { $0.monitor.validated(number, failure: failure) })
    }
  }

  /// Shows other processes that the disk is in use, for as long as its root is open.
  private func lock(_ root: File, of disk: DiskInfo) {
    do throws(FileError) { try root.lock() } catch {
      // Some file systems cannot lock a directory. Otherwise the next check tries again.
      log.debug("disk not locked", ["disk": .string(disk.id), "cause": .error(error)])
    }
  }

  private static let probeName = ".wormfs_probe"

  /// Stores a small file and reads it. A full disk passes: its chunks can be read.
  private func probe(_ root: FilePath) throws(FileError) {
    // Checks may run at the same time.
    let path = root / "\(Self.probeName).\(random.next(below: .max))"
    let file = try files.open(path, [.read, .write, .create, .truncate])
    let bytes = DiskMarker(diskID: "", nodeID: "", clusterID: "").encoded()
    do throws(FileError) {
      try file.write(bytes, at: 0)
      try file.syncData()
      var found = bytes
      found.clear()
      try file.read(exactly: bytes.count, into: &found, at: 0)
      // They are missing after `rm -r *`, which spares the marker.
      try files.createTopDirectories(in: root)
    } catch {
      if !error.isOutOfSpace { throw error }
    }
    try file.close()
    try files.remove(path)
  }

  // MARK: Validation

  /// The number of chunks that are read before a disk that was offline takes writes.
  private static let sampleMaximum = 200
  /// One chunk in so many may be corrupt.
  private static let corruptFraction = 10

  /// Reads a sample of the chunks on a disk that is back. The caller compares it with the metadata, after `onChange`.
  ///
  /// - Returns: the reason why the disk should take no writes.
  private func validate(_ disk: DiskInfo) -> String? {
    let root = disk.configuration.path
    var (chunks, corrupt) = (0, 0)
    do throws(FileError) {
      for _ in 0..<Self.sampleMaximum where chunks < Self.sampleMaximum {
        let number = Int(random.next(below: UInt64(FolderHash.topDirectories))) + 1
        let found = try files.chunkNames(in: FolderHash.directoryName(number), root)
        let inFolder = try found.folders.first.map { folder throws(FileError) in
          try files.chunkNames(in: folder, root).names
        }
        for name in (found.names + (inFolder ?? [])).prefix(Self.samplePerDirectory) {
          if try files.verifyChunk(root / name.path) != nil { corrupt += 1 }
          chunks += 1
        }
      }
    } catch {
      return "\(error)"
    }
    return corrupt * Self.corruptFraction > chunks ? "\(corrupt) of \(chunks) chunks are corrupt" : nil
  }

  private static let samplePerDirectory = 4

  // MARK: Failures

  /// Records that a disk failed to write or read a chunk, and begins a check.
  func recordFailure(of disk: DiskNumber, _ error: FileError) {
    if error.isOutOfDescriptors { return }
    if error.isOutOfSpace {
      state.withLock { $0.monitor.wasFull(disk) }
      return
    }
    let change = state.withLock { $0.monitor.accessFailed(disk, reason: "\(error)") }
    report(change)
    if change != nil { beginCheck(of: disk) }
  }

  /// Checks a disk in the background, unless a check is queued.
  func beginCheck(of disk: DiskNumber) {
    guard state.withLock({ $0.checking.insert(disk).inserted }) else { return }
    do {
      try pool.start { [self] in
        _ = state.withLock { $0.checking.remove(disk) }
        checkNow(disk)
      }
    } catch {
      // Shutting down.
      _ = state.withLock { $0.checking.remove(disk) }
    }
  }
}
