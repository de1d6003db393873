public import Core
import Files
import Runtime

extension ChunkStore {
  /// Returns the folder for a new file: that of its path's hash, with a number if a disk or the caller has it already.
  public func unusedFolder(for path: String, except used: Set<String>) async throws(ChunkError) -> String {
    let (hash, roots) = (FolderHash(ofPath: path), disks.filter(\.takesWrites).map(\.configuration.path))
    return try await perform { [files] () throws(ChunkError) in
      func exists(_ folder: String) throws(ChunkError) -> Bool {
        for root in roots {
          do throws(FileError) { if try files.exists(root / folder) { return true } } catch {
            throw .file(error)
          }
        }
        return used.contains(folder)
      }
      var collision = 0
      while try exists(hash.folder(collision: collision)) { collision += 1 }
      return hash.folder(collision: collision)
    }
  }

  /// Writes the index of a file's folder on each disk that has chunks of it.
  ///
  /// Nothing here reads an index: chunks describe themselves. It is for other programs, and for people.
  public func writeIndex(
    of fileID: UUID, path: String, fileBytes: UInt64, stripes: [StoredStripe]
  ) async throws(ChunkError) {
    guard let folder = stripes.first?.folder else { return }
    guard stripes.allSatisfy({ $0.folder == folder && $0.hasOwnFolder && $0.fileID == fileID }) else {
      throw .invalid("an index needs stripes of one file, with a folder of its own")
    }
    for disk in Set(stripes.flatMap { $0.disks.compactMap(\.self) }).sorted() {
      try await onDisk(disk) { [files, time] root throws(FileError) in
        let indexPath = root / folder / ChunkIndex.fileName
        let previous = try files.readIndex(indexPath)
        let now = time.wall
        var index =
          previous.flatMap { $0.fileID == fileID ? $0 : nil }
          ?? ChunkIndex(fileID: fileID, path: path, fileBytes: fileBytes, now: now)
        (index.path, index.fileBytes) = (path, fileBytes)
        var outdated = Set(index.entries.keys)
        for stripe in stripes {
          for (chunk, number) in stripe.disks.enumerated() where number == disk {
            let filePath = stripe.filePath(ofChunk: chunk)
            guard let found = try files.readChunkHeader(root / filePath),
              case .success(let header) = found.header
            else { continue }
            let id = ChunkIndex.ChunkID(stripe: stripe.index, chunk: chunk)
            var entry = ChunkIndex.Entry(
              fileBytes: UInt64(found.status.bytes), checksum: header.dataChecksum,
              fileName: FilePath(filePath).name, created: found.status.modified)
            if let known = index.entries[id], known.fileName == entry.fileName,
              known.checksum == entry.checksum
            {
              (entry.created, entry.lastVerified) = (known.created, known.lastVerified)
            }
            index.add(entry, as: id, now: now)
            outdated.remove(id)
          }
        }
        for id in outdated { index.remove(id, now: now) }
        try files.replace(atomically: indexPath, with: index.encoded())
      }
    }
  }
}

extension FileSystem {
  /// Reads an index; nil if it is missing or malformed, since it can be written again.
  func readIndex(_ path: FilePath) throws(FileError) -> ChunkIndex? {
    let bytes = try FileError.nilIfNotFound { () throws(FileError) in
      try contents(of: path, bytesMaximum: ChunkIndex.fileBytesMaximum)
    }
    guard let bytes else { return nil }
    do { return try ChunkIndex(parsing: bytes) } catch { return nil }
  }
}
