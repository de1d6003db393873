public import Core
import Crypto
import Files
import Observability
import Runtime

extension ChunkStore {
  /// Encodes the content of a stripe and writes its chunks. They are durable after `sync`.
  ///
  /// - Parameter content: the bytes of the stripe, in pieces. What lies in one buffer for the length of a chunk is not copied.
  public func write(
    _ content: [ByteBuffer], of stripe: NewStripe
  ) async throws(ChunkError) -> StoredStripe {
    try await waitingForStalledDisks(needing: stripe.coding.parityChunks + 1) { patience throws(ChunkError) in
      try await write(content, of: stripe, patience)
    }
  }

  /// Repeats a write that a stalled disk has prevented: at once without that disk, and if the others are too few, whenever disks
  /// have stalled or returned. A disk that is only slow must not make a write fail.
  ///
  /// - Parameter needed: the least number of disks with which the write can succeed.
  private func waitingForStalledDisks<Output>(
    needing needed: Int, _ write: (Patience) async throws(ChunkError) -> Output
  ) async throws(ChunkError) -> Output {
    var patience = Patience.untilStalled
    while !Task.isCancelled {
      let stalled = disks.filter(\.isStalled).map(\.number)
      do throws(ChunkError) { return try await write(patience) } catch {
        if error.isStall { continue }
        guard case .placement = error else { throw error }
        if disks.filter(\.isStalled).map(\.number) != stalled { continue }
        let usable = disks.filter {
          $0.checkedState == .online && !$0.isDraining && $0.hasSpace(for: 1 << 20)
        }
        guard usable.contains(where: \.isStalled), usable.count >= needed else { throw error }
      }
      patience = patience.extended
      while disks.filter(\.isStalled).map(\.number) == stalled {
        do throws(CancellationError) { try await time.sleep(for: .milliseconds(200)) } catch { break }
      }
    }
    throw .notRun(.cancelled)
  }

  private func write(
    _ content: [ByteBuffer], of stripe: NewStripe, _ patience: Patience
  ) async throws(ChunkError) -> StoredStripe {
    let coding = stripe.coding
    let codec = codec(dataChunks: coding.dataChunks, parityChunks: coding.parityChunks)
    let contentBytes = content.reduce(0) { $0 + $1.count }
    guard contentBytes <= coding.stripeBytes else {
      throw .invalid("\(contentBytes) bytes do not fit into a stripe of \(coding.stripeBytes)")
    }
    let encoded = try await compute(bytes: contentBytes) { () throws(ChunkError) in
      do throws(StripeCodecError) { return try codec.encode(content) } catch { throw .invalid("\(error)") }
    }
    var stored = StoredStripe(
      fileID: stripe.fileID, folder: stripe.folder, index: stripe.index, version: stripe.version,
      offset: stripe.offset, contentBytes: contentBytes, shardBytes: encoded.shardBytes,
      dataChunks: coding.dataChunks, parityChunks: coding.parityChunks, checksum: encoded.checksum,
      disks: [DiskNumber?](repeating: nil, count: codec.chunks))
    var description = stripe.description
    description.stripeBytes = UInt64(coding.stripeBytes)
    try await write(encoded, Array(0..<codec.chunks), of: &stored, description, isNew: true, patience)
    return stored
  }

  /// Writes chunks of a stripe to disks that have none of it, and sets their disks.
  ///
  /// Disks that fail are replaced. Missing parity is an error if the configuration does not allow it.
  ///
  /// - Parameter isNew: also makes it an error if a disk is left out because it is full. Unlike a failure, that does not pass, and
  ///   all later stripes would be without protection. A repair adds as many chunks as it can.
  /// - Throws: `DiskError.stalled` if no other disk can take the chunk of one that has stalled meanwhile.
  func write(
    _ encoded: StripeCodec.EncodedStripe, _ chunks: [Int], of stripe: inout StoredStripe,
    _ description: FileDescription, isNew: Bool = false, _ patience: Patience = .untilStalled
  ) async throws(ChunkError) {
    let headers = try headers(encoded, chunks, of: stripe, description)
    let fileBytes = encoded.shardBytes + (headers.first?.count ?? 0)
    var pending = Array(chunks.indices)
    var failedDisks: Set<DiskNumber> = []
    var (attempt, hasMetFullDisk, stall) = (0, false, ChunkError?.none)
    while !pending.isEmpty {
      let occupied = failedDisks.union(stripe.disks.compactMap(\.self))
      let lacksSpace =
        hasMetFullDisk
        || disks.contains { $0.takesWrites && !occupied.contains($0.number) && !$0.hasSpace(for: fileBytes) }
      let mayOmitParity = configuration.allowsMissingParity && !(isNew && (lacksSpace || stall != nil))
      let placement: ChunkPlacement
      do throws(PlacementError) {
        placement = try place(
          pending.count, of: stripe, fileBytes, occupied, attempt, mayOmitParity: mayOmitParity)
      } catch {
        if mayOmitParity, stripe.spareChunks >= 0 { break }
        await removeChunks(chunks, of: stripe)
        throw stall ?? .placement(error)
      }
      let assigned = zip(pending, placement.disks).map { (position: $0, disk: $1) }
      let stripeNow = stripe
      let results = await concurrently(assigned) { [self] part throws(ChunkError) in
        let chunk = chunks[part.position]
        try await writeFile(
          [headers[part.position], encoded.shards[chunk]], chunk, of: stripeNow, to: part.disk, patience)
      }
      var unwritten = Array(pending.dropFirst(assigned.count))
      var ownFailure: ChunkError?
      for ((position, disk), result) in zip(assigned, results) {
        guard case .failure(let error) = result else {
          stripe.disks[chunks[position]] = disk
          continue
        }
        switch error {
        case .folderTaken: ownFailure = error
        case _ where error.isOutOfResources: ownFailure = error
        case .file(let cause) where cause.isOutOfSpace: hasMetFullDisk = true
        default: if error.isStall { stall = error }
        }
        failedDisks.insert(disk)
        unwritten.append(position)
      }
      if let ownFailure {
        await removeChunks(chunks, of: stripe)
        throw ownFailure
      }
      pending = unwritten.sorted()
      attempt += 1
    }
    syncs.add(stripe)
  }

  /// Chooses disks for chunks: fewer than wanted if only parity is left out.
  private func place(
    _ count: Int, of stripe: StoredStripe, _ fileBytes: Int, _ occupied: Set<DiskNumber>, _ attempt: Int,
    mayOmitParity: Bool
  ) throws(PlacementError) -> ChunkPlacement {
    try state.withLock { state throws(PlacementError) in
      let disks = state.monitor.disks
      let placement: ChunkPlacement
      do throws(PlacementError) {
        placement = try state.strategy.place(
          chunks: count, chunkBytes: fileBytes, on: disks, occupied: occupied, attempt: attempt)
      } catch {
        let present = stripe.disks.count { $0 != nil }
        guard case .tooFewDisks(_, let available) = error, mayOmitParity,
          available < count, present + available >= stripe.dataChunks
        else { throw error }
        placement = try state.strategy.place(
          chunks: available, chunkBytes: fileBytes, on: disks, occupied: occupied, attempt: attempt)
      }
      state.placements.record(placement)
      for disk in placement.disks { state.monitor.used(fileBytes, on: disk) }
      return placement
    }
  }

  /// The header of each chunk, in one allocation.
  private func headers(
    _ encoded: StripeCodec.EncodedStripe, _ chunks: [Int], of stripe: StoredStripe,
    _ description: FileDescription
  ) throws(ChunkError) -> [ByteBuffer] {
    var description = description
    description.stripeVersion = stripe.version == 1 ? nil : stripe.version
    let fields = description.encoded()
    var randomBytes = [UInt64](repeating: 0, count: 2 * chunks.count)
    randomBytes.withUnsafeMutableBytes { random.fill($0) }
    var generator = WordSequence(words: randomBytes)
    let stripeID = UUID(version5: stripe.fileID, name: "\(stripe.index)")
    var bytes = ByteBuffer(capacity: chunks.count * (ChunkFormat.version2.headerBytesMinimum + fields.count))
    do throws(ChunkFormatError) {
      for chunk in chunks {
        let header = try ChunkHeader(
          dataChecksum: encoded.shardChecksums[chunk], chunkID: UUID(version4: &generator),
          stripeID: stripeID, fileID: stripe.fileID, startOffset: stripe.offset,
          endOffset: stripe.offset + UInt64(stripe.contentBytes), chunkIndex: chunk,
          dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks, stripeChecksum: encoded.checksum,
          stripeIndex: stripe.index)
        header.append(to: &bytes, fields: fields)
      }
    } catch {
      throw .invalid("\(error)")
    }
    let length = bytes.count / max(1, chunks.count)
    return chunks.indices.map { bytes.slice(from: $0 * length, count: length) }
  }

  /// Writes a chunk's file.
  func writeFile(
    _ pieces: [ByteBuffer], _ chunk: Int, of stripe: StoredStripe, to number: DiskNumber, _ patience: Patience
  ) async throws(ChunkError) {
    try await onDisk(number) { disk throws(ChunkError) in
      do throws(ChunkError) {
        try await disk.write(pieces, as: stripe.fileName(ofChunk: chunk), of: stripe.fileID, patience)
      } catch {
        // The directory for the chunk exists on every disk that is mounted.
        if case .file(let cause) = error, cause.isNotFound { recordFailure(of: number, reason: "\(cause)") }
        throw error
      }
    }
  }
}

/// Random words that were drawn together, since each draw is a system call.
private struct WordSequence: RandomNumberGenerator {
  let words: [UInt64]
  var index = 0

  mutating func next() -> UInt64 {
    defer { index += 1 }
    return words[index]
  }
}
