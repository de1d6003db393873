public import Core
import Crypto
import Disk
public import EventLog
public import FileInterface
public import FilesProtocol
public import GRPC
import HTTPServer
import Namespace
public import Observability
public import Runtime
import TLS

/// The service `wormfs.WormFSService` (Schemas/wormfs/wormfs.proto), over the file system of the node.
public final class FilesRPCService: Sendable {
  public struct Configuration: Sendable {
    /// The time without a call after which a client's files are closed and its locks released.
    public var lifetime = Duration.seconds(10)
    /// Open files of a client.
    public var openFilesMaximum = 65_536
    /// Open files of all clients of a user.
    public var userOpenFilesMaximum = 262_144
    /// Sessions of a user, with those of connections that have opened none; also the limit of the user's watches.
    public var sessionsMaximum = 1000
    /// Distinguishes this run of the machine from others.
    public var bootID = ""
    /// Nil on a single node.
    public var content: ContentServer?

    public init() {}
  }

  /// The permission that a call needs.
  enum Access {
    case reading
    /// Not for the role readonly.
    case changing
    case administration
  }

  /// The client of a call.
  struct Client: Sendable {
    let user: FileUser
    let session: FileSession

    var files: any FileOperations { session.files }
  }

  /// The size of the parts in which content is read and sent.
  static let partBytes = 1 << 20

  let configuration: Configuration
  let principals: PrincipalTable
  let administration: any FileAdministration
  let sessions: FileSessions
  let time: any TimeSource
  let logger: Logger
  /// Distinguishes this run of the node from others.
  let epoch: UInt64
  private let refusals: LogThrottle
  /// The content that calls hold for their clients. Beyond it they go on in small parts.
  let contentMemory = MemoryBudget(bytesMaximum: 128 << 20)
  /// Calls that have a whole stripe in memory. Only administrators may make them.
  let stripeCalls = AsyncSemaphore(permits: 4)
  /// Held while data is appended to a file.
  let appending = KeyedMutex<InodeNumber>()
  /// The number of watches of each user. They are not counted in sessions, since they outlive them.
  let watches = LockedValue<[String: Int]>([:])

  /// - Parameters:
  ///   - files: returns the file system as a new client sees it: `watch` delivers the changes of all others. The client owns the
  ///     locks with its id.
  public init(
    _ configuration: Configuration = Configuration(), principals: PrincipalTable,
    administration: any FileAdministration, time: any TimeSource, logger: Logger,
    files: @escaping @Sendable (_ client: UUID) -> any FileOperations
  ) {
    self.configuration = configuration
    self.principals = principals
    self.administration = administration
    self.time = time
    self.logger = logger
    sessions = FileSessions(configuration, administration: administration, logger: logger, files)
    var random = SystemRandomNumberGenerator()
    epoch = random.next()
    refusals = LogThrottle(every: .seconds(1), time: time)
  }

  public var service: GRPCService { Wormfs_WormFSService.service(self) }

  /// Closes the files of all clients.
  public func close() async { await sessions.endAll() }

  // MARK: Calls

  /// Responds to a call with the result of `body`, or with the status of its error.
  func respond<Output>(
    to call: GRPCCall, _ access: Access = .reading,
    _ body: (Client) async throws(FileOperationError) -> Output
  ) async throws(GRPCStatus) -> Output {
    let client = try client(of: call, access)
    try await takeNotices(of: call, client)
    let output = try await attempt(call) { () throws(FileOperationError) in
      // Administration takes long, and moves and deletes chunks.
      try await RequestBarrier.scope(passesOnce: access != .administration) { () throws(FileOperationError) in
        try await body(client)
      }
    }
    if access == .changing { try addMark(to: call) }
    return output
  }

  /// Gives the client what it needs to ask a later run whether the changes so far have survived.
  func addMark(to call: GRPCCall) throws(GRPCStatus) {
    if let mark = administration.mark { try call.trailingMetadata.append(LogMark.trailer, mark.description) }
  }

  func takeNotices(of call: GRPCCall, _ client: Client) async throws(GRPCStatus) {
    for notice in HandleNotice.allCases {
      guard let text = call.metadata.text(notice.rawValue) else { continue }
      await client.session.take(notice, of: HandleNotice.handles(in: text), on: call.loop)
      try call.trailingMetadata.append(HandleNotice.trailer, notice.rawValue)
    }
  }

  /// Responds like `respond`. If the client repeats the request, because it lost the response, it gets the first one.
  func respondOnce<Output: Sendable>(
    to call: GRPCCall, _ request: some NumberedRequest, _ access: Access = .changing,
    _ body: @escaping @Sendable (Client) async throws(FileOperationError) -> Output
  ) async throws(GRPCStatus) -> Output {
    if request.request == 0 { return try await respond(to: call, access, body) }
    return try await respond(to: call, access) { client throws(FileOperationError) in
      try await client.session.requests.once(request.request, on: call.loop) {
        () throws(FileOperationError) in
        guard self.administration.keepsEveryCommit, let id = client.fileID(for: request) else {
          return try await body(client)
        }
        return try await self.administration.record(request: id) { () throws(FileOperationError) in
          // The client's next session may already have learned that the request was not executed.
          if client.session.hasEnded { throw FileOperationError(.interrupted) }
          return try await body(client)
        }
      }
    }
  }

  /// Sends the errno of an error in the trailers.
  func attempt<Output>(
    _ call: GRPCCall, _ body: () async throws(FileOperationError) -> Output
  ) async throws(GRPCStatus) -> Output {
    do {
      return try await body()
    } catch {
      throw try fail(call, error)
    }
  }

  func fail(_ call: GRPCCall, _ error: FileOperationError) throws(GRPCStatus) -> GRPCStatus {
    if error.number == .interrupted && call.isDraining { return Self.shuttingDown }
    try call.trailingMetadata.append(FileOperationError.trailer, String(error.number.rawValue))
    switch error.number {
    case .accessDenied, .notPermitted, .readOnly, .tooManyOpenFiles, .invalid:
      let user = call.connection?.security?.preSharedKeyIdentity ?? ""
      refusals.log(
        "call refused",
        ["user": .string(user), "method": .string(call.path.method), "cause": .string(error.status.message)],
        to: logger)
    default: break
    }
    return error.status
  }

  /// Has the client repeat its call when the node is back.
  static let shuttingDown = GRPCStatus(.unavailable, "the node is shutting down")
  private static let drainCheckInterval = Duration.milliseconds(100)

  /// Returns when the node shuts down, at the deadline, or when the task is cancelled.
  static func awaitDraining(of call: GRPCCall, until deadline: MonotonicInstant = .never) async {
    while !call.isDraining && call.loop.now < deadline {
      let next = min(deadline, call.loop.deadline(in: drainCheckInterval))
      do { try await call.loop.sleep(until: next) } catch { return }
    }
  }

  /// Authenticates the caller, and renews its session.
  func client(of call: GRPCCall, _ access: Access) throws(GRPCStatus) -> Client {
    let user = try user(of: call, access)
    guard let connection = call.connection else {
      throw try fail(call, FileOperationError(.accessDenied, "the call has no connection"))
    }
    guard let name = call.metadata.text(FileSessionMetadata.name) else {
      do {
        return Client(
          user: user, session: try sessions.session(of: connection, user: user.name, on: call.loop))
      } catch {
        throw try fail(call, error)
      }
    }
    guard let session = sessions.session(named: name, of: user.name) else {
      try call.trailingMetadata.append(FileSessionMetadata.name, FileSessionMetadata.ended)
      throw try fail(call, FileSession.ended)
    }
    session.renew(call.loop.now)
    return Client(user: user, session: session)
  }

  func user(of call: GRPCCall, _ access: Access) throws(GRPCStatus) -> FileUser {
    guard let name = call.connection?.security?.preSharedKeyIdentity, let user = principals.user(name) else {
      try call.trailingMetadata.append(
        FileOperationError.trailer, String(ErrorNumber.accessDenied.rawValue))
      throw GRPCStatus(.unauthenticated, "the connection has no pre-shared key of a known user")
    }
    switch access {
    case .reading: break
    case .changing:
      if user.role == .readonly {
        throw try fail(call, FileOperationError(.readOnly, "\(name) has the role readonly"))
      }
    case .administration:
      if user.role != .admin {
        throw try fail(
          call, FileOperationError(.notPermitted, "\(call.path.method) needs the role admin"))
      }
    }
    CurrentRequest.attribute(to: name)
    return user
  }
}

extension LogThrottle {
  /// Logs a warning, or a debug line after a recent one, so that clients cannot fill the log.
  func log(_ message: String, _ fields: LoggingFields, to logger: Logger) {
    if let logger = logger.limited(by: self) {
      logger.warning(message, fields)
    } else {
      logger.debug(message, fields)
    }
  }
}

extension FilesRPCService.Client {
  /// The user for whom a request is made.
  ///
  /// - Parameters:
  ///   - user: in place of the caller's user.
  ///   - group: in place of the caller's group.
  func caller(
    of request: some CallerRequest, user: UInt32? = nil, group: UInt32? = nil
  ) throws(FileOperationError) -> Caller {
    try caller(request.hasCaller ? request.caller : nil, user: user, group: group)
  }

  func caller(
    _ message: Wormfs_Caller?, user: UInt32? = nil, group: UInt32? = nil
  ) throws(FileOperationError) -> Caller {
    let key = self.user
    var caller = Caller(user: user ?? message?.uid ?? key.user, group: group ?? message?.gid ?? key.group)
    if key.role == .admin {
      let actsAsItself = message == nil && user == nil && group == nil
      caller.groups = message?.groups ?? (caller.user == key.user ? key.groups : [])
      // An administrator could act as root. Its own number only says who owns the files that it creates.
      caller.needsCheck = !actsAsItself && message?.checked != true
      return caller
    }
    guard caller.user == key.user && key.caller.isMember(of: caller.group) else {
      let groups = ([key.group] + key.groups).map { "\($0)" }.joined(separator: " or ")
      throw FileOperationError(
        .notPermitted, "\(key.name) may act only as user \(key.user) and group \(groups)")
    }
    caller.groups = caller.group == key.group ? key.groups : key.groups + [key.group]
    return caller
  }
}

extension FilesRPCService {
  /// The open file of a handle.
  func handle(_ bytes: ByteBuffer, of client: Client) throws(FileOperationError) -> FileSession.OpenHandle {
    guard let handle = WireHandle(bytes) else {
      throw FileOperationError(.badDescriptor, "a handle has 16 bytes, not \(bytes.count)")
    }
    guard handle.session == client.session.number else {
      guard sessions.contains(handle.session) else { throw FileOperationError(.stale) }
      throw FileOperationError(.accessDenied, "the handle belongs to another client")
    }
    guard let open = client.session.handle(handle.file) else { throw FileOperationError(.stale) }
    return open
  }
}

extension FilesRPCService.Client {
  /// The id of a file that a request creates; nil for any.
  func fileID(for request: some NumberedRequest) -> UUID? {
    request.request == 0 ? nil : UUID(request: request.request, in: session.namespace)
  }
}

/// A request that is not idempotent, which sessions number.
protocol NumberedRequest: Sendable {
  /// 0 for a request without a number.
  var request: UInt64 { get }
}

extension Wormfs_CreateRequest: NumberedRequest {}
extension Wormfs_FallocateRequest: NumberedRequest {}
extension Wormfs_LinkRequest: NumberedRequest {}
extension Wormfs_MkdirRequest: NumberedRequest {}
extension Wormfs_MknodRequest: NumberedRequest {}
extension Wormfs_OpenRequest: NumberedRequest {}
extension Wormfs_RenameRequest: NumberedRequest {}
extension Wormfs_SetAttrRequest: NumberedRequest {}
extension Wormfs_SymlinkRequest: NumberedRequest {}
extension Wormfs_UnlinkRequest: NumberedRequest {}
extension Wormfs_XattrRequest: NumberedRequest {}

/// A request that may name the user for whom it is made.
protocol CallerRequest {
  var hasCaller: Bool { get }
  var caller: Wormfs_Caller { get }
}

extension Wormfs_CreateRequest: CallerRequest {}
extension Wormfs_LinkRequest: CallerRequest {}
extension Wormfs_LookupRequest: CallerRequest {}
extension Wormfs_MkdirRequest: CallerRequest {}
extension Wormfs_MknodRequest: CallerRequest {}
extension Wormfs_OpenRequest: CallerRequest {}
extension Wormfs_ReadDirRequest: CallerRequest {}
extension Wormfs_RenameRequest: CallerRequest {}
extension Wormfs_SetAttrRequest: CallerRequest {}
extension Wormfs_SymlinkRequest: CallerRequest {}
extension Wormfs_TruncateRequest: CallerRequest {}
extension Wormfs_UnlinkRequest: CallerRequest {}
extension Wormfs_XattrRequest: CallerRequest {}
