import COpenSSL
import CPostgres
import Glibc
import Runtime

/// An owner of a `PGconn` and its socket watch.
///
/// libpq never blocks here: the socket is non-blocking, and every wait is the event loop's.
///
/// `@unchecked Sendable`: used on its loop only, which the watch checks; the last reference may be dropped on
/// any thread.
final class PostgresHandle: @unchecked Sendable {
  /// The libpq connection. The pointer must not be kept across a suspension point, since the connection may
  /// be closed meanwhile.
  private(set) var connection: OpaquePointer?
  let loop: EventLoop
  private var watch: WatchedDescriptor?
  /// The relay that limits an untrusted server; nil for a trusted server.
  private(set) var relay: PostgresRelay?
  private var authentication = AuthenticationCheck()

  /// Takes ownership of a connection that is being established.
  init(_ connection: OpaquePointer, on loop: EventLoop) {
    self.connection = connection
    self.loop = loop
  }

  deinit { close() }

  func close() {
    guard let connection else { return }
    watch = nil
    relay?.stop()
    PQfinish(connection)
    self.connection = nil
  }

  /// Sends a request to cancel the running statement, without waiting. If it is lost, the statement ends at its timeout.
  func cancelStatement() {
    guard PQstatus(connection) == CONNECTION_OK, let pointer = PQgetCancel(connection) else { return }
    // The request is independent of the connection, and only the pool's thread uses it.
    nonisolated(unsafe) let request = pointer
    do {
      try loop.pool.start {
        var message = [CChar](repeating: 0, count: 256)
        PQcancel(request, &message, 256)
        PQfreeCancel(request)
      }
    } catch {
      PQfreeCancel(request)
    }
  }

  /// Drops the socket watch, because libpq may be about to open another socket.
  func unwatch() { watch = nil }

  /// Waits until the socket is ready for one of `interests`, or broken.
  func wait(
    for interests: WatchedDescriptor.Interest, until deadline: MonotonicInstant
  ) async throws(NetworkError) {
    guard let connection else { throw .closed }
    // Check for cancellation here, because the task never sleeps if the server never stops sending.
    if Task.isCancelled { throw .cancelled }
    // Data that OpenSSL has buffered and libpq has not read yet triggers no socket event.
    if interests.contains(.readable) && hasUndeliveredBytes { return }
    let watch: WatchedDescriptor
    if let present = self.watch {
      watch = present
    } else {
      let descriptor = PQsocket(connection)
      guard descriptor >= 0 else { throw .closed }
      watch = try WatchedDescriptor(descriptor, on: loop)
      self.watch = watch
    }
    try await watch.wait(for: interests, until: deadline)
  }

  private var hasUndeliveredBytes: Bool {
    guard let session = PQsslStruct(connection, "OpenSSL") else { return false }
    return SSL_pending(OpaquePointer(session)) > 0
  }

  /// libpq's error message for the connection.
  var errorMessage: String {
    let text = PostgresErrorMapper.singleLine(PQerrorMessage(connection))
    return text.isEmpty ? "connection closed" : text
  }

  /// True if an idle connection is still open and has no unexpected reply.
  func isQuiet() -> Bool {
    guard let connection, PQstatus(connection) == CONNECTION_OK else { return false }
    // Notices and changed settings are harmless. They are consumed to find out whether the end of the stream
    // follows. A connection that has never been used has no watch.
    for _ in 0..<Self.readsMaximum where watch?.isReady(for: .readable) != false {
      guard PQconsumeInput(connection) == 1, PQisBusy(connection) == 0 else { return false }
    }
    return PQstatus(connection) == CONNECTION_OK
  }

  /// The number of reads that check an idle connection before its use: one for a final error message, one for
  /// the end of the stream, and one spare.
  private static let readsMaximum = 3
}

/// Connecting. The event loop resolves host names, because libpq would block. Each address gets an equal
/// share of the remaining time, so that an address that drops packets does not use up the timeout.
extension PostgresHandle {
  /// libpq's connection keywords for one address.
  struct Endpoint: Hashable, Sendable {
    var host = ""
    var hostaddr = ""
    var port = ""
  }

  /// Connects to the first reachable address.
  static func connect(
    _ settings: PostgresSettings, on loop: EventLoop
  ) async throws(DatabaseError) -> PostgresHandle {
    precondition(loop.isCurrent, "connect on the loop that the connection will live on")
    let deadline = loop.deadline(in: settings.connectTimeout)
    let endpoints = try await endpoints(settings, on: loop)
    var last = DatabaseError.cannotOpen(target: settings.target, reason: "no address")
    for (index, endpoint) in endpoints.enumerated() {
      let share = loop.now.advanced(by: deadline.since(loop.now) / (endpoints.count - index))
      do {
        return try await connect(to: endpoint, settings, on: loop, until: share)
      } catch {
        if error == .cancelled { throw error }
        last = error
      }
    }
    throw last
  }

  /// Resolves the settings to one endpoint per address of each host.
  static func endpoints(_ settings: PostgresSettings, on loop: EventLoop) async throws(DatabaseError)
    -> [Endpoint]
  {
    // Only libpq reads service files, which name their own hosts.
    if settings.parameters["service"] != nil { return [Endpoint()] }
    let hosts = PostgresSettings.list(settings.parameters["host"])
    let addresses = PostgresSettings.list(settings.parameters["hostaddr"])
    let ports = PostgresSettings.list(settings.parameters["port"])
    let count = max(hosts.count, addresses.count)
    for (name, list) in [("host", hosts), ("hostaddr", addresses), ("port", ports)]
    where list.count != count && list != [""] && !(name == "port" && list.count == 1) {
      throw .cannotOpen(
        target: settings.target, reason: "\(list.count) values of \(name) do not match \(count) hosts")
    }
    var endpoints: [Endpoint] = []
    for index in 0..<count {
      let endpoint = Endpoint(
        host: index < hosts.count ? hosts[index] : "",
        hostaddr: index < addresses.count ? addresses[index] : "",
        port: ports.count == 1 ? ports[0] : ports[index])
      if endpoint.host.isEmpty || !endpoint.hostaddr.isEmpty || "/@".contains(endpoint.host.prefix(1)) {
        endpoints.append(endpoint)
        continue
      }
      for address in try await resolve(endpoint.host, settings, on: loop) {
        endpoints.append(Endpoint(host: endpoint.host, hostaddr: address, port: endpoint.port))
      }
    }
    return endpoints
  }

  private static func resolve(
    _ host: String, _ settings: PostgresSettings, on loop: EventLoop
  ) async throws(DatabaseError) -> [String] {
    do {
      return try await loop.resolve(host, port: 0).compactMap { address in
        if case .ip(let ip, _) = address { ip.description } else { nil }
      }
    } catch .cancelled {
      throw .cancelled
    } catch .unknownHost(_, let reason) {
      throw .cannotOpen(target: settings.target, reason: "\(host): \(reason)")
    } catch {
      throw .cannotOpen(target: settings.target, reason: "\(host): \(error)")
    }
  }

  private static func connect(
    to endpoint: Endpoint, _ settings: PostgresSettings, on loop: EventLoop, until deadline: MonotonicInstant
  ) async throws(DatabaseError) -> PostgresHandle {
    let handle = try start(settings.connectionParameters(at: endpoint), settings, on: loop)
    do {
      try await handle.finishConnecting(settings, until: deadline)
      return handle
    } catch {
      handle.close()
      throw error
    }
  }

  private static func start(
    _ parameters: [(String, String)], _ settings: PostgresSettings, on loop: EventLoop
  ) throws(DatabaseError) -> PostgresHandle {
    // libpq copies the strings.
    let keywords = parameters.map { strdup($0.0) }
    let values = parameters.map { strdup($0.1) }
    defer { for text in keywords + values { free(text) } }
    let connection = PQconnectStartParams(
      keywords.map { UnsafePointer($0) } + [nil], values.map { UnsafePointer($0) } + [nil], 0)
    guard let connection else {
      throw .cannotOpen(target: settings.target, reason: "out of memory")
    }
    // Without a receiver libpq prints notices to stderr.
    PQsetNoticeReceiver(connection, { _, _ in }, nil)
    // Needed to get the SQLSTATE of a rejected connection.
    PQsetErrorVerbosity(connection, PQERRORS_VERBOSE)
    return PostgresHandle(connection, on: loop)
  }

  private func finishConnecting(
    _ settings: PostgresSettings, until deadline: MonotonicInstant
  ) async throws(DatabaseError) {
    // libpq requires waiting for writability before the first poll.
    var step = PQstatus(connection) == CONNECTION_BAD ? PGRES_POLLING_FAILED : PGRES_POLLING_WRITING
    while true {
      switch step {
      case PGRES_POLLING_OK:
        PQsetErrorVerbosity(connection, PQERRORS_DEFAULT)
        guard PQsetnonblocking(connection, 1) == 0, PQenterPipelineMode(connection) == 1 else {
          throw .cannotOpen(target: settings.target, reason: errorMessage)
        }
        return try checkServer(settings)
      case PGRES_POLLING_READING:
        try startRelay(settings)
        try await waitForServer(.readable, settings, until: deadline)
        if let reason = relay?.refusal ?? checkAuthentication() {
          throw .cannotOpen(target: settings.target, reason: reason)
        }
      case PGRES_POLLING_WRITING: try await waitForServer(.writable, settings, until: deadline)
      default: throw connectError(settings)
      }
      unwatch()
      step = PQconnectPoll(connection)
    }
  }

  /// Replaces libpq's socket with a relay before libpq reads from it, unless the server is trusted.
  private func startRelay(_ settings: PostgresSettings) throws(DatabaseError) {
    let descriptor = PQsocket(connection)
    guard let limit = settings.heldBytesMaximum, relay?.isBehind(descriptor) != true else { return }
    relay?.stop()
    authentication = AuthenticationCheck()
    do { relay = try PostgresRelay(replacing: descriptor, bytesMaximum: limit, on: loop) } catch {
      throw .cannotOpen(target: settings.target, reason: "\(error)")
    }
  }

  /// Peeks at the bytes that libpq is about to read, and returns the reason for refusing them. No other bytes
  /// can arrive in between, because the relay runs on the same loop.
  private func checkAuthentication() -> String? {
    guard relay != nil, PQstatus(connection) == CONNECTION_AWAITING_RESPONSE else { return nil }
    let limit = AuthenticationCheck.bytesMaximum + 1
    var bytes = [UInt8](repeating: 0, count: limit)
    let count: Int
    if let session = PQsslStruct(connection, "OpenSSL") {
      count = Int(SSL_peek(OpaquePointer(session), &bytes, Int32(limit)))
    } else {
      count = recv(PQsocket(connection), &bytes, limit, Int32(MSG_PEEK))
    }
    // An error is left for libpq's own read.
    return count > 0 ? authentication.add(bytes[..<count]) : nil
  }

  private func waitForServer(
    _ interest: WatchedDescriptor.Interest, _ settings: PostgresSettings, until deadline: MonotonicInstant
  ) async throws(DatabaseError) {
    do {
      try await wait(for: interest, until: deadline)
    } catch .cancelled {
      throw .cancelled
    } catch .timedOut {
      throw .cannotOpen(target: settings.target, reason: "connection timed out")
    } catch {
      throw .cannotOpen(target: settings.target, reason: "\(error)")
    }
  }

  private func connectError(_ settings: PostgresSettings) -> DatabaseError {
    let (state, reason) = PostgresErrorMapper.parseConnectError(errorMessage)
    if state == "53300" { return .overloaded(target: settings.target, reason: reason) }
    return .cannotOpen(target: settings.target, reason: state.isEmpty ? reason : "\(reason) (\(state))")
  }

  private func checkServer(_ settings: PostgresSettings) throws(DatabaseError) {
    if settings.requiresPassword && PQconnectionUsedPassword(connection) == 0 {
      throw .cannotOpen(
        target: settings.target, reason: "the server must ask for the password: see its pg_hba.conf")
    }
    let encoding = PQparameterStatus(connection, "server_encoding").map { String(cString: $0) } ?? "unknown"
    guard encoding == "UTF8" else {
      throw .cannotOpen(
        target: settings.target, reason: "the database encoding is \(encoding), but must be UTF8")
    }
    let version = PQserverVersion(connection)
    guard version >= Self.versionMinimum else {
      throw .cannotOpen(
        target: settings.target,
        reason: "server version \(version / 10_000) is too old, 12 or newer is required")
    }
  }

  /// The oldest supported server; earlier releases no longer get security fixes.
  static let versionMinimum: Int32 = 120_000
}

extension PostgresSettings {
  /// Returns libpq's keywords for one endpoint. The connection string overrides the defaults.
  func connectionParameters(at endpoint: PostgresHandle.Endpoint) -> [(String, String)] {
    var all: [String: String] = [
      "application_name": Self.applicationName,
      // GSS encryption would look up Kerberos tickets with blocking calls.
      "gssencmode": "disable",
      "keepalives": "1",
      "keepalives_idle": "30",
      "keepalives_interval": "10",
      "keepalives_count": "3",
      "tcp_user_timeout": String(unacknowledgedTimeout.wholeMilliseconds),
    ]
    for (name, value) in currentParameters { all[name] = value }
    // Not configurable, since values are decoded as UTF-8.
    all["client_encoding"] = "UTF8"
    for (name, value) in [("host", endpoint.host), ("hostaddr", endpoint.hostaddr), ("port", endpoint.port)] {
      all[name] = value.isEmpty ? nil : value
    }
    return all.map { ($0.key, $0.value) }
  }
}
