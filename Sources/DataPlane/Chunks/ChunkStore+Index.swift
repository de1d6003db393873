public import Core
import Disk
import Runtime

extension ChunkStore {
  /// Returns the folder for a new file: that of its path's hash, with a number if a disk or the caller has it already.
  public func unusedFolder(for path: String, except used: Set<String>) async throws(ChunkError) -> String {
    let (hash, writable) = (FolderHash(ofPath: path), disks.filter(\.takesWrites).map(\.number))
    var collision = 0
    while true {
      let folder = hash.folder(collision: collision)
      var isUsed = used.contains(folder)
      let results = await concurrently(writable) { [self] disk throws(ChunkError) in
        try await onDisk(disk) { _ throws(ChunkError) in try await localDisk(disk).hasFolder(folder) }
      }
      for result in results {
        switch result {
        case .success(let exists): isUsed = isUsed || exists
        // It has stalled or gone offline meanwhile.
        case .failure(.disk): continue
        case .failure(let error): throw error
        }
      }
      if !isUsed { return folder }
      collision += 1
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
    let index = ChunkIndex(fileID: fileID, path: path, fileBytes: fileBytes, now: time.wall)
    let results = await concurrently(Array(Self.namesByDisk(stripes))) { [self] part throws(ChunkError) in
      try await onDisk(part.key) { _ throws(ChunkError) in
        try await localDisk(part.key).write(index, of: part.value, in: folder)
      }
    }
    for result in results { try result.get() }
  }
}
