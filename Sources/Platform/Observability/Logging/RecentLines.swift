import Runtime

/// The latest log lines of a process, as they were written to the sink.
///
/// The writer thread copies whole batches here, and lines are parsed only when an operator looks at them. So the code that logs pays
/// nothing for it.
public final class RecentLines: Sendable {
  public struct Filter: Sendable {
    /// The lowest level.
    public var level = LogLevel.trace
    /// A module with its submodules.
    public var module: String?
    /// Strings that must all occur in the line, with ASCII letters in either case.
    public var texts: [String] = []
    /// Only lines with a lower number pass.
    public var before = Int.max

    public init() {}
  }

  private struct State {
    var bytes: [UInt8] = []
    var count = 0
    /// The number of the last line. The first line of the process has the number 1.
    var last = 0
  }

  private static let newline = UInt8(ascii: "\n")

  private let linesKept, bytesKept: Int
  private let state = LockedValue(State())

  init(lines: Int = 10_000, bytes: Int = 2 << 20) {
    linesKept = lines
    bytesKept = bytes
  }

  /// Adds whole lines, the last of which has the number `last`.
  func append(_ lines: UnsafeRawBufferPointer, last: Int) {
    state.withLock { state in
      state.bytes.append(contentsOf: lines)
      state.count = state.count + last - state.last
      state.last = last
      // Removing lines moves all others, so it waits until there are a quarter too many.
      guard state.count > linesKept / 4 * 5 || state.bytes.count > bytesKept / 4 * 5 else { return }
      var start = 0
      while state.count > linesKept || state.bytes.count - start > bytesKept,
        let end = state.bytes[start...].firstIndex(of: Self.newline)
      {
        start = end + 1
        state.count = state.count - 1
      }
      state.bytes.removeFirst(start)
    }
  }

  public var count: Int { state.withLock { $0.count } }

  /// Returns the newest lines that pass the filter, the newest first.
  public func find(_ filter: Filter, limit: Int) -> [(number: Int, line: LoggedLine)] {
    let state = state.withLock { $0 }
    let texts = filter.texts.map { $0.utf8.map(Self.lowercased) }
    var found: [(number: Int, line: LoggedLine)] = []
    var end = state.bytes.count - 1
    var number = state.last
    while end > 0 && found.count < limit {
      let previous = state.bytes[..<end].lastIndex(of: Self.newline) ?? -1
      let bytes = state.bytes[(previous + 1)..<end]
      defer {
        end = previous
        number = number - 1
      }
      guard number < filter.before, texts.allSatisfy({ Self.occurs($0, in: bytes) }) else { continue }
      let line = LoggedLine(parsing: bytes)
      if let module = filter.module, line.module != module && !line.module.hasPrefix(module + ".") {
        continue
      }
      if line.level >= filter.level { found.append((number, line)) }
    }
    return found
  }

  private static func lowercased(_ byte: UInt8) -> UInt8 { (0x41...0x5a).contains(byte) ? byte | 0x20 : byte }

  private static func occurs(_ text: [UInt8], in line: ArraySlice<UInt8>) -> Bool {
    guard text.count <= line.count else { return false }
    return (line.startIndex...(line.endIndex - text.count)).contains { start in
      text.indices.allSatisfy { text[$0] == lowercased(line[start + $0]) }
    }
  }
}

/// The parts of a line that `LoggingRenderer` has written, in either format. Control characters stay escaped.
public struct LoggedLine: Sendable {
  public var time = ""
  public var level = LogLevel.info
  public var module = ""
  public var message = ""
  public var requestID: String?
  public var fields: [(key: String, value: String)] = []

  public init(parsing line: ArraySlice<UInt8>) {
    let isJSON = line.first == UInt8(ascii: "{")
    var rest = isJSON ? line.dropFirst().dropLast() : line
    while !rest.isEmpty {
      let key = Self.take(from: &rest, until: isJSON ? ":" : "=")
      let value = Self.take(from: &rest, until: isJSON ? "," : " ")
      switch key {
      case "time": time = value
      case "level":
        // On a terminal, the name stands between two escape sequences.
        let name = value.hasSuffix("[0m") ? value.drop { $0 != "m" }.dropFirst().dropLast(4) : value[...]
        level = LogLevel(name: name) ?? level
      case "module": module = value
      case "msg": message = value
      case "request_id", "request_id_": requestID = value
      default: fields.append((key, value))
      }
    }
  }

  /// Removes a word or a quoted string, and the separator after it.
  private static func take(from rest: inout ArraySlice<UInt8>, until separator: Unicode.Scalar) -> String {
    let quote = UInt8(ascii: "\"")
    let backslash = UInt8(ascii: "\\")
    defer { rest = rest.dropFirst() }
    guard rest.first == quote else {
      let word = rest.prefix { $0 != UInt8(ascii: separator) }
      rest = rest.dropFirst(word.count)
      return String(decoding: word, as: UTF8.self)
    }
    rest.removeFirst()
    var text: [UInt8] = []
    text.reserveCapacity(64)
    while let byte = rest.popFirst(), byte != quote {
      let isEscape = byte == backslash && (rest.first == quote || rest.first == backslash)
      text.append(isEscape ? rest.removeFirst() : byte)
    }
    return String(decoding: text, as: UTF8.self)
  }
}
