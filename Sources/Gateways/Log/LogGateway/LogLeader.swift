import CBOR
public import Core
import EventLog
public import GRPC
import LogProtocol
import Protobuf
public import Runtime

/// The leader of a cluster, as the log's service on any of its nodes sees it.
public protocol LogLeader: Sendable {
  /// Once true, it stays so.
  var isThisNode: Bool { get }
  /// Returns when this node's log and its table of principals have all that the cluster had committed before.
  func catchUp() async throws(GRPCStatus)
  /// Has the leader perform a call.
  func send(_ call: ForwardedCall, isRepeatable: Bool) async throws(GRPCStatus) -> ForwardedCall.Outcome
}

/// A unary call that a follower passes to its leader, which checks the caller's rights itself.
public struct ForwardedCall: Codable, Sendable {
  public enum Outcome: Codable, Sendable {
    case response(ByteBuffer)
    case status(code: Int, message: String, details: ByteBuffer?)
  }

  let method: String
  let authorization: String?
  /// The client's IP address and port.
  let client: String?
  let request: ByteBuffer

  public func perform(by service: GRPCService, on loop: EventLoop) async -> Outcome {
    do throws(GRPCStatus) {
      guard let handler = service.handlers.first(where: { $0.path.method == method && $0.kind == .unary })
      else { throw GRPCStatus(.unimplemented, "the leader of the cluster lacks the method \(method)") }
      var metadata = GRPCMetadata()
      if let authorization { try metadata.append("authorization", authorization) }
      let messages = Messages(request)
      var limits = GRPCLimits()
      limits.requestsWithContent = LogRPCService.requestsWithContent
      try await handler.respond(
        GRPCCall(
          path: handler.path, metadata: metadata, peer: client.flatMap { try? SocketAddress($0) },
          deadline: nil, loop: loop, stream: messages, limits: limits))
      return .response(messages.response.withLock { $0 })
    } catch {
      return .status(code: error.code.rawValue, message: error.message, details: error.details)
    }
  }

  private final class Messages: GRPCServerStream {
    private let request: LockedValue<ByteBuffer?>
    let response = LockedValue(ByteBuffer())

    init(_ request: ByteBuffer) { self.request = LockedValue(request) }

    var isDraining: Bool { false }

    func receive() async throws(GRPCStatus) -> ByteBuffer? { request.withLock { $0.take() } }

    func send(_ frame: ByteBuffer) async throws(GRPCStatus) {
      response.withLock { response in
        response = frame
        response.consume(GRPCFrameDecoder.prefixBytes)
      }
    }
  }
}

extension LogLeader {
  func forward<Request, Response>(
    _ method: GRPCMethod<Request, Response>, _ request: Request, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Response {
    let encoded: ByteBuffer
    do { encoded = try request.serializedBytes() } catch {
      throw GRPCStatus(.internal, "the request cannot be passed to the leader: \(error)")
    }
    let forwarded = ForwardedCall(
      method: method.path.method, authorization: call.metadata.text("authorization"),
      client: call.peer.flatMap { $0.ip == nil ? nil : "\($0)" }, request: encoded)
    switch try await send(
      forwarded, isRepeatable: method.path == Varve_Log_V1_LogService.Methods.positions.path)
    {
    case .status(let code, let message, let details):
      throw GRPCStatus(GRPCCode(rawValue: code) ?? .unknown, message, details: details)
    case .response(let bytes):
      do { return try Response(serializedBytes: bytes) } catch {
        throw GRPCStatus(.internal, "the response of the leader is malformed: \(error)")
      }
    }
  }
}

extension LogRPCService {
  /// The service of a node in a cluster. A follower reads records and topics from its own copy, and passes on what changes the log.
  /// It also passes on `Positions`, because only the leader knows who owns them.
  func forwarding(_ own: GRPCService, to leader: any LogLeader) -> GRPCService {
    typealias Methods = Varve_Log_V1_LogService.Methods
    func handler<Request, Response>(
      _ method: GRPCMethod<Request, Response>,
      _ perform: @escaping @Sendable (Request, GRPCCall) async throws(GRPCStatus) -> Response
    ) -> GRPCHandler {
      .unary(method) { request, call throws(GRPCStatus) in
        if leader.isThisNode { return try await perform(request, call) }
        return try await leader.forward(method, request, call)
      }
    }
    let forwarded = [
      handler(Methods.createTopic, createTopic), handler(Methods.alterTopic, alterTopic),
      handler(Methods.deleteTopic, deleteTopic), handler(Methods.append, append),
      handler(Methods.positions, positions), handler(Methods.commitPosition, commitPosition),
      handler(Methods.removePosition, removePosition),
    ]
    let paths = Set(forwarded.map(\.path))
    let handlers = forwarded + own.handlers.filter { !paths.contains($0.path) }
    return GRPCService(name: own.name, handlers: handlers, descriptors: own.descriptors).intercepted(
      by: FollowerInterceptor(
        access: LogAccessInterceptor(configuration: configuration), leader: leader, forwarded: paths))
  }
}

/// Brings a follower up to date before it decides on a call.
private struct FollowerInterceptor: GRPCInterceptor {
  let access: LogAccessInterceptor
  let leader: any LogLeader
  let forwarded: Set<GRPCPath>

  func intercept(_ call: GRPCCall) async throws(GRPCStatus) {
    if !leader.isThisNode {
      // The leader knows if the token has been revoked. One that is unknown here may just have been added.
      if forwarded.contains(call.path), (try? await access.intercept(call)) != nil { return }
      try await leader.catchUp()
    }
    try await access.intercept(call)
  }
}
