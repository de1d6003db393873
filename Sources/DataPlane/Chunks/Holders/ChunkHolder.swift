public import Core
public import Disk
public import Observability
import Protobuf
public import Runtime

/// The disks of a node in a cluster. It stores, reads and deletes chunk files for the leader, and decides nothing itself.
///
/// It needs neither the log nor tables, so a node serves its chunks while it is still catching up. It has the disks of its
/// configuration, and the disks that the leader's heartbeats assign to it.
public final class ChunkHolder: Sendable {
  /// Throws if a directory must not become a new disk.
  public typealias PlaceCheck = @Sendable (Candidate) async throws -> Void

  /// A directory that is about to be prepared for chunks.
  public struct Candidate: Sendable {
    public let path: FilePath
    public let otherDisks: [DiskConfiguration]
    /// True if the path comes from a caller who may not choose just any directory.
    public let isRestricted: Bool
  }

  private struct Entry: Sendable {
    let configuration: DiskConfiguration
    let disk: LocalChunkDisk
    let fence: ChunkFence
    let isStalled: LockedValue<Bool>
    /// The marker that the last check has found; nil if the check failed.
    let verified = LockedValue<DiskMarker?>(nil)
    /// The reason why the disk cannot be used, until a check succeeds.
    let failure = LockedValue<ChunkError?>(nil)

    func notingFailure<Output>(_ body: () async throws(ChunkError) -> Output) async throws(ChunkError)
      -> Output
    {
      do { return try await body() } catch {
        if !error.isStall { failure.withLock { $0 = error } }
        throw error
      }
    }
  }

  private struct Assigned: Sendable {
    var version: (epoch: UInt32, change: UInt64) = (0, 0)
    var entries: [Entry] = []
  }

  private static let assignedMaximum = 255

  private let configured: [Entry]
  private let assigned = LockedValue(Assigned())
  private let makeEntry: @Sendable (DiskConfiguration) throws -> Entry
  private let checkPlace: PlaceCheck
  private let log: Logger

  private var entries: [Entry] { configured + assigned.withLock { $0.entries } }

  /// Opens the configured disks. This call blocks.
  ///
  /// - Parameter epochFile: see `StoredEpoch`.
  public init(
    _ disks: [DiskConfiguration], epochFile: FilePath, threadsPerDisk: Int, packsChunks: Bool = true,
    files: any FileSystem = LocalFileSystem(), pool: BlockingPool, time: any TimeSource = SystemTime(),
    log: Logger = .disabled, checkPlace: @escaping PlaceCheck
  ) throws {
    // The IDs stay empty, since each request names the IDs that the marker must have.
    var settings = ChunkStoreConfiguration(nodeID: "", clusterID: "", disks: disks)
    settings.threadsPerDisk = threadsPerDisk
    settings.packsChunks = packsChunks
    let epoch = try StoredEpoch(at: epochFile, files: files, pool: pool, log: log)
    self.checkPlace = checkPlace
    self.log = log
    makeEntry = { [settings] configuration in
      let isStalled = LockedValue(false)
      let disk = try LocalChunkDisk(
        configuration, of: settings, files: files, time: time, random: SystemRandom(),
        log: log
      ) { stalls in isStalled.withLock { $0 = stalls } }
      return Entry(configuration: configuration, disk: disk, fence: ChunkFence(epoch), isStalled: isStalled)
    }
    configured = try disks.map(makeEntry)
  }

  /// The read and write counts of the disks, keyed by disk name.
  public var transfers: [String: DiskTransfers] {
    entries.reduce(into: [:]) { $0[$1.disk.name] = $1.disk.transfers }
  }

  /// Descriptions of the disks that hang or have failed their last check.
  public var problems: [String] {
    entries.compactMap { entry in
      let reason =
        entry.isStalled.withLock { $0 } ? "it does not respond" : entry.failure.withLock { $0 }?.description
      return reason.map { "disk \(entry.configuration.id): \($0)" }
    }
  }

  /// See `ChunkStore.maintainPacks`. It changes no content, so it needs no leader.
  public func maintainPacks() async throws(ChunkError) {
    try await LocalChunkDisk.maintainPacks(of: entries.map(\.disk))
  }

  public func respond(to request: ChunkRequest, content: [ByteBuffer]) async -> ChunkReply {
    do {
      var reply = try await execute(request, content)
      reply.response.contentBytes = UInt32(reply.content.count)
      return reply
    } catch {
      return ChunkReply(ChunkResponse(error))
    }
  }

  private func execute(_ request: ChunkRequest, _ content: [ByteBuffer]) async throws(ChunkError)
    -> ChunkReply
  {
    var reply = ChunkReply()
    if request.operation == .heartbeat {
      if request.hasAssignment { follow(request.assignment, of: request.epoch) }
      reply.response.disks = entries.map(describe)
      return reply
    }
    guard let entry = entries.first(where: { $0.configuration.id == request.disk }) else {
      throw .holder("its node has not opened it")
    }
    let marker = DiskMarker(diskID: request.disk, nodeID: request.nodeID, clusterID: request.clusterID)
    switch request.operation {
    case .readMarker:
      reply.content =
        try await entry.notingFailure { () throws(ChunkError) in try await entry.disk.readMarker() }?
        .encoded() ?? ByteBuffer()
    case .checkMarker: reply.response.isMarkerLost = try await entry.disk.hasLostMarker()
    case .initialize:
      let candidate = Candidate(
        path: entry.configuration.path,
        otherDisks: entries.map(\.configuration).filter { $0.id != request.disk },
        isRestricted: request.isRestricted)
      do { try await checkPlace(candidate) } catch { throw .holder("\(error)") }
      try await entry.fence.admit(request.token) { () throws(ChunkError) in
        try await entry.notingFailure { () throws(ChunkError) in try await entry.disk.initialize(with: marker)
        }
      }
    case .check, .probe:
      reply.response.space = try await check(entry, for: marker, writes: request.operation == .probe)
      reply.response.incarnation = entry.disk.incarnation
    default:
      // The node may have restarted with other disks since the leader's last check.
      if entry.verified.withLock({ $0 }) != marker { _ = try await check(entry, for: marker, writes: false) }
      return try await accessChunks(request, content, on: entry)
    }
    return reply
  }

  /// Opens the disks that the leader assigns, and releases the disks that it assigned before. The
  /// configuration has precedence for names and paths.
  private func follow(_ assignment: Varve_Chunk_V1_Assignment, of epoch: UInt32) {
    let wanted = assignment.disks.prefix(Self.assignedMaximum).filter { disk in
      disk.path.utf8.starts(with: "/".utf8) && !disk.path.utf8.contains(0)
        && !configured.contains {
          $0.configuration.id == disk.name || $0.configuration.path.string == disk.path
        }
    }
    // The former disks close their files when they are released, which must not happen under the lock.
    _ = assigned.withLock { assigned -> [Entry] in
      let former = assigned.entries
      if (epoch, assignment.version) < assigned.version { return former }
      assigned.version = (epoch, assignment.version)
      assigned.entries = wanted.compactMap { entry(for: $0, among: former) }
      return former
    }
  }

  /// Returns the existing entry of an assigned disk, or opens the disk. Returns nil if its threads cannot be
  /// started, and the next heartbeat tries again.
  private func entry(for disk: ChunkResponse.Disk, among known: [Entry]) -> Entry? {
    let configuration = DiskConfiguration(
      number: DiskNumber(0), id: disk.name, path: FilePath(disk.path), minFreeBytes: disk.minFreeBytes)
    do { return try known.first { $0.configuration == configuration } ?? makeEntry(configuration) } catch {
      log.error("opening a disk failed", ["disk": .string(disk.name), "cause": .string("\(error)")])
      return nil
    }
  }

  private func accessChunks(_ request: ChunkRequest, _ content: [ByteBuffer], on entry: Entry)
    async throws(ChunkError) -> ChunkReply
  {
    guard request.names.count <= ChunkScan.batchMaximum else {
      throw .invalid("a request has too many names")
    }
    let names = try request.names.map { name throws(ChunkError) in try ChunkFileName(name) }
    let disk = entry.disk
    var reply = ChunkReply()
    switch request.operation {
    case .write where !request.lengths.isEmpty:
      var rest = content.reduce(into: ByteBuffer()) { $0.append($1) }
      guard names.count == request.lengths.count, request.lengths.reduce(0, { $0 + Int($1) }) == rest.count
      else {
        throw .invalid("the lengths of a request do not match its content")
      }
      let chunks = zip(names, request.lengths).map { (name: $0, bytes: rest.split(Int($1))) }
      try await entry.fence.admit(request.token) { () throws(ChunkError) in try await disk.pack(chunks) }
    case .write where names.count == 1:
      guard let file = UUID(request.fileID) else { throw .invalid("a request has an invalid file ID") }
      let incarnation = disk.incarnation
      try await entry.fence.admit(request.token) { () throws(ChunkError) in
        try await disk.write(content, as: names[0], of: file, .untilStalled)
      }
      // A leader that knows another incarnation could not tell whether its next sync covers the chunk.
      if request.incarnation == incarnation { break }
      try await disk.sync(.untilStalled)
      guard disk.incarnation == incarnation else { throw .holder("the disk has failed during a write") }
    case .sync:
      try await disk.sync(.untilStalled)
      reply.response.incarnation = disk.incarnation
    case .delete:
      try await entry.fence.admit(request.token) { () throws(ChunkError) in try await disk.remove(names) }
    case .read where names.count == 1:
      let maximum = min(Int(request.fileBytesMaximum), ChunkProtocol.contentBytesMaximum)
      reply.content = try await disk.contents(of: names[0], bytesMaximum: maximum)
    case .readPart
    where names.count == 1
      && request.length <= min(Int(request.fileBytesMaximum), ChunkProtocol.contentBytesMaximum):
      let start = Int(request.offset)
      reply.content = try await disk.read(
        start..<start + Int(request.length), of: names[0], dataBytes: Int(request.dataBytes))
    case .verify where names.count == 1 && request.fileBytesMaximum <= ChunkProtocol.contentBytesMaximum:
      guard
        case .success(let header) = try await disk.verify(
          names[0], dataBytes: Int(request.fileBytesMaximum), .untilStalled)
      else { break }
      var found = ChunkResponse.Header()
      found.name = names[0].message
      header.append(to: &found.header)
      reply.response.headers = [found]
    case .dropCache: try await disk.dropCache(of: names)
    case .length where names.count == 1:
      reply.response.fileBytes = UInt64(try await disk.length(of: names[0], .untilStalled))
    case .list
    where FolderHash.isTopDirectory(request.directory) || FolderHash.isFolderOrPrefix(request.directory):
      let found = try await disk.list(request.directory)
      reply.response.names = found.names.filter { FolderHash.isFolderOrPrefix($0.folder) }.map(\.message)
      reply.response.folders = found.folders.filter(FolderHash.isFolderOrPrefix)
    case .readHeaders: reply.response.headers = try await disk.headers(of: names).map(\.message)
    case .sample:
      let (chunks, corrupt) = try await disk.sample()
      reply.response.sampled = UInt32(chunks)
      reply.response.corrupt = UInt32(corrupt)
    default: throw .invalid("the node does not understand a request, and may run an older release")
    }
    return reply
  }

  private func check(_ entry: Entry, for marker: DiskMarker, writes: Bool) async throws(ChunkError)
    -> ChunkResponse.Space
  {
    do {
      let found = try await entry.notingFailure { () throws(ChunkError) in
        let found = try await entry.disk.check(for: marker, writes: writes)
        if writes { try await entry.disk.markAsHeld() }
        return found
      }
      entry.verified.withLock { $0 = marker }
      entry.failure.withLock { $0 = nil }
      var space = ChunkResponse.Space()
      space.totalBytes = found.totalBytes
      space.availableBytes = found.availableBytes
      space.device = entry.disk.device ?? 0
      if let inodes = found.availableInodes { space.availableInodes = inodes }
      return space
    } catch {
      // The disk can be released for unmounting at once, since its new incarnation shows the loss of unsynced chunks.
      entry.verified.withLock { $0 = nil }
      entry.disk.close()
      throw error
    }
  }

  private func describe(_ entry: Entry) -> ChunkResponse.Disk {
    var disk = ChunkResponse.Disk()
    disk.name = entry.configuration.id
    disk.path = entry.configuration.path.string
    disk.minFreeBytes = entry.configuration.minFreeBytes
    disk.isStalled = entry.isStalled.withLock { $0 }
    disk.isConfigured = configured.contains { $0.disk === entry.disk }
    return disk
  }
}

extension ChunkRequest {
  fileprivate var token: ChunkFence.Token { ChunkFence.Token(epoch: epoch, session: session) }
}
