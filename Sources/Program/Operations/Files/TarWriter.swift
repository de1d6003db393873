import CommandLine
import Core
import Disk
import FileInterface
import FileService
import Namespace
import Node
import Runtime

/// Writes a tree as an archive in the format of GNU tar, in which names are bytes of any length.
///
/// It has files, directories and symbolic links. Each name of a file with hard links becomes a file of its own.
struct TarWriter {
  private static let blockBytes = 512
  private static let nameBytes = 100
  /// The paths of the directories that wait for their turn are held in memory.
  private static let pathBytesMaximum = 16 << 10

  let files: FilesFeature.Running
  let loop: EventLoop
  let send: (ByteBuffer) async throws -> Void

  func write(_ top: FileAttributes, as name: ByteBuffer) async throws {
    var directories: [(inode: InodeNumber, path: [UInt8])] = []
    func add(_ file: FileAttributes, at path: [UInt8]) async throws {
      guard path.count <= Self.pathBytesMaximum else { throw FileOperationError(.nameTooLong) }
      switch file.kind {
      case .directory:
        let path = path + "/".utf8
        try await send(Self.header(path, type: "5", file))
        directories.append((file.inode, path))
      case .symbolicLink:
        let target = try await files.client.target(ofLink: file.inode)
        try await send(Self.header(path, type: "2", file, target: [UInt8](target)))
      case .file: try await addFile(file.inode, at: path)
      case .pipe, .socket, .characterDevice, .blockDevice: break
      }
    }
    try await add(top, at: [UInt8](name))
    while let (directory, path) = directories.popLast() {
      try await files.forEachEntry(of: directory) { entry in
        if entry.name == FileName.upload(of: entry.attributes.fileID) { return }
        try await add(entry.attributes, at: path + [UInt8](entry.name))
      }
    }
    try await send(ByteBuffer([UInt8](repeating: 0, count: 2 * Self.blockBytes)))
  }

  private func addFile(_ inode: InodeNumber, at path: [UInt8]) async throws {
    let file = try await files.client.attributes(of: inode)
    try await send(Self.header(path, type: "0", file, size: file.size))
    guard try await files.read(inode, length: file.size, on: loop, send) == file.size else {
      throw CommandFailure(
        .temporary, "\(String(decoding: path, as: UTF8.self)) has changed meanwhile", hint: "try again")
    }
    try await send(Self.padding(after: file.size))
  }

  private static func padding(after size: UInt64) -> ByteBuffer {
    ByteBuffer([UInt8](repeating: 0, count: Int((0 &- size) % UInt64(blockBytes))))
  }

  private static func header(
    _ path: [UInt8], type: Unicode.Scalar, _ file: FileAttributes, size: UInt64 = 0, target: [UInt8] = []
  ) -> ByteBuffer {
    var bytes = ByteBuffer()
    // A long name or target is the content of an entry that comes before.
    for (text, type) in [(target, "K" as Unicode.Scalar), (path, "L")] where text.count > nameBytes {
      let size = UInt64(text.count + 1)
      bytes.append(header(Array("././@LongLink".utf8), type: type, file, size: size))
      bytes.append(ByteBuffer(text + [0]))
      bytes.append(padding(after: size))
    }
    var block = [UInt8](repeating: 0, count: blockBytes)
    func put(_ field: some Collection<UInt8>, at offset: Int) {
      block.replaceSubrange(offset..<offset + field.count, with: field)
    }
    put(path.prefix(nameBytes), at: 0)
    put(number(Int64(file.mode), width: 8), at: 100)
    put(number(Int64(file.user), width: 8), at: 108)
    put(number(Int64(file.group), width: 8), at: 116)
    put(number(Int64(clamping: size), width: 12), at: 124)
    put(number(file.modified.seconds, width: 12), at: 136)
    // The checksum is computed with spaces in its own place.
    put(repeatElement(UInt8(ascii: " "), count: 8), at: 148)
    block[156] = UInt8(ascii: type)
    put(target.prefix(nameBytes), at: 157)
    put("ustar  ".utf8, at: 257)
    put(number(block.reduce(0) { $0 + Int64($1) }, width: 7), at: 148)
    bytes.append(ByteBuffer(block))
    return bytes
  }

  /// Octal digits and a NUL. A number that does not fit is binary, which the highest bit marks.
  private static func number(_ value: Int64, width: Int) -> [UInt8] {
    let digits = Array(String(value, radix: 8).utf8)
    if value >= 0 && digits.count < width {
      let zeros = [UInt8](repeating: UInt8(ascii: "0"), count: width - 1 - digits.count)
      return zeros + digits + [0]
    }
    var bytes = (0..<width).reversed().map { UInt8(truncatingIfNeeded: value >> (8 * $0)) }
    bytes[0] |= 0x80
    return bytes
  }
}
