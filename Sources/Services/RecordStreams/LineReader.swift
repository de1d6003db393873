import CommandLine
package import Core

/// Reads lines from standard input or a file. Returns available lines at once, so that interactive input takes effect
/// line by line.
package struct LineReader {
  static let lineBytesMaximum = 256 << 20
  private static let groupBytesMaximum = 512 << 10

  private let file: InputFile
  private var pending = ByteBuffer()
  /// The number of bytes of `pending` that contain no line break.
  private var searched = 0
  private var isAtEnd = false
  /// True after a last line without a line break.
  package private(set) var isLastLineOpen = false

  /// - Parameter path: `-` for standard input.
  package init(path: String) throws {
    file = try InputFile(path: path)
    file.widenPipe(to: Self.groupBytesMaximum)
  }

  /// The name for errors.
  package var name: String { file.name }

  /// Waits for at least one line and returns the available ones without line breaks, or nil at the end. Text after the
  /// last line break is a line too.
  ///
  /// - Parameter bytesMaximum: for all lines, each with `overhead` more. A single line may exceed it.
  package mutating func next(_ countMaximum: Int, bytesMaximum: Int = .max, overhead: Int = 0) throws
    -> [ByteBuffer]?
  {
    var lines = [ByteBuffer]()
    var space = min(bytesMaximum, Self.groupBytesMaximum)
    while true {
      while let end = lineEnd() {
        space -= end + overhead
        if space < 0 && !lines.isEmpty { return lines }
        lines.append(pending.split(end))
        pending.consume(1)
        searched = 0
        if lines.count == countMaximum { return lines }
      }
      if !lines.isEmpty && (isAtEnd || pending.count > space || !file.isReady) { return lines }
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

  private mutating func lineEnd() -> Int? {
    let end = pending.withReadableBytes { bytes in
      bytes[searched...].firstIndex(of: UInt8(ascii: "\n"))
    }
    searched = end ?? pending.count
    return end
  }

  private mutating func readMore() throws {
    if pending.count > Self.lineBytesMaximum {
      throw CommandFailure(.data, "\(name) has a line of more than \(Self.lineBytesMaximum) bytes")
    }
    if try !file.read(into: &pending) { isAtEnd = true }
  }
}
