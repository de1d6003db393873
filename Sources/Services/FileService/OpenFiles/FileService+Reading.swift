package import Chunks
import Core
import Database
import Disk
package import Namespace
import Observability
import Runtime
import Synchronization

/// Reads of open files: from their buffers, the cache, or chunks.
extension FileService {
  /// The number of stripes that one query fetches, so that a sequential read needs few queries.
  private static let stripesPerQuery: UInt64 = 64

  /// Returns up to `count` bytes; fewer only at the end of the file.
  func read(_ file: OpenFile, at offset: UInt64, count: Int) async throws(FileOperationError) -> ByteBuffer {
    let (size, stripeBytes) = file.withBuffer { ($0.attributes.size, $0.stripeBytes) }
    if offset >= size || count <= 0 { return ByteBuffer() }
    let end = offset + min(UInt64(count), size - offset)
    var position = offset
    var result = ByteBuffer()
    // A program that continues from its last read will want the rest of the stripe too.
    let isSmall =
      file.state.withLock { exchange(&$0.readEnd, with: end) } != offset && count <= StripeIO.smallReadBytes
    while position < end {
      let index = position / stripeBytes
      let start = Int(position % stripeBytes)
      let length = Int(min(end - position, stripeBytes - UInt64(start)))
      var part = try await content(start..<start + length, of: index, in: file, isSmall: isSmall)
      if part.count < length { part.append(repeating: 0, count: length - part.count) }
      if length == end - offset { return part }
      if result.isEmpty { result.reserve(Int(end - offset)) }
      result.append(part)
      position += UInt64(length)
    }
    return result
  }

  /// Returns the part of a range in which a stripe has content, with its patches applied.
  ///
  /// - Parameter isSmall: true to fetch only the range, and not all of the stripe for the cache.
  func content(
    _ range: Range<Int>, of index: UInt64, in file: OpenFile, isSmall: Bool = false
  ) async throws(FileOperationError) -> ByteBuffer {
    var layers = try await resolve(index, of: file) { $0.layers(of: index, in: range) }
    while true {
      do { return try await content(range, of: layers, in: file, isSmall: isSmall) } catch {
        // The chunks are gone if the stripe was replaced meanwhile, or was repaired through another file that
        // shares it.
        file.withBuffer { $0.forgetSharedStripes() }
        let newer = try await resolve(index, of: file) { $0.layers(of: index, in: range) }
        if exchange(&layers, with: newer) == newer { throw error }
      }
    }
  }

  private func content(_ range: Range<Int>, of layers: [WriteBuffer.Layer], in file: OpenFile, isSmall: Bool)
    async throws(FileOperationError) -> ByteBuffer
  {
    let range = range.clamped(to: 0..<(layers.map(\.extent.upperBound).max() ?? 0))
    @Sendable func part(of layer: WriteBuffer.Layer) async throws(FileOperationError) -> ByteBuffer {
      guard let stripe = layer.chunks else { return layer.bytes?.detached ?? ByteBuffer() }
      let part = range.clamped(to: layer.extent)
      let start = layer.extent.lowerBound
      return try await content(
        part.lowerBound - start..<part.upperBound - start, of: stripe, in: file, isSmall: isSmall)
    }
    let visible = layers.filter { $0.extent.overlaps(range) }
    if let top = visible.last, range.clamped(to: top.extent) == range { return try await part(of: top) }
    var result = StripeBuffer()
    for (layer, bytes) in zip(visible, try await map(visible, part(of:))) {
      result.write(bytes, at: max(0, layer.extent.lowerBound - range.lowerBound))
    }
    result.write(zeros(range.count - result.count), at: result.count)
    return result.slice(clamped: 0..<range.count)
  }

  /// Returns the length of a stripe's newest content, with its patches.
  func contentBytes(of index: UInt64, in file: OpenFile) async throws(FileOperationError) -> Int {
    try await resolve(index, of: file) { $0.layers(of: index, in: 0..<0) }.map(\.extent.upperBound).max() ?? 0
  }

  /// Returns the stripe whose chunks have all the newest content of a range, or nil if any of it is in
  /// memory, in a patch or in a hole.
  func stripe(_ index: UInt64, with range: Range<Int>, of file: OpenFile) async throws(FileOperationError)
    -> FileStripe?
  {
    let layers = try await resolve(index, of: file) { $0.layers(of: index, in: range) }
    guard let top = layers.last(where: { $0.extent.overlaps(range) }), top.index == index,
      range.upperBound <= top.extent.upperBound
    else { return nil }
    return top.chunks
  }

  /// Returns a stripe and its patches as the log has them, by their indexes.
  func committedStripes(_ index: UInt64, of file: OpenFile) async throws(FileOperationError) -> [UInt64:
    FileStripe]
  {
    try await resolve(index, of: file) { $0.committed(index) }
  }

  /// Evaluates `question` on the buffer, and loads committed stripes from the tables until the result is not
  /// nil.
  func resolve<Output>(_ index: UInt64, of file: OpenFile, _ question: (inout WriteBuffer) -> Output?)
    async throws(FileOperationError) -> Output
  {
    while true {
      if let answer = file.withBuffer(question) { return answer }
      let inode = file.inode
      let commits = file.withBuffer { $0.commits }
      let found = try await read { queries throws(DatabaseError) in
        try await queries.content(of: inode, in: index..<index + Self.stripesPerQuery)
      }
      guard let found else { throw FileOperationError(.stale, "the snapshot was deleted") }
      file.withBuffer { $0.remember(found.stripes, in: found.indexes, commits: commits) }
    }
  }

  /// Returns the stripes of a file from an index on, and their patches.
  func stripes(of inode: InodeNumber, from first: UInt64) async throws(FileOperationError) -> [FileStripe] {
    var stripes: [FileStripe] = []
    for indexes in StripeIndex.ranges(from: first) {
      var rest = indexes
      while !rest.isEmpty {
        let page = rest
        let found = try await read { queries throws(DatabaseError) in
          try await queries.stripes(of: inode, in: page, maximum: Self.stripesPerEvent)
        }
        stripes += found
        guard found.count == Self.stripesPerEvent, let last = found.last else { break }
        rest = last.index + 1..<rest.upperBound
      }
    }
    return stripes
  }

  /// Returns the bytes that a stripe has in a range, from the cache or from its chunks.
  private func content(
    _ range: Range<Int>, of stripe: FileStripe, in file: OpenFile, isSmall: Bool
  ) async throws(FileOperationError) -> ByteBuffer {
    let location = file.location(of: stripe)
    do {
      let (bytes, damage) = try await stripeIO.read(range, of: location, isSmall: isSmall)
      guard let damage else { return bytes }
      if !damage.isEmpty { reportDamage(damage, of: location, in: file.inode) }
      if file.attributes.size <= ReadAhead.stripeBytesMaximum { readAhead(around: file.inode) }
      return bytes
    } catch .notRun(.cancelled) {
      throw FileOperationError(.interrupted)
    } catch {
      try await confirmLeadership()
      logger.error(
        "reading a stripe failed",
        ["inode": .describing(file.inode), "stripe": .describing(stripe.index), "cause": .describing(error)])
      if case .tooFewChunks(_, _, let damage) = error { reportDamage(damage, of: location, in: file.inode) }
      throw FileOperationError(error)
    }
  }

  private func reportDamage(_ damage: [ChunkDamage], of stripe: StoredStripe, in inode: InodeNumber) {
    // The failure of a disk is logged once, and the scrubber repairs when there is a disk again.
    let online = chunks.disks.filter { $0.state == .online }.map(\.number)
    guard damage.contains(where: { $0.disk.map(online.contains) ?? false }) else { return }
    logger.warning(
      "chunks are damaged or missing",
      ["inode": .describing(inode), "stripe": .describing(stripe.index), "chunks": .describing(damage.count)])
    record(damage, of: stripe, checked: nil, isUnreadable: damage.count > stripe.parityChunks)
  }
}

extension StoredStripe {
  package init(_ stripe: FileStripe, of origin: FileStripe.Origin, stripeBytes: Int) {
    self.init(
      fileID: origin.fileID, folder: origin.chunkFolder, index: stripe.index, version: stripe.version,
      offset: StripeIndex.offset(of: stripe.index, stripeBytes: UInt64(stripeBytes)),
      contentBytes: stripe.contentBytes,
      shardBytes: stripe.chunkBytes,
      dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks, checksum: stripe.checksum,
      disks: stripe.disks.map { DiskNumber(stored: $0) },
      format: stripe.format == 1 ? .version1 : .version2, policyDataChunks: stripe.policyDataChunks)
  }
}

extension FileStripe.Origin {
  /// The folder or the prefix of the chunks on each disk.
  var chunkFolder: String { folder.isEmpty ? FolderHash.prefix(for: fileID) : folder }
}

extension StripeCoding {
  /// Returns the same coding with another stripe size. A size of 0 leaves the coding unchanged.
  func with(stripeBytes: Int) -> StripeCoding {
    if stripeBytes == 0 || stripeBytes == self.stripeBytes { return self }
    do {
      return try StripeCoding(dataChunks: dataChunks, parityChunks: parityChunks, stripeBytes: stripeBytes)
    } catch {
      preconditionFailure("a stored size is positive: \(error)")
    }
  }
}

extension FileStripe {
  package init(_ stripe: StoredStripe) {
    self.init(
      index: stripe.index, version: stripe.version, contentBytes: stripe.contentBytes,
      chunkBytes: stripe.shardBytes, dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks,
      checksum: stripe.checksum, disks: stripe.disks.map { $0?.rawValue ?? 0 },
      format: Int(stripe.format.rawValue), policyDataChunks: stripe.policyDataChunks)
  }
}

// MARK: Holes

extension FileService {
  /// See `FileOperations.seek`. A hole consists of whole stripes.
  func seek(in file: OpenFile, from offset: UInt64, toHole: Bool) async throws(FileOperationError) -> UInt64 {
    // The buffer comes first, so that a commit cannot hide a stripe from both the buffer and the tables.
    let (size, stripeBytes, changed) = file.withBuffer {
      ($0.attributes.size, $0.stripeBytes, $0.changedStripes)
    }
    let nothing = FileOperationError(.noDeviceOrAddress)
    guard offset < size else { throw nothing }
    var index = offset / stripeBytes
    while index * stripeBytes < size {
      let filled = changed.union(
        try await filledStripes(of: file.inode, from: index, maximum: toHole ? 256 : 1))
      guard toHole else {
        guard let next = filled.filter({ $0 >= index }).min(), next * stripeBytes < size else {
          throw nothing
        }
        return max(offset, next * stripeBytes)
      }
      guard filled.contains(index) else { return max(offset, index * stripeBytes) }
      while filled.contains(index) { index += 1 }
    }
    return size
  }

  /// Returns the first stripes from an index on that have content. A stripe may have only patches.
  private func filledStripes(of inode: InodeNumber, from first: UInt64, maximum: Int)
    async throws(FileOperationError) -> [UInt64]
  {
    let found = try await read { queries throws(DatabaseError) -> [FileStripe]? in
      var stripes: [FileStripe] = []
      for indexes in StripeIndex.ranges(from: first) {
        stripes += try await queries.stripes(of: inode, in: indexes, maximum: maximum)
      }
      return try await queries.content(of: inode, in: first..<first + 1) == nil ? nil : stripes
    }
    guard let found else { throw FileOperationError(.stale, "the snapshot was deleted") }
    return found.map { StripeIndex.base(of: $0.index) }
  }
}
