import Core
import Disk
import ErasureCoding
import Observability
import Runtime

/// The depth of a check.
public enum CheckDepth: Hashable, Sendable {
  /// Each chunk has a file of the right length.
  case quick
  /// Also the checksums of headers and data.
  case shallow
  /// Also the checksum of the content, and parity that matches it.
  case deep
}

extension ChunkStore {
  /// Checks all chunks of a stripe, and returns those that are damaged.
  public func check(_ stripe: StoredStripe, _ depth: CheckDepth) async throws(ChunkError) -> [ChunkDamage] {
    depth == .deep
      ? try await inspect(stripe).damage : chunkDamage(in: try await examineAll(of: stripe, depth))
  }

  /// Returns a stripe with the disks on which its damaged chunks are intact, as far as there are any.
  public func search(for damage: [ChunkDamage], of stripe: StoredStripe) async -> StoredStripe {
    var found = stripe
    for chunk in damage.map(\.chunk) {
      for disk in disks where disk.state == .online && disk.number != stripe.disks[chunk] {
        var candidate = found
        candidate.disks[chunk] = disk.number
        // Most disks fail, since they have no such file.
        if case .success? = try? await verify(chunk, of: candidate, .untilStalled) { found = candidate }
      }
    }
    return found
  }

  /// Has the next check of a stripe read what its disks have stored. After a failed write, the kernel keeps the pages as if they
  /// had been written. Call it after a sync, since pages that are still to be written stay in the cache.
  public func dropCache(of stripe: StoredStripe) async {
    let results = await concurrently(Array(stripe.disks.indices)) { [self] chunk throws(ChunkError) in
      guard let number = stripe.disks[chunk] else { return }
      try await onDisk(number) { _ throws(ChunkError) in
        try await localDisk(number).dropCache(of: stripe.fileName(ofChunk: chunk))
      }
    }
    // The check reports the chunks that cannot be opened.
    for case .failure(let error) in results { log.debug("chunk cache not dropped", ["cause": .error(error)]) }
  }

  /// Examines all chunks of a stripe. Those on stalled disks count as offline, unless the content depends on them.
  /// Only a deep examination returns their data.
  private func examineAll(of stripe: StoredStripe, _ depth: CheckDepth) async throws(ChunkError)
    -> FoundShards
  {
    guard stripe.isValid else { throw .invalid("impossible metadata of a stripe: \(stripe)") }
    if Task.isCancelled { throw .notRun(.cancelled) }
    @Sendable func check(_ chunk: Int, _ patience: Patience) async throws(ChunkError) -> ChunkReading {
      switch depth {
      case .quick: try await checkLength(chunk, of: stripe, patience)
      case .shallow: try await verify(chunk, of: stripe, patience)
      case .deep: try await read(chunk, of: stripe, patience)
      }
    }
    var found = FoundShards(stripe)
    await examine(Array(stripe.disks.indices), adding: &found) { chunk throws(ChunkError) in
      try await check(chunk, .untilStalled)
    }
    try await complete(&found, .untilStalled, check)
    if let shortage = found.shortage { throw shortage }
    return found
  }

  /// Verifies the checksums of a chunk, and returns no data.
  private func verify(
    _ chunk: Int, of stripe: StoredStripe, _ patience: Patience
  ) async throws(ChunkError) -> ChunkReading {
    guard let number = stripe.disks[chunk] else { return .failure(.lost) }
    let header = try await onDisk(number) { disk throws(ChunkError) in
      try await disk.verify(stripe.fileName(ofChunk: chunk), dataBytes: stripe.shardBytes, patience)
    }
    return header.flatMap { stripe.has($0, asChunk: chunk) ? .success(ByteBuffer()) : .failure(.foreign) }
  }

  /// Compares the length of a chunk's file with the expected one, and returns no data.
  private func checkLength(
    _ chunk: Int, of stripe: StoredStripe, _ patience: Patience
  ) async throws(ChunkError) -> ChunkReading {
    guard let number = stripe.disks[chunk] else { return .failure(.lost) }
    let fileBytes = try await onDisk(number) { disk throws(ChunkError) in
      try await disk.length(of: stripe.fileName(ofChunk: chunk), patience)
    }
    let isRight = stripe.format.headerBytesMinimum...ChunkHeader.bytesMaximum ~= fileBytes - stripe.shardBytes
    return isRight ? .success(ByteBuffer()) : .failure(.wrongLength(fileBytes))
  }

  /// The result of reading all chunks of a stripe.
  struct Inspection {
    /// The content, encoded again.
    var encoded: StripeCodec.EncodedStripe
    var damage: [ChunkDamage]
  }

  /// Reads all chunks and compares them with each other.
  func inspect(_ stripe: StoredStripe) async throws(ChunkError) -> Inspection {
    let found = try await examineAll(of: stripe, .deep)
    return try await compute(bytes: stripe.contentBytes) { [self] () throws(ChunkError) in try compare(found)
    }
  }

  private func compare(_ found: FoundShards) throws(ChunkError) -> Inspection {
    let stripe = found.stripe
    var (shards, damage) = (found.shards, chunkDamage(in: found))
    let codec = codec(dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks)
    let available = shards.count { $0 != nil }
    guard available >= stripe.dataChunks else {
      throw .tooFewChunks(needed: stripe.dataChunks, available: available, damage: damage)
    }
    do {
      var encoded = try encode(shards, codec, stripe)
      if encoded.checksum != stripe.checksum, let wrong = try codec.code?.wrongShards(among: shards) {
        // Written from damaged memory: intact by its own checksum, and wrong all the same.
        for chunk in wrong { shards[chunk] = nil }
        encoded = try encode(shards, codec, stripe)
      }
      guard encoded.checksum == stripe.checksum else {
        throw ChunkError.contentMismatch(expected: stripe.checksum, calculated: encoded.checksum)
      }
      for chunk in stripe.disks.indices where !damage.contains(where: { $0.chunk == chunk }) {
        if shards[chunk] != encoded.shards[chunk] {
          damage.append(chunkDamage(.inconsistent, at: chunk, of: stripe))
        }
      }
      return Inspection(encoded: encoded, damage: damage)
    } catch let error as ChunkError {
      throw error
    } catch {
      throw .invalid("\(error)")
    }
  }

  private func encode(
    _ shards: [ByteBuffer?], _ codec: StripeCodec, _ stripe: StoredStripe
  ) throws(StripeCodecError) -> StripeCodec.EncodedStripe {
    let content = try codec.decode(shards, contentBytes: stripe.contentBytes)
    return try codec.encode([content], shardBytes: stripe.shardBytes)
  }

  /// Writes the missing and damaged chunks of a stripe again, to disks that hold none of it, and verifies them.
  ///
  /// The caller stores the result, and then calls `remove(_:replacedBy:)`. With too few disks some chunks stay lost.
  ///
  /// - Parameter replacesOffline: also replaces chunks on disks that are offline and may come back.
  public func repair(
    _ stripe: StoredStripe, replacesOffline: Bool = true
  ) async throws(ChunkError) -> StoredStripe {
    let inspection = try await inspect(stripe)
    let found = inspection.damage.filter { replacesOffline || $0.kind != .diskOffline }
    if found.isEmpty { return stripe }
    var repaired = stripe
    for damage in found { repaired.disks[damage.chunk] = nil }
    let chunks = found.map(\.chunk).sorted()
    let description = await description(of: repaired)
    let epoch = try await write(inspection.encoded, chunks, of: &repaired, description)
    let written = chunks.filter { repaired.disks[$0] != nil }
    // Without a replacement, the chunk is needed when its disk comes back.
    for damage in found where !written.contains(damage.chunk) && !repaired.disks.contains(damage.disk) {
      if await mayComeBack(damage) { repaired.disks[damage.chunk] = damage.disk }
    }
    if written.isEmpty { return repaired }
    try await sync(rewritten: written, of: repaired, since: epoch)
    var verified = FoundShards(repaired)
    await examine(written, adding: &verified) { [self, repaired] chunk throws(ChunkError) in
      try await verify(chunk, of: repaired, .untilStalled)
    }
    guard verified.failures.isEmpty else {
      throw verified.shortage ?? .notRepaired(chunkDamage(in: verified))
    }
    return repaired
  }

  private func mayComeBack(_ damage: ChunkDamage) async -> Bool {
    guard damage.kind == .missing, let disk = damage.disk else { return damage.mayBeIntact }
    // All chunks seem to be missing from a disk that was unmounted since its last check.
    await check(disk)
    return state.withLock { $0.monitor[disk]?.state != .online }
  }

  /// The description in an intact chunk of a stripe.
  func description(of stripe: StoredStripe) async -> FileDescription {
    for (chunk, number) in stripe.disks.enumerated() {
      guard let number else { continue }
      let found = await Result { () async throws(ChunkError) in
        try await onDisk(number) { disk throws(ChunkError) in
          try await disk.headers(of: [stripe.fileName(ofChunk: chunk)])
        }
      }
      if case .success(let chunks) = found, case .success(let header)? = chunks.first?.header {
        return header.description
      }
    }
    return FileDescription()
  }
}
