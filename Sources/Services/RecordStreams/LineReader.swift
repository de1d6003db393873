import CommandLine
package import Core

/// Reads lines from standard input or a file. Returns available lines at once, so that interactive input takes effect
/// line by line.
package struct LineReader {
  static let lineBytesMaximum = 256 << 20

  private let file: InputFile
  private var pending = ByteBuffer()
  /// The number of bytes of `pending` that contain no line break.
  private var searched = 0
  private var isAtEnd = false
  /// True after a last line without a line break.
  package private(set) var isLastLineOpen = false

  /// - Parameter path: `-` for standard input.
  package init(path: String) throws { file = try InputFile(path: path) }

  /// The name for errors.
  package var name: String { file.name }

  /// Waits for at least one line and returns the available ones without line breaks, or nil at the end. Text after the
  /// last line break is a line too.
  package mutating func next(_ countMaximum: Int) throws -> [ByteBuffer]? {
    var lines: [ByteBuffer] = []
    while true {
      while lines.count < countMaximum, let line = takeLine() { lines.append(line) }
      if !lines.isEmpty { return lines }
      if isAtEnd {
        if pending.isEmpty { return nil }
        isLastLineOpen = true
        let last = pending
        pending = ByteBuffer()
        searched = 0
        return [last]
      }
      try readMore()
    }
  }

  private mutating func takeLine() -> ByteBuffer? {
    let end = pending.withReadableBytes { bytes in
      bytes[searched...].firstIndex(of: UInt8(ascii: "\n"))
    }
    guard let end else {
      searched = pending.count
      return nil
    }
    let line = pending.split(end)
    pending.consume(1)
    searched = 0
    return line
  }

  private mutating func readMore() throws {
    if pending.count > Self.lineBytesMaximum {
      throw CommandFailure(.data, "\(name) has a line of more than \(Self.lineBytesMaximum) bytes")
    }
    if try !file.read(into: &pending) { isAtEnd = true }
  }
}
