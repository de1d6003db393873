import Core
import Disk
import Runtime

/// The places of the chunks of many sealed packs: a B-tree in a file that never changes.
/// docs/reference/formats/packs.md describes the layout.
///
/// A locator tells where a chunk was written. The pack's length and its list of removals tell whether the
/// chunk is still there.
struct PackLocator: Sendable {
  /// A pack as it was when the locator was begun.
  struct Member: Sendable {
    let pack: Pack
    let bytes: Int
    let liveBytes: Int
    var chunks = 0
    /// The pack's ID in the table, or nil if the locator is out of date for the pack.
    var id: PackTable.ID?
  }

  struct Row: Sendable {
    let entry: PackEntry
    /// In a leaf the index of a member, and otherwise the number of the page that begins with `entry`.
    var target: Int
  }

  typealias Page = (rows: [Row], isLeaf: Bool)

  static let suffix = ".locator"
  static let pageBytes = 4096
  static let rowBytes = Pack.indexEntryBytes + 4
  static let rowsPerPage = (pageBytes - pageHeaderBytes - 4) / rowBytes
  private static let pageHeaderBytes = 6
  private static let memberBytes = 24
  private static let footerBytes = 24

  /// A locator is named and salted like a pack.
  let name: Pack
  let path: FilePath
  var members: [Member] = []
  /// The number of pages. The last page is the root.
  var pages = 0
  /// The range of the stripe versions in the locator. Versions rise with time, so most searches skip most
  /// locators, and the search for a new chunk skips all of them.
  var lowestVersion = UInt64.max
  var highestVersion = UInt64.min

  init(_ name: Pack, in directory: FilePath) {
    self.name = name
    path = directory / (name.stem + Self.suffix)
  }

  var damage: FileError { .unexpectedEnd(path: path, offset: 0, wanted: Self.pageBytes, got: 0) }

  // MARK: The summary after the pages

  func appendSummary(to bytes: inout ByteBuffer) {
    let start = bytes.count
    for member in members {
      bytes.append(littleEndian: member.pack.number)
      bytes.append(littleEndian: member.pack.salt)
      for count in [member.bytes, member.liveBytes, member.chunks] {
        bytes.append(littleEndian: UInt32(clamping: count))
      }
    }
    bytes.append(littleEndian: lowestVersion)
    bytes.append(littleEndian: highestVersion)
    bytes.append(littleEndian: UInt32(pages))
    name.appendChecksum(to: &bytes, from: start)
  }

  mutating func readSummary(in files: any FileSystem) throws(FileError) {
    let file = try files.open(path, .read)
    let length = try file.status().bytes
    var end = ByteBuffer()
    var summary = ByteBuffer()
    try file.read(exactly: 8, into: &end, at: max(0, length - 8))
    pages = Int(end.withReadableBytes { $0.number(at: 0, UInt32.self) })
    let count = length - pages * Self.pageBytes
    guard 0...Pack.bytesMaximum ~= count else { throw damage }
    try file.read(exactly: count, into: &summary, at: length - count)
    guard summary.withReadableBytes({ parse(summary: $0) }) else { throw damage }
  }

  /// Returns false if the summary is damaged.
  mutating func parse(summary bytes: UnsafeRawBufferPointer) -> Bool {
    let end = bytes.count - Self.footerBytes
    guard end >= 0, end.isMultiple(of: Self.memberBytes), name.isIntact(bytes, 0..<bytes.count) else {
      return false
    }
    members = stride(from: 0, to: end, by: Self.memberBytes).map { start in
      func count(at offset: Int) -> Int { Int(bytes.number(at: start + offset, UInt32.self)) }
      return Member(
        pack: Pack(number: bytes.number(at: start), salt: bytes.number(at: start + 8)), bytes: count(at: 12),
        liveBytes: count(at: 16), chunks: count(at: 20))
    }
    lowestVersion = bytes.number(at: end)
    highestVersion = bytes.number(at: end + 8)
    return true
  }

  // MARK: Pages

  mutating func appendPage(_ rows: [Row], isLeaf: Bool, to bytes: inout ByteBuffer) {
    let start = bytes.count
    bytes.append(littleEndian: UInt32(pages))
    bytes.append(UInt8(isLeaf ? 1 : 0))
    bytes.append(UInt8(rows.count))
    for row in rows {
      row.entry.append(to: &bytes)
      bytes.append(littleEndian: UInt32(row.target))
    }
    bytes.append(repeating: 0, count: start + Self.pageBytes - 4 - bytes.count)
    name.appendChecksum(to: &bytes, from: start)
    pages += 1
  }

  /// Returns the rows of a page that have one of the names, or whose children may have one; nil if the page is damaged.
  func parse(page number: Int, _ bytes: UnsafeRawBufferPointer, names: ClosedRange<PackedName>? = nil)
    -> Page?
  {
    guard bytes.count == Self.pageBytes, name.isIntact(bytes, 0..<bytes.count),
      Int(bytes.number(at: 0, UInt32.self)) == number, 1...Self.rowsPerPage ~= Int(bytes[5])
    else { return nil }
    let isLeaf = bytes[4] == 1
    let count = Int(bytes[5])
    func row(at index: Int) -> Row? {
      let start = Self.pageHeaderBytes + index * Self.rowBytes
      let target = Int(bytes.number(at: start + Pack.indexEntryBytes, UInt32.self))
      // Children come before their parent, so every descent ends.
      guard target < (isLeaf ? members.count : number) else { return nil }
      return PackEntry(in: bytes, at: start).map { Row(entry: $0, target: target) }
    }
    var first = 0
    var end = count
    while let names, first < end {
      let middle = (first + end) / 2
      guard let row = row(at: middle) else { return nil }
      if row.entry.name < names.lowerBound { first = middle + 1 } else { end = middle }
    }
    var rows: [Row] = []
    for index in (isLeaf ? first : max(0, first - 1))..<count {
      guard let row = row(at: index) else { return nil }
      if let names, row.entry.name > names.upperBound { break }
      rows.append(row)
    }
    return (rows, isLeaf)
  }

  func read(page number: Int, in file: File, names: ClosedRange<PackedName>? = nil) throws(FileError) -> Page
  {
    var bytes = ByteBuffer(capacity: Self.pageBytes)
    try file.read(exactly: Self.pageBytes, into: &bytes, at: number * Self.pageBytes)
    guard let page = bytes.withReadableBytes({ parse(page: number, $0, names: names) }) else { throw damage }
    return page
  }

  func mayHave(_ names: ClosedRange<PackedName>) -> Bool {
    names.lowerBound.version <= highestVersion && names.upperBound.version >= lowestVersion
  }

  /// Returns the rows of the leaves that have one of the names.
  ///
  /// - Parameter isEnough: lets the search end after any leaf.
  func rows(
    of names: ClosedRange<PackedName>, below page: Int? = nil, in file: File, _ progress: () -> Void,
    until isEnough: ([Row]) -> Bool = { _ in false }
  ) throws(FileError) -> [Row] {
    let (rows, isLeaf) = try read(page: page ?? pages - 1, in: file, names: names)
    progress()
    if isLeaf { return rows }
    var found: [Row] = []
    for row in rows where !isEnough(found) {
      found += try self.rows(of: names, below: row.target, in: file, progress, until: isEnough)
    }
    return found
  }

  /// Returns all rows of a name, and the next rows of its top directory.
  func window(from name: PackedName, in file: File, _ progress: () -> Void) throws(FileError) -> LocatorWindow
  {
    func end(of rows: [Row]) -> Int? {
      rows.indices.dropFirst(LocatorWindow.rowsGoal).first { rows[$0].entry.name != rows[$0 - 1].entry.name }
    }
    let last = PackedName.all(inTopDirectory: Int(name.topDirectory)).upperBound
    let found = try rows(of: name...last, in: file, progress) { end(of: $0) != nil }
    guard let end = end(of: found) else { return LocatorWindow(names: name...last, rows: found) }
    return LocatorWindow(names: name...found[end - 1].entry.name, rows: Array(found[..<end]))
  }
}

/// Consecutive rows of a locator. Checks and repairs ask for chunks in about the order of their versions, so
/// one window for each top directory spares them most reads of pages. A locator never changes, so a window
/// is never outdated.
struct LocatorWindow: Sendable {
  struct Key: Hashable {
    let locator: Pack
    let topDirectory: UInt16
  }

  static let rowsGoal = 16

  /// The locator has no other rows with these names.
  let names: ClosedRange<PackedName>
  let rows: [PackLocator.Row]

  /// Returns nil if the window does not cover the name.
  func rows(of name: PackedName) -> [PackLocator.Row]? {
    names.contains(name) ? rows.filter { $0.entry.name == name } : nil
  }
}

/// Merges places from memory and older locators into a new locator, in steps. It does no I/O.
struct LocatorBuilder: Sendable {
  private struct Source {
    var locator: PackLocator?
    var nextPage = 0
    var rows: ArraySlice<PackLocator.Row> = []
  }

  private(set) var locator: PackLocator
  private var indexes: [PackTable.ID: Int] = [:]
  private var sources: [Source]
  /// The rows of the unfinished page of each level, from the leaves up.
  private var levels: [[PackLocator.Row]] = []

  var isFinished: Bool { sources.isEmpty }

  init(_ empty: PackLocator, of table: PackTable, merging older: [PackLocator]) {
    locator = empty
    sources = older.map { Source(locator: $0) }
    for id in (table.packsForLocator + older.flatMap { $0.members.compactMap(\.id) }).sorted() {
      guard let usage = table.packs[id] else { continue }
      indexes[id] = locator.members.count
      locator.members.append(
        PackLocator.Member(pack: usage.pack, bytes: usage.bytes, liveBytes: usage.liveBytes, id: id))
    }
    let rows = (1...FolderHash.topDirectories).flatMap { number in
      table.records(of: PackedName.all(inTopDirectory: number))
        .compactMap { record in indexes[record.id].map { PackLocator.Row(entry: record.entry, target: $0) } }
        .sorted { $0.entry.name < $1.entry.name }
    }
    sources.append(Source(rows: rows[...]))
  }

  /// Returns the next bytes of the file.
  ///
  /// - Parameter leaf: returns the rows of a page of an older locator, or none if the page is not a leaf.
  mutating func step(rows maximum: Int, leaf: (PackLocator, Int) throws(FileError) -> [PackLocator.Row])
    throws(FileError) -> ByteBuffer
  {
    var bytes = ByteBuffer()
    var work = 0
    while work < maximum {
      if let index = sources.firstIndex(where: { $0.rows.isEmpty }) {
        guard let older = sources[index].locator, sources[index].nextPage < older.pages else {
          sources.remove(at: index)
          continue
        }
        let rows = try leaf(older, sources[index].nextPage)
        let kept = rows.compactMap { row in
          older.members[row.target].id.flatMap { indexes[$0] }.map {
            PackLocator.Row(entry: row.entry, target: $0)
          }
        }
        sources[index].rows = kept[...]
        sources[index].nextPage += 1
        work += rows.count - kept.count
      } else if let index = sources.indices.min(by: { nextName(of: $0) < nextName(of: $1) }) {
        let row = sources[index].rows.removeFirst()
        locator.members[row.target].chunks += 1
        locator.lowestVersion = min(locator.lowestVersion, row.entry.name.version)
        locator.highestVersion = max(locator.highestVersion, row.entry.name.version)
        add(row, at: 0, to: &bytes)
        work += 1
      } else {
        finish(&bytes)
        break
      }
    }
    return bytes
  }

  private func nextName(of source: Int) -> PackedName {
    sources[source].rows[sources[source].rows.startIndex].entry.name
  }

  private mutating func add(_ row: PackLocator.Row, at level: Int, to bytes: inout ByteBuffer) {
    if level == levels.count { levels.append([]) }
    if levels[level].count == PackLocator.rowsPerPage { endPage(at: level, &bytes) }
    levels[level].append(row)
  }

  private mutating func endPage(at level: Int, _ bytes: inout ByteBuffer) {
    let rows = exchange(&levels[level], with: [])
    locator.appendPage(rows, isLeaf: level == 0, to: &bytes)
    add(PackLocator.Row(entry: rows[0].entry, target: locator.pages - 1), at: level + 1, to: &bytes)
  }

  private mutating func finish(_ bytes: inout ByteBuffer) {
    var level = 0
    while level < levels.count - 1 {
      endPage(at: level, &bytes)
      level += 1
    }
    if let root = levels.last { locator.appendPage(root, isLeaf: level == 0, to: &bytes) }
    locator.appendSummary(to: &bytes)
  }
}
