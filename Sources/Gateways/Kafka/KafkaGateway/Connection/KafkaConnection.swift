import Core
import EventLog
import KafkaProtocol
import Observability
import Runtime
import TLS

/// A connection of a Kafka client.
///
/// One task reads requests, the other handles them in order and sends the responses. Appends are queued as soon as
/// their requests are read, so that those of one connection share syncs; every other call waits for the appends
/// before it.
struct KafkaConnection {
  private let shared: ConnectionDependencies
  private let session: ClientSession
  /// The connection is idle until the client has logged in and sent a request.
  private let activity: ConnectionActivity

  static func serve(_ transport: consuming Transport, _ shared: ConnectionDependencies) async {
    shared.metrics.connections.increment()
    defer { shared.metrics.connections.decrement() }
    guard let local = transport.localAddress, let peer = transport.peerAddress else { return }
    // Clients give up when their credentials are refused, but try another broker when a connection ends.
    if await shared.broker.cluster?.updatePrincipals() == false { return shared.metrics.closed("starting") }
    let loop = transport.loop
    let requests = RequestQueue(loop)
    let session = ClientSession(
      loop: loop, requests: requests, memory: shared.responseMemory,
      fetches: FetchSessionSlot(shared.fetchSessionMemory), host: peer.ip.map { "/\($0)" } ?? "/",
      advertised: shared.configuration.advertised ?? HostPort(advertising: local),
      authentication: shared.broker.authenticator.begin(
        isPrivate: transport.security != nil || peer.ip?.isLoopback ?? true,
        certificate: transport.security?.peerCertificate?.principalNames ?? []))
    // TLS has to read the bytes that it encrypts.
    session.sendsFiles = shared.configuration.sendsFiles && transport.security == nil
    let connection = KafkaConnection(shared: shared, session: session, activity: transport.activity)
    let _: (Void, Void) = await transport.split(
      reading: { reader in
        await connection.read(reader)
        requests.finish()
      },
      writing: { writer in await connection.respond(writer) })
  }

  // MARK: Reading

  private func read(_ reader: consuming TransportReader) async {
    do throws(NetworkError) {
      while let entry = try await nextRequest(&reader) { await session.requests.append(entry) }
    } catch {
      switch error {
      case .closed, .cancelled, .draining, .timedOut: break
      default: shared.logger.debug("reading from Kafka client failed", fields(["cause": .error(error)]))
      }
    }
  }

  /// The next request; nil when the connection ends.
  private func nextRequest(
    _ reader: inout TransportReader
  ) async throws(NetworkError) -> RequestQueue.Entry? {
    while reader.input.count < 4 {
      guard try await receive(&reader, isBetweenRequests: reader.input.isEmpty) else { return nil }
    }
    let length = reader.input.withReadableBytes { Int(Int32(bigEndian: $0.loadUnaligned(as: Int32.self))) }
    // Until the client is known, it can only send what authenticates it.
    let maximum =
      session.authentication.isComplete
      ? shared.configuration.requestBytesMaximum : AuthenticationState.requestBytesMaximum
    guard length >= Self.headerBytes && length <= maximum else {
      close(
        "malformed", "Kafka request refused", ["found": .string(Self.protocolName(of: reader.input, length))])
      return nil
    }
    let memory: RequestMemory.Permits?
    do throws(CancellationError) {
      memory = try await shared.requestMemory.reserve(bytes: length, for: session.rights.account)
    } catch {
      throw .cancelled
    }
    reader.inputBytesMaximum = max(1 << 20, length + 4)
    // A buffer that grows while it fills is copied several times. Receiving needs some space beyond the end.
    if memory != nil && reader.input.count < length {
      reader.input.reserve(length - reader.input.count + 8192)
    }
    while reader.input.count < length + 4 {
      guard try await receive(&reader, isBetweenRequests: false) else { return nil }
    }
    reader.input.consume(4)
    let bytes = reader.input.split(length)
    do throws(MessageCodingError) {
      return RequestQueue.Entry(frame: try RequestFrame(parsing: bytes), memory: memory)
    } catch {
      close("malformed", "Kafka request refused", ["cause": .error(error)])
      return nil
    }
  }

  /// Key, version, correlation id and the length of the client id.
  private static let headerBytes = 10

  /// Receives more bytes; false at the end of the connection.
  private func receive(
    _ reader: inout TransportReader, isBetweenRequests: Bool
  ) async throws(NetworkError) -> Bool {
    let idle = shared.configuration.idleTimeout
    let stall = shared.configuration.stallTimeout
    while true {
      do throws(NetworkError) {
        return try await reader.receive(
          until: session.loop.deadline(in: isBetweenRequests ? idle : min(idle, stall)),
          yieldsToDraining: isBetweenRequests) > 0
      } catch .timedOut {
        // The client waits for a response, for example until a group's other members have joined.
        if isBetweenRequests && session.requests.isBusy { continue }
        close("idle", "idle Kafka connection closed", [:])
        return false
      }
    }
  }

  /// Names the protocol of a client that speaks another one.
  private static func protocolName(of input: ByteBuffer, _ length: Int) -> String {
    switch length >> 8 {
    case 0x160301, 0x160302, 0x160303: "a TLS handshake on a port without TLS"
    case 0x474554, 0x504f53, 0x484541, 0x505554: "an HTTP request"
    default: "a length of \(length) bytes"
    }
  }

  // MARK: Responding

  private func respond(_ writer: consuming TransportWriter) async {
    do throws(NetworkError) {
      try await handleRequests(&writer)
      try await writer.flush(until: session.loop.deadline(in: shared.configuration.responseTimeout))
    } catch {
      if error == .timedOut { close("slow", "Kafka client receives too slowly, connection closed", [:]) }
    }
    // Ends the reading task, too.
    writer.abort()
    session.responseMemory.resize(to: 0)
    while session.requests.first != nil { session.requests.removeFirst() }
  }

  private func handleRequests(_ writer: inout TransportWriter) async throws(NetworkError) {
    let requests = session.requests
    var produces: ContiguousArray<PendingProduce> = []
    while true {
      while let produce = produces.first, produce.isComplete {
        produces.removeFirst()
        guard let response = produce.response() else {
          if produce.mustClose {
            return close("refused", "Kafka append without acknowledgement refused", [:])
          }
          continue
        }
        shared.metrics.handled(ProduceRequest.call, in: session.loop.now.since(produce.start))
        guard try await send(response, &writer) else { return }
      }
      if let entry = requests.first {
        if session.authentication.isComplete { activity.markBusy() }
        if entry.frame.key == ProduceRequest.call.key && isAdmitted {
          if produces.count < shared.configuration.pendingProducesMaximum {
            requests.removeFirst()
            guard let produce = await beginProduce(entry) else { return }
            produces.append(produce)
            continue
          }
        } else if produces.isEmpty {
          // The request may wait for long, and the client for these responses.
          if writer.outputCount > 0 {
            try await writer.flush(until: session.loop.deadline(in: shared.configuration.responseTimeout))
          }
          requests.removeFirst()
          requests.isHandling = true
          let response = await handle(entry.frame)
          requests.isHandling = false
          activity.accepted?.identify(user: session.rights.name, software: session.clientID)
          withExtendedLifetime(entry) {}
          guard let response, try await send(response, &writer) else { return }
          if session.authentication.hasFailed { return }
          if session.authentication.isComplete { activity.markBusy() }
          continue
        }
      } else if requests.isFinished && produces.isEmpty {
        return
      }
      if writer.outputCount > 0 {
        try await writer.flush(until: session.loop.deadline(in: shared.configuration.responseTimeout))
        // Something may have happened meanwhile.
        continue
      }
      if requests.first != nil && produces.isEmpty { continue }
      switch await requests.activity.wait(until: produces.first?.deadline ?? .never) {
      case .woken: break
      case .timedOut: produces.first?.expire()
      case .cancelled: throw .cancelled
      }
    }
  }

  /// Writes a response. Small ones are collected, and large ones count in the budget until they are sent.
  ///
  /// - Returns: false if the connection must be closed.
  private func send(_ response: [ByteBuffer], _ writer: inout TransportWriter) async throws(NetworkError)
    -> Bool
  {
    let bytes = response.reduce(0) { $0 + $1.count }
    guard session.responseMemory.admitResponse(bytes: bytes) else {
      close(
        "memory", "Kafka response dropped, unsent ones exceed kafka.request_memory_maximum",
        ["bytes": .int(bytes)])
      return false
    }
    var files = exchange(&session.fileParts, with: FileParts())
    let deadline = session.loop.deadline(in: shared.configuration.responseTimeout)
    for part in response {
      guard let range = files.take(for: part) else {
        writer.write(part)
        continue
      }
      defer { withExtendedLifetime(range) {} }
      try await writer.send(range.bytes, until: deadline)
    }
    if writer.outputCount > MemoryBudget.smallMessageBytes { try await writer.flush(until: deadline) }
    session.responseMemory.resize(to: 0)
    return true
  }

  /// Queues the records of a request; nil if the connection must be closed.
  private func beginProduce(_ entry: RequestQueue.Entry) async -> PendingProduce? {
    guard let context = OfferedCalls.all.context(of: entry.frame, session) else {
      refuse(entry.frame)
      return nil
    }
    do throws(MessageCodingError) {
      let request: ProduceRequest = try entry.frame.message()
      let produce = PendingProduce(request, entry, session)
      await shared.broker.produce(request, into: produce, context)
      return produce
    } catch {
      refuse(entry.frame, error)
      return nil
    }
  }

  /// False until the client has authenticated, and again once its principal is revoked or its token has expired.
  private var isAdmitted: Bool {
    if let expires = session.authentication.expires, expires < shared.broker.time.wall.seconds {
      return false
    }
    return session.authentication.isAdmitted
  }

  /// The response to a request; nil if the connection must be closed.
  private func handle(_ frame: RequestFrame) async -> [ByteBuffer]? {
    let start = session.loop.now
    if let clientID = frame.clientID { session.clientID = clientID }
    guard isAdmitted || OfferedCalls.all.authenticates(frame) else {
      var found: LoggingFields = ["client": .string(session.clientID)]
      if let certificate = session.authentication.certificate {
        found.append("certificate", .string(certificate))
      }
      if session.rights.isRevoked { found.append("revoked", .string(session.rights.name ?? "")) }
      close("unauthenticated", "Kafka client without authentication refused", found)
      return nil
    }
    switch await OfferedCalls.all.respond(to: frame, shared.broker, session) {
    case .success(let response):
      if let call = OfferedCalls.all.call(of: frame) {
        shared.metrics.handled(call, in: session.loop.now.since(start))
      }
      return response
    case .failure(let error):
      refuse(frame, error)
      return nil
    case nil:
      refuse(frame)
      return nil
    }
  }

  /// Logs a request that cannot be answered in a layout that the client understands.
  private func refuse(_ frame: RequestFrame, _ error: MessageCodingError? = nil) {
    var found: LoggingFields = [
      "key": .int(Int(frame.key)), "version": .int(Int(frame.version)),
      "client": .string(frame.clientID ?? ""), "software": .string(session.software ?? ""),
    ]
    found.append("cause", error.map { .error($0) } ?? .string(OfferedCalls.all.unsupportedReason(frame)))
    close(error == nil ? "unsupported" : "malformed", "Kafka request refused", found)
  }

  private func close(_ reason: String, _ message: String, _ found: LoggingFields) {
    shared.metrics.closed(reason)
    shared.logger.info(message, fields(found))
  }

  private func fields(_ found: LoggingFields) -> LoggingFields {
    var fields = found
    fields.append("address", .string(session.host))
    return fields
  }
}

extension HostPort {
  /// The address to which a client has connected.
  fileprivate init(advertising local: SocketAddress) {
    guard case .ip(let ip, let port) = local else {
      self.init(host: "localhost", port: 0)
      return
    }
    self.init(host: "\(ip)", port: port)
  }
}

extension TLSCertificate {
  /// The subject, host names and URIs. An authority may check only the names of one kind, so a name that has the form of another kind
  /// is left out.
  fileprivate var principalNames: [String] {
    func separator(_ name: String) -> Unicode.Scalar? { name.unicodeScalars.first { $0 == "=" || $0 == ":" } }
    return [subject] + names.filter { separator($0) == nil } + identifiers.filter { separator($0) == ":" }
  }
}
