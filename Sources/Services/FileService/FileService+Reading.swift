import Chunks
import Core
import Database
import Disk
import Namespace
import Observability
import Runtime
import Synchronization

/// Reads of open files: from their buffers, the cache, or chunks.
extension FileService {
  /// Returns up to `count` bytes; fewer only at the end of the file.
  func read(_ file: OpenFile, at offset: UInt64, count: Int) async throws(FileOperationError) -> ByteBuffer {
    let (size, stripeBytes) = file.withBuffer { ($0.attributes.size, $0.stripeBytes) }
    if offset >= size || count <= 0 { return ByteBuffer() }
    let end = offset + min(UInt64(count), size - offset)
    var (position, result) = (offset, ByteBuffer())
    while position < end {
      let (index, start) = (position / stripeBytes, Int(position % stripeBytes))
      let length = Int(min(end - position, stripeBytes - UInt64(start)))
      var part = try await content(start..<start + length, of: index, in: file)
      if part.count < length { part.append(repeating: 0, count: length - part.count) }
      if length == end - offset { return part }
      if result.isEmpty { result.reserve(Int(end - offset)) }
      result.append(part)
      position += UInt64(length)
    }
    return result
  }

  /// Returns the part of a range in which a stripe has content.
  func content(
    _ range: Range<Int>, of index: UInt64, in file: OpenFile
  ) async throws(FileOperationError) -> ByteBuffer {
    while true {
      let (source, bytes) = file.withBuffer { ($0.source(of: index), $0.read(range, of: index)) }
      switch source {
      case .memory, .hole: return bytes?.detached ?? ByteBuffer()
      case .unknown: try await lookUp(index, of: file)
      case .chunks(let stripe):
        do { return try await content(range, of: stripe, in: file) } catch {
          // Its chunks are removed if it was replaced meanwhile.
          if try await self.stripe(index, of: file) == stripe { throw error }
        }
      }
    }
  }

  /// Returns the chunks with the newest content of a stripe; nil if it is in memory, or a hole.
  func stripe(_ index: UInt64, of file: OpenFile) async throws(FileOperationError) -> FileStripe? {
    try await resolve(index, of: file) { $0.source(of: index) }
  }

  func committedStripe(_ index: UInt64, of file: OpenFile) async throws(FileOperationError) -> FileStripe? {
    try await resolve(index, of: file) { $0.committedSource(of: index) }
  }

  private func resolve(
    _ index: UInt64, of file: OpenFile, _ source: (inout WriteBuffer) -> WriteBuffer.Source
  ) async throws(FileOperationError) -> FileStripe? {
    while true {
      switch file.withBuffer(source) {
      case .chunks(let stripe): return stripe
      case .memory, .hole: return nil
      case .unknown: try await lookUp(index, of: file)
      }
    }
  }

  /// Passes a committed stripe and the following ones to the buffer.
  private func lookUp(_ index: UInt64, of file: OpenFile) async throws(FileOperationError) {
    let (inode, ahead, commits) = (file.inode, 64, file.withBuffer { $0.commits })
    let stripes = try await read { queries throws(DatabaseError) in
      try await queries.stripes(of: inode, from: index, maximum: ahead)
    }
    file.withBuffer { $0.remember(stripes, in: index..<index + UInt64(ahead), commits: commits) }
  }

  func stripes(of inode: InodeNumber, from first: UInt64) async throws(FileOperationError) -> [FileStripe] {
    let page = 1000
    var (stripes, next) = ([FileStripe](), first)
    while true {
      let start = next
      let found = try await read { queries throws(DatabaseError) in
        try await queries.stripes(of: inode, from: start, maximum: page)
      }
      stripes += found
      guard found.count == page, let last = found.last else { return stripes }
      next = last.index + 1
    }
  }

  /// Returns what a stripe has of a range, from the cache or its chunks.
  func content(
    _ range: Range<Int>, of stripe: FileStripe, in file: OpenFile
  ) async throws(FileOperationError) -> ByteBuffer {
    let key = ContentCache.Key(inode: file.inode, stripe: stripe.index, version: stripe.version)
    func part(of bytes: ByteBuffer) -> ByteBuffer {
      let clamped = range.clamped(to: 0..<bytes.count)
      return bytes.slice(from: clamped.lowerBound, count: clamped.count).detached
    }
    func cachedPart() -> ByteBuffer? {
      guard let bytes = content.value(key) else { return nil }
      counters.cacheHits.add(1, ordering: .relaxed)
      return part(of: bytes)
    }
    if let cached = cachedPart() { return cached }
    try await loading.acquire(stripe.contentBytes)
    defer { loading.release(stripe.contentBytes) }
    // Another reader may have loaded it during the wait.
    if let cached = cachedPart() { return cached }
    do {
      let (bytes, damage) = try await chunks.read(file.location(of: stripe))
      if !damage.isEmpty { reportDamage(damage, of: stripe, in: file.inode) }
      content.insert(bytes, key)
      counters.readBytes.add(bytes.count, ordering: .relaxed)
      return part(of: bytes)
    } catch {
      try await confirmLeadership()
      logger.error(
        "reading a stripe failed",
        ["inode": .describing(file.inode), "stripe": .describing(stripe.index), "cause": .describing(error)])
      throw FileOperationError(error)
    }
  }

  private func reportDamage(_ damage: [ChunkDamage], of stripe: FileStripe, in inode: InodeNumber) {
    counters.degradedReads.add(1, ordering: .relaxed)
    // The failure of a disk is logged once, and the scrubber repairs when there is a disk again.
    let online = chunks.disks.filter { $0.state == .online }.map(\.number)
    guard damage.contains(where: { $0.disk.map(online.contains) ?? false }) else { return }
    logger.warning(
      "chunks are damaged or missing",
      ["inode": .describing(inode), "stripe": .describing(stripe.index), "chunks": .describing(damage.count)])
    repairs.queue.add(StripeID(inode: inode, index: stripe.index))
  }
}

extension StoredStripe {
  init(_ stripe: FileStripe, of file: UUID, in folder: String, stripeBytes: Int) {
    self.init(
      fileID: file, folder: folder, index: stripe.index, version: stripe.version,
      offset: stripe.index * UInt64(stripeBytes), contentBytes: stripe.contentBytes,
      shardBytes: stripe.chunkBytes,
      dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks, checksum: stripe.checksum,
      disks: stripe.disks.map { DiskNumber(stored: $0) },
      format: stripe.format == 1 ? .version1 : .version2, policyDataChunks: stripe.policyDataChunks)
  }
}

extension StripeCoding {
  /// The same chunks with another size of stripes; 0 leaves it.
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
  init(_ stripe: StoredStripe) {
    self.init(
      index: stripe.index, version: stripe.version, contentBytes: stripe.contentBytes,
      chunkBytes: stripe.shardBytes, dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks,
      checksum: stripe.checksum, disks: stripe.disks.map { $0?.rawValue ?? 0 },
      format: Int(stripe.format.rawValue), policyDataChunks: stripe.policyDataChunks)
  }
}
