import CSQLite
import Core

/// The SQL functions that the statements of users need in SQLite.
enum SQLiteFunctions {
  private typealias Arguments = UnsafeMutablePointer<OpaquePointer?>
  private typealias Function = @convention(c) (OpaquePointer?, Int32, Arguments?) -> Void

  /// The message with which SQLite's own `sum` and `abs` fail.
  static let overflow = "integer overflow"

  static func register(on handle: SQLiteHandle) throws(DatabaseError) {
    // SQLite continues with a real or with infinity where PostgreSQL reports an overflow.
    try register("varve_integer", 1, handle) { context, _, values in
      SQLiteFunctions.pass(values?[0], to: context, if: sqlite3_value_type(values?[0]) != SQLITE_FLOAT)
    }
    try register("varve_real", 1, handle) { context, _, values in
      SQLiteFunctions.pass(values?[0], to: context, if: sqlite3_value_double(values?[0]).isFinite)
    }
    try register("varve_product", 2, handle) { context, _, values in
      SQLiteFunctions.calculate(context, values, *)
    }
    try register("varve_quotient", 2, handle) { context, _, values in
      SQLiteFunctions.calculate(context, values) { $1 == 0 ? nil : $0 / $1 }
    }
    try register("split_part", 3, handle) { context, _, values in SQLiteFunctions.splitPart(context, values) }
    try register("varve_match", 2, handle) { context, _, values in SQLiteFunctions.match(context, values) }
    // SQLite 3.40 does not trust its built-in `json_quote` in a view.
    try register("json_quote", 1, handle) { context, _, values in SQLiteFunctions.quote(context, values) }
    // SQLite cannot interrupt a function, and its own versions of these functions take quadratic time: hours
    // for two long strings.
    try register("instr", 2, handle) { context, _, values in SQLiteFunctions.instr(context, values) }
    try register("replace", 3, handle) { context, _, values in SQLiteFunctions.replace(context, values) }
    try register("varve_glob", 2, handle) { context, _, values in SQLiteFunctions.glob(context, values) }
    try register("trim", 2, handle) { context, _, values in
      SQLiteFunctions.trim(context, values, start: true, end: true)
    }
    try register("ltrim", 2, handle) { context, _, values in
      SQLiteFunctions.trim(context, values, start: true, end: false)
    }
    try register("rtrim", 2, handle) { context, _, values in
      SQLiteFunctions.trim(context, values, start: false, end: true)
    }
  }

  private static func register(
    _ name: String, _ arguments: Int32, _ handle: SQLiteHandle, _ function: Function
  )
    throws(DatabaseError)
  {
    let flags = SQLITE_UTF8 | SQLITE_DETERMINISTIC | SQLITE_INNOCUOUS
    let code = sqlite3_create_function(
      handle.pointer, name, arguments, flags, Unmanaged.passUnretained(handle).toOpaque(), function, nil, nil)
    guard code == SQLITE_OK else { throw handle.error(code, sql: name) }
  }

  private static func pass(_ value: OpaquePointer?, to context: OpaquePointer?, if isValid: Bool) {
    if isValid { sqlite3_result_value(context, value) } else { sqlite3_result_error(context, overflow, -1) }
  }

  /// Computes a product or quotient of reals. It fails on underflow as well as on overflow, as PostgreSQL
  /// does.
  private static func calculate(
    _ context: OpaquePointer?, _ values: Arguments?, _ operation: (Double, Double) -> Double?
  ) {
    if sqlite3_value_type(values?[0]) == SQLITE_NULL || sqlite3_value_type(values?[1]) == SQLITE_NULL {
      return
    }
    let left = sqlite3_value_double(values?[0])
    let right = sqlite3_value_double(values?[1])
    guard let result = operation(left, right) else { return }
    guard result.isFinite, result != 0 || left == 0 || right == 0 else {
      return sqlite3_result_error(context, overflow, -1)
    }
    sqlite3_result_double(context, result)
  }

  private static func instr(_ context: OpaquePointer?, _ values: Arguments?) {
    let isBlob =
      sqlite3_value_type(values?[0]) == SQLITE_BLOB && sqlite3_value_type(values?[1]) == SQLITE_BLOB
    guard mayRun(context), let text = bytes(of: values?[0]), let part = bytes(of: values?[1]) else { return }
    guard let offset = part.isEmpty ? 0 : find(part, in: text) else { return sqlite3_result_int(context, 0) }
    sqlite3_result_int64(context, Int64(1 + (isBlob ? offset : text[..<offset].count { $0 & 0xc0 != 0x80 })))
  }

  private static func replace(_ context: OpaquePointer?, _ values: Arguments?) {
    guard mayRun(context), var text = bytes(of: values?[0]), let old = bytes(of: values?[1]),
      let new = bytes(of: values?[2])
    else { return }
    let result = sqlite3_str_new(sqlite3_context_db_handle(context))
    func append(_ bytes: UnsafeRawBufferPointer, _ count: Int) {
      if count > 0 {
        sqlite3_str_append(result, bytes.baseAddress?.assumingMemoryBound(to: CChar.self), Int32(count))
      }
    }
    while !old.isEmpty, sqlite3_str_errcode(result) == SQLITE_OK, let offset = find(old, in: text) {
      append(text, offset)
      append(new, new.count)
      text = UnsafeRawBufferPointer(rebasing: text[(offset + old.count)...])
    }
    append(text, text.count)
    finish(result, in: context)
  }

  /// Writes text as a JSON string, with the escapes that PostgreSQL chooses.
  private static func quote(_ context: OpaquePointer?, _ values: Arguments?) {
    guard mayRun(context), let text = bytes(of: values?[0]) else { return }
    let result = sqlite3_str_new(sqlite3_context_db_handle(context))
    sqlite3_str_appendall(result, "\"")
    for byte in text where sqlite3_str_errcode(result) == SQLITE_OK {
      switch Unicode.Scalar(byte) {
      case "\"", "\\", "\n", "\r", "\t":
        sqlite3_str_appendall(result, Unicode.Scalar(byte).escaped(asASCII: true))
      case "\u{8}": sqlite3_str_appendall(result, "\\b")
      case "\u{c}": sqlite3_str_appendall(result, "\\f")
      case _ where byte < 0x20:
        sqlite3_str_appendall(result, (byte < 0x10 ? "\\u000" : "\\u00") + String(byte, radix: 16))
      default: sqlite3_str_appendchar(result, 1, CChar(truncatingIfNeeded: byte))
      }
    }
    sqlite3_str_appendall(result, "\"")
    finish(result, in: context)
  }

  private static func finish(_ result: OpaquePointer?, in context: OpaquePointer?) {
    let code = sqlite3_str_errcode(result)
    let count = sqlite3_str_length(result)
    if let built = sqlite3_str_finish(result) {
      sqlite3_result_text(context, built, count, sqlite3_free)
    } else {
      sqlite3_result_text(context, "", 0, csqlite_transient())
    }
    if code != SQLITE_OK { sqlite3_result_error_code(context, code) }
  }

  private static func trim(_ context: OpaquePointer?, _ values: Arguments?, start: Bool, end: Bool) {
    guard let text = bytes(of: values?[0]), let characters = bytes(of: values?[1]) else { return }
    var low = 0
    var high = text.count
    var steps = 0
    var isInTime = true
    // In UTF-8, the bytes of a character occur only where that character does.
    func isTrimmed(_ character: Range<Int>) -> Bool {
      if steps % 4096 == 0 { isInTime = mayRun(context) }
      steps += 1
      return isInTime && find(UnsafeRawBufferPointer(rebasing: text[character]), in: characters) != nil
    }
    while start, low < high {
      var next = low + 1
      while next < high, text[next] & 0xc0 == 0x80 { next += 1 }
      guard isTrimmed(low..<next) else { break }
      low = next
    }
    while end, low < high {
      var last = high - 1
      while last > low, text[last] & 0xc0 == 0x80 { last -= 1 }
      guard isTrimmed(last..<high) else { break }
      high = last
    }
    if isInTime { pass(text[low..<high], to: context) }
  }

  private static func pass(_ part: Slice<UnsafeRawBufferPointer>, to context: OpaquePointer?) {
    guard let base = part.base.baseAddress else {
      return sqlite3_result_text(context, "", 0, csqlite_transient())
    }
    sqlite3_result_text(
      context, base.assumingMemoryBound(to: CChar.self) + part.startIndex, Int32(part.count),
      csqlite_transient())
  }

  private static func splitPart(_ context: OpaquePointer?, _ values: Arguments?) {
    guard mayRun(context), let text = bytes(of: values?[0]), let separator = bytes(of: values?[1]) else {
      return
    }
    func part(from start: Int) -> Slice<UnsafeRawBufferPointer> {
      let length =
        separator.isEmpty ? nil : find(separator, in: UnsafeRawBufferPointer(rebasing: text[start...]))
      return text[start...].prefix(length ?? text.count)
    }
    let parts = sequence(first: part(from: 0)) {
      $0.endIndex == text.count ? nil : part(from: $0.endIndex + separator.count)
    }
    let number = Int(sqlite3_value_int(values?[2]))
    let index = number > 0 ? number - 1 : number + parts.count { _ in true }
    pass(parts.enumerated().first { $0.offset == index }?.element ?? text[..<0], to: context)
  }

  private static func match(_ context: OpaquePointer?, _ values: Arguments?) {
    guard let text = bytes(of: values?[0]), let pattern = bytes(of: values?[1]) else { return }
    let expression: RegularExpression
    if let kept = sqlite3_get_auxdata(context, 1) {
      expression = Unmanaged.fromOpaque(kept).takeUnretainedValue()
    } else {
      do { expression = try RegularExpression(String(decoding: pattern, as: UTF8.self)) } catch {
        return sqlite3_result_error(context, error.message, -1)
      }
      sqlite3_set_auxdata(context, 1, Unmanaged.passRetained(expression).toOpaque()) { kept in
        if let kept { Unmanaged<RegularExpression>.fromOpaque(kept).release() }
      }
    }
    if let isFound = expression.matches(text, while: { mayRun(context) }) {
      sqlite3_result_int(context, isFound ? 1 : 0)
    }
  }

  private static func glob(_ context: OpaquePointer?, _ values: Arguments?) {
    guard mayRun(context), let text = sqlite3_value_text(values?[0]),
      let pattern = sqlite3_value_text(values?[1])
    else { return }
    let textBytes = sqlite3_value_bytes(values?[0])
    let patternBytes = sqlite3_value_bytes(values?[1])
    guard Int(textBytes) * Int(patternBytes) <= CheckedStatement.searchStepsMaximum,
      patternBytes <= sqlite3_limit(sqlite3_context_db_handle(context), SQLITE_LIMIT_LIKE_PATTERN_LENGTH, -1)
    else { return sqlite3_result_error_toobig(context) }
    sqlite3_result_int(context, sqlite3_strglob(pattern, text) == 0 ? 1 : 0)
  }

  /// Returns false, and fails the call, if the statement has to be interrupted. SQLite calls its progress
  /// handler only in loops, but one expression can have hundreds of slow calls.
  private static func mayRun(_ context: OpaquePointer?) -> Bool {
    let handle = Unmanaged<SQLiteHandle>.fromOpaque(sqlite3_user_data(context)).takeUnretainedValue()
    guard handle.fence?.shouldInterrupt == true else { return true }
    sqlite3_result_error_code(context, SQLITE_INTERRUPT)
    return false
  }

  private static func find(_ part: UnsafeRawBufferPointer, in text: UnsafeRawBufferPointer) -> Int? {
    guard let start = text.baseAddress else { return nil }
    return csqlite_find(start, text.count, part.baseAddress, part.count).map { $0 - start }
  }

  /// Returns the bytes of a value; nil for NULL, or if SQLite is out of memory, which also fails the
  /// statement.
  static func bytes(of value: OpaquePointer?) -> UnsafeRawBufferPointer? {
    if sqlite3_value_type(value) == SQLITE_NULL { return nil }
    let start = sqlite3_value_blob(value)
    let count = Int(sqlite3_value_bytes(value))
    return start == nil && count > 0 ? nil : UnsafeRawBufferPointer(start: start, count: count)
  }
}

extension SQLValue {
  /// Copies a `sqlite3_value`; nil if SQLite is out of memory.
  init?(sqlite value: OpaquePointer?) {
    switch sqlite3_value_type(value) {
    case SQLITE_NULL: self = .null
    case SQLITE_INTEGER: self = .integer(sqlite3_value_int64(value))
    case SQLITE_FLOAT: self = .real(sqlite3_value_double(value))
    case let type:
      guard let bytes = SQLiteFunctions.bytes(of: value) else { return nil }
      self =
        type == SQLITE_TEXT
        ? .text(String(decoding: bytes, as: UTF8.self)) : .bytes(ByteBuffer(copying: bytes))
    }
  }
}
