import Core
import Files
import Observability
import Runtime

extension ChunkStore {
  /// Copies a chunk to another disk, for draining and balancing. The copy is durable after `sync`.
  ///
  /// The caller stores the result, and then calls `remove(_:replacedBy:)`.
  ///
  /// - Parameter target: a disk that holds no chunk of the stripe; nil for the one that placement chooses.
  public func move(
    chunk: Int, of stripe: StoredStripe, to target: DiskNumber? = nil
  ) async throws(ChunkError) -> StoredStripe {
    try await perform { [self] () throws(ChunkError) in
      guard stripe.isValid, stripe.disks.indices.contains(chunk) else {
        throw .invalid("there is no chunk \(chunk) of \(stripe)")
      }
      let bytes = try readWhole(chunk, of: stripe)
      let target = try checkTarget(target, for: bytes.count, of: stripe)
      switch writeFile([bytes], chunk, of: stripe, to: target) {
      case nil: break
      case .folderTaken(let owner): throw .folderTaken(stripe.folder, by: owner)
      case .file(let error):
        recordFailure(of: target, error)
        throw .file(error)
      }
      var moved = stripe
      moved.disks[chunk] = target
      // The original may be removed next, so this disk must not fail.
      syncs.add([target], dataChunks: 1)
      return moved
    }
  }

  /// Reads the file of an intact chunk.
  private func readWhole(_ chunk: Int, of stripe: StoredStripe) throws(ChunkError) -> ByteBuffer {
    func damaged(_ kind: ChunkDamage.Kind) -> ChunkError {
      .tooFewChunks(
        needed: 1, available: 0,
        damage: [ChunkDamage(chunk: chunk, disk: stripe.disks[chunk], kind: kind)])
    }
    guard let number = stripe.disks[chunk] else { throw damaged(.lost) }
    guard let disk = state.withLock({ $0.monitor[number] }), disk.state != .offline else {
      throw damaged(.diskOffline)
    }
    let bytes: ByteBuffer
    do throws(FileError) {
      bytes = try files.contents(
        of: path(chunk, of: stripe, on: disk), bytesMaximum: stripe.shardBytes + ChunkHeader.bytesMaximum)
    } catch {
      if !error.isNotFound { recordFailure(of: number, error) }
      throw damaged(error.isNotFound ? .missing : .unreadable("\(error)"))
    }
    let file: ChunkFile
    do { file = try ChunkFile(parsing: bytes) } catch { throw damaged(.corrupt(error)) }
    guard stripe.has(file.header, asChunk: chunk) else { throw damaged(.foreign) }
    guard file.data.count == stripe.shardBytes else { throw damaged(.wrongLength(bytes.count)) }
    return bytes
  }

  private func checkTarget(
    _ target: DiskNumber?, for fileBytes: Int, of stripe: StoredStripe
  ) throws(ChunkError) -> DiskNumber {
    let occupied = Set(stripe.disks.compactMap(\.self))
    do throws(PlacementError) {
      return try state.withLock { state throws(PlacementError) in
        let disks = state.monitor.disks.filter { target == nil || $0.number == target }
        if let target, occupied.contains(target) { throw .severalChunks(on: target) }
        let placement = try state.strategy.place(
          chunks: 1, chunkBytes: fileBytes, on: disks, occupied: occupied, attempt: target == nil ? 0 : 1)
        state.monitor.used(fileBytes, on: placement.disks[0])
        return placement.disks[0]
      }
    } catch {
      throw .placement(error)
    }
  }

  // MARK: Removal

  /// Removes the chunks of stripes, and the folders that this empties. Chunks that cannot be removed are orphans, which
  /// `scan` finds.
  public func remove(_ stripes: [StoredStripe]) async {
    for start in stride(from: 0, to: stripes.count, by: Self.removalsPerJob) {
      let part = stripes[start..<min(stripes.count, start + Self.removalsPerJob)]
      do throws(ChunkError) {
        try await perform { [self] in
          for stripe in part {
            removeChunks(Array(stripe.disks.indices), of: stripe)
          }
        }
      } catch {
        log.debug("stripes not removed", ["count": .int(part.count), "cause": .string("\(error)")])
      }
    }
  }

  /// Other work gets a thread between two jobs.
  private static let removalsPerJob = 64

  /// Removes the chunks of a stripe that a repair or a move has replaced.
  public func remove(_ stripe: StoredStripe, replacedBy newer: StoredStripe) async {
    var replaced = stripe
    for (chunk, disk) in newer.disks.enumerated() where stripe.disks[chunk] == disk {
      replaced.disks[chunk] = nil
    }
    await remove([replaced])
  }

  /// Removes a chunk file that no stripe needs.
  ///
  /// A young file may belong to a stripe that is being written: compare `modified` with the longest time that a writer
  /// takes to store its metadata.
  public func remove(_ orphan: FoundChunk) async throws(ChunkError) {
    let path = orphan.path
    try await onDisk(orphan.disk) { [files] root throws(FileError) in
      _ = try FileError.nilIfNotFound { () throws(FileError) in try files.remove(root / path) }
      if !FolderHash.isPrefix(orphan.folder) { try files.removeIfEmpty(root / orphan.folder) }
    }
  }

  func removeChunks(_ chunks: [Int], of stripe: StoredStripe) {
    for chunk in chunks {
      guard let number = stripe.disks[chunk], let disk = state.withLock({ $0.monitor[number] }),
        disk.state != .offline
      else { continue }
      do throws(FileError) {
        try files.remove(path(chunk, of: stripe, on: disk))
        if stripe.hasOwnFolder {
          try files.removeIfEmpty(disk.configuration.path / stripe.folder)
        }
      } catch {
        if !error.isNotFound { log.debug("chunk not removed", ["cause": .string("\(error)")]) }
      }
    }
  }
}

extension FileSystem {
  /// Removes a chunk folder unless it has chunks or is missing. Its index does not keep it.
  func removeIfEmpty(_ path: FilePath) throws(FileError) {
    do throws(FileError) {
      try removeDirectory(path)
    } catch {
      if error.isNotFound { return }
      guard error.number == .notEmpty else { throw error }
      let entries: [DirectoryEntry]
      do throws(FileError) { entries = try list(path, entriesMaximum: 1) } catch {
        if case .directoryTooLarge = error { return }
        throw error
      }
      guard entries.map(\.name) == [ChunkIndex.fileName] else { return }
      try remove(path / ChunkIndex.fileName)
      try removeIfEmpty(path)
    }
  }
}
