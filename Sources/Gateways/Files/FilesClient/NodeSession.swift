import Core
import Crypto
import Disk
import FileInterface
import FilesProtocol
import GRPC
import Namespace
import Protobuf
import Runtime
import Synchronization

/// The reason for which a call has no response.
enum CallError: Error {
  /// The error of the operation.
  case failed(FileOperationError)
  /// The node no longer knows the session; nothing was done.
  case sessionEnded
  /// The node is away. If `mayBeDone`, it has received the call.
  case disconnected(GRPCStatus, mayBeDone: Bool)

  /// The response has come after the open files were restored in the next session.
  static var lateResponse: CallError {
    .disconnected(GRPCStatus(.unavailable, "the session has ended"), mayBeDone: true)
  }
}

extension CallError: CustomStringConvertible {
  var description: String {
    switch self {
    case .failed(let error): error.description
    case .sessionEnded: "the session has ended"
    case .disconnected(let status, _): status.description
    }
  }
}

/// A session with a node: the context of calls.
final class NodeSession: Sendable {
  let name: String
  /// The time without a call after which the node ends the session.
  let lifetime: Duration
  /// The user may act as others.
  let isAdmin: Bool
  /// Changes when the node's machine restarts.
  let bootID: String
  /// The same for all sessions between which the node cannot have lost changes. Without marks, only the boot id tells.
  let run: String
  let offersDirectReads: Bool
  private let recordsRequests: Bool
  /// By the node's clock.
  private let opened: Timestamp
  private let latestMark: LockedValue<LogMark?>
  private let namespace: UUID
  private let channels: NodeChannels
  private let options: GRPCCallOptions
  private let address: Atomic<Int>
  private let requests = Atomic<UInt64>(0)
  private let notices = LockedValue<[HandleNotice: Set<UUID>]>([:])
  private let abandoned = Atomic(false)
  private let latestChange = Atomic<Int64>(0)

  init(
    _ response: Wormfs_OpenSessionResponse, node: Int, _ channels: NodeChannels
  ) throws(CallError) {
    guard let namespace = UUID(bytes: response.namespace.readable) else {
      throw .failed(FileOperationError(.inputOutput, "the node sent an invalid session"))
    }
    address = Atomic(node)
    offersDirectReads = response.directReads
    recordsRequests = response.recordsRequests
    opened = Timestamp(response.now) ?? Timestamp(nanoseconds: 0)
    self.channels = channels
    self.namespace = namespace
    name = response.session
    bootID = response.bootID
    run = response.mark.isEmpty ? response.bootID : String(response.epoch)
    latestMark = LockedValue(LogMark(response.mark))
    lifetime = .milliseconds(response.ttlMs)
    isAdmin = response.role == FileUser.Role.admin.rawValue
    var options = GRPCCallOptions()
    do {
      try options.metadata.append(FileSessionMetadata.name, response.session)
    } catch {
      throw .failed(FileOperationError(.inputOutput, "the node sent an invalid session: \(error)"))
    }
    self.options = options
  }

  /// The index of the node's address. It can change, since all nodes of a cluster lead to the same sessions.
  var node: Int {
    get { address.load(ordering: .relaxed) }
    set { address.store(newValue, ordering: .relaxed) }
  }

  /// True from before the open files are restored in the next session. A response that is read then is of no use: its lock
  /// or its unflushed write is not restored.
  var isAbandoned: Bool { abandoned.load(ordering: .acquiring) }

  func abandon() { abandoned.store(true, ordering: .releasing) }

  /// A number for a call that is not idempotent.
  func nextRequest() -> UInt64 { requests.wrappingAdd(1, ordering: .relaxed).newValue }

  /// The id of the file that a numbered request creates.
  func fileID(of request: UInt64) -> UUID { UUID(request: request, in: namespace) }

  /// Asks the node what became of a try in a session that has ended.
  func outcome(of doubt: RemoteFileSystem.Doubt) async throws(CallError) -> RequestOutcome {
    guard recordsRequests, doubt.session.recordsRequests else { return .unknown }
    var request = Wormfs_CheckRequestRequest()
    request.namespace = doubt.session.namespace.bytes
    request.request = doubt.request
    request.sentAfter = Wormfs_Time(max(doubt.session.opened, doubt.lastSeenChange))
    let response = try await call(Wormfs_WormFSService.Methods.checkRequest, request)
    switch response.outcome {
    case .executed: return .executed(InodeNumber(response.ino))
    case .notExecuted: return .notExecuted
    default: return .unknown
    }
  }

  /// The latest time of a change that a response has had. Whatever a later call changes gets a later time, since the node's
  /// clock for files never stands still or goes back.
  var lastSeenChange: Timestamp { Timestamp(nanoseconds: latestChange.load(ordering: .relaxed)) }

  /// Covers all changes whose responses have arrived; nil if the node sends no marks.
  var mark: LogMark? { latestMark.withLock { $0 } }

  /// Converts the attributes in a response.
  func received(_ message: Wormfs_Attr) throws(CallError) -> FileAttributes {
    guard let attributes = FileAttributes(message) else {
      throw .failed(FileOperationError(.inputOutput, "the node sent invalid attributes"))
    }
    latestChange.max(attributes.changed.nanoseconds, ordering: .relaxed)
    return attributes
  }

  // MARK: Calls

  /// Leaves a notice to the next calls, at the latest to the renewal of the session. Returns false if too many wait.
  func post(_ notice: HandleNotice, of handle: ByteBuffer) -> Bool {
    notices.withLock { notices in
      guard let id = UUID(bytes: handle.readable),
        notices[notice, default: []].count < HandleNotice.handlesMaximum
      else { return false }
      notices[notice, default: []].insert(id)
      return true
    }
  }

  /// Calls a method with one request and one response.
  ///
  /// - Parameter timeout: nil for none.
  func call<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ request: Request, lane: NodeChannels.Lane = .main,
    timeout: Duration? = nil
  ) async throws(CallError) -> Response {
    let sent = notices.withLock { $0 }
    let stream = try await start(method, lane: lane, timeout: timeout, notices: sent)
    defer {
      if stream.responses.trailingMetadata.text(HandleNotice.trailer) != nil {
        notices.withLock { for (notice, handles) in sent { $0[notice]?.subtract(handles) } }
      }
    }
    let response = try await stream.call { () throws(GRPCStatus) in
      try await stream.requests.send(request)
      try await stream.requests.finish()
      return try await stream.only()
    }
    if let mark = stream.responses.trailingMetadata.text(LogMark.trailer).flatMap({ LogMark($0) }) {
      latestMark.withLock { if mark.end >= $0?.end ?? 0 { $0 = mark } }
    }
    return response
  }

  func start<Request, Response>(
    _ method: GRPCMethod<Request, Response>, lane: NodeChannels.Lane = .main, timeout: Duration? = nil,
    notices: [HandleNotice: Set<UUID>] = [:]
  ) async throws(CallError) -> NodeCall<Request, Response> {
    var options = options
    options.timeout = timeout
    for (notice, handles) in notices where !handles.isEmpty {
      do { try options.metadata.append(notice.rawValue, HandleNotice.text(of: handles)) } catch {
        preconditionFailure("UUIDs are valid metadata")
      }
    }
    return try await channels.start(method, options, node: node, lane: lane)
  }
}

/// A call of a node.
struct NodeCall<Request: Message, Response: Message>: Sendable {
  let requests: GRPCRequestWriter<Request>
  let responses: GRPCResponseStream<Response>

  /// Runs `body`, and converts the status of the call.
  func call<Output>(_ body: () async throws(GRPCStatus) -> Output) async throws(CallError) -> Output {
    do { return try await body() } catch {
      let trailers = responses.trailingMetadata
      if trailers.text(FileSessionMetadata.name) != nil { throw .sessionEnded }
      let cause = FileOperationError(error, trailers: trailers)
      let isReported = trailers.text(FileOperationError.trailer) != nil
      // EINTR is for callers that have cancelled. To a program without a signal the kernel would return errno 512.
      if isReported ? cause.number == .interrupted && !Task.isCancelled : error.isDisconnection {
        throw .disconnected(error, mayBeDone: true)
      }
      throw .failed(cause)
    }
  }

  /// The only response.
  func only() async throws(GRPCStatus) -> Response {
    guard let response = try await responses.next() else {
      throw GRPCStatus(.internal, "the call succeeded without a response")
    }
    // The status follows the response.
    while try await responses.next() != nil {}
    return response
  }
}

extension GRPCStatus {
  /// True if the node or the connection ended during the call. Then a node may only report a cancellation.
  fileprivate var isDisconnection: Bool {
    switch code {
    case .unavailable, .deadlineExceeded: true
    case .cancelled: !Task.isCancelled
    default: false
    }
  }
}

/// Connections to the nodes: one for each event loop, node and lane.
final class NodeChannels: Sendable {
  enum Lane: Int, CaseIterable {
    case main
    /// For calls that wait for others. The concurrent calls of a connection are limited, and these must not keep out the ones for
    /// which they wait.
    case waiting
  }

  private let group: EventLoopGroup
  /// By event loop, node and lane.
  private let channels: [[[GRPCChannel]]]

  init(
    _ nodes: [GRPCChannel.Configuration], on group: EventLoopGroup,
    _ make: (GRPCChannel.Configuration, EventLoop) -> GRPCChannel
  ) {
    self.group = group
    channels = group.loops.map { loop in
      nodes.map { node in Lane.allCases.map { _ in make(node, loop) } }
    }
  }

  /// The current event loop, if it is one of the group.
  var currentLoop: EventLoop? {
    guard let loop = EventLoop.current, loop.index < group.loops.count, group.loops[loop.index] === loop
    else {
      return nil
    }
    return loop
  }

  func start<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ options: GRPCCallOptions, node: Int, lane: Lane
  ) async throws(CallError) -> NodeCall<Request, Response> {
    guard let loop = currentLoop else {
      preconditionFailure("calls are made on the event loops of the group")
    }
    do {
      let call = try await channels[loop.index][node][lane.rawValue].bidirectional(method, options)
      return NodeCall(requests: call.requests, responses: call.responses)
    } catch {
      if error.code == .cancelled && Task.isCancelled { throw .failed(FileOperationError(.interrupted)) }
      throw .disconnected(error, mayBeDone: false)
    }
  }

  func close() async {
    for channel in channels.joined().joined() { await channel.close(within: .zero) }
  }
}
