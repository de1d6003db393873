// Tiering: moves a volume's data to remote storage and back. The description (`.vif`) decides where the data
// is. It changes when the new copy is complete, and the old one is removed after that. `OrphanedObjects`
// records remote objects that no description names yet, or names any more.

import Core
import Disk
import Runtime

extension NeedleVolume {
  /// True when the data is on remote storage only.
  public var isRemote: Bool { state.withLock { $0.content?.isRemote ?? false } }

  // MARK: To remote storage

  /// Moves the data to remote storage. From now on the volume accepts only deletions, which have no records.
  ///
  /// - Parameters:
  ///   - key: an object key that was never used before.
  ///   - keepsFile: keeps the local file, and reads from it.
  ///   - concurrency: limit of parts that are sent at a time; nil for the default.
  public func moveData(
    to name: RemoteStorageName, as key: String, keepsFile: Bool = false, concurrency: Int? = nil,
    onProgress: @escaping TransferProgressHandler = { (_) async throws(NeedleError) in }
  ) async throws(NeedleError) {
    guard let storage = parts.remotes[name] else { throw .tiered(id) }
    try await excludingCompaction { () async throws(NeedleError) in
      let (data, bytes) = try await stopWrites()
      var object = VolumeInfo.RemoteFile()
      object.backendType = name.type
      object.backendID = name.id
      object.key = key
      object.fileBytes = UInt64(bytes)
      object.modifiedAt = UInt64(max(0, parts.time.wall.seconds))
      object.fileExtension = VolumeFile.data.rawValue
      let failure: NeedleError?
      do throws(NeedleError) {
        try await recordOrphan(object, replacesFile: !keepsFile)
        try await storage.store(data, bytes: bytes, as: key, concurrency: concurrency, onProgress: onProgress)
        try await compare(data, bytes: bytes, with: object, in: storage)
        failure = try await switchToObject(object, in: storage, keepsFile: keepsFile)
      } catch {
        // If it is unknown which description is on disk, the next start reads it, and the data is in both
        // places.
        if !state.withLock({ $0.readOnly.contains(.quarantined) }) {
          resumeWrites()
          await remove(object, from: storage)
        }
        throw error
      }
      if let failure { throw failure }
    }
  }

  /// Rejects writes from now on, and syncs the files.
  private func stopWrites() async throws(NeedleError) -> (data: File, bytes: Int) {
    try await exclusively { [self] () throws(NeedleError) in
      let content = try openContent()
      let bytes = try NeedleError.wrapFileErrors { () throws(FileError) in
        try content.sync()
        return try content.data.status().bytes
      }
      state.withLock { _ = $0.readOnly.insert(.tiered) }
      return (content.data, bytes)
    }
  }

  private func resumeWrites() {
    state.withLock { if $0.info.files.isEmpty { $0.readOnly.remove(.tiered) } }
  }

  private func recordOrphan(
    _ object: VolumeInfo.RemoteFile, replacesFile: Bool
  ) async throws(NeedleError) {
    var changed = object
    if !replacesFile { changed.fileExtension = "" }
    let orphan = changed
    try await onDisks { [self] () throws(NeedleError) in
      try parts.orphanedObjects.record([orphan], of: paths, parts.files)
    }
  }

  /// Compares the first and the last bytes of the object with the file, before the volume depends on it.
  private func compare(
    _ data: File, bytes: Int, with object: VolumeInfo.RemoteFile, in storage: any RemoteStorage
  ) async throws(NeedleError) {
    let remote = RemoteData(object: object, storage: storage).file
    try await onReaders { () throws(NeedleError) in
      for offset in [0, max(0, bytes - 4096)] {
        var local = ByteBuffer()
        var uploaded = ByteBuffer()
        let count = min(4096, bytes - offset)
        try NeedleError.wrapFileErrors { () throws(FileError) in
          try data.read(exactly: count, into: &local, at: offset)
          try remote.read(exactly: count, into: &uploaded, at: offset)
        }
        guard local == uploaded else {
          throw .remoteStorage(
            "\(object.storage)/\(object.key) differs from the uploaded data at offset \(offset)")
        }
      }
    }
  }

  /// Switches the volume to the object, and removes the file.
  ///
  /// - Throws: when the data remains where it was.
  /// - Returns: the error if the file could not be removed. The next start removes it.
  private func switchToObject(
    _ object: VolumeInfo.RemoteFile, in storage: any RemoteStorage, keepsFile: Bool
  ) async throws(NeedleError) -> NeedleError? {
    // All in one step, because the caller may be cancelled meanwhile.
    try await exclusively { [self] () throws(NeedleError) in
      let content = try openContent()
      var info = info
      info.files.append(object)
      try commit(info)
      let moved =
        keepsFile
        ? content : content.with(data: RemoteData(object: object, storage: storage).file, isRemote: true)
      state.withLock { state in
        state.info = info
        state.content = moved
      }
      do throws(NeedleError) {
        if !keepsFile {
          try NeedleError.wrapFileErrors { () throws(FileError) in
            try parts.files.removeDurably(paths.path(.data))
          }
        }
        try parts.orphanedObjects.forget([object], of: paths, parts.files)
        return nil
      } catch {
        return error
      }
    }
  }

  // MARK: Back to local disk

  /// Moves the data back from remote storage. The volume still accepts only deletions until it is marked
  /// writable.
  ///
  /// - Parameter keepsObject: keeps the remote object.
  public func moveDataBack(
    keepsObject: Bool = false, concurrency: Int? = nil,
    onProgress: @escaping TransferProgressHandler = { (_) async throws(NeedleError) in }
  ) async throws(NeedleError) {
    try await excludingCompaction { () async throws(NeedleError) in
      guard let object = info.files.first else { throw .notTiered(id) }
      guard let storage = parts.remotes[object.storage] else { throw .tiered(id) }
      if isRemote { try await download(object, from: storage, concurrency, onProgress) }
      try await onDisks { [self] () throws(NeedleError) in
        // Earlier records of the object are obsolete.
        try parts.orphanedObjects.forget([object], of: paths, parts.files)
      }
      if !keepsObject { try await recordOrphan(object, replacesFile: false) }
      try await exclusively { [self] () throws(NeedleError) in
        let content = try openContent()
        let data = try NeedleError.wrapFileErrors { () throws(FileError) in
          try parts.files.open(paths.path(.data), [.read, .write])
        }
        var info = info
        info.files.removeFirst()
        try commit(info)
        state.withLock { state in
          state.info = info
          state.content = content.with(data: data, isRemote: false)
          if info.files.isEmpty {
            state.readOnly.remove(.tiered)
            state.readOnly.insert(.markedDeletable)
          }
        }
      }
      if !keepsObject { await remove(object, from: storage) }
    }
  }

  /// Downloads the data file, which appears under its name when it is complete and durable.
  private func download(
    _ object: VolumeInfo.RemoteFile, from storage: any RemoteStorage, _ concurrency: Int?,
    _ onProgress: @escaping TransferProgressHandler
  ) async throws(NeedleError) {
    let bytes = Int(clamping: object.fileBytes)
    let target = paths.path(.data)
    let files = parts.files
    let (data, temporary) = try await onDisks { () throws(NeedleError) in
      try NeedleError.wrapFileErrors { () throws(FileError) in
        try files.createTemporaryFile(in: target.parent, for: target.name)
      }
    }
    do {
      try await onDisks { () throws(NeedleError) in
        // Fail now, not at the end, if the disk has too little space.
        if bytes > 0 {
          try NeedleError.wrapFileErrors { () throws(FileError) in
            try data.allocate(.reserve, at: 0, length: bytes)
          }
        }
      }
      try await storage.fetch(
        object.key, bytes: bytes, into: data, concurrency: concurrency, onProgress: onProgress)
      try await onDisks { () throws(NeedleError) in
        try NeedleError.wrapFileErrors { () throws(FileError) in
          try data.setModified(RemoteData(object: object, storage: storage).status.modified)
          try data.sync()
          try files.renameDurably(temporary, to: target)
        }
      }
    } catch {
      discard(temporary)
      throw error
    }
  }

  /// Removes an incomplete file, even if the caller was cancelled.
  private func discard(_ temporary: FilePath) {
    let files = parts.files
    do throws(PoolError) {
      try parts.pool.start {
        // The next start removes temporary files.
        do throws(FileError) { try files.removeIfExists(temporary) } catch { return }
      }
    } catch {
      // The pool is shut down, and the next start removes the file.
    }
  }

  // MARK: Common steps

  /// Runs a long operation, during which the volume cannot be vacuumed, moved, unmounted or deleted.
  private func excludingCompaction(_ work: () async throws(NeedleError) -> Void) async throws(NeedleError) {
    let begins = state.withLock { state in
      if case .running = state.compaction { return false }
      state.compaction = .running
      return true
    }
    guard begins else { throw .compacting(id) }
    await compactionMutex.lock()
    defer {
      state.withLock { $0.compaction = .none }
      compactionMutex.unlock()
    }
    try await work()
  }

  /// Stores a description that changes where the data is. After a failure the old one is restored. If that
  /// fails as well, the volume rejects all changes, and the next start uses the description that it finds.
  private func commit(_ info: VolumeInfo) throws(NeedleError) {
    let old = self.info
    do {
      try info.store(parts.files, at: paths.path(.info))
    } catch {
      // The new description may be in place, but not durable.
      do { try old.store(parts.files, at: paths.path(.info)) } catch { quarantine() }
      throw error
    }
  }

  /// Removes an object that the volume does not use. After a failure it is an orphan, and is removed later.
  private func remove(_ object: VolumeInfo.RemoteFile, from storage: any RemoteStorage) async {
    do {
      try await storage.remove(object.key)
      try await onDisks { [self] () throws(NeedleError) in
        try parts.orphanedObjects.forget([object], of: paths, parts.files)
      }
    } catch {
      parts.orphanedObjects.add([OrphanedObject(paths: paths, object: object)])
    }
  }

  private func onDisks<Output: Sendable>(
    _ work: @escaping @Sendable () throws(NeedleError) -> Output
  ) async throws(NeedleError) -> Output {
    try await parts.pool.perform(whenFull: .wait, refusal: { NeedleError.notRun($0) }, work)
  }

  private func onReaders(
    _ work: @escaping @Sendable () throws(NeedleError) -> Void
  ) async throws(NeedleError) {
    try await (parts.remotes.readers ?? parts.pool).perform(
      whenFull: .wait, refusal: { NeedleError.notRun($0) }, work)
  }
}
