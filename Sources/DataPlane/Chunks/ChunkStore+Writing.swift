public import Core
import Crypto
import Files
import Observability
import Runtime

extension ChunkStore {
  /// Chunks from this length on are written and read by several threads: below, waking one costs more than the work.
  static let parallelShardBytes = 64 << 10

  /// Encodes the content of a stripe and writes its chunks. They are durable after `sync`.
  ///
  /// - Parameter content: the bytes of the stripe, in pieces. What lies in one buffer for the length of a chunk is not copied.
  public func write(
    _ content: [ByteBuffer], of stripe: NewStripe
  ) async throws(ChunkError) -> StoredStripe {
    try await perform { [self] () throws(ChunkError) in try writeNow(content, of: stripe) }
  }

  func writeNow(_ content: [ByteBuffer], of stripe: NewStripe) throws(ChunkError) -> StoredStripe {
    let coding = stripe.coding
    let codec = codec(dataChunks: coding.dataChunks, parityChunks: coding.parityChunks)
    let contentBytes = content.reduce(0) { $0 + $1.count }
    guard contentBytes <= coding.stripeBytes else {
      throw .invalid("\(contentBytes) bytes do not fit into a stripe of \(coding.stripeBytes)")
    }
    let encoded: StripeCodec.EncodedStripe
    do { encoded = try codec.encode(content) } catch { throw .invalid("\(error)") }
    var stored = StoredStripe(
      fileID: stripe.fileID, folder: stripe.folder, index: stripe.index, version: stripe.version,
      offset: stripe.offset, contentBytes: contentBytes, shardBytes: encoded.shardBytes,
      dataChunks: coding.dataChunks, parityChunks: coding.parityChunks, checksum: encoded.checksum,
      disks: [DiskNumber?](repeating: nil, count: codec.chunks))
    var description = stripe.description
    description.stripeBytes = UInt64(coding.stripeBytes)
    try write(encoded, Array(0..<codec.chunks), of: &stored, description, isNew: true)
    return stored
  }

  /// Writes chunks of a stripe to disks that have none of it, and sets their disks.
  ///
  /// Disks that fail are replaced. Missing parity is an error if the configuration does not allow it.
  ///
  /// - Parameter isNew: also makes it an error if a disk is left out because it is full. Unlike a failure, that does not pass, and
  ///   all later stripes would be without protection. A repair adds as many chunks as it can.
  func write(
    _ encoded: StripeCodec.EncodedStripe, _ chunks: [Int], of stripe: inout StoredStripe,
    _ description: FileDescription, isNew: Bool = false
  ) throws(ChunkError) {
    let headers = try headers(encoded, chunks, of: stripe, description)
    let fileBytes = encoded.shardBytes + (headers.first?.count ?? 0)
    var pending = Array(chunks.indices)
    var failedDisks: Set<DiskNumber> = []
    var (attempt, hasMetFullDisk) = (0, false)
    while !pending.isEmpty {
      let occupied = failedDisks.union(stripe.disks.compactMap(\.self))
      let lacksSpace =
        hasMetFullDisk
        || disks.contains { $0.takesWrites && !occupied.contains($0.number) && !$0.hasSpace(for: fileBytes) }
      let mayOmitParity = configuration.allowsMissingParity && !(isNew && lacksSpace)
      let placement: ChunkPlacement
      do throws(PlacementError) {
        placement = try place(
          pending.count, of: stripe, fileBytes, occupied, attempt, mayOmitParity: mayOmitParity)
      } catch {
        if mayOmitParity, stripe.spareChunks >= 0 { break }
        removeChunks(chunks, of: stripe)
        throw .placement(error)
      }
      let assigned = zip(pending, placement.disks).map { (position: $0, disk: $1) }
      let stripeNow = stripe
      let failures = writeFiles(assigned.count, encoded.shardBytes) { [self] index in
        let (position, disk) = assigned[index]
        return writeFile(
          [headers[position], encoded.shards[chunks[position]]], chunks[position], of: stripeNow, to: disk)
      }
      var unwritten = Array(pending.dropFirst(assigned.count))
      var ownFailure: ChunkError?
      for (index, (position, disk)) in assigned.enumerated() {
        switch failures[index] {
        case nil: stripe.disks[chunks[position]] = disk
        case .folderTaken(let owner): ownFailure = .folderTaken(stripe.folder, by: owner)
        case .file(let error) where error.isOutOfDescriptors: ownFailure = .file(error)
        case .file(let error):
          recordFailure(of: disk, error)
          failedDisks.insert(disk)
          if error.isOutOfSpace { hasMetFullDisk = true }
          unwritten.append(position)
        }
      }
      if let ownFailure {
        removeChunks(chunks, of: stripe)
        throw ownFailure
      }
      pending = unwritten.sorted()
      attempt += 1
    }
    syncs.add(stripe.disks, dataChunks: stripe.dataChunks)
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

  /// Calls `write` for each number below `count`, on several threads if the chunks are long.
  private func writeFiles(
    _ count: Int, _ shardBytes: Int, _ write: @escaping @Sendable (Int) -> WriteFailure?
  ) -> [WriteFailure?] {
    guard shardBytes >= Self.parallelShardBytes else { return (0..<count).map(write) }
    let failures = LockedValue([WriteFailure?](repeating: nil, count: count))
    ParallelLoop.run(count, on: pool) { index in
      if let failure = write(index) { failures.withLock { $0[index] = failure } }
    }
    return failures.withLock { $0 }
  }

  /// Writes a chunk's file.
  func writeFile(
    _ pieces: [ByteBuffer], _ chunk: Int, of stripe: StoredStripe, to number: DiskNumber
  ) -> WriteFailure? {
    guard let disk = state.withLock({ $0.monitor[number] }) else {
      return .file(.failed(.open, path: "", offset: nil, length: nil, .noDevice))
    }
    let path = path(chunk, of: stripe, on: disk)
    var isCreated = false
    do throws(WriteFailure) {
      let file = try createFile(path, of: stripe)
      isCreated = true
      try WriteFailure.wrapFileErrors { () throws(FileError) in
        try file.write(gathering: pieces, at: 0)
        let bytes = pieces.reduce(0) { $0 + $1.count }
        // Writing begins now, and not with the next sync.
        if bytes >= Self.parallelShardBytes { try file.startWriteBack(at: 0, length: bytes) }
        try file.close()
      }
      return nil
    } catch {
      if case .file = error { discard(path, of: stripe, isCreated: isCreated) }
      return error
    }
  }

  /// Removes what a failed write left, since a full disk needs the space. What stays is an orphan.
  private func discard(_ path: FilePath, of stripe: StoredStripe, isCreated: Bool) {
    do throws(FileError) {
      // Otherwise it may be the chunk that a repair could not read.
      if isCreated { _ = try FileError.nilIfNotFound { () throws(FileError) in try files.remove(path) } }
      if stripe.hasOwnFolder { try files.removeIfEmpty(path.parent) }
    } catch {
      log.debug("torn chunk not removed", ["cause": .string("\(error)")])
    }
  }

  /// The reason why a chunk's file could not be written.
  enum WriteFailure: Error, FileErrorWrapper {
    case file(FileError)
    /// Another file has this folder.
    case folderTaken(by: UUID)
  }

  /// Creates a chunk's file, and its folder if that is missing. The directory above exists on each disk, so that a missing
  /// mount is an error.
  private func createFile(_ path: FilePath, of stripe: StoredStripe) throws(WriteFailure) -> File {
    // The folder of a new file is probably missing.
    var createsFolder = stripe.hasOwnFolder && stripe.index == 0 && stripe.version == 1
    var attempts = 0
    while true {
      if createsFolder { try createFolder(path.parent, of: stripe) }
      do throws(FileError) {
        return try files.open(path, [.write, .create, .exclusive])
      } catch {
        attempts += 1
        guard attempts < Self.createAttemptsMaximum else { throw .file(error) }
        if error.number == .exists {
          try removeLeftover(path, of: stripe)
        } else if error.isNotFound, stripe.hasOwnFolder {
          createsFolder = true
        } else {
          throw .file(error)
        }
      }
    }
  }

  /// Other calls may remove the folder with the last of their chunks.
  private static let createAttemptsMaximum = 10

  /// Creates a chunk folder. An existing one must not have chunks of another file.
  private func createFolder(_ path: FilePath, of stripe: StoredStripe) throws(WriteFailure) {
    do throws(FileError) {
      try files.createDirectory(path)
    } catch {
      guard error.number == .exists else { throw .file(error) }
      guard stripe.index == 0, stripe.version == 1 else { return }
      let owner = try WriteFailure.wrapFileErrors { () throws(FileError) in try files.owner(ofFolder: path) }
      if let owner, owner != stripe.fileID { throw .folderTaken(by: owner) }
    }
  }

  /// Removes a chunk that a crash or a failed write left, and none of another file.
  private func removeLeftover(_ path: FilePath, of stripe: StoredStripe) throws(WriteFailure) {
    let owner = try WriteFailure.wrapFileErrors { () throws(FileError) -> UUID? in
      if case .success(let header)? = try files.readChunkHeader(path)?.header, header.fileID != stripe.fileID
      {
        return header.fileID
      }
      _ = try FileError.nilIfNotFound { () throws(FileError) in try files.remove(path) }
      return nil
    }
    if let owner { throw .folderTaken(by: owner) }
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
