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
  /// Writes a part of a stripe as patches, unless that would cost more than the whole stripe. The caller holds the mutex of the file.
  func patch(_ bytes: ByteBuffer, of file: OpenFile, at offset: UInt64) async throws(FileOperationError)
    -> Bool
  {
    // A folder of its own is for a file that other programs can read from its chunks.
    guard FolderHash.isPrefix(file.folder) else { return false }
    let stripeBytes = file.withBuffer { $0.stripeBytes }
    let (index, start) = (offset / stripeBytes, Int(offset % stripeBytes))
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

  /// A merge holds up the writers of its file, which therefore get this many times as long before the next one.
  private static let writersShare = 9

  /// Works until the task is cancelled. Each pass merges the patches that were there when the pass before it began.
  public func mergePatches(every interval: Duration) async {
    var lastPass = stripeIO.newVersion(after: 0)
    await PeriodicJob("files-merge", every: interval, time: time).run(logger: logger) {
      try await mergePatches(before: exchange(&lastPass, with: stripeIO.newVersion(after: 0)))
    }
  }

  /// Merges the stripes that have a patch which is older than a version. It runs at the scrubber's rate.
  func mergePatches(before version: UInt64 = .max) async throws(FileOperationError) {
    var last: StripeID?
    // Merging must neither cost redundancy, nor make deleted files give way.
    while !Task.isCancelled, canReclaimSpace,
      !chunks.disks.contains(where: { $0.isFull(for: StripeIndex.patchedBytesMaximum) })
    {
      // Versions that this node has not reached are those of another cluster, or of a clock that was ahead.
      let (after, young) = (last, version...max(version, stripeIO.newVersion(after: 0)))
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

  /// Returns the number of bytes that it has written.
  private func merge(_ id: StripeID) async throws(FileOperationError) -> Int {
    try await withUnmodifiedFile(id.inode, commits: true) { file throws(FileOperationError) in
      guard try await committedStripes(id.index, of: file).keys.contains(where: StripeIndex.isPatch) else {
        return 0
      }
      // The buffer is not used, because content that fails to be stored from there counts as a lost write.
      let (attributes, stripeBytes) = file.withBuffer { ($0.attributes, $0.coding.stripeBytes) }
      let content = try await content(0..<stripeBytes, of: id.index, in: file)
      if content.isEmpty { return 0 }
      // A salvage goes by times, so this one has to be later than those of the patches, whatever a program has set.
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

  /// Puts a stripe in the place of the one with its index, and of its patches. The caller holds the mutex of the file.
  func commit(merged stripe: FileStripe, of file: OpenFile) async throws(FileOperationError) {
    var change = ContentChange(
      file.inode, size: file.attributes.size, stripeBytes: file.coding.stripeBytes, stripes: [stripe])
    change.isMerge = true
    try await commit(change, of: file)
  }

  /// Opens a file and holds its mutex. Returns nil if it has uncommitted changes.
  ///
  /// - Parameter commits: true to commit writes first, of which a database nearly always has some.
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
