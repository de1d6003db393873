import Core
import Disk
import Glibc
import Runtime

/// Blocking operations on chunk files and their folders.
extension FileSystem {
  /// Lists the chunk files of a directory, and its folders. A missing directory has none.
  func chunkNames(
    in directory: String, _ root: FilePath
  ) throws(FileError) -> (names: [ChunkFileName], folders: [String]) {
    var names: [ChunkFileName] = []
    var folders: [String] = []
    let entries = try FileError.nilIfNotFound { () throws(FileError) in try list(root / directory) }
    // If another disk has its root here, the numbered directories belong to that disk and must be skipped.
    let isDisk = entries?.contains { $0.name == DiskMarker.fileName } ?? false
    for entry in entries ?? [] {
      if entry.kind == .directory && !(isDisk && entry.name.count <= 4 && Int(entry.name) != nil) {
        folders.append("\(directory)/\(entry.name)")
      }
      guard entry.kind == .file else { continue }
      if let name = ChunkName(entry.name) {
        names.append(ChunkFileName(folder: directory, name: name))
      } else if let dot = entry.name.firstIndex(of: "."),
        let name = ChunkName(String(entry.name[entry.name.index(after: dot)...]))
      {
        names.append(ChunkFileName(folder: "\(directory)/\(entry.name[...dot])", name: name))
      }
    }
    return (names, folders)
  }

  /// Returns the ID of the file that owns the chunks in a folder, or nil if no chunk has a valid header.
  func owner(ofFolder path: FilePath) throws(FileError) -> UUID? {
    for name in try chunkNames(in: path.name, path.parent).names {
      if case .success(let header)? = try readChunkHeader(path.parent / name.path)?.header {
        return header.fileID
      }
    }
    return nil
  }

  /// Reads the header of a chunk file. Returns nil if the file does not exist.
  func readChunkHeader(_ path: FilePath) throws(FileError) -> FoundChunkFile? {
    try FileError.nilIfNotFound { () throws(FileError) in try readExistingChunkHeader(path) }
  }

  func readExistingChunkHeader(_ path: FilePath) throws(FileError) -> FoundChunkFile {
    let file = try open(path, .read)
    let status = try file.status()
    var bytes = ByteBuffer(capacity: ChunkHeader.bytesMaximum)
    try file.read(into: &bytes, count: ChunkHeader.bytesMaximum, at: 0)
    try file.close()
    return FoundChunkFile(bytes, bytes: status.bytes, modified: status.modified)
  }

  /// Verifies the checksums of a chunk file in blocks, whatever its length. Returns nil if the file is intact
  /// or missing.
  func verifyChunk(_ path: FilePath) throws(FileError) -> ChunkFormatError? {
    guard let found = try readChunkHeader(path) else { return nil }
    let header: ChunkHeader
    do throws(ChunkFormatError) { header = try found.header.get() } catch { return error }
    let file = try open(path, .read)
    var checksum = CRC32()
    var offset = found.bytes - found.dataBytes
    while offset < found.bytes {
      var block = ByteBuffer()
      try file.read(into: &block, count: min(verifyBlockBytes, found.bytes - offset), at: offset)
      if block.isEmpty { break }
      checksum.update(block.readable)
      offset += block.count
    }
    try file.close()
    return checksum.value == header.dataChecksum
      ? nil : .dataChecksumMismatch(expected: header.dataChecksum, calculated: checksum.value)
  }

  /// Removes a chunk folder that is empty or holds only its index.
  func removeIfEmpty(_ path: FilePath) throws(FileError) {
    do {
      try removeDirectory(path)
    } catch {
      if error.isNotFound { return }
      guard error.number == .notEmpty else { throw error }
      let entries: [DirectoryEntry]
      do { entries = try list(path, entriesMaximum: 1) } catch {
        if case .directoryTooLarge = error { return }
        throw error
      }
      guard entries.map(\.name) == [ChunkIndex.fileName] else { return }
      try remove(path / ChunkIndex.fileName)
      try removeIfEmpty(path)
    }
  }

  /// Reads an index; nil if it is missing or malformed, since it can be written again.
  func readIndex(_ path: FilePath) throws(FileError) -> ChunkIndex? {
    let bytes = try FileError.nilIfNotFound { () throws(FileError) in
      try contents(of: path, bytesMaximum: ChunkIndex.fileBytesMaximum)
    }
    guard let bytes else { return nil }
    do { return try ChunkIndex(parsing: bytes) } catch { return nil }
  }
}

extension FileError {
  /// True if the file system has found the metadata of this one file damaged, as ext4 and XFS report it.
  var isCorruption: Bool {
    number == ErrorNumber(rawValue: EUCLEAN) || number == ErrorNumber(rawValue: EBADMSG)
  }
}

private let verifyBlockBytes = 1 << 20

/// The header of a chunk file, with the file's length and modification time.
struct FoundChunkFile {
  let bytes: Int
  let modified: Timestamp
  let dataBytes: Int
  let header: Result<ChunkHeader, ChunkFormatError>

  init(_ beginning: ByteBuffer, bytes: Int, modified: Timestamp) {
    self.bytes = bytes
    self.modified = modified
    do throws(ChunkFormatError) {
      let headerBytes = try beginning.withReadableBytes { bytes throws(ChunkFormatError) in
        try ChunkHeader.format(of: bytes).headerBytes
      }
      let parsed = try ChunkHeader(parsing: beginning.readable)
      dataBytes = bytes - headerBytes
      header = .success(parsed)
    } catch {
      dataBytes = 0
      header = .failure(error)
    }
  }
}
