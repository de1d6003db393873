public import Observability
import Runtime

/// A sink that keeps all lines in memory, for tests.
public final class MemorySink: LoggingSink {
  private let written = LockedValue<[UInt8]>([])

  public init() {}

  public var isTerminal: Bool { false }

  public var descriptor: Int32? { nil }

  public func write(_ bytes: UnsafeRawBufferPointer) throws(LoggingSinkError) -> Int {
    written.withLock { $0.append(contentsOf: bytes) }
    return bytes.count
  }

  public func reopen() throws(LoggingSinkError) {}

  /// The lines without their newlines. Flush the pipeline first.
  public var lines: [String] {
    String(decoding: written.withLock { $0 }, as: UTF8.self)
      .split(separator: "\n").map(String.init)
  }
}
