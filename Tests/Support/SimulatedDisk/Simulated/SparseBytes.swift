/// The content of a sparse file in pages; holes read as zeros. Copies share pages until one is written, so a
/// snapshot of a large disk is cheap.
struct SparseBytes: Sendable {
  static let pageBytes = 4096
  private static let zeroPage = [UInt8](repeating: 0, count: pageBytes)

  private var pages: [Int: [UInt8]] = [:]
  /// The readable size. Later pages hold reserved blocks, or data whose size is not durable.
  private(set) var size = 0

  /// The number of allocated pages.
  var allocatedPages: Int { pages.count }

  /// The pages that a range overlaps.
  static func pages(of range: Range<Int>) -> Range<Int> {
    range.isEmpty ? 0..<0 : range.lowerBound / pageBytes..<(range.upperBound - 1) / pageBytes + 1
  }

  /// Reads up to the size and returns the number of bytes.
  func read(into target: UnsafeMutableRawBufferPointer, at offset: Int) -> Int {
    guard offset < size else { return 0 }
    let count = min(target.count, size - offset)
    forEachPage(of: offset..<offset + count) { page, inPage, offsetInRange in
      let part = UnsafeMutableRawBufferPointer(rebasing: target[offsetInRange..<offsetInRange + inPage.count])
      if let bytes = pages[page] {
        bytes.withUnsafeBytes { part.copyMemory(from: UnsafeRawBufferPointer(rebasing: $0[inPage])) }
      } else {
        _ = part.initializeMemory(as: UInt8.self, repeating: 0)
      }
    }
    return count
  }

  /// The bytes of a range, with zeros in holes.
  func bytes(in range: Range<Int>) -> [UInt8] {
    [UInt8](unsafeUninitializedCapacity: range.count) { target, count in
      let memory = UnsafeMutableRawBufferPointer(target)
      _ = memory.initializeMemory(as: UInt8.self, repeating: 0)
      _ = read(into: memory, at: range.lowerBound)
      count = range.count
    }
  }

  /// Writes bytes without changing the size.
  mutating func write(_ source: UnsafeRawBufferPointer, at offset: Int) {
    forEachPage(of: offset..<offset + source.count) { page, inPage, offsetInRange in
      pages[page, default: Self.zeroPage].withUnsafeMutableBytes { bytes in
        UnsafeMutableRawBufferPointer(rebasing: bytes[inPage])
          .copyMemory(
            from: UnsafeRawBufferPointer(rebasing: source[offsetInRange..<offsetInRange + inPage.count]))
      }
    }
  }

  /// Zeros a range; its whole pages are freed, or allocated if `reserving`.
  mutating func zero(_ range: Range<Int>, reserving: Bool) {
    let pagesInRange = Self.pages(of: range)
    if reserving {
      reserve(range)
    }
    for page in allocated(in: pagesInRange) {
      let whole = page * Self.pageBytes..<(page + 1) * Self.pageBytes
      let part = range.clamped(to: whole)
      if part == whole {
        pages[page] = reserving ? Self.zeroPage : nil
      } else {
        pages[page]?.withUnsafeMutableBytes { bytes in
          let pageRange = part.lowerBound - whole.lowerBound..<part.upperBound - whole.lowerBound
          _ = UnsafeMutableRawBufferPointer(rebasing: bytes[pageRange])
            .initializeMemory(as: UInt8.self, repeating: 0)
        }
      }
    }
  }

  /// Allocates the missing pages of a range.
  mutating func reserve(_ range: Range<Int>) {
    for page in Self.pages(of: range) where pages[page] == nil { pages[page] = Self.zeroPage }
  }

  /// Sets the size; a smaller one drops later pages.
  mutating func setSize(_ bytes: Int) {
    if bytes < size { zero(bytes..<Int.max - Self.pageBytes, reserving: false) }
    size = bytes
  }

  /// Drops the pages after the size.
  mutating func trim() { zero(size..<Int.max - Self.pageBytes, reserving: false) }

  /// The number of unallocated pages in a range.
  func missingPages(in range: Range<Int>) -> Int {
    let pagesInRange = Self.pages(of: range)
    return pagesInRange.count - allocated(in: pagesInRange).count
  }

  /// The number of bytes from the start of a range that can be written with `newPages` new pages.
  func writableCount(of range: Range<Int>, newPages: Int) -> Int {
    var remaining = newPages
    for page in Self.pages(of: range) where pages[page] == nil {
      if remaining == 0 { return max(0, page * Self.pageBytes - range.lowerBound) }
      remaining -= 1
    }
    return range.count
  }

  private func allocated(in pagesInRange: Range<Int>) -> [Int] {
    pagesInRange.count > pages.count
      ? pages.keys.filter(pagesInRange.contains) : pagesInRange.filter { pages[$0] != nil }
  }

  /// Splits a range at page boundaries; `offsetInRange` is the number of bytes before the part.
  private func forEachPage(
    of range: Range<Int>, _ body: (_ page: Int, _ inPage: Range<Int>, _ offsetInRange: Int) -> Void
  ) {
    for page in Self.pages(of: range) {
      let start = page * Self.pageBytes
      let pagePart = range.clamped(to: start..<start + Self.pageBytes)
      body(
        page, pagePart.lowerBound - start..<pagePart.upperBound - start,
        pagePart.lowerBound - range.lowerBound)
    }
  }
}
