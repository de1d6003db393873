import Core
public import Disk
public import Runtime

/// A blob store in a directory.
///
/// An upload writes to a temporary file, which gets its name when it is complete and durable. So there are no
/// partial contents, and only one of two concurrent uploads of a file succeeds.
public struct DiskBlobStore: BlobStore {
  private let directory: FilePath
  private let files: AsyncFileSystem

  /// The directory of unfinished uploads.
  private static let incoming = "incoming"

  /// Creates the directory if there is none, and removes unfinished uploads: no two processes may share a
  /// directory.
  public init(_ directory: FilePath, files: AsyncFileSystem) async throws(BlobError) {
    self.directory = directory
    self.files = files
    try await Self.wrapErrors { () async throws(FileError) in
      let incoming = directory / Self.incoming
      try await files.createDirectories(incoming)
      try await files.perform(.remove, incoming) { files throws(FileError) in
        _ = try files.removeTemporaryFiles(in: incoming)
      }
    }
  }

  public func begin(_ blob: BlobName, bytes: Int) async throws(BlobError) -> (any BlobWriter)? {
    let target = directory / blob.path
    let isThere = try await Self.wrapErrors { () async throws(FileError) in
      try await files.perform(.open, target) { files throws(FileError) in try files.exists(target) }
    }
    if isThere { return nil }
    return try await writer(of: target, isNew: true)
  }

  public func replace(_ blob: BlobName) async throws(BlobError) -> any BlobWriter {
    try await writer(of: directory / blob.path, isNew: false)
  }

  private func writer(of target: FilePath, isNew: Bool) async throws(BlobError) -> Writer {
    try await Self.wrapErrors { () async throws(FileError) in
      let (file, temporary) = try await files.perform(.open, target) {
        [directory] files throws(FileError) -> (File, FilePath) in
        try files.createTemporaryFile(in: directory / Self.incoming, for: target.name)
      }
      return Writer(
        file: AsyncFile(file, pool: files.pool, whenFull: .wait), temporary: temporary, target: target,
        files: files, isNew: isNew)
    }
  }

  public func content(of blob: BlobName) async throws(BlobError) -> BlobContent? {
    let path = directory / blob.path
    return try await Self.wrapErrors { () async throws(FileError) in
      do throws(FileError) {
        return try await files.perform(.open, path) { files throws(FileError) in
          let file = try files.open(path, .read)
          return .file(file, bytes: try file.status().bytes)
        }
      } catch {
        if error.isNotFound { return nil }
        throw error
      }
    }
  }

  public func remove(_ blob: BlobName) async throws(BlobError) {
    try await Self.wrapErrors { () async throws(FileError) in
      do throws(FileError) {
        try await files.removeDurably(directory / blob.path)
      } catch {
        guard error.isNotFound else { throw error }
      }
    }
  }

  /// Number of spaces on a page.
  private static let listedSpaces = 1000

  public func list(
    storedBefore moment: Timestamp, from next: String?
  ) async throws(BlobError) -> BlobPage {
    let spaces = directory / BlobName.spaces
    return try await Self.wrapErrors { () async throws(FileError) in
      try await files.perform(.list, spaces) { files throws(FileError) in
        var page = BlobPage()
        guard try files.exists(spaces) else { return page }
        let names = try files.list(spaces).map(\.name).filter { $0 > next ?? "" }
        for space in names.prefix(Self.listedSpaces) {
          let contents = spaces / space / "files"
          guard try files.exists(contents) else { continue }
          for entry in try files.list(contents) {
            guard let blob = BlobName(path: "\(BlobName.spaces)/\(space)/files/\(entry.name)") else {
              continue
            }
            do throws(FileError) {
              if try files.status(of: contents / entry.name).modified < moment { page.blobs.append(blob) }
            } catch {
              guard error.isNotFound else { throw error }
            }
          }
        }
        if names.count > Self.listedSpaces { page.next = names[Self.listedSpaces - 1] }
        return page
      }
    }
  }

  fileprivate static func wrapErrors<Output>(
    _ work: () async throws(FileError) -> Output
  ) async throws(BlobError) -> Output {
    do { return try await work() } catch { throw .disk(error) }
  }
}

extension DiskBlobStore {
  private struct Writer: BlobWriter {
    /// Number of bytes to write at a time, as each write takes a round trip to the thread pool.
    static let writeBytes = 256 << 10

    let file: AsyncFile
    let temporary: FilePath
    let target: FilePath
    let files: AsyncFileSystem
    /// False if an existing content is replaced.
    let isNew: Bool
    var buffer = ByteBuffer()
    var written = 0

    mutating func write(_ piece: ByteBuffer) async throws(BlobError) {
      buffer.append(piece)
      if buffer.count >= Self.writeBytes { try await flush() }
    }

    private mutating func flush() async throws(BlobError) {
      let bytes = buffer
      let offset = written
      buffer = ByteBuffer()
      written += bytes.count
      try await DiskBlobStore.wrapErrors { () async throws(FileError) in
        try await file.write(bytes, at: offset)
      }
    }

    mutating func finish() async throws(BlobError) -> Bool {
      try await flush()
      let file = file.file
      let temporary = temporary
      let target = target
      let isNew = isNew
      return try await DiskBlobStore.wrapErrors { () async throws(FileError) in
        try await files.perform(.link, target) { files throws(FileError) in
          try file.sync()
          try file.close()
          try files.createDirectories(target.parent)
          guard isNew else {
            try files.renameDurably(temporary, to: target)
            return true
          }
          let isFirst: Bool
          do throws(FileError) {
            // Unlike a rename, a link fails when the name exists.
            try files.link(temporary, to: target)
            isFirst = true
          } catch {
            guard error.number == .exists else { throw error }
            isFirst = false
          }
          // Also when another upload was first: the caller relies on the content.
          try files.syncDirectory(target.parent)
          try files.remove(temporary)
          return isFirst
        }
      }
    }

    mutating func abandon() async {
      buffer = ByteBuffer()
      let temporary = temporary
      do {
        try await files.perform(.remove, temporary) { files throws(FileError) in try files.remove(temporary) }
      } catch {
        // The next start removes the file.
      }
    }
  }
}
