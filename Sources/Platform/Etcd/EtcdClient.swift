public import Core
import GRPC
import HTTPClient
public import Observability
import Protobuf
public import Runtime
public import TLS

/// A client of an etcd cluster, for single keys and for the list of members. Any task may use it.
///
/// Requests go to one endpoint until it fails, and then to the next. A read tries each endpoint once, with `timeout` for each.
/// A change is sent at most once, and takes at most `timeout`. A change of the members begins with a read.
public final class EtcdClient: Sendable {
  public enum SwapResult: Hashable, Sendable {
    case swapped
    /// Nothing was written. `current` is nil if the key does not exist.
    case differs(current: [UInt8]?)
  }

  private struct State {
    /// The endpoints in the order in which they are tried.
    var order: [HostPort] = []
    var channels: [HostPort: GRPCChannel] = [:]
    var tls: TLSClientContext?
  }

  private let loop: EventLoop
  private let logger: Logger
  private let state = LockedValue(State())

  /// - Parameters:
  ///   - endpoints: the client ports of the members, the preferred one first.
  ///   - tls: nil for plain HTTP.
  ///   - loop: runs the connections, which close when the client is released.
  public init(endpoints: [HostPort], tls: TLSClientContext?, on loop: EventLoop, logger: Logger) {
    self.loop = loop
    self.logger = logger
    setTLS(tls)
    setEndpoints(endpoints)
  }

  /// The endpoints, beginning with the one that gets the next request.
  public var endpoints: [HostPort] { state.withLock { $0.order } }

  /// Replaces the endpoints. Those that remain keep their connections and their order, and new ones come after them.
  public func setEndpoints(_ endpoints: [HostPort]) {
    state.withLock { state in
      state.order.removeAll { !endpoints.contains($0) }
      for endpoint in endpoints where !state.order.contains(endpoint) { state.order.append(endpoint) }
      state.channels = state.channels.filter { endpoints.contains($0.key) }
    }
  }

  /// Replaces the certificates. No further request uses a connection that was made with the former ones.
  public func setTLS(_ tls: TLSClientContext?) {
    state.withLock {
      $0.tls = tls
      $0.channels = [:]
    }
  }

  // MARK: Keys

  /// Returns the value of a key, or nil if the key does not exist.
  ///
  /// - Parameter serializable: reads the member's own copy, which needs no quorum and may be arbitrarily old.
  public func get(_ key: String, serializable: Bool, timeout: Duration) async throws(EtcdError) -> [UInt8]? {
    try await read { endpoint throws(EtcdError) in
      try await get(key, serializable: serializable, from: endpoint, timeout: timeout)
    }
  }

  /// Reads a key from one member, which need not be among the endpoints. A learner serves only serializable reads.
  public func get(
    _ key: String, serializable: Bool, from endpoint: HostPort, timeout: Duration
  ) async throws(EtcdError) -> [UInt8]? {
    var request = WireRangeRequest()
    request.key = ByteBuffer(key)
    request.serializable = serializable
    return try await call(WireKVService.Methods.range, request, at: endpoint, timeout: timeout).value
  }

  /// Writes `new` if the key has exactly the value `old`, or does not exist and `old` is nil.
  ///
  /// - Throws: any error means that the outcome is unknown: the swap may have been applied, or may be applied later.
  public func swap(
    _ key: String, from old: [UInt8]?, to new: [UInt8], timeout: Duration
  ) async throws(EtcdError) -> SwapResult {
    let key = ByteBuffer(key)
    var comparison = WireComparison()
    comparison.key = key
    if let old {
      comparison.target = .value
      comparison.operand = .value(ByteBuffer(old))
    } else {
      comparison.target = .version
      comparison.operand = .version(0)
    }
    var write = WireTxnRequest.Operation()
    var read = WireTxnRequest.Operation()
    write.put.key = key
    write.put.value = ByteBuffer(new)
    read.range.key = key
    var request = WireTxnRequest()
    request.comparisons = [comparison]
    request.success = [write]
    request.failure = [read]
    let response = try await change(WireKVService.Methods.txn, request, timeout: timeout)
    return response.succeeded ? .swapped : .differs(current: response.outcomes.first?.range.value)
  }

  // MARK: Members

  /// Lists the members, including learners.
  ///
  /// - Parameter serializable: returns one member's own list, which needs no quorum and may be arbitrarily old.
  public func members(serializable: Bool = false, timeout: Duration) async throws(EtcdError) -> [EtcdMember] {
    try await read { endpoint throws(EtcdError) in
      let deadline = loop.time.monotonic.advanced(by: timeout)
      // etcd 3.4 always returns its own list. After a linearizable read of any key, that list is up to date.
      if !serializable { _ = try await get("/", serializable: false, from: endpoint, timeout: timeout) }
      return try await members(of: endpoint, timeout: timeLeft(until: deadline))
    }
  }

  /// Returns one member's own list. That member need not be among the endpoints.
  public func members(of endpoint: HostPort, timeout: Duration) async throws(EtcdError) -> [EtcdMember] {
    let response = try await call(
      WireClusterService.Methods.memberList, WireMemberListRequest(), at: endpoint, timeout: timeout)
    return response.members.map(EtcdMember.init)
  }

  /// Adds a member that receives the data but does not vote. Its server is started afterwards.
  @discardableResult
  public func addLearner(peerURL: String, timeout: Duration) async throws(EtcdError) -> EtcdMember {
    var request = WireMemberAddRequest()
    request.peerUrls = [peerURL]
    request.isLearner = true
    return EtcdMember(
      try await changeMembers(WireClusterService.Methods.memberAdd, request, timeout: timeout).member)
  }

  /// Makes a learner a voter.
  public func promote(_ id: EtcdMember.ID, timeout: Duration) async throws(EtcdError) {
    var request = WireMemberRequest()
    request.id = id
    _ = try await changeMembers(WireClusterService.Methods.memberPromote, request, timeout: timeout)
  }

  /// Removes a member. Its data directory cannot be used again.
  public func remove(_ id: EtcdMember.ID, timeout: Duration) async throws(EtcdError) {
    var request = WireMemberRequest()
    request.id = id
    _ = try await changeMembers(WireClusterService.Methods.memberRemove, request, timeout: timeout)
  }

  /// Returns the status of one member, which need not be among the endpoints. It needs no quorum.
  public func status(of endpoint: HostPort, timeout: Duration) async throws(EtcdError) -> EtcdStatus {
    let response = try await call(
      WireMaintenanceService.Methods.status, WireStatusRequest(), at: endpoint, timeout: timeout)
    return EtcdStatus(
      version: response.version, clusterID: response.header.clusterID, memberID: response.header.memberID,
      leader: response.leader == 0 ? nil : response.leader, isLearner: response.isLearner)
  }

  // MARK: Choosing an endpoint

  private func read<Output>(
    _ attempt: (HostPort) async throws(EtcdError) -> Output
  ) async throws(EtcdError) -> Output {
    var failure = EtcdError.noEndpoints
    for endpoint in endpoints {
      do throws(EtcdError) {
        return try await attempt(endpoint)
      } catch {
        if error == .cancelled { throw error }
        failure = error
      }
    }
    throw failure
  }

  /// Sends a request to the first endpoint that can be connected to.
  private func change<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ request: Request, timeout: Duration
  ) async throws(EtcdError) -> Response {
    let deadline = loop.time.monotonic.advanced(by: timeout)
    var failure = EtcdError.noEndpoints
    for endpoint in endpoints {
      do throws(EtcdError) {
        return try await call(method, request, at: endpoint, timeout: timeLeft(until: deadline))
      } catch {
        guard case .unreachable = error, loop.time.monotonic < deadline else { throw error }
        failure = error
      }
    }
    throw failure
  }

  /// etcd responds to a change of the members before its Raft library counts that as applied, and a next one that arrives in between
  /// is dropped without a response (etcd's issue 14040). A linearizable read returns only after that gap.
  private func changeMembers<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ request: Request, timeout: Duration
  ) async throws(EtcdError) -> Response {
    _ = try await get("/", serializable: false, timeout: timeout)
    return try await change(method, request, timeout: timeout)
  }

  private func timeLeft(until deadline: MonotonicInstant) -> Duration {
    deadline.since(min(loop.time.monotonic, deadline))
  }

  private func call<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ request: Request, at endpoint: HostPort, timeout: Duration
  ) async throws(EtcdError) -> Response {
    // From any other thread, each step of the call would be a trip to the connection's loop and back.
    guard loop.isCurrent else {
      return try await loop.run { () async throws(EtcdError) in
        try await self.call(method, request, at: endpoint, timeout: timeout)
      }
    }
    let channel = channel(to: endpoint)
    // Releasing a channel aborts its calls, and another task may drop it from the state.
    defer { withExtendedLifetime(channel) {} }
    var wasSent = false
    do throws(GRPCStatus) {
      let options = GRPCCallOptions(timeout: timeout)
      let stream = try await channel.open(method.path, options)
      wasSent = true
      return try await OpenedCall(stream: stream).unary(method, request, options)
    } catch {
      if Task.isCancelled { throw .cancelled }
      let failure = wasSent ? EtcdError(error, from: endpoint) : .unreachable(endpoint, reason: error.message)
      switch failure {
      case .unreachable, .failed:
        // After a network partition, TCP may not retransmit on the old connection for minutes.
        demote(endpoint, disconnecting: wasSent && error.code == .deadlineExceeded)
        logger.debug(
          "etcd request failed", ["method": .string(method.path.method), "error": .error(failure)])
      default: break
      }
      throw failure
    }
  }

  /// Moves an endpoint to the end of the order.
  public func demote(_ endpoint: HostPort, disconnecting: Bool = false) {
    state.withLock { state in
      guard let index = state.order.firstIndex(of: endpoint) else { return }
      state.order.append(state.order.remove(at: index))
      if disconnecting { state.channels[endpoint] = nil }
    }
  }

  private func channel(to endpoint: HostPort) -> GRPCChannel {
    state.withLock { state in
      if let channel = state.channels[endpoint] { return channel }
      var configuration = GRPCChannel.Configuration(host: endpoint.host, port: endpoint.port)
      configuration.tls = state.tls
      // A member that has returned may be the only way to a quorum.
      configuration.backoffMaximum = .milliseconds(250)
      configuration.connectTimeout = .seconds(5)
      let channel = GRPCChannel(configuration, on: loop, logger: logger)
      if state.order.contains(endpoint) { state.channels[endpoint] = channel }
      return channel
    }
  }
}

/// A call that has a connection already. Opening it separately distinguishes requests that were never sent.
private struct OpenedCall: GRPCTransport {
  let stream: any GRPCClientStream

  func open(_ path: GRPCPath, _ options: GRPCCallOptions) -> any GRPCClientStream { stream }
}

extension WireRangeResponse {
  fileprivate var value: [UInt8]? { entries.first.map { Array($0.value) } }
}

/// A member of an etcd cluster.
public struct EtcdMember: Hashable, Sendable, Identifiable {
  public var id: UInt64
  /// Empty until the member has started.
  public var name: String
  /// The address for other members. Of several, this is the first.
  public var peerURL: String
  /// The address for clients; nil until the member has started.
  public var endpoint: HostPort?
  public var isLearner: Bool

  public init(id: UInt64, name: String, peerURL: String, endpoint: HostPort? = nil, isLearner: Bool) {
    self.id = id
    self.name = name
    self.peerURL = peerURL
    self.endpoint = endpoint
    self.isLearner = isLearner
  }

  fileprivate init(_ member: WireMember) {
    // A URL that does not parse is that of a Unix socket, which this client cannot use.
    let url = member.clientUrls.compactMap { try? HTTPClientURL($0) }.first
    self.init(
      id: member.id, name: member.name, peerURL: member.peerUrls.first ?? "",
      endpoint: url.map { HostPort(host: $0.host, port: $0.port) }, isLearner: member.isLearner)
  }

  /// True once the member has joined the cluster. It may have stopped since.
  public var hasStarted: Bool { !name.isEmpty }
}

/// One member's report about itself.
public struct EtcdStatus: Hashable, Sendable {
  public let version: String
  public let clusterID: UInt64
  public let memberID: EtcdMember.ID
  /// etcd's own leader; nil while the member knows none.
  public let leader: EtcdMember.ID?
  public let isLearner: Bool
}

/// A failed request to etcd.
public enum EtcdError: Error, Hashable, Sendable {
  case noEndpoints
  /// There was no connection, so the request was not sent.
  case unreachable(HostPort, reason: String)
  /// A timeout, a lost connection or an error of the member. A change may have been applied, or may be applied later.
  case failed(HostPort, reason: String)
  /// The task was cancelled. A change may have been applied, or may be applied later.
  case cancelled
  /// etcd changes its members only after the voters have been connected for 5 seconds, and if the quorum survives.
  case unhealthyCluster
  case learnerNotInSync
  /// The member to be promoted is a voter already.
  case notLearner
  case tooManyLearners
  /// A member has this peer URL already.
  case memberExists
  case memberNotFound

  /// etcd gives the same code to many refusals, so its own clients also recognize them by their messages.
  fileprivate init(_ status: GRPCStatus, from endpoint: HostPort) {
    self =
      switch status.message {
      case "etcdserver: unhealthy cluster",
        "etcdserver: re-configuration failed due to not enough started members":
        .unhealthyCluster
      case "etcdserver: can only promote a learner member which is in sync with leader": .learnerNotInSync
      case "etcdserver: can only promote a learner member": .notLearner
      case "etcdserver: too many learner members in cluster": .tooManyLearners
      case "etcdserver: Peer URLs already exists", "etcdserver: member ID already exist": .memberExists
      case "etcdserver: member not found": .memberNotFound
      default: .failed(endpoint, reason: status.description)
      }
  }
}

extension EtcdError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .noEndpoints: "no endpoint of etcd is known"
    case .unreachable(let endpoint, let reason): "etcd at \(endpoint) is unreachable: \(reason)"
    case .failed(let endpoint, let reason): "the request to etcd at \(endpoint) failed: \(reason)"
    case .cancelled: "the request to etcd was cancelled"
    case .unhealthyCluster:
      "etcd refuses to change its members until enough of them have been connected for 5 seconds"
    case .learnerNotInSync: "the etcd learner has not caught up yet"
    case .notLearner: "the etcd member is a voter already"
    case .tooManyLearners: "etcd has a learner already"
    case .memberExists: "etcd has a member with this peer URL already"
    case .memberNotFound: "etcd has no such member"
    }
  }
}
