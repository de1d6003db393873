public import Core
public import Crypto
import Disk
public import FileInterface
import FilesProtocol
import GRPC
import HTTP
public import Namespace
public import Observability
public import Runtime
public import TLS

/// The file system of other nodes, over their gRPC service.
///
/// While no node can be reached, operations wait. Open files and locks survive that, and the restart of a node: writes that the
/// node may have had only in memory are kept until the next flush and repeated if `Repetition` finds that safe. The error of
/// lost writes is thrown by the next `flush`, `sync` or `close`. If the node may have lost changes that were
/// flushed but not synced, the next `sync` fails, and so does a save that goes on: see `UnsyncedChanges`.
public final class RemoteFileSystem: FileOperations {
  public struct Configuration: Sendable {
    /// Nodes, of which the first that can be reached is used.
    public var nodes: [HostPort]
    /// The user's name.
    public var user: String
    public var key: SecretBytes
    /// The time for which operations wait for a node before they fail with EIO; nil for any time.
    public var outageTimeout: Duration? = .seconds(30)
    /// Written content that is kept in case a node fails. When there is more, it is flushed.
    public var keptBytesMaximum = 32 << 20
    /// The time after which it is flushed in any case.
    public var keptTime = Duration.seconds(5)
    /// The time in which a connection must be established.
    public var connectTimeout = Duration.seconds(5)
    /// The time without input after which a connection with open calls is tested, and the time for its response.
    public var keepalive = Duration.seconds(5)
    /// Lets reports that no program waits for travel with later calls.
    public var combinesCalls = false

    public init(nodes: [HostPort], user: String, key: SecretBytes) {
      self.nodes = nodes
      self.user = user
      self.key = key
    }
  }

  /// One try of a call.
  struct Attempt: Sendable {
    let session: NodeSession
    /// Numbers the call in its session, for calls that are not idempotent.
    let request: UInt64
    /// Earlier tries of which it is not known whether they were done.
    let doubts: [Doubt]

    /// Those of `doubts` that the log of a cluster shows to have changed neither names nor attributes.
    var disproved: [Doubt] = []

    /// Those in sessions that have ended. The current one executes a numbered call once by itself.
    var doubtful: [Doubt] { doubts.filter { $0.session !== session } }

    /// Those of `doubtful` that may have changed names or attributes.
    var unresolved: [Doubt] {
      doubtful.filter { doubt in !disproved.contains { $0.session === doubt.session } }
    }
  }

  struct Doubt: Sendable {
    let session: NodeSession
    let request: UInt64
    /// The session's `lastSeenChange` before the try.
    let lastSeenChange: Timestamp
  }

  /// Content in a message.
  static let partBytes = 1 << 20

  let configuration: Configuration
  let logger: Logger
  let group: EventLoopGroup
  private let channels: NodeChannels
  private let connector: NodeConnector
  /// By event loop.
  private let contentConnections: [ContentConnections]
  let runs = LockedValue<[InodeNumber: WriteRun]>([:])
  let heldWrite = HeldWrite()
  /// The end of the directory that the last call has listed to its end.
  let listingEnd = LockedValue<(directory: InodeNumber, cookie: UInt64, expiry: MonotonicInstant)?>(nil)
  /// The count of lost locks at the last lease, and the first inode number that was reserved with this count.
  let leased = LockedValue((lockLosses: 0, firstNumber: UInt64(0)))
  let files: OpenFiles
  let unsynced: UnsyncedChanges
  /// Held while writes are flushed because there are too many.
  let flushing = AsyncSemaphore(permits: 1)
  private let storing = LockedValue<Task<Void, Never>?>(nil)

  /// Connects when the first operation needs it.
  public init(_ configuration: Configuration, on group: EventLoopGroup, logger: Logger) throws(TLSError) {
    precondition(!configuration.nodes.isEmpty, "a client needs a node")
    self.configuration = configuration
    self.group = group
    self.logger = logger
    var tls = TLSClientConfiguration(trust: .preSharedKeyOnly)
    tls.preSharedKey = try TLSPreSharedKey(identity: configuration.user, key: configuration.key)
    tls.minimumVersion = .v1_3
    tls.resumesSessions = false
    let context = try TLSClientContext(tls)
    let nodes = configuration.nodes.map { Self.channel(to: $0, context, configuration) }
    channels = NodeChannels(nodes, on: group) { GRPCChannel($0, on: $1, logger: logger) }
    contentConnections = group.loops.map {
      ContentConnections(to: configuration.nodes, context, on: $0, logger: logger)
    }
    let files = OpenFiles(KeptBytes(maximum: configuration.keptBytesMaximum), logger: logger)
    self.files = files
    let unsynced = UnsyncedChanges(logger: logger)
    self.unsynced = unsynced
    connector = NodeConnector(
      channels, nodes: configuration.nodes.map(\.description), on: group.next(), logger: logger
    ) { session throws(CallError) in
      try await files.restore(in: session)
      try await unsynced.checkEarlierRuns(in: session)
    }
    let loop = group.next()
    let task = loop.spawn { await self.storeRegularly(on: loop) }
    storing.withLock { $0 = task }
  }

  private static func channel(
    to node: HostPort, _ tls: TLSClientContext, _ configuration: Configuration
  ) -> GRPCChannel.Configuration {
    var channel = GRPCChannel.Configuration(host: node.host, port: node.port)
    channel.tls = tls
    channel.connectTimeout = configuration.connectTimeout
    channel.backoffMinimum = .milliseconds(20)
    channel.backoffMaximum = .seconds(1)
    channel.keepalive = configuration.keepalive
    channel.keepaliveTimeout = configuration.keepalive
    // Several parts of content may be on their way.
    channel.http2.streamWindowBytes = 2 * partBytes
    channel.http2.connectionWindowBytes = 16 * partBytes
    return channel
  }

  /// Ends the session, which closes all files. Later operations fail with EIO.
  public func close() async {
    let task = storing.withLock { $0.take() }
    task?.cancel()
    await connector.close()
    await task?.value
    await channels.close()
    for connections in contentConnections { await connections.loop.run { await connections.close() } }
  }

  // MARK: Calls

  /// Like `perform`, for a change by name or inode. It fails if locks are lost meanwhile: they may have protected what it
  /// changes, and the next holder may have written since.
  ///
  /// - Parameters:
  ///   - inodes: those that the node has changed in its log, given the result.
  ///   - executed: takes the place of `body` if the log shows that an earlier try was executed. It gets the inode that the try has returned.
  func performChange<Output: Sendable>(
    of inodes: @escaping @Sendable (Output) -> [InodeNumber], changesContent: Bool = false,
    ifExecuted executed: (@Sendable (Attempt, InodeNumber) async throws(CallError) -> Output)?,
    _ body: @escaping @Sendable (Attempt) async throws(CallError) -> Output
  ) async throws(FileOperationError) -> Output {
    let losses = files.lockLosses
    // A change of a name does not say whose links and times it has changed.
    defer { files.prefetched.forget(nil) }
    defer { if changesContent { files.located.forget(nil) } }
    return try await perform { attempt throws(CallError) in
      if self.files.lockLosses != losses { throw .failed(OpenFiles.lostLock) }
      var attempt = attempt
      var found = Output?.none
      for doubt in attempt.doubtful where found == nil {
        switch try await attempt.session.outcome(of: doubt) {
        case .executed(let inode): found = try await executed?(attempt, inode)
        case .notExecuted: attempt.disproved.append(doubt)
        case .unknown: break
        }
      }
      let output = if let found { found } else { try await body(attempt) }
      self.unsynced.note(inodes(output), changesContent: changesContent, in: attempt.session)
      return output
    }
  }

  /// Runs `body` with a session, and again when the node is lost meanwhile.
  func perform<Output: Sendable>(
    _ body: @escaping @Sendable (Attempt) async throws(CallError) -> Output
  ) async throws(FileOperationError) -> Output {
    if let loop = channels.currentLoop { return try await perform(on: loop, body) }
    let loop = group.next()
    return try await loop.run { () throws(FileOperationError) in try await self.perform(on: loop, body) }
  }

  private func perform<Output: Sendable>(
    on loop: EventLoop, _ body: @Sendable (Attempt) async throws(CallError) -> Output
  ) async throws(FileOperationError) -> Output {
    var deadline: MonotonicInstant?
    var last = Attempt?.none
    var doubtful = [Doubt]()
    var backoff = Backoff(.milliseconds(5), upTo: .seconds(1))
    while true {
      let session = try await connector.session {
        let end = deadline ?? configuration.outageTimeout.map { loop.deadline(in: $0) } ?? .never
        deadline = end
        return end
      }
      let request = last.flatMap { $0.session === session ? $0.request : nil } ?? session.nextRequest()
      let attempt = Attempt(session: session, request: request, doubts: doubtful)
      let began = loop.now
      let lastSeenChange = session.lastSeenChange
      do { return try await body(attempt) } catch {
        switch error {
        case .failed(FileOperationError.requestTooOld) where doubtful.last?.session !== session:
          // Other calls have overtaken this one, which was not executed. It gets a new number.
          last = nil
          continue
        case .failed(let cause): throw cause
        case .sessionEnded: break
        case .disconnected(_, let mayBeDone):
          if Task.isCancelled { throw FileOperationError(.interrupted) }
          if mayBeDone && doubtful.last?.session !== session {
            doubtful.append(Doubt(session: session, request: request, lastSeenChange: lastSeenChange))
          }
        }
        connector.report(session, error)
        // The call has waited at the node, say for a lock, so this is another outage.
        if loop.now.since(began) > .seconds(1) { deadline = nil }
        last = attempt
      }
      // Another event loop may still have its connection.
      do { try await loop.sleep(for: backoff.next()) } catch {
        throw FileOperationError(.interrupted)
      }
    }
  }
}

// MARK: Direct reads

/// The extents of the sections of files that are being read.
///
/// An entry begins before its call and ends with any sign of a change, so it is never older than what the client has seen.
final class LocatedSections: Sendable {
  struct Key: Hashable {
    let inode: InodeNumber
    let offset: UInt64
    let session: String
  }

  final class Entry: Sendable {
    /// Not every mount is told of the changes of others.
    let end = SystemTime().monotonic.advanced(by: .seconds(1))
    let locating = AsyncSemaphore(permits: 1)
    let places = LockedValue<Wormfs_LocateResponse?>(nil)
  }

  static let sectionBytes = 16 << 20
  private static let entriesMaximum = 64
  private let entries = LockedValue<[Key: Entry]>([:])

  /// Returns nil for the first read of a section, which may be the only one.
  func entry(for key: Key) -> Entry? {
    entries.withLock { entries in
      if let entry = entries[key], SystemTime().monotonic < entry.end { return entry }
      if entries.count == Self.entriesMaximum { entries = [:] }
      entries[key] = Entry()
      return nil
    }
  }

  /// - Parameter inode: nil for all.
  func forget(_ inode: InodeNumber?) {
    entries.withLock { for key in $0.keys where key.inode == inode ?? key.inode { $0[key] = nil } }
  }
}

extension RemoteFileSystem {
  /// For less, the leader's cache is worth more than its bandwidth.
  private static let directReadBytes = 64 << 10...partBytes
  /// The requests of one read fit into the buffers of a socket.
  private static let extentsPerReadMaximum = 64

  /// Those of the current loop.
  private var connections: ContentConnections {
    guard let found = contentConnections.first(where: \.loop.isCurrent) else {
      preconditionFailure("calls are made on the event loops of the group")
    }
    return found
  }

  /// Reads from the holders as far as possible, and the rest from the leader.
  func read(_ file: RemoteFile, at offset: UInt64, count: Int, in session: NodeSession)
    async throws(CallError) -> ByteBuffer
  {
    let handle = try await files.handle(of: file, in: session)
    guard session.offersDirectReads, Self.directReadBytes.contains(count),
      max(offset, file.end) > Self.directReadBytes.lowerBound
    else { return try await session.read(handle, at: offset, count: count) }
    let places = try await locate(handle, of: file.inode, at: offset, count: count, in: session)
    var parts = [(holder: String, request: Wormfs_ContentRequest)]()
    var planned = 0
    for extent in places.extents where planned < count && parts.count < Self.extentsPerReadMaximum {
      guard case let start = offset &+ UInt64(planned) &- extent.offset, start < extent.length else {
        continue
      }
      var request = Wormfs_ContentRequest()
      request.ticket = extent.ticket
      request.offset = UInt32(start)
      request.length = min(extent.length - request.offset, UInt32(count - planned))
      parts.append((extent.node, request))
      planned += Int(request.length)
    }
    if parts.isEmpty { return try await session.read(handle, at: offset, count: count) }
    var content = ByteBuffer(capacity: count)
    await connections.read(parts, near: session.node, into: &content)
    let end = offset + UInt64(content.count)
    if content.count < count && end < places.size {
      content.append(try await session.read(handle, at: end, count: count - content.count))
    }
    return content
  }

  private func locate(
    _ handle: ByteBuffer, of inode: InodeNumber, at offset: UInt64, count: Int, in session: NodeSession
  )
    async throws(CallError) -> Wormfs_LocateResponse
  {
    func call(at offset: UInt64, count: Int) async throws(CallError) -> Wormfs_LocateResponse {
      var request = Wormfs_ReadRequest()
      request.handle = handle
      request.offset = offset
      request.length = UInt32(count)
      return try await session.call(Wormfs_WormFSService.Methods.locate, request)
    }
    let start = offset - offset % UInt64(LocatedSections.sectionBytes)
    guard configuration.combinesCalls, !files.files(of: inode).contains(where: { $0.mode.contains(.write) }),
      let entry = files.located.entry(for: .init(inode: inode, offset: start, session: session.name))
    else { return try await call(at: offset, count: count) }
    do { try await entry.locating.acquire() } catch { throw .failed(FileOperationError(.interrupted)) }
    defer { entry.locating.release() }
    if let known = entry.places.withLock({ $0 }) { return known }
    // A read may reach into the next section.
    let places = try await call(at: start, count: LocatedSections.sectionBytes + Self.partBytes)
    entry.places.withLock { $0 = places }
    return places
  }
}

// MARK: Doubts

/// Shows whether the content of a file has changed.
struct ContentVersion: Sendable {
  let generation: UInt64
  let modified: Timestamp

  init(_ attributes: FileAttributes) {
    generation = attributes.generation
    modified = attributes.modified
  }

  /// True if nothing was committed since, or only what had been written before. That takes one generation, whereas a client
  /// that writes and then sets the former time again takes two.
  func isCurrent(in attributes: FileAttributes) -> Bool {
    generation == attributes.generation
      || generation &+ 1 == attributes.generation && modified == attributes.modified
  }
}

extension [RemoteFileSystem.Doubt] {
  /// Throws unless an inode proves that none of these tries was executed, so that the call may be sent again.
  ///
  /// The state of the files proves nothing, since another client may have undone the call. The time of the last change does.
  ///
  /// - Parameter witness: an inode whose time of change the call sets.
  func checkNotExecuted(witness: FileAttributes) throws(CallError) {
    if let first, witness.changed > first.lastSeenChange { throw RemoteFileSystem.doubtfulChange }
  }

  func checkNotExecuted(witness: InodeNumber, in session: NodeSession) async throws(CallError) {
    if !isEmpty { try checkNotExecuted(witness: try await session.attributes(of: witness)) }
  }
}

extension AttributeChange {
  /// True if the size is all that changes, apart from the times that a truncation sets.
  var onlyTruncates: Bool { size != nil && mode == nil && user == nil && group == nil }

  /// True if an inode has all these attributes. A size does not show whether the content was cut.
  func isApplied(in found: FileAttributes) -> Bool {
    size == nil && (mode ?? found.mode) & 0o7777 == found.mode && user ?? found.user == found.user
      && group ?? found.group == found.group && accessed ?? .at(found.accessed) == .at(found.accessed)
      && modified ?? .at(found.modified) == .at(found.modified)
  }
}

/// Changes of content whose response was lost with their session. They may have been done, and another client may have
/// written since, so they are sent again only if that replaces nothing of it. A lock on the file rules that out.
extension RemoteFileSystem {
  static let doubtfulChange = CallError.failed(
    FileOperationError(.inputOutput, "the node was lost during the call, and the file has changed since"))

  /// Returns false if the bytes are in the file already, and throws if other new content may be in their place.
  ///
  /// - Parameter before: what the client knew of the file before the first try.
  func needsWrite(
    _ bytes: ByteBuffer, to file: RemoteFile, at offset: UInt64,
    before: (version: ContentVersion, end: UInt64), _ attempt: Attempt
  ) async throws(CallError) -> Bool {
    let session = attempt.session
    if attempt.doubtful.isEmpty || files.locks.hasLock(on: file.inode) { return true }
    // By now the client's own repeated writes may have been committed, which would pass for those of another.
    if let found = file.reopened, before.version.isCurrent(in: found) { return true }
    // The file may be open for writing only.
    let found = try await files.withHandle(of: file, .read, in: session) { reader throws(CallError) in
      try await session.read(reader, at: offset, count: bytes.count)
    }
    if found == bytes { return false }
    // A part may have been stored. Behind the former end of the file, the rest is blank then.
    let replaced = Int(min(before.end - min(before.end, offset), UInt64(bytes.count)))
    let isOwn = zip([UInt8](found), [UInt8](bytes)).enumerated().allSatisfy { index, byte in
      byte.0 == byte.1 || index >= replaced && byte.0 == 0
    }
    guard isOwn, found.count >= replaced else { throw Self.doubtfulChange }
    return true
  }

  /// Precedes each try of a truncation. Throws if it might cut off what another client has written after an earlier try.
  ///
  /// - Parameter before: shared by the tries; the file before the first one that was sent.
  /// - Returns: the size that the file would have again if the truncation were lost, with an unflushed one before it.
  func prepareTruncation(
    of inode: InodeNumber, to size: UInt64, before: LockedValue<ContentVersion?>, _ attempt: Attempt
  ) async throws(CallError) -> UInt64 {
    let found = try await attempt.session.attributes(of: inode)
    let version = before.withLock { version in
      let first = version ?? ContentVersion(found)
      version = first
      return first
    }
    guard
      attempt.doubtful.isEmpty || found.size == size || version.isCurrent(in: found)
        || files.locks.hasLock(on: inode)
    else { throw Self.doubtfulChange }
    if found.size > 0 { return found.size }
    return files.writers(of: inode).flatMap(\.writes).first(where: \.isTruncation)?.formerSize ?? 0
  }
}

// MARK: Gathering

/// Writes that extend a file one after another, while the mount does nothing else. Once there are many, they return at once and
/// are gathered into deposits, of which one is stored while the next is filled.
final class WriteRun: Sendable {
  enum Outcome {
    /// The write does not belong to the run.
    case foreign
    /// The run is still short, so the caller sends the write.
    case counted
    case gathered
  }

  private struct State {
    /// The range of `pieces` in the file.
    var start: UInt64
    var end: UInt64
    var pieces: [ByteBuffer] = []
    var hasEnded = false

    var depositBytes: Int { Deposit.bytesMaximum - Int(start % UInt64(Deposit.bytesMaximum)) }
  }

  private static let countedBytes: UInt64 = 2 << 20
  private static let piecesMaximum = 4096

  let file: RemoteFile
  /// Held while a deposit is stored.
  let sending = AsyncSemaphore(permits: 1)
  private let first: UInt64
  private let state: LockedValue<State>

  init(of file: RemoteFile, at offset: UInt64) {
    self.file = file
    first = offset
    state = LockedValue(State(start: offset, end: offset))
  }

  var isFull: Bool {
    state.withLock { $0.end - $0.start >= $0.depositBytes || $0.pieces.count >= Self.piecesMaximum }
  }

  func end() { state.withLock { $0.hasEnded = true } }

  func add(_ bytes: ByteBuffer, at offset: UInt64) -> Outcome {
    state.withLock { state in
      guard !state.hasEnded, offset == state.end else { return .foreign }
      state.end += UInt64(bytes.count)
      if offset - first < Self.countedBytes {
        state.start = state.end
        return .counted
      }
      state.pieces.append(bytes)
      return .gathered
    }
  }

  /// Removes the writes of the next deposit.
  func take() -> [Repetition.Part] {
    state.withLock { state in
      var parts = [Repetition.Part]()
      var missing = state.depositBytes
      for index in state.pieces.indices where missing > 0 {
        let count = min(missing, state.pieces[index].count)
        parts.append(Repetition.Part(offset: state.start, bytes: state.pieces[index].split(count)))
        state.start = state.start + UInt64(count)
        missing = missing - count
      }
      state.pieces.removeAll(where: \.isEmpty)
      return parts
    }
  }
}

extension RemoteFileSystem {
  private static let runsMaximum = 4

  /// Returns false if the caller has to send the write.
  func gather(_ bytes: ByteBuffer, to file: RemoteFile, at offset: UInt64) async throws(FileOperationError)
    -> Bool
  {
    guard configuration.combinesCalls else { return false }
    if try await hold(bytes, for: file, at: offset) { return true }
    guard file.lastSession.offersDirectReads else { return false }
    let fits =
      (1...Self.partBytes).contains(bytes.count) && !file.mode.contains(.append) && !file.hasFailed
      && (try? file.checkWritable()) != nil
    let begins = fits && offset >= Deposit.bytesMinimum && offset == file.end
    let run = runs.withLock { runs in
      if begins, runs[file.inode] == nil, runs.count < Self.runsMaximum {
        runs[file.inode] = WriteRun(of: file, at: offset)
      }
      return runs[file.inode]
    }
    if fits, let run, run.file === file {
      if run.isFull { _ = try await sendNext(of: run) }
      if case let outcome = run.add(bytes, at: offset), outcome != .foreign { return outcome == .gathered }
    }
    try await settleWrites()
    return false
  }

  public func settleWrites() async throws(FileOperationError) {
    try await sendHeldWrite()
    for (inode, run) in runs.withLock({ $0 }) {
      run.end()
      while try await sendNext(of: run) {}
      runs.withLock { if $0[inode] === run { $0[inode] = nil } }
    }
  }

  /// Waits for the last deposit of a run, and begins the next. Returns false if no write is left.
  private func sendNext(of run: WriteRun) async throws(FileOperationError) -> Bool {
    do { try await run.sending.acquire() } catch { throw FileOperationError(.interrupted) }
    let parts = run.take()
    if parts.isEmpty {
      run.sending.release()
      return false
    }
    group.next().spawn { [self] in
      defer { run.sending.release() }
      do throws(FileOperationError) { try await send(parts, to: run.file) } catch {
        noteFailure(ofReturnedWritesTo: run.file, error)
      }
    }
    return true
  }

  /// Makes everything fail that follows writes which have returned, and have then failed.
  func noteFailure(ofReturnedWritesTo file: RemoteFile, _ error: FileOperationError) {
    logger.error(
      "gathered writes failed; writing to the file fails until it is opened again",
      ["inode": .describing(file.inode), "cause": .error(error)])
    file.discard(error)
    unsynced.noteIncomplete(file.inode)
  }

  private func send(_ parts: [Repetition.Part], to file: RemoteFile) async throws(FileOperationError) {
    let count = parts.reduce(0) { $0 + $1.bytes.count }
    try await limitKeptWrites(count)
    // Kept before the node has them, so that they are not taken for the content of another client.
    let writes = parts.map { file.keep($0.bytes, at: $0.offset, formerSize: $0.offset, doneIn: nil) }
    if count >= Deposit.bytesMinimum {
      let isWritten = try await connections.withDeposit(of: parts.map(\.bytes), on: file.lastSession.node) {
        name throws(FileOperationError) in try await write(deposit: name, of: parts, keptAs: writes, to: file)
      }
      if isWritten == true { return }
    }
    for (part, kept) in zip(parts, writes) {
      file.drop { $0 == kept }
      try await write(part.bytes, to: file, at: part.offset)
    }
  }

  /// Returns false if the parts have to be sent as data. No try can take effect after that.
  private func write(
    deposit: ByteBuffer, of parts: [Repetition.Part], keptAs writes: [UInt64], to file: RemoteFile
  )
    async throws(FileOperationError) -> Bool
  {
    let before = (version: file.version, end: file.end)
    return try await perform { attempt throws(CallError) in
      var request = Wormfs_WriteRequest()
      request.handle = try await self.files.handle(of: file, in: attempt.session)
      request.deposit = deposit
      request.offset = parts[0].offset
      request.request = attempt.request
      request.brief = true
      try file.checkWritable()
      try self.unsynced.reportIncomplete(file.inode)
      // This throws if another client may have written here after an earlier try.
      for part in parts {
        _ = try await self.needsWrite(part.bytes, to: file, at: part.offset, before: before, attempt)
      }
      do throws(CallError) {
        _ = try await attempt.session.call(Wormfs_WormFSService.Methods.write, request)
      } catch {
        guard case .failed(let cause) = error, cause.number == .wouldBlock else { throw error }
        return false
      }
      for write in writes { file.finish(write, nil) }
      if !attempt.session.isAbandoned { return true }
      for write in writes { file.resume(write) }
      throw .lateResponse
    }
  }
}
