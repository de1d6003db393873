import Core
import Disk
import Observability
import Runtime

extension LocalChunkDisk {
  /// The maximum number of steps in one round. A busy disk takes only `busyStepsMaximum`.
  private static let stepsMaximum = 1024
  private static let busyStepsMaximum = 64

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
    for step in 0..<Self.stepsMaximum {
      if Task.isCancelled || device == nil || isBusy && step >= Self.busyStepsMaximum { return }
      guard packs.needsMaintenance else { return }
      try await run(.change) { [self] progress throws(FileError) in
        // If another disk is mounted at the path, the next check reports that.
        if isInPlace { try packs.maintain(isShortOfSpace: try isShortOfSpace(), progress.record) }
      }
    }
  }

  private func isShortOfSpace() throws(FileError) -> Bool {
    let space = try files.space(at: root)
    return space.availableBytes < minFreeBytes + max(space.totalBytes / 20, UInt64(Pack.bytesGoal))
  }

  /// Frees the space of large chunks at once, so that their content is gone as it would be with files of their own. On a disk that is
  /// nearly full, it also frees the space of small chunks, since a writer may be waiting. This call blocks.
  func reclaimAtOnce(_ removed: [Pack: [PackEntry]], _ progress: DiskQueue.Progress) {
    do throws(FileError) {
      guard !removed.isEmpty, isInPlace else { return }
      guard try isShortOfSpace() else {
        let large = removed.mapValues { $0.filter { $0.chunkBytes > Pack.smallChunkBytesMaximum } }
        return try packs.punchHoles(for: large.filter { !$0.value.isEmpty })
      }
      try packs.punchHoles(for: removed)
      for _ in 0..<Self.busyStepsMaximum where packs.needsMaintenance {
        try packs.maintain(isShortOfSpace: true, progress.record)
        progress.record()
      }
    } catch {
      // The removal itself has succeeded, so the error is only logged.
      log.warning("reclaiming space failed", ["disk": .string(name), "cause": .error(error)])
    }
  }
}
