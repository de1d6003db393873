import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Runtime

/// Copies that share the stripes of their original.
extension FileService {
  /// The limit on shared stripes in one event. Together with their patches, they stay below
  /// `stripesPerEvent`.
  private static let sharedStripesPerEvent: UInt64 = 480

  /// Appends content of `original` to a file, at the same offset. Returns the number of bytes shared, or 0 if
  /// the content cannot be shared.
  ///
  /// - Parameter followsPolicy: false gives the file the original's coding, and takes an original that is
  ///   being written as it was committed.
  func share(
    _ range: Range<UInt64>, of original: InodeNumber, with file: OpenFile, followsPolicy: Bool = true
  )
    async throws(FileOperationError) -> UInt64
  {
    guard original != file.inode, !followsPolicy || openFile(original)?.isModified != true else { return 0 }
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    if file.isClosed { throw FileOperationError(.stale) }
    let found = try await read { queries throws(DatabaseError) -> (StoredInode, [FileStripe], UInt64)? in
      guard let source = try await queries.inode(original), source.stripeBytes > 0 else { return nil }
      let stripeBytes = UInt64(source.stripeBytes)
      let size = source.attributes.size
      let end =
        range.upperBound >= size ? (size + stripeBytes - 1) / stripeBytes : range.upperBound / stripeBytes
      let first = range.lowerBound / stripeBytes
      guard range.lowerBound.isMultiple(of: stripeBytes), first < end,
        let content = try await queries.content(
          of: original, in: first..<min(end, first + Self.sharedStripesPerEvent))
      else { return nil }
      return (source, content.stripes, min(size, content.indexes.upperBound * stripeBytes))
    }
    guard let (source, stripes, end) = found, file.attributes.size <= range.lowerBound else { return 0 }
    if end > configuration.fileBytesMaximum && followsPolicy { throw FileOperationError(.fileTooBig) }
    if !followsPolicy { file.withBuffer { $0.adopt($0.coding.with(stripeBytes: source.stripeBytes)) } }
    let coding = file.coding
    guard coding.stripeBytes == source.stripeBytes,
      !followsPolicy || stripes.allSatisfy({ $0.parityChunks >= coding.parityChunks })
    else { return 0 }
    // A truncation alone goes into the same event, so that a crash leaves the old file or the copy.
    if file.withBuffer({ $0.uncommittedStripes > 0 }) { try await commitLocked(file) }
    var change = file.withBuffer { buffer in
      buffer.forgetFreshNames()
      buffer.isCopy = true
      return buffer.beginCommit()
    }
    change.size = end
    change.modified = clock.now().nanoseconds
    change.stripes = stripes.map { stripe in
      var shared = stripe
      shared.origin = source.origin(of: stripe)
      return shared
    }
    do { try await commit(change, of: file) } catch {
      // The original has changed meanwhile.
      if error.number == .stale { return 0 }
      throw error
    }
    return end - range.lowerBound
  }

  /// Returns true if a file may have stripes that it got as a copy.
  func isCopy(_ file: OpenFile) async throws(FileOperationError) -> Bool {
    if let known = file.withBuffer({ $0.isCopy }) { return known }
    let inode = file.inode
    let stripes = file.withBuffer { $0.attributes.size / $0.stripeBytes }
    let origins = try await read(isBrief: stripes <= Self.stripesPerEvent) { queries throws(DatabaseError) in
      try await queries.origins(of: inode)
    }
    return file.withBuffer { buffer in
      buffer.isCopy = buffer.isCopy ?? !origins.isEmpty
      return buffer.isCopy == true
    }
  }

  /// Makes open copies and snapshot files look up their chunks again, since some of the chunks have moved.
  func forgetSharedStripes() {
    for file in openFiles.all { file.withBuffer { $0.forgetSharedStripes() } }
  }
}

extension NamespaceQueries {
  /// Returns a version of a stripe, with one of the files that have it.
  func stripe(of origin: UUID, index: UInt64, version: UInt64) async throws(DatabaseError) -> ListedStripe? {
    guard let holder = try await holder(of: origin, index: index, version: version) else { return nil }
    return try await stripe(holder)
  }
}
