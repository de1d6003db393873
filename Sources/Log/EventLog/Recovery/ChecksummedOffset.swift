package import Core
package import Disk

/// The format of files that hold one offset: a magic number, the offset in 64 bits, and the CRC-32C of both,
/// big-endian.
package enum ChecksummedOffset {
  static let byteCount = 16
  /// A read limit above the size of any valid file.
  private static let bytesMaximum = 4096

  package static func encode(_ offset: Int64, magic: UInt32) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: byteCount)
    bytes.append(bigEndian: magic)
    bytes.append(bigEndian: offset)
    bytes.append(bigEndian: bytes.withReadableBytes { CRC32C.checksum(of: $0) })
    return bytes
  }

  /// Parses the offset; nil if the bytes are invalid.
  static func parse(_ bytes: ByteBuffer, magic: UInt32) -> Int64? {
    guard bytes.count == byteCount else { return nil }
    return bytes.withReadableBytes { memory in
      let offset = Int64(bigEndian: memory.loadUnaligned(fromByteOffset: 4, as: Int64.self))
      let checksum = UInt32(bigEndian: memory.loadUnaligned(fromByteOffset: 12, as: UInt32.self))
      let isWhole =
        magic == UInt32(bigEndian: memory.loadUnaligned(as: UInt32.self)) && offset >= 0
        && checksum == CRC32C.checksum(of: UnsafeRawBufferPointer(rebasing: memory[..<12]))
      return isWhole ? offset : nil
    }
  }

  package static func load(
    _ path: FilePath, magic: UInt32, from files: any FileSystem
  ) throws(FileError) -> OffsetFileContent {
    do {
      return parse(try files.contents(of: path, bytesMaximum: bytesMaximum), magic: magic).map { .offset($0) }
        ?? .malformed
    } catch .fileTooLarge {
      return .malformed
    } catch {
      if error.isNotFound { return .missing }
      throw error
    }
  }
}

/// The content of a file that holds one offset.
public enum OffsetFileContent: Equatable, Sendable {
  case missing
  /// The file is damaged, incomplete, or being written at the moment.
  case malformed
  case offset(Int64)
}
