public import Core
public import Crypto
import Disk
public import FileInterface
import FilesProtocol
import GRPC
import HTTP
import Namespace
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
  let contentConnections: [ContentConnections]
  let runs = LockedValue<[InodeNumber: WriteRun]>([:])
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
      var (attempt, found) = (attempt, Output?.none)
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
    var (last, doubtful) = (Attempt?.none, [Doubt]())
    var backoff = Backoff(.milliseconds(5), upTo: .seconds(1))
    while true {
      let session = try await connector.session {
        let end = deadline ?? configuration.outageTimeout.map { loop.deadline(in: $0) } ?? .never
        deadline = end
        return end
      }
      let request = last.flatMap { $0.session === session ? $0.request : nil } ?? session.nextRequest()
      let attempt = Attempt(session: session, request: request, doubts: doubtful)
      let (began, lastSeenChange) = (loop.now, session.lastSeenChange)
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
