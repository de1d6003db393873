public import Core

/// Notices a dump that is cut off between two statements, which is still valid SQL: it has the first lines that mysqldump
/// writes, but not the last ones. Dumps without the first lines, such as those of `--compact`, pass.
///
/// The beginnings of lines suffice, because mysqldump escapes line breaks in values.
public struct DumpFrame {
  private static let openings = ["-- MySQL dump ", "-- MariaDB dump ", "/*!40101 SET @OLD_SQL_MODE="]
  private static let closings = ["/*!40101 SET SQL_MODE=", "-- Dump completed"]
  private static let keptBytesMaximum = 32

  /// The beginning of the current line.
  private var line: [UInt8] = []
  private var wasOpen = false

  public init() {}

  /// True if the bytes so far have an opening line without a closing one after it.
  public var isOpen: Bool {
    if Self.openings.contains(where: { line.starts(with: $0.utf8) }) { return true }
    return wasOpen && !Self.closings.contains { line.starts(with: $0.utf8) }
  }

  public mutating func add(_ block: ByteBuffer) {
    block.withReadableBytes { bytes in
      for byte in bytes {
        if byte == UInt8(ascii: "\n") {
          wasOpen = isOpen
          line.removeAll(keepingCapacity: true)
        } else if line.count < Self.keptBytesMaximum {
          line.append(byte)
        }
      }
    }
  }
}
