import Core
import Disk
import Observability
import Runtime

/// The work in the background. It comes in short steps, since no chunk is written meanwhile.
extension ChunkPacks {
  /// The chunks that one step copies.
  private static let stepBytes = 128 << 10
  /// A file that gives its space to the first step on a full disk. Each step frees at least as much as it has taken.
  private static let reserveName = "reserve"
  private static let reserveBytes = 2 * stepBytes

  /// It does not block.
  var needsMaintenance: Bool { state.withLock { $0.needsMaintenance } }

  /// Takes one step. After an error, the next is due when the packs have changed or were checked.
  func maintain(isShortOfSpace: Bool) throws(FileError) {
    try withWriter { reclaiming throws(FileError) in
      state.withLock { $0.needsMaintenance = false }
      // This comes first, because a pack that a crash has left may have the only other copy of a chunk that is about to be dropped.
      if let (id, usage) = state.withLock({ $0.table.packs.first { $1.phase == .closed } }) {
        return try seal(id, usage.pack)
      }
      try storeRemovals()
      if reclaiming == nil,
        let id = state.withLock({ $0.table.nextToReclaim(isShortOfSpace: isShortOfSpace) })
      {
        if state.withLock({ $0.table.open?.id }) == id { closeOpenPack() }
        reclaiming = (id, entries(of: id))
        return change { _ in }
      }
      guard var next = reclaiming.take() else { return try keepReserve() }
      if try !reclaim(&next) { reclaiming = next }
    }
  }

  /// The lock is released after each top directory, so that reads go on.
  private func entries(of id: PackTable.ID) -> [PackEntry] {
    (1...FolderHash.topDirectories).flatMap { number in
      state.withLock { $0.table.entries(of: id, inTopDirectory: number) }
    }
    .sorted { $0.offset < $1.offset }
  }

  /// The index is trusted without reading the pack, so that has to be durable first.
  private func seal(_ id: PackTable.ID, _ pack: Pack) throws(FileError) {
    do { try sync(pack) } catch {
      if error.isNotFound { invalidate() }
      if !error.isOutOfDescriptors { change { $0.packs[id]?.phase = .damaged } }
      throw error
    }
    change { $0.packs[id]?.phase = .sealed }
    // Without an index the next start scans the pack.
    do {
      try files.replace(atomically: directory / pack.indexName, with: pack.index(of: entries(of: id)))
    } catch {
      if !error.isOutOfSpace { throw error }
    }
  }

  private func sync(_ pack: Pack) throws(FileError) {
    let file = try files.open(directory / pack.fileName, .write)
    try file.syncData()
    try file.close()
  }

  /// Copies the last chunks of a pack to the open one, and cuts them off. Returns true if nothing is left.
  private func reclaim(_ reclaiming: inout Reclaiming) throws(FileError) -> Bool {
    let id = reclaiming.id
    guard let usage = state.withLock({ $0.table.packs[id] }), usage.phase == .sealed else { return true }
    let pack = usage.pack
    var (chunks, bytes) = ([PackedChunk](), 0)
    let file: File
    do throws(FileError) {
      file = try files.open(directory / pack.fileName, [.read, .write])
      while let entry = reclaiming.entries.last {
        if state.withLock({ $0.table.find(entry.name)?.id }) == id {
          if bytes >= Self.stepBytes { break }
          chunks.append(try read(entry, of: pack, in: file))
          bytes += entry.end - entry.offset
        }
        reclaiming.entries.removeLast()
      }
    } catch {
      if error.isGone { invalidate() }
      if !error.isOutOfDescriptors { change { $0.packs[id]?.phase = .damaged } }
      throw error
    }
    if !chunks.isEmpty {
      try usingReserve { () throws(FileError) in try append(chunks, syncs: true).close() }
    }
    let end = reclaiming.entries.last?.end ?? 0
    try file.truncate(to: end)
    try file.close()
    change { table in
      table.packs[id]?.bytes = end
      table.packs[id]?.removals.removeAll { $0 >= end }
    }
    if end > 0 { return false }
    for name in [pack.fileName, pack.indexName, pack.removalsName] { try remove(file: directory / name) }
    change { $0.packs[id] = nil }
    return true
  }

  /// Frees the whole blocks of removed records, where the file system can. Reclaiming would reach old records only after it has copied
  /// the rest of their pack.
  func punchHoles(for removed: [Pack: [PackEntry]]) throws(FileError) {
    for (pack, entries) in removed {
      var ranges: [Range<Int>] = []
      for entry in entries.sorted(by: { $0.offset < $1.offset }) {
        let start = ranges.last?.upperBound == entry.offset ? ranges.removeLast().lowerBound : entry.offset
        ranges.append(start..<entry.end)
      }
      do throws(FileError) {
        let file = try files.open(directory / pack.fileName, .write)
        for range in ranges { try file.allocate(.punchHole, at: range.lowerBound, length: range.count) }
        try file.close()
      } catch {
        guard error.isNotFound || error.isOutOfSpace || error.number == .notSupported else { throw error }
      }
    }
  }

  private func remove(file path: FilePath) throws(FileError) {
    if try unsynced?.remove(path, in: files) != nil { return }
    _ = try FileError.nilIfNotFound { () throws(FileError) in try files.remove(path) }
  }

  private func usingReserve(_ write: () throws(FileError) -> Void) throws(FileError) {
    do { return try write() } catch {
      if !error.isOutOfSpace { throw error }
    }
    try remove(file: directory / Self.reserveName)
    try write()
  }

  func keepReserve() throws(FileError) {
    let path = directory / Self.reserveName
    guard try files.exists(directory), try !files.exists(path) else { return }
    var zeros = ByteBuffer(capacity: Self.reserveBytes)
    zeros.append(repeating: 0, count: Self.reserveBytes)
    do { try files.replace(atomically: path, with: zeros) } catch {
      if !error.isOutOfSpace { throw error }
    }
  }
}
