import Glibc

/// A read-only memory mapping of a range of a file; unmapped when it goes out of scope.
///
/// Map only files that are never truncated while they are mapped (sealed segments, finished volumes): the
/// kernel answers a read past the end with SIGBUS, which ends the process. The simulated file system ends it
/// with a message instead, so that tests find such reads.
///
/// `@unchecked Sendable`: the memory is only read, and has one owner.
public struct FileMapping: ~Copyable, @unchecked Sendable {
  private let base: UnsafeRawPointer
  /// The number of mapped bytes.
  public let count: Int
  private let release: Release

  package enum Release: @unchecked Sendable {
    /// Calls munmap for the pages at `start`.
    case unmap(start: UnsafeMutableRawPointer, bytes: Int)
    /// Frees the memory and reports it to the simulator's count of mappings.
    case deallocate(UnsafeMutableRawPointer, notify: @Sendable () -> Void)
  }

  package init(base: UnsafeRawPointer, count: Int, release: Release) {
    self.base = base
    self.count = count
    self.release = release
  }

  deinit {
    switch release {
    case .unmap(let start, let bytes):
      let result = munmap(start, bytes)
      precondition(result == 0, "munmap of a mapping of our own failed: \(ErrorNumber.last)")
    case .deallocate(let memory, let notify):
      memory.deallocate()
      notify()
    }
  }

  private static let pageBytes = sysconf(Int32(_SC_PAGESIZE))

  /// True when the page at `offset` is in memory, so that reading it does not block.
  public borrowing func isResident(at offset: Int) -> Bool {
    precondition(offset >= 0 && offset < count, "a byte outside the mapping")
    guard case .unmap = release else { return true }
    let page = UInt(bitPattern: base + offset) & ~UInt(Self.pageBytes - 1)
    var state: UInt8 = 0
    // If mincore fails, assume that the read blocks.
    return mincore(UnsafeMutableRawPointer(bitPattern: page), Self.pageBytes, &state) == 0 && state & 1 != 0
  }

  public var bytes: RawSpan {
    @_lifetime(borrow self)
    borrowing get {
      // Safe: the span borrows self, which keeps the range mapped.
      let span = RawSpan(_unsafeStart: base, byteCount: count)
      return _overrideLifetime(span, borrowing: self)
    }
  }

  /// The pointer is valid only inside `body`.
  public borrowing func withBytes<Result: ~Copyable, Failure: Error>(
    _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    try body(UnsafeRawBufferPointer(start: base, count: count))
  }
}

/// Page-aligned memory for direct I/O, with one owner.
///
/// `@unchecked Sendable`: it has one owner, and writing takes exclusive access.
public struct AlignedBuffer: ~Copyable, @unchecked Sendable {
  private let base: UnsafeMutableRawPointer
  /// The size in bytes, a multiple of `alignment`.
  public let count: Int

  /// A page, which is a multiple of every disk's sector size.
  public static let alignment = 4096

  /// Allocates at least `bytes` bytes, zeroed.
  public init(bytes: Int) {
    precondition(bytes > 0, "an aligned buffer is not empty")
    count = Self.roundedUp(bytes)
    var memory: UnsafeMutableRawPointer?
    let result = posix_memalign(&memory, Self.alignment, count)
    guard result == 0, let memory else { preconditionFailure("out of memory for \(count) aligned bytes") }
    base = memory
    memset(base, 0, count)
  }

  deinit { free(base) }

  public static func roundedUp(_ bytes: Int) -> Int { (bytes + alignment - 1) & ~(alignment - 1) }

  /// The pointer is valid only inside `body`.
  public borrowing func withBytes<Result: ~Copyable, Failure: Error>(
    _ body: (UnsafeRawBufferPointer) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    try body(UnsafeRawBufferPointer(start: base, count: count))
  }

  public mutating func withMutableBytes<Result: ~Copyable, Failure: Error>(
    _ body: (UnsafeMutableRawBufferPointer) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    try body(UnsafeMutableRawBufferPointer(start: base, count: count))
  }
}
