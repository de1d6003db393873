import Core
import Disk
import Observability
import Runtime

/// The directory of a disk that has its packs.
public enum PackDirectory {
  public static let name = "packs-v2"
  /// The directory of release 0.1.0. That release must not see later packs, since it takes their large chunks for free space.
  public static let formerName = "packs"
}

/// The packed chunks of one disk, in files that are only appended to. docs/internals/packs.md has the rules.
/// All calls block, except where they say otherwise.
///
/// Every call opens a pack by its path, as it would a chunk's own file. So a disk that was unmounted or
/// emptied fails in the same way, and a failed write-back is reported to every writer that it affects.
final class ChunkPacks: Sendable {
  struct State {
    var table = PackTable()
    /// The table matches the disk while these counters are equal.
    var invalidations = 1
    var loaded = 0
    /// False while `maintain` would find nothing to do.
    var needsMaintenance = false
    var damagedLocators: Set<FilePath> = []
    /// The last pack whose entry in the directory was synced by `append`.
    var lastNamed: Pack?
  }

  /// Keeps a pack open from one read to the next, for the length of one call of the disk.
  final class Reader {
    fileprivate var last: (pack: Pack, file: File)?
  }

  /// The pack whose space is being reclaimed, and its chunks in the order of their offsets.
  typealias Reclaiming = (id: PackTable.ID, entries: [PackEntry])

  /// The maintenance that is under way.
  struct Work {
    var reclaiming: Reclaiming?
    var locator: LocatorBuilder?
  }

  /// A bad sector costs the chunks in one such block of a pack that has no index.
  private static let scanBlockBytes = 64 << 10

  let root: FilePath
  let directory: FilePath
  let files: any FileSystem
  /// The files that wait for the next sync of the disk.
  let unsynced: UnsyncedFiles
  /// True if a read must not rewrite a damaged record.
  private let isReadOnly: Bool
  /// The in-memory state. Its lock is never held during a system call, so that a hung write cannot block
  /// reads.
  let state = LockedValue(State())
  private let windows = LockedValue(
    BoundedCache<LocatorWindow.Key, LocatorWindow>(capacity: 2 * FolderHash.topDirectories))
  /// Held during each change of the files.
  private let writer = LockedValue(Work())
  /// The number of chunks in sealed packs at which their places move from memory to a locator.
  let locatorChunksMinimum: Int
  private let time: any TimeSource
  let random: any RandomSource
  let log: Logger

  init(
    onDisk root: FilePath, files: any FileSystem, unsynced: UnsyncedFiles, isReadOnly: Bool = false,
    locatorChunksMinimum: Int = 8192, time: any TimeSource,
    random: any RandomSource, log: Logger
  ) {
    self.root = root
    let former = root / PackDirectory.formerName
    let current = root / PackDirectory.name
    directory = isReadOnly && (try? files.exists(current)) == false ? former : current
    self.files = files
    self.isReadOnly = isReadOnly
    self.locatorChunksMinimum = locatorChunksMinimum
    self.unsynced = unsynced
    self.time = time
    self.random = random
    self.log = log
  }

  /// Makes the next call read the packs again. It does not block.
  func invalidate() { state.withLock { $0.invalidations += 1 } }

  /// Makes the next chunk begin a new pack, since the end of the open pack may be lost. It does not block.
  func closeOpenPack() { change { $0.closeOpenPack() } }

  func change<Output>(_ body: (inout PackTable) -> Output) -> Output {
    state.withLock { state in
      state.needsMaintenance = true
      return body(&state.table)
    }
  }

  /// Runs `body` with the writer lock held and the packs loaded. `body` runs again if it has met a damaged
  /// locator, so it has to find all records before it changes any.
  func withWriter<Output>(
    _ progress: () -> Void = {}, _ body: (inout Work) throws(FileError) -> Output
  ) throws(FileError) -> Output {
    try writer.withLock { work throws(FileError) in
      try repeatingAfterLostLocator { () throws(FileError) in
        let (wanted, loaded) = state.withLock { ($0.invalidations, $0.loaded) }
        if wanted != loaded {
          work = Work()
          let table = try load(progress)
          state.withLock {
            $0.table = table
            $0.loaded = wanted
            $0.needsMaintenance = true
          }
        }
        return try body(&work)
      }
    }
  }

  private func withTable<Output>(_ progress: () -> Void = {}, _ body: (PackTable) -> Output) throws(FileError)
    -> Output
  {
    if state.withLock({ $0.invalidations != $0.loaded }) { try withWriter(progress) { _ in } }
    return state.withLock { body($0.table) }
  }

  // MARK: Loading

  /// Loads the packs if that is due, or if an operator has copied further packs to the disk.
  func check(_ progress: () -> Void) throws(FileError) {
    let before = try withTable(progress) { Set($0.packs.values.map(\.pack)) }
    let unknown = Set(try list()).subtracting(before)
    if !unknown.isSubset(of: change { $0.packs.values.map(\.pack) }) { invalidate() }
    try withTable(progress) { _ in }
  }

  private func fileNames() throws(FileError) -> [String] {
    try FileError.nilIfNotFound { () throws(FileError) in try files.list(directory).map(\.name) } ?? []
  }

  private func list() throws(FileError) -> [Pack] {
    try fileNames().compactMap { Pack(fileName: $0) }.sorted()
  }

  /// Moves the packs that release 0.1.0 has written. The disk has both directories if that release has used the disk again.
  private func takeFormerPacks() throws(FileError) {
    let former = root / PackDirectory.formerName
    guard try files.exists(former) else { return }
    if try files.exists(directory) {
      for entry in try files.list(former) {
        try files.rename(former / entry.name, to: directory / entry.name)
      }
      try files.syncDirectory(directory)
      try files.removeTree(former)
    } else {
      try files.rename(former, to: directory)
    }
    try files.syncDirectory(root)
  }

  /// Builds the table from the disk without changing any pack. Of several records with one name, the last
  /// wins.
  private func load(_ progress: () -> Void) throws(FileError) -> PackTable {
    if !isReadOnly { try takeFormerPacks() }
    let names = try fileNames()
    var table = try loadLocators(among: names, progress)
    var writesLocators = !isReadOnly
    for pack in Set(names.compactMap { Pack(fileName: $0) }).subtracting(table.packs.values.map(\.pack))
      .sorted()
    {
      if writesLocators { writesLocators = writeLocatorWhileLoading(&table, progress) }
      progress()
      let found = try unlessUnreadable { () throws(FileError) in try examine(pack, progress) }
      let (entries, phase, bytes) = found ?? ([], .damaged, 0)
      if phase == .damaged {
        log.warning(
          "pack is damaged",
          [
            "path": .describing(directory / pack.fileName),
            "effect": "its intact chunks stay in use, and the scrubber rebuilds the others",
          ])
      }
      let id = table.add(pack, phase, bytes: bytes)
      let kept = pack.offsets(of: entries, notInRemovals: try contents(of: pack.removalsName) ?? ByteBuffer())
      for entry in entries where entry.end <= bytes {
        if kept.contains(entry.offset) { table.insert(entry, in: id) } else { table.forget(entry.name) }
      }
    }
    return table
  }

  /// Finds a pack with bytes that neither an index nor an intact record explains. The table lacks the chunks that were there.
  func firstPackWithUnreadableRecords() throws(FileError) -> FilePath? {
    for pack in try list() {
      let (entries, phase, bytes) = try examine(pack) {}
      let explained = entries.reduce(0) { $0 + $1.end - $1.offset }
      if phase == .sealed ? entries.contains(where: { $0.end > bytes }) : explained < bytes {
        return directory / pack.fileName
      }
    }
    return nil
  }

  func examine(_ pack: Pack, _ progress: () -> Void) throws(FileError) -> (
    [PackEntry], PackTable.Phase, Int
  ) {
    let file = try files.open(directory / pack.fileName, .read)
    let bytes = try file.status().bytes
    if let entries = try contents(of: pack.indexName).flatMap(pack.entries), bytes <= Pack.bytesMaximum {
      return (entries, .sealed, bytes)
    }
    let length = min(bytes, Pack.bytesMaximum)
    var content = ByteBuffer(capacity: length)
    var isWhole = length == bytes
    for offset in stride(from: 0, to: length, by: Self.scanBlockBytes) {
      let count = min(Self.scanBlockBytes, length - offset)
      _ = try unlessUnreadable { () throws(FileError) in
        try file.read(into: &content, count: count, at: offset)
      }
      if content.count < offset + count { isWhole = false }
      content.append(repeating: 0, count: offset + count - content.count)
      progress()
    }
    try file.close()
    let entries = pack.scan(content)
    // A power failure cannot leave this much data without a single intact record. Such a file may have been
    // renamed, which changes its salt.
    let isUnknown =
      entries.isEmpty && content.withReadableBytes { $0.count { $0 != 0 } } > 2 * Pack.smallChunkBytesMaximum
      && !pack.beginsWithRecord(content)
    return (entries, isWhole && !isUnknown ? .closed : .damaged, length)
  }

  func contents(of name: String) throws(FileError) -> ByteBuffer? {
    try unlessUnreadable { () throws(FileError) in
      try files.contents(of: directory / name, bytesMaximum: Pack.bytesMaximum)
    }
  }

  /// Returns nil for a file that is missing or damaged, so that the other files can be used. Throws if the
  /// whole disk has failed.
  private func unlessUnreadable<Output>(_ read: () throws(FileError) -> Output) throws(FileError) -> Output? {
    do { return try read() } catch .fileTooLarge { return nil } catch {
      if error.isNotFound { return nil }
      guard error.isCorruption || error.number == .inputOutput else { throw error }
      try files.open(root / DiskMarker.fileName, .read).close()
      return nil
    }
  }

  // MARK: Reading

  private func find(_ names: ClosedRange<PackedName>, _ progress: () -> Void = {}) throws(FileError)
    -> [PackRecord]
  {
    try repeatingAfterLostLocator { () throws(FileError) in
      try withTable(progress) { _ in }
      return try records(of: [names], progress)
    }
  }

  func names(inTopDirectory number: Int, _ progress: () -> Void = {}) throws(FileError) -> [ChunkFileName] {
    guard 1...FolderHash.topDirectories ~= number else { return [] }
    var seen: Set<PackedName> = []
    return try find(PackedName.all(inTopDirectory: number), progress).compactMap {
      seen.insert($0.entry.name).inserted ? $0.entry.name.fileName : nil
    }
  }

  /// Reads a packed chunk. Returns nil if the chunk is in no pack, or if it is intact but the next start
  /// would not find its record. A corrupt chunk is returned for the caller to report, unless it has a file
  /// too.
  func read(_ name: ChunkFileName, with reader: Reader = Reader()) throws(FileError) -> PackedChunk? {
    let found = try withRecord(of: name, reader) { file, pack, entry throws(FileError) in
      (try read(entry, of: pack, in: file), pack, entry)
    }
    guard let (chunk, pack, entry) = found else { return nil }
    guard chunk.hasDamagedRecord else { return chunk }
    // The record may have been freed meanwhile, and read as zeros.
    guard let current = try find(entry.name...entry.name).last else { return nil }
    if (current.pack, current.entry) != (pack, entry) { return try read(name, with: reader) }
    if chunk.isIntact { return isReadOnly || rewrite(chunk, from: entry, of: pack) ? chunk : nil }
    // A repair may have written the chunk as a file, and the removal of this record may have been lost.
    return try files.exists(root / name.path) ? nil : chunk
  }

  func length(of name: ChunkFileName, with reader: Reader = Reader()) throws(FileError) -> Int? {
    try withRecord(of: name, reader) { file, pack, entry throws(FileError) in
      if try file.status().bytes >= entry.end { return entry.chunkBytes }
      throw .unexpectedEnd(
        path: directory / pack.fileName, offset: entry.offset, wanted: entry.end - entry.offset, got: 0)
    }
  }

  /// Passes the pack that has a chunk to `body`, with the range of the chunk. Returns nil if the chunk is in no pack.
  func withPlace<Output>(of name: ChunkFileName, _ body: (File, Range<Int>) throws(FileError) -> Output)
    throws(FileError) -> Output?
  {
    try withRecord(of: name, Reader()) { file, _, entry throws(FileError) in
      try body(file, entry.end - entry.chunkBytes..<entry.end)
    }
  }

  /// Returns the path of the pack that has a chunk, if any does.
  func path(of name: ChunkFileName) throws(FileError) -> FilePath? {
    guard let name = PackedName(name) else { return nil }
    return try find(name...name).last.map { directory / $0.pack.fileName }
  }

  func read(_ entry: PackEntry, of pack: Pack, in file: File) throws(FileError) -> PackedChunk {
    var record = ByteBuffer(capacity: entry.end - entry.offset)
    try file.read(exactly: entry.end - entry.offset, into: &record, at: entry.offset)
    return pack.chunk(named: entry.name, in: record, otherwiseModified: time.wall)
  }

  private func withRecord<Output>(
    of name: ChunkFileName, _ reader: Reader, _ body: (File, Pack, PackEntry) throws(FileError) -> Output
  ) throws(FileError) -> Output? {
    guard let name = PackedName(name) else { return nil }
    var missed: (Pack, PackEntry)?
    while let (_, pack, entry) = try find(name...name).last {
      do throws(FileError) {
        let kept = reader.last.take().flatMap { $0.pack == pack ? $0.file : nil }
        let file = if let kept { kept } else { try files.open(directory / pack.fileName, .read) }
        let output = try body(file, pack, entry)
        reader.last = (pack, file)
        return output
      } catch {
        guard error.isGone, missed.map({ $0 != (pack, entry) }) ?? true else { throw error }
        missed = (pack, entry)
        // Unless the chunk has just been moved, another program has removed the pack or cut it short.
        if try find(name...name).last?.pack == pack { invalidate() }
      }
    }
    return nil
  }

  // MARK: Writing

  /// Gives an intact chunk a new record in place of a damaged record, which a scan would skip. Returns false
  /// if it cannot.
  private func rewrite(_ chunk: PackedChunk, from entry: PackEntry, of pack: Pack) -> Bool {
    let path = directory / pack.fileName
    do throws(FileError) {
      try withWriter { _ throws(FileError) in
        let former = try records(of: [entry.name...entry.name])
        guard let last = former.last, (last.pack, last.entry) == (pack, entry) else { return }
        try append([chunk], replacing: former, syncs: true).close()
        try storeRemovals()
        log.warning("damaged record rewritten", ["path": .describing(path), "offset": .int(entry.offset)])
      }
      return true
    } catch {
      log.error("rewriting a damaged record failed", ["path": .describing(path), "cause": .error(error)])
      return false
    }
  }

  /// Adds a chunk, replacing any chunk with its name, and returns whether it replaced a chunk. The chunk is
  /// durable after the next sync of the disk.
  func write(_ chunk: PackedChunk) throws(FileError) -> Bool {
    try withWriter { _ throws(FileError) in
      let former = try records(of: [chunk.name...chunk.name])
      let start = state.withLock { $0.table.open?.usage.bytes } ?? 0
      let file = try append([chunk], replacing: former, syncs: false)
      try unsynced.add(
        chunksIn: file, from: start, count: chunk.bytes.count, newIn: start == 0 ? [directory] : [])
      if !former.isEmpty { try storeRemovals() }
      return !former.isEmpty
    }
  }

  /// Appends chunks to the open pack. Call it within `withWriter`. After an error, the chunks' former records
  /// stay valid.
  func append(_ chunks: [PackedChunk], replacing former: [PackRecord], syncs: Bool) throws(FileError) -> File
  {
    let (id, pack, start) = try openPack()
    var bytes = ByteBuffer(capacity: chunks.reduce(0) { $0 + Pack.recordHeaderBytes + $1.bytes.count })
    var entries = [PackEntry]()
    for chunk in chunks {
      entries.append(PackEntry(name: chunk.name, offset: start + bytes.count, chunkBytes: chunk.bytes.count))
      pack.append(chunk, to: &bytes)
    }
    let file: File
    do { file = try files.open(directory / pack.fileName, .write) } catch {
      if error.isNotFound { invalidate() }
      throw error
    }
    do {
      try file.write(bytes, at: start)
      if syncs {
        try file.syncData()
        try syncName(of: pack)
      }
    } catch {
      // The first error is the one to report. A pack whose end is in doubt takes no further chunks.
      if (try? file.truncate(to: start)) == nil || !error.isOutOfSpace { closeOpenPack() }
      throw error
    }
    let count = state.withLock { state in
      state.table.remove(former)
      for entry in entries { state.table.insert(entry, in: id) }
      state.table.packs[id]?.bytes = start + bytes.count
      return state.table.packs[id]?.chunksInMemory ?? 0
    }
    if start + bytes.count >= Pack.bytesGoal || count >= Pack.chunksGoal { closeOpenPack() }
    return file
  }

  private func syncName(of pack: Pack) throws(FileError) {
    if state.withLock({ $0.lastNamed }) == pack { return }
    try files.syncDirectory(directory)
    try files.syncDirectory(root)
    state.withLock { $0.lastNamed = pack }
  }

  private func openPack() throws(FileError) -> (id: PackTable.ID, pack: Pack, end: Int) {
    if let (id, usage) = state.withLock({ $0.table.open }) { return (id, usage.pack, usage.bytes) }
    // Without the marker, the disk is not mounted.
    _ = try files.status(of: root / DiskMarker.fileName)
    // A disk that was emptied must fail, so that its chunks are written again.
    if try !files.exists(directory), try files.hasTopDirectories(in: root) {
      try files.createDirectory(directory)
      unsynced.includeAll()
      try keepReserve()
    }
    let salt = UInt32(truncatingIfNeeded: random.next())
    // The pack enters the table before its file exists, or a check would mistake it for a pack that an
    // operator has copied in.
    let (id, pack) = change { table in
      let pack = Pack(number: table.nextNumber, salt: salt)
      return (table.add(pack, .open, bytes: 0), pack)
    }
    do {
      try files.open(directory / pack.fileName, [.write, .create, .exclusive]).close()
    } catch {
      change { $0.packs[id] = nil }
      throw error
    }
    return (id, pack, 0)
  }

  /// Removes the named chunks from the packs, if they are there, and returns the places of their records.
  @discardableResult
  func remove(_ names: [ChunkFileName], _ progress: () -> Void = {}) throws(FileError) -> [Pack: [PackEntry]]
  {
    let names = Set(names.compactMap { PackedName($0) }).sorted()
    if names.isEmpty { return [:] }
    return try withWriter(progress) { _ throws(FileError) in
      let found = try records(of: names.map { $0...$0 }, progress)
      if found.isEmpty { return [:] }
      change { $0.remove(found) }
      try storeRemovals()
      return Dictionary(grouping: found) { $0.pack }.mapValues { $0.map(\.entry) }
    }
  }

  /// Writes the pending removals to the packs' lists. Call it within `withWriter`. On a full disk, the
  /// removals wait until reclaiming their records has freed space.
  func storeRemovals() throws(FileError) {
    let changed = state.withLock { $0.table.packs.filter { !$1.removals.isEmpty } }
    for (id, usage) in changed.sorted(by: { $0.key < $1.key }) {
      do throws(FileError) {
        let file = try files.open(directory / usage.pack.removalsName, [.write, .create])
        let end = try file.status().bytes / Pack.removalBytes * Pack.removalBytes
        try file.write(usage.pack.removals(of: usage.removals, leaving: usage.liveBytes), at: end)
        try unsynced.add(file, newIn: end == 0 ? [directory] : [])
        change { $0.packs[id]?.removals = [] }
      } catch {
        if error.isNotFound { return invalidate() }
        if !error.isOutOfSpace { throw error }
      }
    }
  }
}

extension FileError {
  /// True if a pack, or the part of it that was read, does not exist.
  var isGone: Bool {
    if case .unexpectedEnd = self { true } else { isNotFound }
  }
}

// MARK: Locators

/// Finds chunks in memory and in the locators, and moves their places from memory to the locators.
extension ChunkPacks {
  private static let unfinishedName = "locator.new"
  /// The limit on the chunks in one locator. It bounds the time and the space of a merge, and the work after
  /// damage.
  private static let locatorChunksMaximum = 16 << 20
  private static let reloadsMaximum = 32

  // MARK: Finding

  /// Returns the records that are not removed, the oldest first. A crash may have left several for a name, of which the last counts.
  ///
  /// Call it within `withWriter` or `repeatingAfterLostLocator`.
  func records(of names: [ClosedRange<PackedName>], _ progress: () -> Void = {}) throws(FileError)
    -> [PackRecord]
  {
    while true {
      let (locators, loaded) = state.withLock { ($0.table.locators, $0.loaded) }
      let located = Result { () throws(FileError) in try records(of: names, in: locators, progress) }
      // Memory is searched last, since a chunk that is copied enters memory when its former record is
      // removed.
      let recent = state.withLock { state -> [PackRecord]? in
        guard state.loaded == loaded, state.table.locators.last?.name == locators.last?.name else {
          return nil
        }
        return names.flatMap(state.table.records)
      }
      guard let recent else { continue }
      return try (located.get() + recent).sorted { ($0.pack, $0.entry.offset) < ($1.pack, $1.entry.offset) }
    }
  }

  private func records(
    of names: [ClosedRange<PackedName>], in locators: [PackLocator], _ progress: () -> Void
  )
    throws(FileError) -> [PackRecord]
  {
    var candidates: [PackTable.ID: [PackEntry]] = [:]
    for locator in locators where locator.pages > 0 {
      for range in names where locator.mayHave(range) {
        for row in try rows(of: range, in: locator, progress) {
          if let id = locator.members[row.target].id { candidates[id, default: []].append(row.entry) }
        }
      }
    }
    var found: [PackRecord] = []
    for (id, entries) in candidates {
      found += try withoutRemoved(entries, of: id)
      progress()
    }
    return found
  }

  private func rows(of names: ClosedRange<PackedName>, in locator: PackLocator, _ progress: () -> Void)
    throws(FileError) -> [PackLocator.Row]
  {
    let name = names.lowerBound
    guard name == names.upperBound else {
      return try withFile(of: locator) { file throws(FileError) in
        try locator.rows(of: names, in: file, progress)
      }
    }
    let key = LocatorWindow.Key(locator: locator.name, topDirectory: name.topDirectory)
    if let rows = windows.withLock({ $0[key] })?.rows(of: name) { return rows }
    let window = try withFile(of: locator) { file throws(FileError) in
      try locator.window(from: name, in: file, progress)
    }
    windows.withLock { $0[key] = window }
    return window.rows.filter { $0.entry.name == name }
  }

  private func withoutRemoved(_ entries: [PackEntry], of id: PackTable.ID) throws(FileError) -> [PackRecord] {
    // A removal leaves memory only after it has entered the list, so the list is read second.
    guard let usage = state.withLock({ $0.table.packs[id] }) else { return [] }
    let list = try contents(of: usage.pack.removalsName) ?? ByteBuffer()
    let kept = usage.pack.offsets(of: entries, notInRemovals: list).subtracting(usage.removals)
    return entries.filter { $0.end <= usage.bytes && kept.contains($0.offset) }.map { (id, usage.pack, $0) }
  }

  // MARK: Damage

  /// Runs `body` with a locator's file. If the locator is missing or damaged, the next call loads the packs
  /// without it.
  private func withFile<Output>(of locator: PackLocator, _ body: (File) throws(FileError) -> Output)
    throws(FileError) -> Output
  {
    let output = try unlessDamaged(locator) { () throws(FileError) in
      try body(files.open(locator.path, .read))
    }
    if let output { return output }
    // A locator that is no longer in the table has been replaced by a merge, which needs no reload.
    if state.withLock({ $0.table.locators.contains { $0.name == locator.name } }) { invalidate() }
    throw locator.damage
  }

  private func unlessDamaged<Output>(_ locator: PackLocator, _ read: () throws(FileError) -> Output)
    throws(FileError) -> Output?
  {
    do {
      if let output = try unlessUnreadable(read) { return output }
    } catch {
      if !error.isLostLocator { throw error }
    }
    let isMissing = (try? files.exists(locator.path)) == false
    if !isMissing, state.withLock({ $0.damagedLocators.insert(locator.path).inserted }) {
      log.warning(
        "locator is damaged",
        ["path": .describing(locator.path), "effect": "it is made again from its packs"])
    }
    return nil
  }

  /// Runs `body` again if it meets a missing or damaged locator. `body` has to begin by loading the packs if
  /// that is due.
  private func repeatingAfterLostLocator<Output>(_ body: () throws(FileError) -> Output) throws(FileError)
    -> Output
  {
    for _ in 1..<Self.reloadsMaximum {
      do { return try body() } catch {
        if !error.isLostLocator { throw error }
      }
    }
    return try body()
  }

  // MARK: Loading

  /// Returns a table of the packs for which a locator is up to date. The newest locator wins, since a merge
  /// may not have removed its sources.
  private func loadLocators(among names: [String], _ progress: () -> Void) throws(FileError) -> PackTable {
    var unclaimed = Set(names.compactMap { Pack(fileName: $0) })
    let found = names.compactMap { Pack(fileName: $0, suffix: PackLocator.suffix) }.sorted(by: >)
    var table = PackTable()
    // A locator has a higher number than its members, so no new pack can be mistaken for a member.
    table.nextNumber = ((found + unclaimed).max()?.number ?? 0) + 1
    if names.contains(Self.unfinishedName) { table.obsoleteFiles = [directory / Self.unfinishedName] }
    for name in found {
      var locator = PackLocator(name, in: directory)
      guard !state.withLock({ $0.damagedLocators.contains(locator.path) }),
        try unlessDamaged(locator, { () throws(FileError) in try locator.readSummary(in: files) }) != nil
      else {
        table.obsoleteFiles.append(locator.path)
        continue
      }
      for (index, member) in locator.members.enumerated() where unclaimed.contains(member.pack) {
        progress()
        let status = try unlessUnreadable { () throws(FileError) in
          try files.status(of: directory / member.pack.fileName)
        }
        guard status?.bytes == member.bytes else { continue }
        let listed = try unlessUnreadable { () throws(FileError) in try liveBytes(of: member.pack) }
        locator.members[index].id = table.add(member, liveBytes: min(member.liveBytes, listed ?? .max))
        unclaimed.remove(member.pack)
      }
      table.locators.append(locator)
    }
    return table
  }

  /// Returns the live bytes of a pack according to its last intact removal entry.
  private func liveBytes(of pack: Pack) throws(FileError) -> Int {
    let file = try files.open(directory / pack.removalsName, .read)
    let count = try file.status().bytes / Pack.removalBytes
    var last = ByteBuffer()
    try file.read(into: &last, count: Pack.removalBytes, at: max(0, count - 1) * Pack.removalBytes)
    if let bytes = pack.liveBytes(inRemovals: last) { return bytes }
    return try contents(of: pack.removalsName).flatMap(pack.liveBytes) ?? .max
  }

  /// Keeps the memory bounded while packs are loaded whose locator was lost. Returns false if no locator can
  /// be written to the disk.
  private func writeLocatorWhileLoading(_ table: inout PackTable, _ progress: () -> Void) -> Bool {
    // A record in a closed pack may not be durable, and must not keep an older record out of the locator.
    guard table.chunksForLocator >= 32 * locatorChunksMinimum,
      !table.packs.values.contains(where: { $0.phase == .closed })
    else { return true }
    do throws(FileError) {
      guard var builder = try beginLocator(of: table) else { return false }
      table.nextNumber += 1
      while !builder.isFinished {
        try advance(&builder)
        progress()
      }
      table.adopt(builder.locator)
      try removeObsolete(exchange(&table.obsoleteFiles, with: []))
      return true
    } catch {
      log.warning(
        "writing a locator failed", ["cause": .error(error), "effect": "its places stay in memory"])
      return false
    }
  }

  // MARK: Writing

  /// Takes one step of building or removing locators. Call it within `withWriter`, after the packs that a
  /// crash has left are sealed.
  private func maintainLocators(_ unfinished: inout LocatorBuilder?) throws(FileError) {
    if var builder = unfinished.take() {
      try advance(&builder)
      change { if builder.isFinished { $0.adopt(builder.locator) } else { unfinished = builder } }
      return
    }
    let obsolete = state.withLock { state in
      state.table.dropUnusedLocators()
      return exchange(&state.table.obsoleteFiles, with: [])
    }
    try removeObsolete(obsolete)
    unfinished = try beginLocator(of: state.withLock { $0.table })
    if unfinished != nil { change { $0.nextNumber += 1 } }
  }

  private func removeObsolete(_ paths: [FilePath]) throws(FileError) {
    for path in paths {
      try remove(file: path)
      state.withLock { _ = $0.damagedLocators.remove(path) }
    }
  }

  /// Starts building a locator. Returns nil if no locator is due, or if it would take more than about half of
  /// the free space.
  private func beginLocator(of table: PackTable) throws(FileError) -> LocatorBuilder? {
    guard table.chunksForLocator >= locatorChunksMinimum || table.locators.contains(where: table.isWasteful)
    else {
      return nil
    }
    let fitting = Int(clamping: try files.space(at: root).availableBytes) / (2 * PackLocator.rowBytes)
    let older = table.locatorsToMerge(chunksMaximum: min(fitting, Self.locatorChunksMaximum))
    guard table.chunksForLocator <= fitting,
      table.chunksForLocator >= locatorChunksMinimum || older.contains(where: table.isWasteful)
    else { return nil }
    let name = Pack(number: table.nextNumber, salt: UInt32(truncatingIfNeeded: random.next()))
    return LocatorBuilder(PackLocator(name, in: directory), of: table, merging: older)
  }

  /// Writes the next part of a locator. No file stays open between the steps, so that the disk can be
  /// unmounted.
  private func advance(_ builder: inout LocatorBuilder) throws(FileError) {
    let path = directory / Self.unfinishedName
    let offset = builder.locator.pages * PackLocator.pageBytes
    do throws(FileError) {
      let bytes = try builder.step(rows: 2 * locatorChunksMinimum) { older, number throws(FileError) in
        let page = try withFile(of: older) { file throws(FileError) in try older.read(page: number, in: file)
        }
        return page.isLeaf ? page.rows : []
      }
      if bytes.isEmpty { return }
      let file = try files.open(path, offset == 0 ? [.write, .create, .truncate] : .write)
      try file.write(bytes, at: offset)
      try file.syncData()
      try file.close()
      if builder.isFinished { try files.renameDurably(path, to: builder.locator.path) }
    } catch {
      try remove(file: path)
      throw error
    }
  }
}

extension FileError {
  fileprivate var isLostLocator: Bool {
    if case .unexpectedEnd(let path, _, _, _) = self {
      path.name.hasSuffix(PackLocator.suffix)
    } else {
      false
    }
  }
}

// MARK: Maintenance

/// The background maintenance of packs. It runs in short steps, since no chunk can be written during a step.
extension ChunkPacks {
  /// The number of chunk bytes that one step copies.
  private static let stepBytes = 128 << 10
  private static let namesPerSearch = 32
  /// A file that gives its space to the first step on a full disk. Each step frees at least as much as it has taken.
  private static let reserveName = "reserve"
  private static let reserveBytes = 2 * stepBytes

  /// True if `maintain` may have work to do. This property does not block.
  var needsMaintenance: Bool { state.withLock { $0.needsMaintenance } }

  /// Takes one step of maintenance. After an error, the next step is due when the packs have changed or were
  /// checked.
  func maintain(isShortOfSpace: Bool, _ progress: () -> Void = {}) throws(FileError) {
    try withWriter(progress) { work throws(FileError) in
      state.withLock { $0.needsMaintenance = false }
      // Sealing comes first, because a pack that a crash has left may have the only other copy of a chunk
      // that is about to be dropped.
      if let (id, usage) = state.withLock({ $0.table.packs.filter { $1.phase == .closed } }).min(by: {
        $0.key < $1.key
      }) {
        return try seal(id, usage.pack)
      }
      try storeRemovals()
      if var next = work.reclaiming.take() {
        if try !reclaim(&next, progress) { work.reclaiming = next }
      } else if let id = state.withLock({ $0.table.nextToReclaim(isShortOfSpace: isShortOfSpace) }) {
        if state.withLock({ $0.table.open?.id }) == id { closeOpenPack() }
        work.reclaiming = (id, try entriesToReclaim(of: id, progress))
        return change { _ in }
      } else {
        try keepReserve()
      }
      do throws(FileError) { try maintainLocators(&work.locator) } catch {
        if !error.isOutOfSpace { throw error }
      }
    }
  }

  private func entriesToReclaim(of id: PackTable.ID, _ progress: () -> Void) throws(FileError) -> [PackEntry]
  {
    guard let usage = state.withLock({ $0.table.packs[id] }), usage.hasLocator else { return entries(of: id) }
    let found = try unlessUnreadable { () throws(FileError) in try examine(usage.pack, progress) }
    guard let (entries, phase, _) = found, phase != .damaged else {
      change { $0.packs[id]?.phase = .damaged }
      return []
    }
    return try withoutRemoved(entries, of: id).map(\.entry)
  }

  /// Returns the entries of a pack that are in memory, ordered by offset. The lock is released after each top
  /// directory, so that reads go on.
  private func entries(of id: PackTable.ID) -> [PackEntry] {
    (1...FolderHash.topDirectories).flatMap { number in
      state.withLock { $0.table.entries(of: id, inTopDirectory: number) }
    }
    .sorted { $0.offset < $1.offset }
  }

  /// Syncs a closed pack and writes its index. The sync comes first, since the index is trusted without
  /// reading the pack.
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

  /// Copies the last chunks of a pack to the open pack, and truncates the old pack. Returns true if nothing
  /// is left.
  private func reclaim(_ reclaiming: inout Reclaiming, _ progress: () -> Void) throws(FileError) -> Bool {
    let id = reclaiming.id
    guard let usage = state.withLock({ $0.table.packs[id] }), usage.phase == .sealed else { return true }
    let pack = usage.pack
    var moved = [PackEntry]()
    var former = [PackRecord]()
    var bytes = 0
    while !reclaiming.entries.isEmpty, bytes < Self.stepBytes {
      let batch = Array(reclaiming.entries.suffix(Self.namesPerSearch))
      let found = try records(of: Set(batch.map(\.name)).map { $0...$0 }, progress)
      let byName = Dictionary(grouping: found) { $0.entry.name }
      for entry in batch.reversed() where bytes < Self.stepBytes {
        reclaiming.entries.removeLast()
        guard let records = byName[entry.name], records.last?.id == id, records.last?.entry == entry else {
          continue
        }
        moved.append(entry)
        former += records
        bytes += entry.end - entry.offset
      }
    }
    var chunks: [PackedChunk] = []
    let file: File
    do throws(FileError) {
      file = try files.open(directory / pack.fileName, [.read, .write])
      for entry in moved { chunks.append(try read(entry, of: pack, in: file)) }
    } catch {
      if error.isGone { invalidate() }
      if !error.isOutOfDescriptors { change { $0.packs[id]?.phase = .damaged } }
      throw error
    }
    if !chunks.isEmpty {
      try usingReserve { () throws(FileError) in try append(chunks, replacing: former, syncs: true).close() }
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

  func remove(file path: FilePath) throws(FileError) { try unsynced.remove(path, in: files) }

  private func usingReserve(_ write: () throws(FileError) -> Void) throws(FileError) {
    do { return try write() } catch {
      if !error.isOutOfSpace { throw error }
    }
    try remove(file: directory / Self.reserveName)
    try write()
  }

  private func keepReserve() throws(FileError) {
    let path = directory / Self.reserveName
    guard try files.exists(directory), try !files.exists(path) else { return }
    var zeros = ByteBuffer(capacity: Self.reserveBytes)
    zeros.append(repeating: 0, count: Self.reserveBytes)
    do { try files.replace(atomically: path, with: zeros) } catch {
      if !error.isOutOfSpace { throw error }
    }
  }
}
