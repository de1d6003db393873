// An admin API with operations of every kind, on a TCP port and on a Unix socket.

import AdminGateway
import CommandLine
import Core
import EventLog
import HTTP
import HTTPClient
import HTTPServer
import JSON
import Observability
import Runtime
import TestKit

/// The state that the operations work on.
final class Bench: Sendable {
  let changes = LockedValue(0)
  let audit = LockedValue<[AuditEntry]>([])
  let isDiskFull = LockedValue(false)
  /// A job ends when it gets a permit.
  let gate = AsyncSemaphore(permits: 0)
  let openStreams = LockedValue(0)

  var outcomes: [String] { audit.withLock { $0.map { "\($0.actor) \($0.subject) \($0.outcome)" } } }
}

struct Target: Codable, Equatable {
  var topic = "orders"
  var count: Int?
  var fails = false
}

enum Operations {
  typealias Operation<Response: Codable & Sendable> = AdminOperation<Bench, Target, Response>

  static let show = Operation("show", .get, "/topics/{topic}", right: .describe, "Show.", example: Target()) {
    request, call in
    if request.fails {
      throw CommandFailure.notFound("there is no topic \(request.topic)", hint: "create it")
    }
    call.warn("100% ünusual")
    return request
  }
  static let whole = Operation("whole", .get, "/whole", right: .describe, "Show all.", example: Target()) {
    _, _ in 0
  }
  static let secret = Operation("secret", .get, "/secret", right: .owner, "Reveal.", example: Target()) {
    _, _ in 0
  }
  static let change = Operation(
    "change", .post, "/topics/{topic}", right: .manage, "Change.", example: Target()
  ) { try increment($0, $1) }
  static let free = Operation(
    "free", .delete, "/topics/{topic}", right: .manage, "Free.", example: Target(), audit: .attempted
  ) { try increment($0, $1) }
  static let job = Operation(
    "job", .post, "/topics/{topic}/job", right: .manage, "Work.", example: Target(), kind: .job
  ) {
    _, call in
    call.progress(ProgressState("copy", unit: .items("rows"), total: 10)).advance(by: 4)
    try await call.node.gate.acquire()
    return 7
  }
  static let lines = Operation(
    "lines", .get, "/topics/{topic}/lines", right: .read, "Read.", example: Target(), kind: .writesLines
  ) {
    request, call in
    call.node.openStreams.withLock { $0 += 1 }
    defer { call.node.openStreams.withLock { $0 -= 1 } }
    for number in 0..<(request.count ?? .max) { try await call.write(line: number) }
    if request.fails { throw CommandFailure(.data, "damaged") }
    return Nothing()
  }
  static let upload = Operation(
    "upload", .post, "/topics/{topic}/lines", right: .append, "Append.", example: Target(), kind: .readsLines,
    bodyBytesMaximum: 64
  ) { _, call in
    var lines: [String] = []
    while let block = try await call.read() {
      lines += (String(validating: block) ?? "").split(separator: "\n").map(String.init)
    }
    return lines
  }

  static let all: [any AnyAdminOperation<Bench>] = [show, whole, secret, change, free, job, lines, upload]

  private static func increment(_ request: Target, _ call: OperationCall<Bench>) throws -> Int {
    if request.fails { throw CommandFailure(.data, "refused") }
    call.reached(position: "orders-0@1")
    return call.node.changes.withLock { changes in
      changes += 1
      return changes
    }
  }
}

/// The ways in which a command reaches an operation.
enum Way: CaseIterable { case process, socket, port }

struct APIFixture {
  let bench: Bench
  let api: AdminAPI
  let access: LogAccess
  let group: EventLoopGroup
  let url: HTTPClientURL
  let socket: SocketAddress

  static func with(isOpen: Bool = true, _ body: (APIFixture) async throws -> Void) async throws {
    let bench = Bench()
    let folder = try TemporaryFolder()
    let time = SystemTime()
    var access = LogAccess()
    access.anonymous = .manage
    access.grant(.read, to: "reader", token: "reader")
    access.grant(.manage, to: "manager", token: "manager")
    var shop = Principal(.manage, name: "shop", token: "shop")
    shop.topics = ["shop.*"]
    access.add(shop)
    try await withLoops { [access] group in
      let api = AdminAPI(on: group.loops[0], time: time, logger: .disabled) { entry in
        if bench.isDiskFull.withLock({ $0 }) {
          throw CommandFailure(.inputOutput, "no space", reason: "no_space")
        }
        bench.audit.withLock { $0.append(entry) }
      } describe: {
        $0 as? CommandFailure
      }
      if isOpen { api.open() }
      func serve(_ address: SocketAddress, _ authentication: APIResponder.Authentication) throws -> HTTPServer
      {
        let listener = HTTPServer.Configuration(name: "admin", address: address)
        let operations = APIResponder(api, authentication, time: time, logger: .disabled) {
          Operations.all.map { $0.bound(to: bench) }
        }
        let responder = AdminResponder(
          for: listener, health: Health(), metrics: MetricRegistry(),
          version: BuildVersion(release: "1", swift: "6"),
          time: time, api: operations)
        return try HTTPServer(
          listener, on: group, time: time, metrics: MetricRegistry(), logger: .disabled, handler: responder)
      }
      let port = try serve(.ip(.loopbackV4, port: 0), .tokens { access.onAdminPort.rights(ofToken: $0) })
      let socket = try serve(.unix(path: folder.path("socket")), .owner)
      let fixture = APIFixture(
        bench: bench, api: api, access: access, group: group,
        url: try HTTPClientURL("http://\(port.address)"),
        socket: socket.address)
      let result = await Result { try await body(fixture) }
      await api.close()
      await port.drain(within: .zero)
      await socket.drain(within: .zero)
      try result.get()
    }
  }

  @discardableResult
  func call<Response>(
    _ operation: Operations.Operation<Response>, _ request: Target = Target(), by way: Way = .port,
    token: String? = "manager", input: () async throws -> ByteBuffer? = { nil },
    output: (ByteBuffer) async throws -> Void = { _ in }
  ) async throws -> OperationOutcome {
    let members = try JSONValue(encoding: request)
    if way == .process {
      let origin = RequestOrigin(.owner(at: "command"), id: "1")
      return try await api.perform(
        operation.bound(to: bench), members, from: origin, input: input, output: output)
    }
    let client = AdminClient(
      url, socket: way == .socket ? socket : nil, token: way == .port ? token.map(Secret.init) : nil,
      on: group)
    return try await client.perform(operation.route, members, input: input, output: output)
  }

  /// Sends a request as another program would, with the token of the manager.
  func send(
    _ method: HTTPMethod, _ target: String, fields: HTTPFields = [:], body: String? = nil
  ) async throws -> (status: Int, fields: HTTPFields, body: JSONValue?) {
    var fields = fields
    fields.append("Authorization", "Bearer manager")
    if body != nil && !fields.contains("content-type") { fields.append("Content-Type", "application/json") }
    let request = HTTPClientRequest(
      method, try HTTPClientURL("http://\(url.authority)\(target)"), fields: fields,
      body: body.map { .bytes(ByteBuffer($0)) } ?? .none)
    let client = HTTPClient(HTTPClient.Configuration(name: "test"), on: group)
    let response = try await client.execute(request)
    let bytes = try await response.collect(limit: 1 << 20)
    await client.shutDown(within: .zero)
    return (response.status.code, response.fields, try? JSONValue(parsing: bytes.readable))
  }
}

/// The problem with which `body` fails; nil if it succeeds.
func problem(_ body: () async throws -> some Sendable) async throws -> Problem? {
  do {
    _ = try await body()
    return nil
  } catch let problem as Problem {
    return problem
  }
}
