import Runtime

/// The health of services for `grpc.health.v1.Health`. Thread-safe.
public final class GRPCHealth: Sendable {
  public enum Status: Sendable {
    case unknown
    case serving
    case notServing
  }

  public enum Limit {
    /// Concurrent watches of all services together.
    public static let watchers = 1024
    /// The limit that the protocol defines.
    public static let listedServices = 100
    /// Watched services need not be known, and their names are stored.
    public static let serviceNameBytes = 1024
  }

  private struct State {
    var statuses: [String: Status]
    var isShutDown = false
    /// Signals of watches by service and watch number.
    var watchers: [String: [UInt64: AsyncStream<Void>.Continuation]] = [:]
    var watcherCount = 0
    var nextNumber: UInt64 = 0
  }

  private let state: LockedValue<State>

  /// - Parameter status: the status of the whole server, the service with an empty name.
  public init(_ status: Status = .serving) {
    state = LockedValue(State(statuses: ["": status]))
  }

  /// The service to register.
  public var service: GRPCService {
    Grpc_Health_V1_HealthService.service(HealthRPCService(health: self)).asPublic
  }

  // MARK: Setting

  /// Sets the status of a service; an empty name means the whole server. Has no effect after `shutDown`.
  public func set(_ status: Status, of service: String = "") {
    change { $0.statuses[service] = status }
  }

  /// Makes a service unknown.
  public func remove(_ service: String) {
    change { $0.statuses[service] = nil }
  }

  /// Sets all services to `notServing` permanently and ends all watches, so that draining the server does not
  /// wait for them.
  public func shutDown() {
    change { state in
      for service in state.statuses.keys { state.statuses[service] = .notServing }
      state.isShutDown = true
    }
  }

  private func change(_ body: (inout State) -> Void) {
    let woken = state.withLock { state -> [AsyncStream<Void>.Continuation] in
      if state.isShutDown { return [] }
      let before = state.statuses
      body(&state)
      return state.watchers.filter { state.isShutDown || before[$0.key] != state.statuses[$0.key] }
        .flatMap(\.value.values)
    }
    for watcher in woken { watcher.yield() }
  }

  // MARK: Reading

  /// nil for an unknown service.
  public func status(of service: String = "") -> Status? { state.withLock { $0.statuses[service] } }

  /// The status, and true if it is final.
  func report(of service: String) -> (status: Status?, isLast: Bool) {
    state.withLock { ($0.statuses[service], $0.isShutDown) }
  }

  var statuses: [String: Status] { state.withLock { $0.statuses } }

  /// Starts watching a service.
  ///
  /// - Returns: the number for `endWatch`, and a coalescing signal for changes.
  func watch(_ service: String) throws(GRPCStatus) -> (number: UInt64, changes: AsyncStream<Void>) {
    guard service.utf8.count <= Limit.serviceNameBytes else {
      throw GRPCStatus(.invalidArgument, "the service name exceeds \(Limit.serviceNameBytes) bytes")
    }
    let (changes, signal) = AsyncStream<Void>.makeStream(bufferingPolicy: .bufferingNewest(1))
    let number = try state.withLock { (state) throws(GRPCStatus) in
      guard state.watcherCount < Limit.watchers else {
        throw GRPCStatus(.resourceExhausted, "the limit of \(Limit.watchers) concurrent watches is reached")
      }
      state.watcherCount += 1
      state.nextNumber += 1
      state.watchers[service, default: [:]][state.nextNumber] = signal
      return state.nextNumber
    }
    return (number, changes)
  }

  func endWatch(_ number: UInt64, of service: String) {
    state.withLock { state in
      state.watchers[service]?[number] = nil
      if state.watchers[service]?.isEmpty == true { state.watchers[service] = nil }
      state.watcherCount -= 1
    }
  }
}

/// The implementation of `grpc.health.v1.Health`.
struct HealthRPCService: Grpc_Health_V1_HealthServiceProvider {
  typealias Response = Grpc_Health_V1_HealthCheckResponse

  let health: GRPCHealth

  func check(
    _ request: Grpc_Health_V1_HealthCheckRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Response {
    guard let status = health.status(of: request.service) else {
      throw GRPCStatus(.notFound, "unknown service")
    }
    return response(status)
  }

  func list(
    _ request: Grpc_Health_V1_HealthListRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Grpc_Health_V1_HealthListResponse {
    let statuses = health.statuses
    guard statuses.count <= GRPCHealth.Limit.listedServices else {
      throw GRPCStatus(
        .resourceExhausted, "more than \(GRPCHealth.Limit.listedServices) services; check them individually")
    }
    var list = Grpc_Health_V1_HealthListResponse()
    list.statuses = statuses.mapValues(response)
    return list
  }

  func watch(
    _ request: Grpc_Health_V1_HealthCheckRequest, _ responses: GRPCResponseWriter<Response>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    let service = request.service
    let (number, changes) = try health.watch(service)
    defer { health.endWatch(number, of: service) }
    var lastSent: Response?
    var signals = changes.makeAsyncIterator()
    repeat {
      // Intermediate states are skipped for slow clients.
      let report = health.report(of: service)
      let current = response(report.status)
      if current != lastSent { try await responses.send(current) }
      lastSent = current
      if report.isLast { throw GRPCStatus(.unavailable, "the server is shutting down") }
    } while await signals.next() != nil
    throw GRPCStatus(.cancelled, "the watch was cancelled")
  }

  private func response(_ status: GRPCHealth.Status?) -> Response {
    var response = Response()
    response.status =
      switch status {
      case nil: .serviceUnknown
      case .unknown: .unknown
      case .serving: .serving
      case .notServing: .notServing
      }
    return response
  }
}
