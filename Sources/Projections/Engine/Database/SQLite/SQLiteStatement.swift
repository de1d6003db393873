import CSQLite
import Core
import Glibc

/// A prepared statement, confined to the thread of its connection.
///
/// This is the inner loop of a rebuild, so it allocates nothing: strings and short blobs are copied into an
/// arena of the statement and bound as static, which spares SQLite a copy of its own.
final class SQLiteStatement {
  enum Limit {
    /// The arena for strings and blobs of one run; SQLite copies values that do not fit.
    static let arenaBytes = 2048
  }

  let parameterCount: Int
  /// True while rows are pending: the statement can be neither run again nor evicted.
  private(set) var isRunning = false
  /// The cache's clock at the last use.
  var lastUse: UInt64 = 0
  /// The address of the string literal that the statement was prepared from; 0 for other SQL.
  var address: UInt = 0
  /// The user's statement for which the fence has authorized this prepared statement.
  var authorized: CheckedStatement?
  /// The memory of the statement's compiled program, which the fence measures.
  var programBytes = 0

  let handle: SQLiteHandle
  let pointer: OpaquePointer
  let arena: UnsafeMutableRawPointer
  let arenaBytes: Int
  var arenaUsed = 0
  /// The number of parameters bound so far.
  var boundCount = 0
  /// True if a parameter is bound to memory outside the arena, which has to be released after the run.
  var hasExternalParameters = false
  /// The names of the columns, with the number of preparations that they belong to.
  var cachedNames: (names: ColumnNames, preparations: Int32)?

  /// Prepares the single statement in `sql`.
  ///
  /// - Parameter isKept: true if it will be reused (SQLITE_PREPARE_PERSISTENT).
  init(preparing sql: UnsafeBufferPointer<UInt8>, on handle: SQLiteHandle, isKept: Bool) throws(DatabaseError)
  {
    let text = UnsafeRawBufferPointer(sql)
    let first = try handle.prepare(text, flags: isKept ? UInt32(SQLITE_PREPARE_PERSISTENT) : 0)
    guard let prepared = first.statement else {
      throw .statement(sql: .quoting(text), reason: "no statement")
    }
    do {
      try handle.requireNoStatement(in: first.remaining, of: text)
    } catch {
      sqlite3_finalize(prepared)
      throw error
    }
    self.handle = handle
    self.pointer = prepared
    parameterCount = Int(sqlite3_bind_parameter_count(prepared))
    arenaBytes = parameterCount == 0 ? 0 : Limit.arenaBytes
    arena = .allocate(byteCount: max(arenaBytes, 1), alignment: 8)
  }

  deinit {
    // The result is ignored, because it repeats the result of the last step, which was already reported.
    sqlite3_finalize(pointer)
    arena.deallocate()
  }

  var sql: String { sqlite3_sql(pointer).map { String(cString: $0) } ?? "" }

  // MARK: Running

  /// Runs the statement to its end, and drops its rows.
  ///
  /// - Returns: the number of rows inserted, changed or deleted.
  @discardableResult
  func execute(_ parameters: [SQLValue]) throws(DatabaseError) -> Int {
    defer { withExtendedLifetime(parameters) {} }
    try bind(parameters)
    return try runToEnd()
  }

  /// Runs the statement to its end, and drops its rows.
  ///
  /// - Returns: the number of rows inserted, changed or deleted.
  @discardableResult
  func execute<each Parameter: SQLConvertible>(
    _ parameter: repeat each Parameter
  ) throws(DatabaseError) -> Int {
    try bindAll(repeat each parameter)
    return try runToEnd()
  }

  /// Runs the statement, and passes its rows to `body`.
  func query(
    _ parameters: [SQLValue], each body: (borrowing SQLiteRow) throws(DatabaseError) -> Void
  ) throws(DatabaseError) {
    defer { withExtendedLifetime(parameters) {} }
    try bind(parameters)
    try runRows(body)
  }

  /// Runs the statement, and passes its rows to `body`.
  func query<each Parameter: SQLConvertible>(
    _ parameter: repeat each Parameter, each body: (borrowing SQLiteRow) throws(DatabaseError) -> Void
  ) throws(DatabaseError) {
    try bindAll(repeat each parameter)
    try runRows(body)
  }

  /// Runs the statement, and passes its rows to `body` until `body` returns false.
  func scan(
    _ parameters: [SQLValue], while body: (borrowing SQLiteRow) throws(DatabaseError) -> Bool
  ) throws(DatabaseError) {
    defer { withExtendedLifetime(parameters) {} }
    try bind(parameters)
    defer { reset() }
    while try step() {
      if try !body(SQLiteRow(self)) { return }
    }
  }

  /// Runs the statement to its end with the parameters bound before, and drops its rows.
  func run() throws(DatabaseError) {
    defer { reset() }
    while try step() {}
  }

  private func runToEnd() throws(DatabaseError) -> Int {
    defer { reset() }
    // `sqlite3_changes64` still holds the count of an earlier statement if this one changed nothing.
    let before = sqlite3_total_changes64(handle.pointer)
    while try step() {}
    guard sqlite3_total_changes64(handle.pointer) != before else { return 0 }
    return Int(sqlite3_changes64(handle.pointer))
  }

  // Inlining this crashes the optimizer of Swift 6.3.
  @inline(never)
  private func runRows(_ body: (borrowing SQLiteRow) throws(DatabaseError) -> Void) throws(DatabaseError) {
    defer { reset() }
    while try step() { try body(SQLiteRow(self)) }
  }

  /// Steps to the next row.
  ///
  /// - Returns: false at the end.
  func step() throws(DatabaseError) -> Bool {
    try handle.checkTransaction()
    let code = sqlite3_step(pointer)
    isRunning = code == SQLITE_ROW
    if code == SQLITE_ROW { return true }
    if code == SQLITE_DONE { return false }
    let error = failure(code)
    handle.recordFailure(error)
    throw error
  }

  /// Ends the run, and releases its locks and parameters.
  func reset() {
    // The result is ignored, because it repeats the result of the last step, which was already reported.
    sqlite3_reset(pointer)
    isRunning = false
    arenaUsed = 0
    if hasExternalParameters {
      sqlite3_clear_bindings(pointer)
      hasExternalParameters = false
    }
  }

  func failure(_ code: Int32) -> DatabaseError { handle.error(code, sql: sql) }
}

extension SQLiteHandle {
  /// Prepares the first statement in `sql`.
  ///
  /// - Returns: the statement, nil if there are only blanks and comments; and the remaining SQL.
  func prepare(
    _ sql: UnsafeRawBufferPointer, flags: UInt32
  ) throws(DatabaseError) -> (statement: OpaquePointer?, remaining: UnsafeRawBufferPointer) {
    guard let base = sql.baseAddress, !sql.isEmpty else {
      return (nil, UnsafeRawBufferPointer(start: nil, count: 0))
    }
    // SQLite would silently stop at a zero byte.
    guard !sql.contains(0) else { throw .zeroInText(sql: .quoting(sql)) }
    guard let length = Int32(exactly: sql.count) else {
      throw .statement(sql: .quoting(sql), reason: "\(sql.count) bytes of SQL")
    }
    var statement: OpaquePointer?
    var tail: UnsafePointer<CChar>?
    let code = sqlite3_prepare_v3(
      pointer, base.assumingMemoryBound(to: CChar.self), length, flags, &statement, &tail)
    guard code == SQLITE_OK else { throw error(code, sql: .quoting(sql)) }
    let used = tail.map { UnsafeRawPointer($0) - base } ?? sql.count
    return (statement, UnsafeRawBufferPointer(rebasing: sql[used...]))
  }
}

extension SQLiteHandle {
  /// Throws if a second statement follows the first.
  func requireNoStatement(
    in remaining: UnsafeRawBufferPointer, of sql: UnsafeRawBufferPointer
  ) throws(DatabaseError) {
    var remaining = remaining
    while !remaining.isEmpty {
      let next = try prepare(remaining, flags: 0)
      if let another = next.statement {
        sqlite3_finalize(another)
        throw .statement(sql: .quoting(sql), reason: "more than one statement")
      }
      remaining = next.remaining
    }
  }
}

extension String {
  /// Returns the beginning of some SQL for an error message.
  static func quoting(_ sql: UnsafeRawBufferPointer) -> String {
    DatabaseError.quoted(String(decoding: sql.prefix(4096), as: UTF8.self))
  }
}

/// Binding of parameters.
extension SQLiteStatement {
  /// Binds all parameters. The caller keeps `parameters` alive until the run has ended, because blobs are not
  /// copied.
  func bind(_ parameters: [SQLValue]) throws(DatabaseError) {
    try beginBinding()
    for index in parameters.indices {
      if index == parameterCount { throw countError(parameters.count) }
      let code = bind(parameters[index], at: index, isKept: true)
      if code != SQLITE_OK { throw bindingFailure(code) }
    }
    boundCount = parameters.count
    try checkBound()
  }

  /// Binds all parameters.
  func bindAll<each Parameter: SQLConvertible>(_ parameter: repeat each Parameter) throws(DatabaseError) {
    var parameters = try StatementParameters(of: self)
    repeat (each parameter).bind(to: &parameters)
    try parameters.check()
  }

  /// Prepares for binding the first parameter.
  @inline(__always)
  func beginBinding() throws(DatabaseError) {
    if isRunning {
      throw .statement(
        sql: DatabaseError.quoted(sql), reason: "the statement is run again while its rows are read")
    }
    arenaUsed = 0
    boundCount = 0
  }

  /// Throws if the number of bound parameters is wrong.
  @inline(__always)
  func checkBound() throws(DatabaseError) {
    if boundCount != parameterCount { throw countError(boundCount) }
  }

  private func countError(_ count: Int) -> DatabaseError {
    .statement(
      sql: DatabaseError.quoted(sql), reason: "\(count) parameters where \(parameterCount) are expected")
  }

  // MARK: Next parameter

  func bindNext(_ number: Int64) -> Int32 {
    boundCount += 1
    return sqlite3_bind_int64(pointer, Int32(boundCount), number)
  }

  func bindNext(_ text: String) -> Int32 {
    boundCount += 1
    return bind(text: text, at: boundCount - 1)
  }

  func bindNext(text: UnsafeRawBufferPointer) -> Int32 {
    boundCount += 1
    return bind(text: text, at: boundCount - 1)
  }

  /// Binds a blob. SQLite copies bytes that do not fit into the arena, since the caller's memory may not
  /// last.
  func bindNext(_ bytes: UnsafeRawBufferPointer) -> Int32 {
    boundCount += 1
    return bind(bytes: bytes, at: boundCount - 1, isKept: false)
  }

  func bindNext(_ value: SQLValue) -> Int32 {
    boundCount += 1
    return bind(value, at: boundCount - 1)
  }

  /// Returns the error for a result code of binding.
  func bindingFailure(_ code: Int32) -> DatabaseError {
    switch code {
    case Self.zeroInText: .zeroInText(sql: DatabaseError.quoted(sql))
    case Self.notANumber:
      .statement(
        sql: DatabaseError.quoted(sql), reason: "a parameter is NaN, which SQLite would store as NULL")
    default: boundCount > parameterCount ? countError(boundCount) : failure(code)
    }
  }

  /// Binds one parameter.
  ///
  /// - Parameters:
  ///   - index: the parameter's index from 0.
  ///   - isKept: true if the caller keeps the value alive until the run has ended.
  private func bind(_ value: SQLValue, at index: Int, isKept: Bool = false) -> Int32 {
    let position = Int32(index + 1)
    switch value {
    case .null: return sqlite3_bind_null(pointer, position)
    case .integer(let number): return sqlite3_bind_int64(pointer, position, number)
    case .real(let number):
      return number.isNaN ? Self.notANumber : sqlite3_bind_double(pointer, position, number)
    case .text(let text): return bind(text: text, at: index)
    case .bytes(let bytes): return bytes.withReadableBytes { bind(bytes: $0, at: index, isKept: isKept) }
    }
  }

  /// Result codes of our own: a zero byte in a string, and NaN.
  private static var zeroInText: Int32 { -1 }
  private static var notANumber: Int32 { -2 }

  @inline(__always)
  private func bind(text: String, at index: Int) -> Int32 {
    text.utf8.withContiguousStorageIfAvailable { bind(text: UnsafeRawBufferPointer($0), at: index) }
      ?? Array(text.utf8).withUnsafeBytes { bind(text: $0, at: index) }
  }

  private func bind(text: UnsafeRawBufferPointer, at index: Int) -> Int32 {
    let position = Int32(index + 1)
    let encoding = UInt8(SQLITE_UTF8)
    guard let base = text.baseAddress, !text.isEmpty else {
      // A null pointer would bind NULL.
      return sqlite3_bind_text64(
        pointer, position, arena.assumingMemoryBound(to: CChar.self), 0, csqlite_static(), encoding)
    }
    if memchr(base, 0, text.count) != nil { return Self.zeroInText }
    let characters = base.assumingMemoryBound(to: CChar.self)
    if let copy = copyToArena(text) {
      return sqlite3_bind_text64(
        pointer, position, copy.assumingMemoryBound(to: CChar.self), UInt64(text.count), csqlite_static(),
        encoding)
    }
    hasExternalParameters = true
    return sqlite3_bind_text64(
      pointer, position, characters, UInt64(text.count), csqlite_transient(), encoding)
  }

  private func bind(bytes: UnsafeRawBufferPointer, at index: Int, isKept: Bool) -> Int32 {
    let position = Int32(index + 1)
    guard let base = bytes.baseAddress, !bytes.isEmpty else {
      return sqlite3_bind_zeroblob(pointer, position, 0)
    }
    if let copy = copyToArena(bytes) {
      return sqlite3_bind_blob64(pointer, position, copy, UInt64(bytes.count), csqlite_static())
    }
    hasExternalParameters = true
    // A kept buffer's bytes neither move nor change.
    return sqlite3_bind_blob64(
      pointer, position, base, UInt64(bytes.count), isKept ? csqlite_static() : csqlite_transient())
  }

  /// Copies `bytes` into the arena; nil if they do not fit.
  @inline(__always)
  private func copyToArena(_ bytes: UnsafeRawBufferPointer) -> UnsafeMutableRawPointer? {
    guard bytes.count <= arenaBytes - arenaUsed, let base = bytes.baseAddress else { return nil }
    let position = arena + arenaUsed
    memcpy(position, base, bytes.count)
    arenaUsed += bytes.count
    return position
  }
}

/// A row of a running statement. It is valid until the statement's next step, so it cannot be copied or
/// stored.
public struct SQLiteRow: ~Copyable {
  private let statement: SQLiteStatement

  init(_ statement: SQLiteStatement) { self.statement = statement }

  /// The number of columns.
  var count: Int { Int(sqlite3_data_count(statement.pointer)) }

  /// Returns a column by its index from 0.
  func value(at index: Int) throws(DatabaseError) -> SQLValue { try statement.column(index) }

  /// Returns an integer column by its index from 0.
  public func integer(at index: Int) -> Int64 { sqlite3_column_int64(statement.pointer, Int32(index)) }

  /// Returns the bytes of a column by its index from 0, in SQLite's memory; nil for NULL.
  @_lifetime(borrow self)
  public func bytes(at index: Int) -> RawSpan? {
    let pointer = statement.pointer
    let column = Int32(index)
    if sqlite3_column_type(pointer, column) == SQLITE_NULL { return nil }
    // An empty blob has a null pointer.
    guard let base = sqlite3_column_blob(pointer, column) else { return RawSpan() }
    // SQLite keeps the memory until the statement's next step, which the row does not outlive.
    let span = RawSpan(_unsafeStart: base, byteCount: Int(sqlite3_column_bytes(pointer, column)))
    return _overrideLifetime(span, borrowing: self)
  }

  func values() throws(DatabaseError) -> [SQLValue] {
    let count = count
    var values: [SQLValue] = []
    values.reserveCapacity(count)
    for index in 0..<count { values.append(try statement.column(index)) }
    return values
  }
}

extension SQLiteStatement {
  /// Returns a column of the current row by its index from 0.
  func column(_ index: Int) throws(DatabaseError) -> SQLValue {
    precondition(index >= 0 && index < Int(sqlite3_data_count(pointer)), "no such column in the row")
    let column = Int32(index)
    switch sqlite3_column_type(pointer, column) {
    case SQLITE_INTEGER: return .integer(sqlite3_column_int64(pointer, column))
    case SQLITE_FLOAT: return .real(sqlite3_column_double(pointer, column))
    case SQLITE_TEXT:
      // Requesting the text first makes `sqlite3_column_bytes` count UTF-8 bytes.
      guard let base = sqlite3_column_text(pointer, column) else { throw failure(SQLITE_NOMEM) }
      let bytes = UnsafeBufferPointer(start: base, count: Int(sqlite3_column_bytes(pointer, column)))
      // Decoding replaces invalid UTF-8, which makes the text differ from the bytes.
      let text = String(decoding: bytes, as: UTF8.self)
      let isSame = text.utf8.withContiguousStorageIfAvailable { utf8 in
        utf8.count == bytes.count
          && (bytes.isEmpty || utf8.baseAddress.map { memcmp($0, base, bytes.count) == 0 } ?? false)
      }
      guard isSame ?? text.utf8.elementsEqual(bytes) else {
        throw .column(
          sql: DatabaseError.quoted(sql), index: index, expected: "UTF-8", found: "invalid UTF-8")
      }
      return .text(text)
    case SQLITE_BLOB:
      // An empty blob has a null pointer.
      guard let base = sqlite3_column_blob(pointer, column) else { return .bytes(ByteBuffer()) }
      let count = Int(sqlite3_column_bytes(pointer, column))
      return .bytes(ByteBuffer(copying: UnsafeRawBufferPointer(start: base, count: count)))
    default: return .null
    }
  }
}
