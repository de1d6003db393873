public import Core
public import Disk
import Observability
import Runtime

/// Disks whose chunks are read without a log, a marker or a `ChunkStore`. Nothing is written to the disks, and all calls block.
public struct SalvagedDisks {
  /// A part of a disk that may hide chunks, because it cannot be read.
  public struct Gap: Sendable {
    public let disk: FilePath
    /// The common prefix of the paths of the hidden chunks, or an empty string for the whole disk.
    let prefix: String
    public let cause: String
  }

  /// The size limit of a chunk file: the largest stripe in a single chunk, with its header.
  private static let chunkBytesMaximum = 1 << 30 + ChunkHeader.bytesMaximum

  private let files: any FileSystem
  private var disks: [ChunkPacks] = []
  /// The gaps that concern all files.
  public private(set) var gaps: [Gap] = []

  public init(_ roots: [FilePath], in files: any FileSystem = LocalFileSystem()) {
    self.files = files
    for root in roots {
      let disk = ChunkPacks(
        onDisk: root, files: files, unsynced: UnsyncedFiles(), isReadOnly: true, time: SystemTime(),
        random: SystemRandom(), log: .disabled)
      var cause: String?
      do {
        if let pack = try disk.firstPackWithUnreadableRecords() {
          cause = "\(pack) has torn or damaged records"
        } else if try (1...FolderHash.topDirectories).allSatisfy({ try isEmpty($0, on: disk) }) {
          cause = "the disk has no chunks, or is not mounted"
        }
      } catch {
        cause = "\(error)"
      }
      if let cause { gaps.append(Gap(disk: root, prefix: "", cause: cause)) }
      disks.append(disk)
    }
  }

  private func isEmpty(_ number: Int, on disk: ChunkPacks) throws(FileError) -> Bool {
    let (names, folders) = try files.chunkNames(in: FolderHash.directoryName(number), disk.root)
    let packed = try disk.names(inTopDirectory: number)
    return names.isEmpty && folders.isEmpty && packed.isEmpty
  }

  /// Reads the headers in a top directory of all disks. A file has all its chunks in one top directory.
  public func scan(topDirectory number: Int) -> (files: [SalvagedFile], gaps: [Gap]) {
    var chunks = [FoundChunk]()
    var found = [Gap]()
    for (index, disk) in disks.enumerated() {
      func attempt<Output>(in prefix: String, _ read: () throws -> Output) -> Output? {
        do { return try read() } catch {
          found.append(Gap(disk: disk.root, prefix: prefix, cause: "\(prefix): \(error)"))
          return nil
        }
      }
      let top = FolderHash.directoryName(number)
      var names = attempt(in: top) { try disk.names(inTopDirectory: number) } ?? []
      var directories = [top]
      while let directory = directories.popLast() {
        let listing = attempt(in: directory) { try files.chunkNames(in: directory, disk.root) }
        names += listing?.names ?? []
        directories += listing?.folders ?? []
      }
      chunks += names.compactMap { name in
        attempt(in: name.folder) { try chunk(name, on: DiskNumber(UInt32(index + 1))) }
      }
    }
    var salvaged = SalvagedFile.files(of: chunks)
    for (index, file) in salvaged.enumerated() {
      let hiding = gaps + found.filter { file.folder.hasPrefix($0.prefix) }
      salvaged[index].unreadableDisks = Set(hiding.map(\.disk)).count
    }
    return (salvaged, found)
  }

  private func chunk(_ name: ChunkFileName, on number: DiskNumber) throws -> FoundChunk {
    let disk = disks[Int(number.rawValue) - 1]
    let found =
      try disk.read(name).map { FoundChunkFile($0.bytes, bytes: $0.bytes.count, modified: $0.modified) }
      ?? files.readExistingChunkHeader(disk.root / name.path)
    let header = try found.header.get()
    // Version 1 is skipped, since no checksum protects its header. `WormFSDirectory` reads the files of
    // WormFS.
    if header.format == .version1 {
      throw ChunkFormatError.invalidVersion(expected: ChunkFormat.newest.rawValue, found: 1)
    }
    return FoundChunk(
      disk: number, folder: name.folder, name: name.name, fileBytes: found.bytes, dataBytes: found.dataBytes,
      modified: found.modified, header: .success(header))
  }

  /// Returns the verified content of a stripe; nil if too few of its chunks are intact.
  public func content(of stripe: StoredStripe) -> ByteBuffer? {
    var shards = [ByteBuffer?](repeating: nil, count: stripe.chunks)
    for (chunk, number) in stripe.disks.enumerated() {
      guard let number, shards.count(where: { $0 != nil }) < stripe.dataChunks else { continue }
      // A repair or a move may have left a second copy on another disk.
      for disk in [disks[Int(number.rawValue) - 1]] + disks where shards[chunk] == nil {
        shards[chunk] = try? shard(chunk, of: stripe, on: disk)
      }
    }
    let codec = StripeCodec(dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks)
    guard let content = try? codec.decode(shards, contentBytes: stripe.contentBytes) else { return nil }
    return CRC32.checksum(of: content.readable) == stripe.checksum ? content : nil
  }

  private func shard(_ chunk: Int, of stripe: StoredStripe, on disk: ChunkPacks) throws -> ByteBuffer? {
    let name = stripe.fileName(ofChunk: chunk)
    let bytes =
      try disk.read(name)?.bytes
      ?? files.contents(of: disk.root / name.path, bytesMaximum: Self.chunkBytesMaximum)
    let file = try ChunkFile(parsing: bytes)
    return stripe.has(file.header, asChunk: chunk) ? file.data : nil
  }
}
