import Core
import Files
public import Runtime

/// A chunk file that a scan found.
public struct FoundChunk: Sendable {
  public let disk: DiskNumber
  /// The folder or prefix, as in `StoredStripe`.
  public let folder: String
  public let name: ChunkName
  public let fileBytes: Int
  /// The length of the file without its header; 0 if that is malformed.
  public let dataBytes: Int
  /// The time of the last write. A young chunk may belong to a stripe whose metadata is not stored yet.
  public let modified: Timestamp
  public let header: Result<ChunkHeader, ChunkFormatError>

  /// Relative to the root of its disk.
  public var path: String { ChunkFileName(folder: folder, name: name).path }
}

/// A walk over the chunk files of a disk, in batches of one top directory each. The caller sets the pace.
public struct ChunkScan: AsyncSequence, Sendable {
  public typealias Element = [FoundChunk]

  fileprivate let store: ChunkStore
  fileprivate let disk: DiskNumber
  fileprivate let topDirectories: ClosedRange<Int>

  /// The longest batch.
  public static let batchMaximum = 1000

  public struct AsyncIterator: AsyncIteratorProtocol {
    private let scan: ChunkScan
    private var topDirectory: Int
    private var folders: ArraySlice<String> = []
    private var names: ArraySlice<ChunkFileName> = []

    fileprivate init(_ scan: ChunkScan) {
      self.scan = scan
      topDirectory = scan.topDirectories.lowerBound
    }

    /// Reads the headers of the next files.
    public mutating func next() async throws(ChunkError) -> [FoundChunk]? {
      while true {
        let batch = Array(names.prefix(ChunkScan.batchMaximum))
        names = names.dropFirst(batch.count)
        let chunks = batch.isEmpty ? [] : try await scan.store.readHeaders(batch, on: scan.disk)
        if !chunks.isEmpty { return chunks }
        if let folder = folders.popFirst() {
          names = try await scan.store.chunkNames(in: folder, on: scan.disk).names[...]
        } else if scan.topDirectories.contains(topDirectory) {
          let directory = FolderHash.directoryName(topDirectory)
          let found = try await scan.store.chunkNames(in: directory, on: scan.disk)
          (names, folders) = (found.names[...], found.folders[...])
          topDirectory += 1
        } else {
          return nil
        }
      }
    }
  }

  public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(self) }
}

/// The name of a chunk's file, with its folder or prefix.
struct ChunkFileName: Hashable, Sendable {
  let folder: String
  let name: ChunkName

  var path: String { FolderHash.isPrefix(folder) ? folder + name.text : folder + "/" + name.text }
}

extension ChunkStore {
  /// Walks over the chunk files of a disk, for orphans and the recovery of metadata.
  ///
  /// - Parameter topDirectories: a part of the disk, so that a long scan can go on after a restart.
  public func scan(
    _ disk: DiskNumber, topDirectories: ClosedRange<Int> = 1...FolderHash.topDirectories
  ) -> ChunkScan {
    precondition(topDirectories.lowerBound >= 1, "top directories are counted from 1")
    return ChunkScan(store: self, disk: disk, topDirectories: topDirectories)
  }

  /// Lists the chunk files of a directory, and its folders.
  func chunkNames(
    in directory: String, on disk: DiskNumber
  ) async throws(ChunkError) -> (names: [ChunkFileName], folders: [String]) {
    try await onDisk(disk) { [files] root throws(FileError) in
      try files.chunkNames(in: directory, root)
    }
  }

  func readHeaders(
    _ names: [ChunkFileName], on disk: DiskNumber
  ) async throws(ChunkError) -> [FoundChunk] {
    try await onDisk(disk) { [files] root throws(FileError) in
      var chunks: [FoundChunk] = []
      for name in names {
        // Nil: removed since it was listed.
        guard let found = try files.readChunkHeader(root / name.path) else { continue }
        chunks.append(
          FoundChunk(
            disk: disk, folder: name.folder, name: name.name, fileBytes: found.status.bytes,
            dataBytes: found.dataBytes, modified: found.status.modified, header: found.header))
      }
      return chunks
    }
  }

  /// Runs work on a disk that is not offline.
  func onDisk<Output: Sendable>(
    _ number: DiskNumber, _ work: @escaping @Sendable (FilePath) throws(FileError) -> Output
  ) async throws(ChunkError) -> Output {
    guard let disk = state.withLock({ $0.monitor[number] }) else { throw .disk(.notFound(number)) }
    guard disk.state != .offline else { throw .disk(.offline(number, reason: disk.lastError)) }
    return try await perform { [self] () throws(ChunkError) in
      do throws(FileError) {
        return try work(disk.configuration.path)
      } catch {
        recordFailure(of: number, error)
        throw .file(error)
      }
    }
  }
}

extension FileSystem {
  /// Lists the chunk files of a directory, and its folders. A missing directory has none.
  func chunkNames(
    in directory: String, _ root: FilePath
  ) throws(FileError) -> (names: [ChunkFileName], folders: [String]) {
    var (names, folders): ([ChunkFileName], [String]) = ([], [])
    let entries = try FileError.nilIfNotFound { () throws(FileError) in try list(root / directory) }
    for entry in entries ?? [] {
      if entry.kind == .directory { folders.append("\(directory)/\(entry.name)") }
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

  /// The file to which the chunks in a folder belong; nil if none has a valid header.
  func owner(ofFolder path: FilePath) throws(FileError) -> UUID? {
    for name in try chunkNames(in: path.name, path.parent).names {
      if case .success(let header)? = try readChunkHeader(path.parent / name.path)?.header {
        return header.fileID
      }
    }
    return nil
  }

  /// Reads the header of a chunk file; nil if there is none.
  func readChunkHeader(_ path: FilePath) throws(FileError) -> FoundChunkFile? {
    try FileError.nilIfNotFound { () throws(FileError) in
      let file = try open(path, .read)
      let status = try file.status()
      var bytes = ByteBuffer(capacity: ChunkHeader.bytesMaximum)
      try file.read(into: &bytes, count: ChunkHeader.bytesMaximum, at: 0)
      try file.close()
      do throws(ChunkFormatError) {
        let headerBytes = try bytes.withReadableBytes { bytes throws(ChunkFormatError) in
          try ChunkHeader.format(of: bytes).headerBytes
        }
        let header = try ChunkHeader(parsing: bytes.readable)
        return FoundChunkFile(
          status: status, dataBytes: status.bytes - headerBytes, header: .success(header))
      } catch {
        return FoundChunkFile(status: status, dataBytes: 0, header: .failure(error))
      }
    }
  }

  /// Verifies the checksums of a chunk file in blocks, whatever its length. A missing file is intact.
  func verifyChunk(_ path: FilePath) throws(FileError) -> ChunkFormatError? {
    guard let found = try readChunkHeader(path) else { return nil }
    guard case .success(let header) = found.header else { return found.header.failure }
    let file = try open(path, .read)
    var (checksum, offset) = (CRC32(), found.status.bytes - found.dataBytes)
    while offset < found.status.bytes {
      var block = ByteBuffer()
      try file.read(into: &block, count: min(verifyBlockBytes, found.status.bytes - offset), at: offset)
      if block.isEmpty { break }
      checksum.update(block.readable)
      offset += block.count
    }
    try file.close()
    return checksum.value == header.dataChecksum
      ? nil : .dataChecksumMismatch(expected: header.dataChecksum, calculated: checksum.value)
  }
}

private let verifyBlockBytes = 1 << 20

/// The header of a chunk file, and what the file system says about it.
struct FoundChunkFile {
  let status: FileStatus
  let dataBytes: Int
  let header: Result<ChunkHeader, ChunkFormatError>
}

extension Result {
  fileprivate var failure: Failure? {
    if case .failure(let error) = self { return error }
    return nil
  }
}
