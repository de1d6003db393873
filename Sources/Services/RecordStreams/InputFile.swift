import CommandLine
package import Core
import Glibc

/// A file or standard input, read from the beginning to the end.
package struct InputFile {
  private static let blockBytes = 64 << 10

  private let descriptor: Int32
  /// The name for errors.
  package let name: String

  /// - Parameter path: `-` for standard input.
  package init(path: String) throws {
    if path == "-" {
      descriptor = STDIN_FILENO
      name = "standard input"
      return
    }
    // Stays open until the process exits.
    descriptor = open(path, O_RDONLY | O_CLOEXEC)
    name = path
    if descriptor < 0 {
      throw CommandFailure(.inputOutput, "\(path) cannot be read: \(String(cString: strerror(errno)))")
    }
  }

  /// Lets the writer of a pipe go on while this process is busy. Other files, and a refusal, leave things as they are.
  func widenPipe(to bytes: Int) {
    let setPipeSize: Int32 = 1031
    _ = fcntl(descriptor, setPipeSize, Int32(bytes))
  }

  /// True if `read` would not wait.
  var isReady: Bool {
    var ready = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
    return poll(&ready, 1, 0) > 0
  }

  /// Waits for bytes, and appends what is available.
  ///
  /// - Returns: false at the end.
  package func read(into buffer: inout ByteBuffer) throws -> Bool {
    var failure: Int32 = 0
    let count = buffer.withWritableBytes(minimum: Self.blockBytes) { block in
      while true {
        let count = Glibc.read(descriptor, block.baseAddress, block.count)
        if count >= 0 { return count }
        if errno == EAGAIN {
          var ready = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
          _ = poll(&ready, 1, -1)
        } else if errno != EINTR {
          failure = errno
          return 0
        }
      }
    }
    if failure != 0 {
      throw CommandFailure(.inputOutput, "\(name) cannot be read: \(String(cString: strerror(failure)))")
    }
    return count > 0
  }
}
