import CommandLine
public import Core
import HTTP
public import HTTPClient
public import JSON
public import Runtime
public import TLS

/// A client of the admin API of a running node.
public final class AdminClient: Sendable {
  private static let responseBytesMaximum = 256 << 20
  /// Stands for no timeout: work may take any time, and so may the program that feeds a stream.
  private static let forever = Duration.seconds(365 * 86_400)

  private let base: String
  private let token: Secret?
  private let client: HTTPClient

  /// - Parameters:
  ///   - url: the admin port, with the prefix under which a proxy serves it.
  ///   - socket: the address to connect to instead of the host of the URL.
  public init(
    _ url: HTTPClientURL, socket: SocketAddress? = nil, token: Secret? = nil, tls: TLSClientContext? = nil,
    on group: EventLoopGroup
  ) {
    base = url.description.hasSuffix("/") ? String(url.description.dropLast()) : url.description
    self.token = token
    var configuration = HTTPClient.Configuration(name: "admin")
    configuration.address = socket
    configuration.tls = tls
    configuration.version = .http11
    configuration.retries.attemptsMaximum = 1
    // If the node closed an idle connection just as a request is sent, nobody would know whether the change was made.
    configuration.connections.idle = .seconds(2)
    configuration.limits.bodyBytesMaximum = 1 << 60
    configuration.timeouts.head = Self.forever
    configuration.timeouts.body = Self.forever
    configuration.timeouts.sending = Self.forever
    client = HTTPClient(configuration, on: group)
  }

  /// Runs an operation on the node. Throws a `Problem`, an `HTTPClientError`, or the error of `input` or `output`.
  ///
  /// - Parameter input: is not called unless the node accepts the connection.
  public func perform(
    _ route: OperationRoute, _ members: JSONValue, input: () async throws -> ByteBuffer? = { nil },
    output: (ByteBuffer) async throws -> Void = { _ in }
  ) async throws -> OperationOutcome {
    let request = try request(route, members)
    let response =
      route.kind == .readsLines ? try await upload(request, input) : try await client.execute(request)
    let warnings = response.fields.values(of: "x-varve-warning").compactMap { value in
      ByteBuffer(value).withReadableBytes { PercentEncoding.decode($0) }
    }
    var outcome = OperationOutcome(
      response: [:], position: response.fields["x-varve-position"], warnings: warnings)
    if response.status == 200 && response.fields["content-type"] == APIResponder.lineType {
      try await download(response, output)
      return outcome
    }
    let body = try await response.collect(limit: Self.responseBytesMaximum)
    let limits = JSONLimits(
      documentBytesMaximum: Self.responseBytesMaximum, valuesMaximum: Self.responseBytesMaximum)
    // The value of a json column may have a member twice.
    let json = try? JSONValue(parsing: body.readable, limits: limits, duplicateKeys: .keepEvery)
    if response.status.category == 2, route.kind != .writesLines, let json {
      outcome.response = json
      return outcome
    }
    if let problem = try? json?.decoded(as: Problem.self) { throw problem }
    throw CommandFailure(
      .unavailable, "\(base) responded with \(response.status), and not as the admin API of a node",
      hint: "--node takes the address of admin.listen")
  }

  private func request(_ route: OperationRoute, _ request: JSONValue) throws -> HTTPClientRequest {
    let (target, json) = try route.request(with: request)
    var fields = HTTPFields()
    var body = HTTPRequestBody.none
    if let token { fields.append("Authorization", "Bearer \(token.reveal())") }
    if let json {
      fields.append("Content-Type", "application/json")
      body = .bytes(ByteBuffer(json.text()))
    }
    return try HTTPClientRequest(route.method, base + target, fields: fields, body: body)
  }

  /// Sends a request whose body comes from `input`. That may block, so it runs in the caller's task and not on the loop.
  private func upload(_ request: HTTPClientRequest, _ input: () async throws -> ByteBuffer?) async throws
    -> HTTPClientResponse
  {
    let demands = AsyncChannel<Void>()
    let pieces = AsyncChannel<ByteBuffer?>()
    var streamed = request
    streamed.fields.append("Content-Type", APIResponder.lineType)
    streamed.body = .producer(
      HTTPBodyProducer { sink in
        while await demands.send(()), let next = await pieces.receive() {
          guard let piece = next else { return nil }
          if !piece.isEmpty { try await sink.write(piece) }
        }
        // The body must not look complete.
        throw CancellationError()
      })
    return try await withThrowingTaskGroup(of: HTTPClientResponse.self) { group in
      group.addTask { [client, streamed] in
        defer { demands.end() }
        return try await client.execute(streamed)
      }
      defer {
        demands.end()
        pieces.end()
      }
      while await demands.receive() != nil { _ = await pieces.send(try await input()) }
      guard let response = try await group.next() else { preconditionFailure("the group has a task") }
      return response
    }
  }

  private func download(_ response: HTTPClientResponse, _ output: (ByteBuffer) async throws -> Void)
    async throws
  {
    var buffer = LineBuffer()
    while !buffer.hasEnded {
      guard var lines = try buffer.add(try await response.nextChunk()) else { continue }
      // The node sends spaces while it has no lines.
      lines.consume(lines.withReadableBytes { $0.prefix { $0 == UInt8(ascii: " ") }.count })
      let problem = Self.takeProblem(from: &lines)
      if !lines.isEmpty { try await output(lines) }
      if let problem { throw problem }
    }
  }

  /// Removes the last line if it reports an error.
  private static func takeProblem(from lines: inout ByteBuffer) -> Problem? {
    let start = lines.withReadableBytes { bytes -> Int? in
      let start = bytes.dropLast().lastIndex(of: UInt8(ascii: "\n")).map { $0 + 1 } ?? 0
      let line = bytes[start...].drop { $0 == UInt8(ascii: " ") }
      return line.starts(with: APIResponder.problemLinePrefix.utf8) ? start : nil
    }
    guard let start else { return nil }
    let last = lines.slice(from: start, count: lines.count - start)
    guard let problem = try? JSONValue(parsing: last.readable)["problem"]?.decoded(as: Problem.self) else {
      return nil
    }
    lines.truncate(to: start)
    return problem
  }
}

extension OperationRoute {
  /// Distributes the members of a request over the path, the query and the body.
  public func request(with request: JSONValue) throws -> (target: String, body: JSONValue?) {
    func escaped(_ value: JSONValue) -> String { PercentEncoding.encode(value.string ?? value.text()) }
    var members = JSONObject(request.object?.members.filter { $0.value != .null } ?? [])
    var target = Self.prefix
    for segment in path.split(separator: "/") {
      let name = String(segment.dropFirst().dropLast())
      guard segment.hasPrefix("{"), let value = members[name] else {
        target += "/\(segment)"
        continue
      }
      guard !["", ".", ".."].contains(value.string) else {
        throw CommandFailure(.usage, "\(value.text()) is not a valid \(name)")
      }
      target += "/\(escaped(value))"
      members[name] = nil
    }
    if hasJSONBody { return (target, .object(members)) }
    let query = members.members.flatMap { member in
      (member.value.array ?? [member.value]).map { "\(member.key)=\(escaped($0))" }
    }
    return (query.isEmpty ? target : target + "?" + query.joined(separator: "&"), nil)
  }
}
