public import Core
public import Runtime

/// A file as its chunks describe it, without any other metadata.
public struct SalvagedFile: Sendable {
  public let fileID: UUID
  /// The folder or prefix of its chunks.
  public let folder: String
  /// The description in the newest chunk.
  public let description: FileDescription
  /// The time of the last write that has left a chunk.
  public let lastWrite: Timestamp
  /// Stripes that can be read, in order.
  public var stripes: [StoredStripe]
  /// Stripes of which too few chunks are left.
  public var lostStripes: [UInt64]
  /// The indexes of the readable stripes that also have a later write with too few chunks.
  public let tornStripes: [UInt64]
  /// The file's modification time when each stripe was written, keyed by stripe index.
  public let stripeTimes: [UInt64: Timestamp]
  /// The length of the file, according to the newest chunk. Stripes beyond this length were truncated, but
  /// not yet removed.
  public let fileBytes: UInt64
  /// The number of disks that may have further chunks of the file in places that cannot be read.
  public internal(set) var unreadableDisks = 0

  /// Finds the files to which chunks belong.
  ///
  /// For each stripe, the newest version with enough chunks is taken, since a newer version with too few
  /// chunks was never complete. Only the headers have been verified, and the caller has to verify the data.
  static func files(of chunks: [FoundChunk]) -> [SalvagedFile] {
    struct FileKey: Hashable {
      let folder: String
      let fileID: UUID
    }
    var files: [FileKey: [(chunk: FoundChunk, header: ChunkHeader)]] = [:]
    for chunk in chunks {
      guard case .success(let header) = chunk.header, header.chunkIndex == chunk.name.chunk else { continue }
      files[FileKey(folder: chunk.folder, fileID: header.fileID), default: []].append((chunk, header))
    }
    return files.map { SalvagedFile($0.key.fileID, in: $0.key.folder, $0.value) }
      .sorted { ($0.folder, $0.fileID) < ($1.folder, $1.fileID) }
  }
}

extension SalvagedFile {
  private init(_ fileID: UUID, in folder: String, _ found: [(chunk: FoundChunk, header: ChunkHeader)]) {
    let byIndex = Dictionary(grouping: found) { $0.chunk.name.stripe }
    let readable = byIndex.compactMapValues { StoredStripe(newestOf: $0) }
    var readableOrders: [UInt64: ContentOrder] = [:]
    for (chunk, _) in found where chunk.name.version == readable[chunk.name.stripe]?.version {
      readableOrders[chunk.name.stripe] = max(
        readableOrders[chunk.name.stripe] ?? ContentOrder(chunk), ContentOrder(chunk))
    }
    func isTorn(_ chunk: FoundChunk) -> Bool {
      readableOrders[chunk.name.stripe].map { ContentOrder(chunk) > $0 } ?? false
    }
    // The time in the header is preferred, since the times of chunk files are coarse and a repair renews
    // them.
    func age(_ chunk: FoundChunk, _ header: ChunkHeader) -> (Timestamp, UInt64) {
      (header.description.modified ?? chunk.modified, header.description.fileBytes ?? 0)
    }
    let newest = found.filter { !isTorn($0.chunk) }.max {
      age($0.chunk, $0.header) < age($1.chunk, $1.header)
    }
    let description = newest?.header.description ?? FileDescription()
    let times = byIndex.compactMapValues { chunks in
      chunks.filter { !isTorn($0.chunk) }.compactMap(\.header.description.modified).max()
    }
    // Stripes are stored concurrently, so the file size in the newest chunk may not cover the last stripes.
    let ends = readable.values.filter { stripe in
      guard let time = times[stripe.index], let last = description.modified, let newest else { return true }
      return time >= last || stripe.version >= newest.chunk.name.version
    }
    .map { $0.offset + UInt64($0.contentBytes) }
    self.init(
      fileID: fileID, folder: folder, description: description,
      lastWrite: found.map { age($0.chunk, $0.header).0 }.max() ?? Timestamp(nanoseconds: 0),
      stripes: readable.values.sorted { $0.index < $1.index },
      lostStripes: byIndex.keys.filter { readable[$0] == nil }.sorted(),
      tornStripes: byIndex.filter { $0.value.contains { isTorn($0.chunk) } }.keys.sorted(),
      stripeTimes: times,
      fileBytes: max(ends.max() ?? 0, description.fileBytes ?? 0))
  }
}

/// The order of the contents that a stripe has had. Versions alone do not show the order: content that only a
/// snapshot keeps gets a new version when it is encoded again, but its time stays.
private struct ContentOrder: Comparable {
  private let time: Int64
  private let version: UInt64

  init(_ chunk: FoundChunk) {
    let modified: Timestamp? =
      if case .success(let header) = chunk.header { header.description.modified } else { nil }
    time = modified?.nanoseconds ?? .min
    version = chunk.name.version
  }

  static func < (left: Self, right: Self) -> Bool { (left.time, left.version) < (right.time, right.version) }
}

extension StoredStripe {
  /// The header fields that are equal for all chunks from the same write of a stripe.
  private struct WriteKey: Hashable {
    let version: UInt64
    let startOffset: UInt64
    let endOffset: UInt64
    let dataChunks: Int
    let parityChunks: Int
    let shardBytes: Int
    let checksum: UInt32
  }

  /// The stripe that a header describes, without any disks.
  public init(of chunk: FoundChunk, _ header: ChunkHeader) {
    self.init(
      fileID: header.fileID, folder: chunk.folder, index: chunk.name.stripe, version: chunk.name.version,
      offset: header.startOffset,
      contentBytes: Int(truncatingIfNeeded: header.endOffset - header.startOffset),
      shardBytes: chunk.dataBytes, dataChunks: header.dataChunks, parityChunks: header.parityChunks,
      checksum: header.stripeChecksum,
      disks: [DiskNumber?](repeating: nil, count: header.dataChunks + header.parityChunks),
      format: header.format,
      policyDataChunks: Int(min(header.description.policyDataChunks ?? 0, UInt64(255 - header.parityChunks))))
  }

  /// Takes the newest version of a stripe that has enough chunks. Returns nil if no version has enough.
  fileprivate init?(newestOf chunks: [(chunk: FoundChunk, header: ChunkHeader)]) {
    let writes = Dictionary(grouping: chunks) { chunk, header in
      WriteKey(
        version: chunk.name.version, startOffset: header.startOffset, endOffset: header.endOffset,
        dataChunks: header.dataChunks, parityChunks: header.parityChunks, shardBytes: chunk.dataBytes,
        checksum: header.stripeChecksum)
    }
    for (key, chunks) in writes.sorted(by: {
      ContentOrder($0.value[0].chunk) > ContentOrder($1.value[0].chunk)
    }) {
      var disks = [DiskNumber?](repeating: nil, count: key.dataChunks + key.parityChunks)
      // If a chunk has several copies, the copy that was written last wins.
      for (chunk, header) in chunks.sorted(by: { $0.chunk.modified < $1.chunk.modified }) {
        disks[header.chunkIndex] = chunk.disk
      }
      guard disks.count(where: { $0 != nil }) >= key.dataChunks else { continue }
      self.init(of: chunks[0].chunk, chunks[0].header)
      self.disks = disks
      if isValid { return }
    }
    return nil
  }
}
