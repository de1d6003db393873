import CSQLite
import Core

/// A SQLite VFS that gives pages checksums: the system's VFS, with reads that verify and writes that seal the last bytes of
/// each page, in the database file and in its write-ahead log. docs/reference/formats/read-models.md has the format.
enum SQLitePageChecksums {
  /// The bytes at the end of each page that SQLite leaves to us.
  static let reservedBytes = 12
  /// The result of reading a damaged page: SQLITE_IOERR_DATA, a nested macro that Swift does not import.
  static let mismatch = SQLITE_IOERR | 32 << 8
  /// The name under which `register` makes the VFS known.
  static let name = "varve"
  /// The result of reading beyond the end of a file: SQLITE_IOERR_SHORT_READ.
  static let shortRead = SQLITE_IOERR | 2 << 8

  private static let headerBytes = 100
  /// The position in the file's header of the number of reserved bytes.
  private static let reservedBytesPosition = 20
  private static let pageBytesMinimum: Int32 = 512

  private typealias File = UnsafeMutablePointer<sqlite3_file>

  /// Our state of an open file. It follows the system's part in the memory that SQLite allocates for the file.
  private struct State {
    /// A copy of the system's I/O methods with our read and write functions. The file's `pMethods` points
    /// here.
    var methods: sqlite3_io_methods
    let systemMethods: UnsafePointer<sqlite3_io_methods>
    let isWriteAheadLog: Bool
    var hasChecksums: Bool
  }

  /// The system's default VFS. Sharing it is safe, because we only read it and SQLite never frees it.
  nonisolated(unsafe) private static let system: UnsafeMutablePointer<sqlite3_vfs> = sqlite3_vfs_find(nil)

  /// Registers the VFS. Call this once per process.
  static func register() -> Bool {
    // SQLite uses both allocations until the process ends.
    let cName = UnsafeMutableBufferPointer<CChar>.allocate(capacity: name.utf8CString.count)
    _ = cName.initialize(from: name.utf8CString)
    let vfs = UnsafeMutablePointer<sqlite3_vfs>.allocate(capacity: 1)
    vfs.initialize(to: system.pointee)
    vfs.pointee.zName = UnsafePointer(cName.baseAddress)
    vfs.pointee.szOsFile += Int32(MemoryLayout<State>.stride)
    vfs.pointee.xOpen = { _, path, file, flags, grantedFlags in
      guard let file else { return SQLITE_MISUSE }
      return SQLitePageChecksums.open(path, file, flags, grantedFlags)
    }
    return sqlite3_vfs_register(vfs, 0) == SQLITE_OK
  }

  // MARK: Files

  private static func state(of file: File) -> UnsafeMutablePointer<State> {
    (UnsafeMutableRawPointer(file) + Int(system.pointee.szOsFile)).assumingMemoryBound(to: State.self)
  }

  private static func open(
    _ path: UnsafePointer<CChar>?, _ file: File, _ flags: Int32, _ grantedFlags: UnsafeMutablePointer<Int32>?
  ) -> Int32 {
    let isWriteAheadLog = flags & SQLITE_OPEN_WAL != 0
    var hasChecksums = false
    if isWriteAheadLog, let database = sqlite3_database_file_object(path) {
      // The database may have been empty when this connection opened it, and its first page may never be read
      // from the database file.
      var header = [UInt8](repeating: 0, count: headerBytes)
      let code = read(database, &header, Int32(headerBytes), at: 0)
      guard code == SQLITE_OK || code == shortRead else {
        file.pointee.pMethods = nil
        return code
      }
      hasChecksums = state(of: database).pointee.hasChecksums
    }
    let code = system.pointee.xOpen(system, path, file, flags, grantedFlags)
    // A rollback journal holds pages as they were read, and temporary tables are in memory.
    guard code == SQLITE_OK, isWriteAheadLog || flags & SQLITE_OPEN_MAIN_DB != 0,
      let systemMethods = file.pointee.pMethods
    else { return code }

    var methods = systemMethods.pointee
    // The third version adds memory mappings, which would bypass our reads.
    methods.iVersion = 2
    methods.xRead = { file, bytes, count, position in
      guard let file, let bytes else { return SQLITE_MISUSE }
      return SQLitePageChecksums.read(file, bytes, count, at: position)
    }
    methods.xWrite = { file, bytes, count, position in
      guard let file, let bytes else { return SQLITE_MISUSE }
      // The bytes are a page in the connection's own memory, of which SQLite never looks at the reserved part.
      return SQLitePageChecksums.write(file, UnsafeMutableRawPointer(mutating: bytes), count, at: position)
    }
    let state = state(of: file)
    state.initialize(
      to: State(
        methods: methods, systemMethods: systemMethods, isWriteAheadLog: isWriteAheadLog,
        hasChecksums: hasChecksums))
    file.pointee.pMethods = state.pointer(to: \.methods)
    return SQLITE_OK
  }

  private static func read(
    _ file: File, _ bytes: UnsafeMutableRawPointer, _ count: Int32, at position: Int64
  ) -> Int32 {
    let code = state(of: file).pointee.systemMethods.pointee.xRead(file, bytes, count, position)
    // SQLite would accept the zeros that stand for the missing end of a page.
    guard code == SQLITE_OK || code == shortRead, isPageWithChecksum(file, bytes, count, at: position) else {
      return code
    }
    let content = UnsafeRawBufferPointer(start: bytes, count: Int(count) - reservedBytes)
    return (bytes + content.count).loadUnaligned(as: Seal.self) == seal(of: content) ? code : mismatch
  }

  private static func write(
    _ file: File, _ bytes: UnsafeMutableRawPointer, _ count: Int32, at position: Int64
  ) -> Int32 {
    if isPageWithChecksum(file, bytes, count, at: position) {
      let content = UnsafeRawBufferPointer(start: bytes, count: Int(count) - reservedBytes)
      (bytes + content.count).storeBytes(of: seal(of: content), as: Seal.self)
    }
    return state(of: file).pointee.systemMethods.pointee.xWrite(file, bytes, count, position)
  }

  /// Returns true if the bytes are a whole page of a file with checksums. When the bytes include the database
  /// header, this also records whether the file has checksums.
  private static func isPageWithChecksum(
    _ file: File, _ bytes: UnsafeRawPointer, _ count: Int32, at position: Int64
  ) -> Bool {
    let state = state(of: file)
    if position == 0 && count >= headerBytes && !state.pointee.isWriteAheadLog {
      // Any nonzero number of reserved bytes enables checksums, so that a flipped bit in that number fails
      // the first page instead of disabling the checks.
      state.pointee.hasChecksums = bytes.load(fromByteOffset: reservedBytesPosition, as: UInt8.self) != 0
    }
    // Headers are shorter than pages, and the length of a whole frame of the write-ahead log is not a power
    // of two.
    return state.pointee.hasChecksums && count >= pageBytesMinimum && count.nonzeroBitCount == 1
  }

  // MARK: Seals

  private typealias Seal = (UInt32, UInt32, UInt32)

  /// Returns the reserved bytes of a page: its checksum, and the negated checksum twice.
  ///
  /// SQLite sums a page for its frame of the write-ahead log before we seal it, and its recovery drops a
  /// frame whose sum has changed, with all later frames. In that sum (`a += x + b; b += y + a` for each pair
  /// of words) the three words cancel out, so one seal can replace another, or the zeros of a new page.
  /// Sealing only in checkpoints would leave the write-ahead log unchecked, and the checkpoint of another
  /// program, such as `sqlite3` when it closes last, would look like damage.
  private static func seal(of content: UnsafeRawBufferPointer) -> Seal {
    let checksum = CRC32C.checksum(of: content)
    let negative = 0 &- checksum
    return (checksum.littleEndian, negative.littleEndian, negative.littleEndian)
  }
}
