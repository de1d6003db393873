import CLinux
import Glibc
import Runtime

/// A destination of log lines. Only the pipeline's writer thread calls `write`, so a sink may block: it
/// delays other lines, never the logging code.
public protocol LoggingSink: AnyObject, Sendable {
  /// True for a terminal, on which lines may be coloured.
  var isTerminal: Bool { get }

  /// The descriptor to which a crash handler may write with write(2); nil when there is none.
  var descriptor: Int32? { get }

  /// Writes at least one byte of `bytes` and returns the number of written bytes.
  func write(_ bytes: UnsafeRawBufferPointer) throws(LoggingSinkError) -> Int

  /// Reopens a file after rotation. On an error the old file stays in use.
  func reopen() throws(LoggingSinkError)
}

/// An error of a log sink.
public enum LoggingSinkError: Error, Equatable, Sendable, CustomStringConvertible {
  case cannotWrite(errno: Int32)
  /// The reader of a pipe or terminal read nothing for `DescriptorSink.stallSeconds`.
  case stalled
  case cannotOpen(path: String, errno: Int32)

  public var description: String {
    switch self {
    case .cannotWrite(let code): "cannot write: \(Self.message(code))"
    case .stalled: "write timed out after \(DescriptorSink.stallSeconds) seconds"
    case .cannotOpen(let path, let code): "cannot open \(path): \(Self.message(code))"
    }
  }

  private static func message(_ code: Int32) -> String {
    clinux_error_text(code).map { String(cString: $0) } ?? "errno \(code)"
  }
}

/// A sink that writes to an open descriptor such as standard error, and never closes it.
public final class DescriptorSink: LoggingSink {
  /// The time after which a blocked reader makes the write fail.
  public static let stallSeconds: Int32 = 5

  private let file: Int32

  public init(_ descriptor: Int32) { file = descriptor }

  public static func standardError() -> DescriptorSink { DescriptorSink(STDERR_FILENO) }

  public var isTerminal: Bool { isatty(file) == 1 }

  public var descriptor: Int32? { file }

  public func write(_ bytes: UnsafeRawBufferPointer) throws(LoggingSinkError) -> Int {
    try Self.write(bytes, to: file)
  }

  public func reopen() throws(LoggingSinkError) {}

  static func write(_ bytes: UnsafeRawBufferPointer, to file: Int32) throws(LoggingSinkError) -> Int {
    while true {
      let count = Glibc.write(file, bytes.baseAddress, bytes.count)
      if count > 0 { return count }
      switch count == 0 ? ENOSPC : errno {
      case EINTR:
        continue
      case EAGAIN:
        // The descriptor is non-blocking, since it may be shared with other processes: wait until it is
        // writable.
        var wait = pollfd(fd: file, events: Int16(POLLOUT), revents: 0)
        if poll(&wait, 1, stallSeconds * 1000) == 0 { throw .stalled }
      case let failure:
        throw .cannotWrite(errno: failure)
      }
    }
  }
}

/// A sink that appends to a file. `reopen` supports log rotation: dup3 atomically points the same descriptor
/// number to the new file, so the writer thread and the crash handler never see it closed.
public final class FileSink: LoggingSink {
  public let path: String
  private let file: Int32
  private let permissions: mode_t

  public init(path: String, permissions: UInt32 = 0o640) throws(LoggingSinkError) {
    self.path = path
    self.permissions = permissions
    file = try Self.open(path, permissions)
  }

  deinit { close(file) }

  public var isTerminal: Bool { false }

  public var descriptor: Int32? { file }

  public func write(_ bytes: UnsafeRawBufferPointer) throws(LoggingSinkError) -> Int {
    try DescriptorSink.write(bytes, to: file)
  }

  public func reopen() throws(LoggingSinkError) {
    let newFile = try Self.open(path, permissions)
    defer { close(newFile) }
    while clinux_dup3(newFile, file, O_CLOEXEC) < 0 {
      guard errno == EINTR || errno == EBUSY else { throw .cannotOpen(path: path, errno: errno) }
    }
  }

  private static func open(_ path: String, _ permissions: mode_t) throws(LoggingSinkError) -> Int32 {
    let file = Glibc.open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, permissions)
    guard file >= 0 else { throw .cannotOpen(path: path, errno: errno) }
    return file
  }
}
