public import Disk
import Synchronization

/// A sorted index (`.sdx`, `.ecx`) in a mapped file, with binary search. Pages that are not used take no
/// memory.
///
/// The mapping has no guard against SIGBUS, unlike those of shards (`ShardFile`): a page that the
/// disk cannot read, or a file that is truncated while it is mapped, ends the process.
public final class SortedIndexFile: Sendable {
  /// Nil without rows, because an empty range cannot be mapped.
  private let mapping: FileMapping?
  private let width: OffsetWidth
  /// Number of complete rows.
  public let count: Int
  let hasPartialRow: Bool
  /// First key of every page. With them a search reads one page of the file, and checks whether one is in
  /// memory.
  private let pageKeys: SparseKeys

  private static let pageBytes = 4096

  /// Maps a file that must not change while it is mapped.
  public init(_ file: File, width: OffsetWidth) throws(FileError) {
    let bytes = try file.status().bytes
    self.width = width
    count = bytes / width.rowBytes
    hasPartialRow = bytes % width.rowBytes != 0
    mapping = count == 0 ? nil : try file.map(at: 0, length: count * width.rowBytes)
    pageKeys = SparseKeys(count: (count * width.rowBytes + Self.pageBytes - 1) / Self.pageBytes)
  }

  public subscript(index: Int) -> IndexEntry {
    withRows { IndexEntry($0, at: index * width.rowBytes, width: width) }
  }

  /// True when `find` does not have to wait for the disk.
  public func isInMemory(for id: NeedleID) -> Bool {
    if count == 0 { return true }
    guard let page = page(for: id, mayWait: false),
      let first = firstKey(ofPage: page, mayWait: false)
    else {
      return false
    }
    // The first row may begin at the end of the page before.
    if id == first { return isResident(firstRow(ofPage: page)) }
    return isResident(at: page * Self.pageBytes)
  }

  public func find(_ id: NeedleID) -> IndexEntry? {
    guard count > 0, let page = page(for: id, mayWait: true),
      let first = firstKey(ofPage: page, mayWait: true), first <= id
    else { return nil }
    return withRows { rows in
      var low = firstRow(ofPage: page)
      var high = min(count, firstRow(ofPage: page + 1))
      if id == first { return IndexEntry(rows, at: low * width.rowBytes, width: width) }
      low += 1
      while low < high {
        let middle = (low + high) / 2
        let row = IndexEntry(rows, at: middle * width.rowBytes, width: width)
        if row.id == id { return row }
        if row.id < id { low = middle + 1 } else { high = middle }
      }
      return nil
    }
  }

  // MARK: Pages

  /// The row that contains the first byte of a page.
  private func firstRow(ofPage page: Int) -> Int { page * Self.pageBytes / width.rowBytes }

  /// The last page whose first key is not above `id`, or the first page.
  ///
  /// - Parameter mayWait: allows reading keys from the disk. Otherwise the result is nil when that is
  ///   necessary.
  private func page(for id: NeedleID, mayWait: Bool) -> Int? {
    var low = 0
    var high = pageKeys.count
    while high - low > 1 {
      let middle = (low + high) / 2
      guard let key = firstKey(ofPage: middle, mayWait: mayWait) else { return nil }
      if key <= id { low = middle } else { high = middle }
    }
    return low
  }

  private func firstKey(ofPage page: Int, mayWait: Bool) -> NeedleID? {
    if let key = pageKeys[page] { return NeedleID(rawValue: key) }
    let row = firstRow(ofPage: page)
    guard mayWait || isResident(row) else { return nil }
    let id = self[row].id
    pageKeys[page] = id.rawValue
    return id
  }

  private func isResident(_ row: Int) -> Bool {
    let start = row * width.rowBytes
    let last = (row + 1) * width.rowBytes - 1
    return isResident(at: start)
      && (start / Self.pageBytes == last / Self.pageBytes || isResident(at: last))
  }

  private func isResident(at offset: Int) -> Bool {
    switch mapping {
    case .some(let mapping): mapping.isResident(at: offset)
    case .none: true
    }
  }

  private func withRows<Result, Failure: Error>(
    _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    switch mapping {
    case .some(let mapping): try mapping.withBytes(body)
    case .none: try body(UnsafeRawBufferPointer(start: nil, count: 0))
    }
  }
}

/// A sparse index of a sorted file: one key per page, filled in by searches and shared by threads without a
/// lock.
///
/// `@unchecked Sendable`: each key is an atomic, and their memory lives as long as the object. Threads that
/// read the same key at once store the same value.
final class SparseKeys: @unchecked Sendable {
  let count: Int
  private let keys: UnsafeMutablePointer<Atomic<UInt64>>

  /// Stands for an unknown key. A key that is 0 is read from the file every time.
  private static let unknown: UInt64 = 0

  init(count: Int) {
    self.count = count
    keys = .allocate(capacity: count)
    for index in 0..<count { (keys + index).initialize(to: Atomic(Self.unknown)) }
  }

  deinit {
    keys.deinitialize(count: count)
    keys.deallocate()
  }

  subscript(index: Int) -> UInt64? {
    get {
      precondition(index >= 0 && index < count, "key index out of bounds")
      let key = keys[index].load(ordering: .relaxed)
      return key == Self.unknown ? nil : key
    }
    set {
      precondition(index >= 0 && index < count, "key index out of bounds")
      keys[index].store(newValue ?? Self.unknown, ordering: .relaxed)
    }
  }
}
