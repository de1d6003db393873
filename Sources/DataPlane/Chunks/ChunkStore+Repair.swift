import Core
import ErasureCoding
import Files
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
    try await perform { [self] () throws(ChunkError) in
      guard stripe.isValid else { throw .invalid("impossible metadata of a stripe: \(stripe)") }
      switch depth {
      case .quick: return stripe.disks.indices.compactMap { checkFile($0, of: stripe) }
      case .shallow:
        var shard = ByteBuffer(capacity: stripe.shardBytes)
        return stripe.disks.indices.compactMap { read($0, of: stripe, into: &shard) }
      case .deep: return try inspect(stripe).damage
      }
    }
  }

  /// Compares the length of a chunk's file with the expected one.
  private func checkFile(_ chunk: Int, of stripe: StoredStripe) -> ChunkDamage? {
    guard let number = stripe.disks[chunk] else { return ChunkDamage(chunk: chunk, disk: nil, kind: .lost) }
    guard let disk = state.withLock({ $0.monitor[number] }), disk.state != .offline else {
      return ChunkDamage(chunk: chunk, disk: number, kind: .diskOffline)
    }
    do throws(FileError) {
      let fileBytes = try files.status(of: path(chunk, of: stripe, on: disk)).bytes
      let headerBytes = fileBytes - stripe.shardBytes
      let isRight = stripe.format.headerBytesMinimum...ChunkHeader.bytesMaximum ~= headerBytes
      return isRight ? nil : ChunkDamage(chunk: chunk, disk: number, kind: .wrongLength(fileBytes))
    } catch {
      return ChunkDamage(
        chunk: chunk, disk: number, kind: error.isNotFound ? .missing : .unreadable("\(error)"))
    }
  }

  /// Reads a chunk into a buffer, which then has its data.
  private func read(_ chunk: Int, of stripe: StoredStripe, into shard: inout ByteBuffer) -> ChunkDamage? {
    shard.clear()
    var damage: ChunkDamage?
    shard.withWritableBytes(minimum: stripe.shardBytes) { memory in
      damage = readFile(
        chunk, of: stripe, into: UnsafeMutableRawBufferPointer(rebasing: memory[..<stripe.shardBytes]))
      return stripe.shardBytes
    }
    return damage
  }

  /// The result of reading all chunks of a stripe.
  struct Inspection {
    /// The content, encoded again.
    var encoded: StripeCodec.EncodedStripe
    var damage: [ChunkDamage]
  }

  /// Reads all chunks and compares them with each other.
  func inspect(_ stripe: StoredStripe) throws(ChunkError) -> Inspection {
    guard stripe.isValid else { throw .invalid("impossible metadata of a stripe: \(stripe)") }
    var damage: [ChunkDamage] = []
    var shards: [ByteBuffer?] = []
    for chunk in stripe.disks.indices {
      var shard = ByteBuffer(capacity: stripe.shardBytes)
      let found = read(chunk, of: stripe, into: &shard)
      if let found { damage.append(found) }
      shards.append(found == nil ? shard : nil)
    }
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
          damage.append(ChunkDamage(chunk: chunk, disk: stripe.disks[chunk], kind: .inconsistent))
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
    let (repaired, written) = try await perform { [self] () throws(ChunkError) in
      let inspection = try inspect(stripe)
      let damage = inspection.damage.filter { replacesOffline || $0.kind != .diskOffline }
      if damage.isEmpty { return (stripe, Set<Int>()) }
      var repaired = stripe
      for found in damage { repaired.disks[found.chunk] = nil }
      let chunks = damage.map(\.chunk).sorted()
      try write(inspection.encoded, chunks, of: &repaired, description(of: repaired))
      let written = Set(chunks.filter { repaired.disks[$0] != nil })
      // Without a replacement, the chunk is needed when its disk comes back.
      for found in damage where found.mayBeIntact && !written.contains(found.chunk) {
        if !repaired.disks.contains(found.disk) { repaired.disks[found.chunk] = found.disk }
      }
      return (repaired, written)
    }
    if written.isEmpty { return repaired }
    try await sync()
    let damage = try await check(repaired, .shallow).filter { written.contains($0.chunk) }
    guard damage.isEmpty else { throw .notRepaired(damage) }
    return repaired
  }

  /// The description in an intact chunk of a stripe.
  private func description(of stripe: StoredStripe) -> FileDescription {
    for (chunk, number) in stripe.disks.enumerated() {
      guard let number, let disk = state.withLock({ $0.monitor[number] }) else { continue }
      do throws(FileError) {
        if case .success(let header)? = try files.readChunkHeader(path(chunk, of: stripe, on: disk))?.header {
          return header.description
        }
      } catch {
        recordFailure(of: number, error)
      }
    }
    return FileDescription()
  }
}
