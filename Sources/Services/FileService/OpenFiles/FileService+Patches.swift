import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Runtime

/// Small writes become patches of their stripe, which are merged into it later. docs/internals/snapshots.md has the rules.
extension FileService {
  /// Writes a part of a stripe as patches. Returns false if rewriting the whole stripe is cheaper. The caller
  /// holds the mutex of the file.
  func patch(_ bytes: ByteBuffer, of file: OpenFile, at offset: UInt64) async throws(FileOperationError)
    -> Bool
  {
    // A file with its own folder gets no patches, since other programs must be able to read it from its
    // chunks.
    guard FolderHash.isPrefix(file.folder) else { return false }
    let stripeBytes = file.withBuffer { $0.stripeBytes }
    let index = offset / stripeBytes
    let start = Int(offset % stripeBytes)
    guard try await resolve(index, of: file, { $0.takesPatches(for: start..<start + bytes.count, of: index) })
    else {
      return false
    }
    var rest = bytes
    while !rest.isEmpty {
      let done = bytes.count - rest.count
      let (block, position) = (start + done).quotientAndRemainder(dividingBy: StripeIndex.blockBytes)
      let part = rest.split(min(rest.count, StripeIndex.blockBytes - position))
      let first = block * StripeIndex.blockBytes
      let former =
        part.count == StripeIndex.blockBytes
        ? ByteBuffer()
        : try await content(first..<first + StripeIndex.blockBytes, of: index, in: file, isSmall: true)
      let now = clock.now()
      apply(to: file) { $0.patch(part, at: offset + UInt64(done), over: former, time: now) }
    }
    return true
  }

  /// The length of the pause after a merge, as a multiple of the merge's duration. A merge blocks the writers
  /// of its file.
  private static let writersShare = 9

  /// Merges patches periodically until the task is cancelled. Each pass merges the patches that existed when
  /// the previous pass began.
  public func mergePatches(every interval: Duration) async {
    var lastPass = stripeIO.newVersion(after: 0)
    await PeriodicJob("files-merge", every: interval, time: time).run(logger: logger) {
      try await mergePatches(before: exchange(&lastPass, with: stripeIO.newVersion(after: 0)))
    }
  }

  /// Merges the stripes that have a patch which is older than a version. It runs at the scrubber's rate.
  func mergePatches(before version: UInt64 = .max) async throws(FileOperationError) {
    var last: StripeID?
    // Merging must neither reduce redundancy nor cause deleted files to be purged.
    while !Task.isCancelled, space.canReclaimSpace,
      !chunks.disks.contains(where: { $0.isFull(for: StripeIndex.patchedBytesMaximum) })
    {
      // Versions that this node has not reached come from another cluster, or from a clock that was ahead.
      let after = last
      let young = version...max(version, stripeIO.newVersion(after: 0))
      last = try await read(isBrief: false) { queries throws(DatabaseError) in
        try await queries.patchedStripe(after: after, ignoring: young)
      }
      guard let id = last else { return }
      do {
        let began = time.monotonic
        let bytes = try await merge(id)
        if openFile(id.inode) != nil { _ = await pause(time.monotonic.since(began) * Self.writersShare) }
        await Scrubber(self).pause(stripes: 1, bytes: bytes)
      } catch {
        if error.number == .interrupted || error.number == .stale { continue }
        logger.warning(
          "merging patches failed",
          ["inode": .describing(id.inode), "stripe": .describing(id.index), "cause": .error(error)])
      }
    }
  }

  /// Merges a stripe with its patches, and returns the number of bytes written.
  private func merge(_ id: StripeID) async throws(FileOperationError) -> Int {
    try await withUnmodifiedFile(id.inode, commits: true) { file throws(FileOperationError) in
      guard try await committedStripes(id.index, of: file).keys.contains(where: StripeIndex.isPatch) else {
        return 0
      }
      // The buffer is not used, because content that fails to be stored from there counts as a lost write.
      let (attributes, stripeBytes) = file.withBuffer { ($0.attributes, $0.coding.stripeBytes) }
      let content = try await content(0..<stripeBytes, of: id.index, in: file)
      if content.isEmpty { return 0 }
      // A salvage orders chunks by time, so the merged stripe needs a later time than its patches, whatever
      // time a program has set.
      var stripe = try await writeStripe(
        StripeBuffer(content), id.index, of: file, state: (attributes.size, attributes.changed), merges: true)
      do throws(FileOperationError) { stripe = try await makeDurable([stripe], of: file)[0] } catch {
        garbage.add([file.location(of: stripe)])
        throw error
      }
      do throws(FileOperationError) { try await commit(merged: stripe, of: file) } catch {
        // A repair has encoded the stripe again meanwhile.
        if error.number == .stale { garbage.add([file.location(of: stripe)]) }
        throw error
      }
      return content.count
    } ?? 0
  }

  /// Replaces a stripe and its patches with the merged stripe. The caller holds the mutex of the file.
  func commit(merged stripe: FileStripe, of file: OpenFile) async throws(FileOperationError) {
    var change = ContentChange(
      file.inode, size: file.attributes.size, stripeBytes: file.coding.stripeBytes, stripes: [stripe])
    change.isMerge = true
    try await commit(change, of: file)
  }

  /// Opens a file and runs `body` with the file's mutex held. Returns nil if the file has uncommitted
  /// changes.
  ///
  /// - Parameter commits: true to commit buffered writes first, since a database file nearly always has some.
  func withUnmodifiedFile<Output>(
    _ number: InodeNumber, commits: Bool = false,
    _ body: (OpenFile) async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> Output? {
    let file = try await open(try await inode(number), writes: true)
    await file.mutex.lock()
    let result = await Result { () async throws(FileOperationError) -> Output? in
      if commits, file.withBuffer({ $0.isModified && !$0.replacesContent }) { try await commitLocked(file) }
      return file.isModified ? nil : try await body(file)
    }
    file.mutex.unlock()
    try await close(file, commits: false)
    return try result.get()
  }
}

extension Sequence<FileStripe> {
  /// Identifies the content of a stripe and its patches, wherever their chunks are and however they are encoded.
  var fingerprint: UInt32 {
    var bytes = ByteBuffer()
    for layer in sorted(by: { $0.index < $1.index }) {
      bytes.append(littleEndian: layer.index)
      bytes.append(littleEndian: UInt32(clamping: layer.contentBytes))
      bytes.append(littleEndian: layer.checksum)
    }
    return CRC32.checksum(of: bytes.readable)
  }
}
