import Core
import Disk
import Observability
import Runtime

extension LocalChunkDisk {
  /// The progress of moving small chunks from files of their own into packs. It begins again with every start.
  struct Conversion {
    var nextDirectory = 1
    var names: ArraySlice<ChunkFileName> = []
  }

  /// The steps of one round. A disk that others wait for takes only the first few.
  private static let stepsMaximum = 1024
  private static let busyStepsMaximum = 64
  /// The top directories of one round. Most have nothing to convert.
  private static let listingsMaximum = 100
  private static let conversionBatch = 64

  /// Runs one round of the background work on the packs of some disks. Call it about every second, from one task.
  static func maintainPacks(of disks: [LocalChunkDisk]) async throws(ChunkError) {
    let failure = await withTaskGroup(of: ChunkError?.self) { group in
      for disk in disks {
        group.addTask {
          do throws(ChunkError) { try await disk.maintainPacks() } catch {
            return error.isStall ? nil : error
          }
          return nil
        }
      }
      return await group.reduce(nil) { $0 ?? $1 }
    }
    if let failure { throw failure }
  }

  private func maintainPacks() async throws(ChunkError) {
    var listings = 0
    for step in 0..<Self.stepsMaximum {
      if Task.isCancelled || device == nil || isBusy && step >= Self.busyStepsMaximum { return }
      let (directory, names) = conversion.withLock {
        ($0.nextDirectory, Array($0.names.prefix(Self.conversionBatch)))
      }
      if packs.needsMaintenance {
        try await whileInPlace(.change) { [self] () throws(FileError) in
          try packs.maintain(isShortOfSpace: try isShortOfSpace())
        }
      } else if !names.isEmpty {
        // After an error these stay files until the next start.
        conversion.withLock { $0.names = $0.names.dropFirst(names.count) }
        try await whileInPlace(.change) { [self] () throws(FileError) in try packs.adopt(names) }
      } else if packsChunks && directory <= FolderHash.topDirectories && listings < Self.listingsMaximum {
        listings += 1
        conversion.withLock { $0.nextDirectory += 1 }
        try await whileInPlace(.read) { [self] () throws(FileError) in
          let found = try files.chunkNames(in: FolderHash.directoryName(directory), root).names
          conversion.withLock { $0.names = found[...] }
        }
      } else {
        return
      }
    }
  }

  private func isShortOfSpace() throws(FileError) -> Bool {
    let space = try files.space(at: root)
    return space.availableBytes < minFreeBytes + max(space.totalBytes / 20, UInt64(Pack.bytesGoal))
  }

  /// On a disk that is nearly full, a writer may be waiting for the space of the chunks that were just removed. Blocks.
  func reclaimAtOnce(_ removed: [Pack: [PackEntry]], _ progress: DiskQueue.Progress) {
    do throws(FileError) {
      guard !removed.isEmpty, isInPlace, try isShortOfSpace() else { return }
      try packs.punchHoles(for: removed)
      for _ in 0..<Self.busyStepsMaximum where packs.needsMaintenance {
        try packs.maintain(isShortOfSpace: true)
        progress.record()
      }
    } catch {
      // The chunks are removed even so.
      log.warning("reclaiming space failed", ["disk": .string(name), "cause": .error(error)])
    }
  }

  /// Skips the work if another disk is mounted at the path, which the next check reports.
  private func whileInPlace(
    _ lane: DiskQueue.Schedule.Lane, _ body: @escaping @Sendable () throws(FileError) -> Void
  ) async throws(ChunkError) {
    try await run(lane) { [self] _ throws(FileError) in if isInPlace { try body() } }
  }
}
