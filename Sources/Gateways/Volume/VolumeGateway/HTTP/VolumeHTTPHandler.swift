import Core
public import HTTP
public import HTTPClient
public import HTTPServer
import JSON
import Needles
public import Observability
import Runtime
import Synchronization

/// The state that the HTTP ports of a volume server share.
public final class VolumeHTTPContext: Sendable {
  let server: VolumeServer
  /// The client for other volume servers.
  let client: HTTPClient
  let metrics: VolumeHTTPMetrics
  let uploads: ByteBudget
  let downloads: ByteBudget
  /// The bodies of uploads. Unlike `uploads`, it always has a limit.
  let uploadMemory: MemoryBudget
  /// The needles that responses hold in memory. Unlike `downloads`, it always has a limit.
  let needleMemory: ByteBudget
  /// The decompressed data, changed images and lists of chunks that responses hold. They never wait for this
  /// memory, because they already hold a needle, for whose memory others may wait.
  let derivedMemory = MemoryBudget(bytesMaximum: 128 << 20)
  let requestIDs = AmzRequestIDGenerator()
  /// The value of `Server` in all responses.
  let serverName: ByteBuffer
  /// The scheme of other volume servers.
  let scheme: HTTPScheme
  fileprivate let imagePermits = AsyncSemaphore(permits: ImageLimits.concurrentMaximum)

  public init(
    _ server: VolumeServer, client: HTTPClient, scheme: HTTPScheme = .http, metrics registry: MetricRegistry
  ) {
    self.server = server
    self.client = client
    self.scheme = scheme
    let metrics = VolumeHTTPMetrics(registry, server.configuration)
    self.metrics = metrics
    uploads = ByteBudget(server.configuration.uploads, level: metrics.uploadBytes)
    downloads = ByteBudget(server.configuration.downloads, level: metrics.downloadBytes)
    uploadMemory = MemoryBudget(bytesMaximum: max(server.configuration.uploads.bytesMaximum ?? 0, 1 << 30))
    var limit = server.configuration.downloads
    limit.bytesMaximum = max(limit.bytesMaximum ?? 0, 512 << 20)
    needleMemory = ByteBudget(limit)
    serverName = ByteBuffer("SeaweedFS Volume \(server.versionText)")
    StoreMetrics.register(server, in: registry)
  }

  func addServerFields(to fields: inout HTTPFields, at now: Timestamp) {
    fields.append("Server") { $0.append(serverName) }
    fields.append("X-Amz-Request-Id") { requestIDs.append(to: &$0, now) }
  }

  /// The port for reads and writes.
  public var admin: VolumeHTTPHandler { VolumeHTTPHandler(context: self, isReadOnly: false) }
  /// The read-only port.
  public var reading: VolumeHTTPHandler { VolumeHTTPHandler(context: self, isReadOnly: true) }
}

/// The handler of one HTTP port of a volume server. Reads, uploads and deletions are in its extensions.
public struct VolumeHTTPHandler: HTTPHandler {
  let context: VolumeHTTPContext
  let isReadOnly: Bool

  var server: VolumeServer { context.server }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    let start = exchange.loop.now
    guard let route = Route(exchange.request, isReadOnly: isReadOnly) else {
      return try await redirectToCleanPath(&exchange)
    }
    if route == .file { return try await StaticFiles.respond(to: &exchange) }
    if route == .server { return try await exchange.respond(HTTPResponse()) }
    if route == .malformed { return try await exchange.respond(HTTPResponse(400, text: "400 Bad Request")) }
    context.addServerFields(to: &exchange.fields, at: exchange.loop.time.wall)
    switch route {
    case .needle: break
    case .status: return try await respondWithStatus(&exchange)
    case .health: return try await exchange.respond(HTTPResponse(server.isHealthy ? 200 : 503))
    case .page where showsPage: return try await respondWithPage(&exchange)
    case .page, .file, .malformed, .server: break
    }
    if exchange.request.fields.contains("origin") {
      exchange.fields.append("Access-Control-Allow-Origin", "*")
      exchange.fields.append("Access-Control-Allow-Credentials", "true")
    }
    let method = exchange.request.method
    let inFlight = context.metrics.inFlight(method)
    inFlight.increment()
    // Runs also when the client disconnects.
    defer { inFlight.decrement() }
    var isKnown = true
    switch method {
    case .get, .head: try await read(&exchange)
    case .options: try await respondToOptions(&exchange)
    case _ where isReadOnly:
      isKnown = false
      try await exchange.respond(HTTPResponse())
    case .post, .put: try await upload(&exchange)
    case .delete: try await delete(&exchange)
    default:
      isKnown = false
      try await respondWithError(&exchange, 400, "unsupported method \(method.name)")
    }
    context.metrics.countResponse(
      method, isKnown: isKnown, exchange.status?.code ?? 500,
      in: exchange.loop.time.monotonic.nanoseconds - start.nanoseconds)
  }

  /// The status page lists all volumes, so a key for writes hides it from clients without a token.
  private var showsPage: Bool {
    let access = server.access
    return access.writeKey == nil || access.showsInterface
  }

  private func respondToOptions(_ exchange: inout Exchange) async throws(HTTPError) {
    exchange.fields.append(
      "Access-Control-Allow-Methods", isReadOnly ? "GET, OPTIONS" : "PUT, POST, GET, DELETE, OPTIONS")
    exchange.fields.append("Access-Control-Allow-Headers", "*")
    try await exchange.respond(HTTPResponse())
  }

  private func redirectToCleanPath(_ exchange: inout Exchange) async throws(HTTPError) {
    let query = exchange.request.query.map { "?\($0)" } ?? ""
    let target = PathNormalizer.cleaned(exchange.request.path) + query
    try await redirect(&exchange, 307, to: target, "Temporary Redirect")
  }

  /// Redirects the client. The body has a link with `text` for people.
  func redirect(
    _ exchange: inout Exchange, _ status: HTTPStatus, to target: String, _ text: String
  ) async throws(HTTPError) {
    exchange.fields.append("Location", target)
    guard exchange.request.method == .get || exchange.request.method == .head else {
      return try await exchange.respond(HTTPResponse(status))
    }
    let link = target.escapedForHTML
    try await exchange.respond(
      HTTPResponse(
        status, contentType: "text/html; charset=utf-8",
        body: ByteBuffer("<a href=\"\(link)\">\(text)</a>.\n\n")))
  }

  // MARK: Responses

  func respond(_ exchange: inout Exchange, _ status: HTTPStatus, json: ByteBuffer) async throws(HTTPError) {
    exchange.fields.append("Content-Type", "application/json")
    exchange.fields.append("X-Content-Type-Options", "nosniff")
    try await exchange.respond(status, body: json)
  }

  /// Responds with `{"error":"…"}`.
  func respondWithError(
    _ exchange: inout Exchange, _ status: HTTPStatus, _ explanation: String
  ) async throws(HTTPError) {
    let isPretty = !RequestQuery(of: exchange.request)["pretty"].isEmpty
    try await respond(&exchange, status, json: ResponseJSON.failure(explanation, isPretty: isPretty))
  }
}

extension VolumeServer {
  /// The volume size limit and the release of SeaweedFS that this server replaces.
  var versionText: String { "\(sizeLimitText) \(configuration.version)" }

  /// The volume size limit in SeaweedFS's format.
  var sizeLimitText: String { store.parts.offsetWidth == .four ? "30GB" : "8000GB" }
}

/// The handler of a request, chosen by its path.
enum Route {
  case needle, status, health, page, file
  /// A path with a malformed percent escape.
  case malformed
  /// `OPTIONS *`.
  case server

  /// - Returns: nil for a path that has to be normalized.
  init?(_ request: HTTPRequestHead, isReadOnly: Bool) {
    let route = request.withPath { path -> Route? in
      if path.first == UInt8(ascii: "*") { return .server }
      guard PathNormalizer.hasGoodEscapes(path) else { return .malformed }
      guard PathNormalizer.isClean(path) else { return nil }
      // Almost every path begins with a volume ID.
      if path.count > 1, HTTPByte.isDigit(path[1]) { return .needle }
      func matches(_ text: StaticString) -> Bool {
        path.elementsEqual(UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
      }
      if matches("/favicon.ico") || path.starts(with: "/seaweedfsstatic/".utf8) || matches("/seaweedfsstatic")
      {
        return .file
      }
      if isReadOnly { return .needle }
      if matches("/status") { return .status }
      if matches("/healthz") || matches("/readyz") { return .health }
      return matches("/ui/index.html") ? .page : .needle
    }
    guard let route else { return nil }
    self = route
  }
}

extension VolumeHTTPContext {
  /// Files up to this length are processed on the event loop: a switch to a thread would cost more.
  static let inlineBytesMaximum = 16 << 10

  /// Processes `data`, on the pool if it is large; nil also during shutdown.
  func work<Output: Sendable>(
    on data: ByteBuffer, _ work: @escaping @Sendable (ByteBuffer) -> Output?
  ) async -> Output? {
    if data.count <= Self.inlineBytesMaximum { return work(data) }
    return await onPool { work(data) }
  }

  /// Runs `work` on the pool; nil also during shutdown.
  func onPool<Output: Sendable>(_ work: @escaping @Sendable () -> Output?) async -> Output? {
    do {
      return try await server.store.parts.pool.run(whenFull: .wait, work)
    } catch {
      // The pool is shut down.
      return nil
    }
  }

  /// Runs `work` when few enough other images are in memory; nil also when the request is cancelled.
  func withImagePermit<Output>(_ work: () async -> Output?) async -> Output? {
    do { try await imagePermits.acquire() } catch { return nil }
    defer { imagePermits.release() }
    return await work()
  }
}

/// A generator of request IDs for `X-Amz-Request-Id`: the time in nanoseconds and eight more digits, in
/// hexadecimal.
final class AmzRequestIDGenerator: Sendable {
  private let state = Atomic<UInt64>(UInt64.random(in: 0 ... .max))

  func append(to buffer: inout ByteBuffer, _ now: Timestamp) {
    // SplitMix64: the IDs need not be unpredictable, only distinct.
    var mixed = state.wrappingAdd(0x9e37_79b9_7f4a_7c15, ordering: .relaxed).newValue
    mixed = (mixed ^ mixed >> 30) &* 0xbf58_476d_1ce4_e5b9
    mixed = (mixed ^ mixed >> 27) &* 0x94d0_49bb_1331_11eb
    let time = UInt64(bitPattern: now.nanoseconds)
    _ = buffer.withWritableBytes(minimum: 24) { bytes in
      for index in 0..<16 { bytes[index] = Self.digit(time >> UInt64(60 - index * 4)) }
      for index in 0..<8 { bytes[16 + index] = Self.digit(mixed >> UInt64(60 - index * 4)) }
      return 24
    }
  }

  private static func digit(_ value: UInt64) -> UInt8 {
    let digit = UInt8(truncatingIfNeeded: value & 15)
    return digit < 10 ? 0x30 + digit : 0x37 + digit
  }
}

/// An error in a request, with the text for its client. Clients match some of these texts.
public struct RequestError: Error, Hashable, Sendable, CustomStringConvertible {
  public let explanation: String
  public var description: String { explanation }

  init(_ explanation: String) { self.explanation = explanation }
}

/// JSON bodies of responses.
enum ResponseJSON {
  /// Escapes `<`, `>` and `&`, so that no browser interprets a response as HTML. In JSON they occur only in
  /// strings.
  static func escapingMarkup(_ json: ByteBuffer) -> ByteBuffer {
    json.withReadableBytes { bytes in
      guard bytes.contains(where: isMarkup) else { return json }
      var escaped = ByteBuffer(capacity: bytes.count + 64)
      for byte in bytes {
        switch byte {
        case UInt8(ascii: "<"): escaped.append("\\u003c")
        case UInt8(ascii: ">"): escaped.append("\\u003e")
        case UInt8(ascii: "&"): escaped.append("\\u0026")
        default: escaped.append(byte)
        }
      }
      return escaped
    }
  }

  private static func isMarkup(_ byte: UInt8) -> Bool {
    byte == UInt8(ascii: "<") || byte == UInt8(ascii: ">") || byte == UInt8(ascii: "&")
  }

  static func document(isPretty: Bool = false, _ write: (inout JSONWriter) -> Void) -> ByteBuffer {
    // Most documents fit without a reallocation.
    var buffer = ByteBuffer(capacity: 192)
    var writer = JSONWriter(appendingTo: &buffer, style: isPretty ? .pretty(indent: 2) : .compact)
    write(&writer)
    return escapingMarkup(writer.finish())
  }

  /// `{"error":"…"}`
  static func failure(_ explanation: String, isPretty: Bool = false) -> ByteBuffer {
    document(isPretty: isPretty) { writer in
      writer.beginObject()
      writer.key("error")
      writer.string(explanation)
      writer.endObject()
    }
  }
}
