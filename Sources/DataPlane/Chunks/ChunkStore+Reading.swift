public import Core
import ErasureCoding
import Files
import Runtime

extension ChunkStore {
  /// Reads the content of a stripe, with up to `parityChunks` chunks missing or corrupt.
  ///
  /// - Returns: also the damage that was found on the way. Only chunks that were needed are read.
  public func read(
    _ stripe: StoredStripe
  ) async throws(ChunkError) -> (content: ByteBuffer, damage: [ChunkDamage]) {
    try await perform { [self] () throws(ChunkError) in try readNow(stripe) }
  }

  /// Reads a part of a stripe's content. All bytes are verified, so the chunks that hold them are read whole.
  public func read(
    _ stripe: StoredStripe, range: Range<Int>
  ) async throws(ChunkError) -> (content: ByteBuffer, damage: [ChunkDamage]) {
    guard stripe.isValid else { throw .invalid("impossible metadata of a stripe: \(stripe)") }
    guard range.lowerBound >= 0, range.upperBound <= stripe.contentBytes else {
      throw .invalid("bytes \(range) of a stripe that has \(stripe.contentBytes)")
    }
    if range.isEmpty { return (ByteBuffer(), []) }
    return try await perform { [self] () throws(ChunkError) in
      let first = range.lowerBound / stripe.shardBytes
      let last = (range.upperBound - 1) / stripe.shardBytes
      let result = try readNow(stripe, chunks: first..<(last + 1))
      let content = result.content.slice(
        from: range.lowerBound - first * stripe.shardBytes, count: range.count)
      return (content, result.damage)
    }
  }

  /// Reads the content in some of the data chunks.
  ///
  /// - Parameter hasChecksum: false if the checksum of the content is to be found out.
  func readNow(
    _ stripe: StoredStripe, chunks wanted: Range<Int>? = nil, hasChecksum: Bool = true
  ) throws(ChunkError) -> (content: ByteBuffer, damage: [ChunkDamage]) {
    guard stripe.isValid else { throw .invalid("impossible metadata of a stripe: \(stripe)") }
    let (shardBytes, all) = (stripe.shardBytes, 0..<stripe.dataChunks)
    let chunks = wanted ?? all
    var content = ByteBuffer(capacity: chunks.count * shardBytes)
    var damage: [ChunkDamage] = []
    var failure: ChunkError?
    content.withWritableBytes(minimum: chunks.count * shardBytes) { memory in
      // Safe: the loops end before this closure does, and each iteration writes to its own shard.
      let shards = ThreadConfined(
        chunks.map { chunk in
          let start = (chunk - chunks.lowerBound) * shardBytes
          return UnsafeMutableRawBufferPointer(rebasing: memory[start..<(start + shardBytes)])
        })
      damage = readFiles(Array(chunks), of: stripe, into: shards)
      if !damage.isEmpty, chunks == all {
        do throws(ChunkError) {
          try reconstruct(stripe, shards.value, &damage)
        } catch {
          failure = error
        }
      }
      return chunks.count * shardBytes
    }
    if let failure { throw failure }
    if !damage.isEmpty, chunks != all {
      // Other chunks are needed anyway, and the whole content can be compared with its checksum.
      let whole = try readNow(stripe)
      let start = chunks.lowerBound * shardBytes
      let count = min(chunks.count * shardBytes, whole.content.count - start)
      return (whole.content.slice(from: start, count: count), whole.damage)
    }
    let lastByte = min(chunks.upperBound * shardBytes, stripe.contentBytes)
    content.truncate(to: lastByte - chunks.lowerBound * shardBytes)
    // The checksums of intact chunks in version 2 include that of the content.
    if hasChecksum, chunks == all, stripe.format == .version1 || !damage.isEmpty {
      let calculated = CRC32.checksum(of: content.readable)
      guard calculated == stripe.checksum else {
        throw .contentMismatch(expected: stripe.checksum, calculated: calculated)
      }
    }
    return (content, damage)
  }

  /// Reconstructs the damaged ones of all data shards in place.
  private func reconstruct(
    _ stripe: StoredStripe, _ shards: [UnsafeMutableRawBufferPointer], _ damage: inout [ChunkDamage]
  ) throws(ChunkError) {
    let missing = damage.map(\.chunk).sorted()
    guard let code = codec(dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks).code else {
      throw .tooFewChunks(needed: stripe.dataChunks, available: 0, damage: damage)
    }
    var parity: [Int: ByteBuffer] = [:]
    for chunk in stripe.dataChunks..<stripe.chunks where parity.count < missing.count {
      var shard = ByteBuffer(capacity: stripe.shardBytes)
      let found = shard.withWritableBytes(minimum: stripe.shardBytes) { memory in
        let memory = UnsafeMutableRawBufferPointer(rebasing: memory[..<stripe.shardBytes])
        if let found = readFile(chunk, of: stripe, into: memory) {
          damage.append(found)
          return 0
        }
        return stripe.shardBytes
      }
      if found > 0 { parity[chunk] = shard }
    }
    let present = shards.indices.filter { !missing.contains($0) } + parity.keys.sorted()
    guard present.count >= stripe.dataChunks else {
      throw .tooFewChunks(needed: stripe.dataChunks, available: present.count, damage: damage)
    }
    let recovery: ReedSolomon.Recovery
    do { recovery = try code.recovery(of: missing, from: present) } catch {
      preconditionFailure("enough shards: \(error)")
    }
    let sources = recovery.sources.map { chunk in
      // Safe: `parity` keeps the buffers alive and unchanged until the end.
      parity[chunk]?.withReadableBytes { $0 } ?? UnsafeRawBufferPointer(shards[chunk])
    }
    withExtendedLifetime(parity) {
      recovery.codingPlan.apply(sources, into: recovery.targets.map { shards[$0] })
    }
  }

  /// Reads chunks, on several threads if they are long.
  private func readFiles(
    _ chunks: [Int], of stripe: StoredStripe, into shards: ThreadConfined<[UnsafeMutableRawBufferPointer]>
  ) -> [ChunkDamage] {
    guard stripe.shardBytes >= Self.parallelShardBytes, chunks.count > 1 else {
      return chunks.indices.compactMap { readFile(chunks[$0], of: stripe, into: shards.value[$0]) }
    }
    let damage = LockedValue<[ChunkDamage]>([])
    ParallelLoop.run(chunks.count, on: pool) { [self] index in
      if let found = readFile(chunks[index], of: stripe, into: shards.value[index]) {
        damage.withLock { $0.append(found) }
      }
    }
    return damage.withLock { $0 }
  }

  /// Reads and verifies the data of a chunk.
  ///
  /// - Parameter shard: as long as the data.
  /// - Returns: nil if the chunk is intact.
  func readFile(
    _ chunk: Int, of stripe: StoredStripe, into shard: UnsafeMutableRawBufferPointer
  ) -> ChunkDamage? {
    guard let number = stripe.disks[chunk] else { return ChunkDamage(chunk: chunk, disk: nil, kind: .lost) }
    guard let disk = state.withLock({ $0.monitor[number] }), disk.state != .offline else {
      return ChunkDamage(chunk: chunk, disk: number, kind: .diskOffline)
    }
    let path = path(chunk, of: stripe, on: disk)
    var kind: ChunkDamage.Kind?
    do throws(FileError) {
      let file = try files.open(path, .read)
      kind = try read(file, chunk, of: stripe, into: shard)
      try file.close()
    } catch {
      if error.isNotFound {
        // The whole disk may be missing.
        if disk.state == .online { beginCheck(of: number) }
      } else {
        recordFailure(of: number, error)
      }
      kind = error.isNotFound ? .missing : .unreadable("\(error)")
    }
    return kind.map { ChunkDamage(chunk: chunk, disk: number, kind: $0) }
  }

  private func read(
    _ file: File, _ chunk: Int, of stripe: StoredStripe, into shard: UnsafeMutableRawBufferPointer
  ) throws(FileError) -> ChunkDamage.Kind? {
    let fileBytes = try file.status().bytes
    let headerBytes = fileBytes - shard.count
    guard headerBytes >= stripe.format.headerBytesMinimum, headerBytes <= ChunkHeader.bytesMaximum else {
      return .wrongLength(fileBytes)
    }
    var header = ByteBuffer(capacity: headerBytes)
    var bytesRead = 0
    try header.withWritableBytes(minimum: headerBytes) { memory throws(FileError) in
      let memory = UnsafeMutableRawBufferPointer(rebasing: memory[..<headerBytes])
      bytesRead = try file.read(scattering: [memory, shard], at: 0)
      return headerBytes
    }
    guard bytesRead == fileBytes else { return .wrongLength(bytesRead) }
    do throws(ChunkFormatError) {
      let header = try header.withReadableBytes { bytes throws(ChunkFormatError) in
        guard try ChunkHeader.format(of: bytes).headerBytes == headerBytes else {
          throw .invalidHeaderLength(headerBytes)
        }
        return try ChunkHeader(parsing: bytes, includingDescription: false)
      }
      guard stripe.has(header, asChunk: chunk) else { return .foreign }
      if header.compression != .none { throw .invalidCompression(header.compression.rawValue) }
      let calculated = CRC32.checksum(of: UnsafeRawBufferPointer(shard))
      guard calculated == header.dataChecksum else {
        throw .dataChecksumMismatch(expected: header.dataChecksum, calculated: calculated)
      }
      return nil
    } catch {
      return .corrupt(error)
    }
  }
}

extension StoredStripe {
  /// Compares the header of an intact chunk with the metadata. That is the only protection of headers in version 1.
  func has(_ header: ChunkHeader, asChunk chunk: Int) -> Bool {
    // Chunks that were repaired are newer than the others.
    let isEqual =
      header.format >= format && header.fileID == fileID && header.chunkIndex == chunk
      && header.dataChunks == dataChunks && header.parityChunks == parityChunks
      && header.startOffset == offset && header.endOffset == offset + UInt64(contentBytes)
    // WormFS writes the checksum of the whole file instead of that of the stripe.
    return isEqual
      && (format == .version1 || header.stripeIndex == index && header.stripeChecksum == checksum)
  }
}
