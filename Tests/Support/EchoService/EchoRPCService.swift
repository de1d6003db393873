import Core
public import GRPC
import Runtime

/// The Echo service as described in Schemas/testing/echo.proto.
public struct EchoRPCService: Varve_Testing_V1_EchoServiceProvider {
  public typealias Request = Varve_Testing_V1_EchoRequest
  public typealias Response = Varve_Testing_V1_EchoResponse

  /// The maximum size of a response.
  public static let responseBytesMaximum = 64 << 20

  public init() {}

  /// Repeats the payload and the text.
  public func unary(_ request: Request, _ call: GRPCCall) async throws(GRPCStatus) -> Response {
    try await wait(request, call)
    try fail(request)
    var response = Response()
    let times = Int(request.times)
    guard times <= Self.responseBytesMaximum / max(1, request.payload.count + request.text.utf8.count) else {
      throw GRPCStatus(.resourceExhausted, "a response of more than \(Self.responseBytesMaximum) bytes")
    }
    var payload = ByteBuffer(capacity: request.payload.count * times)
    for _ in 0..<times { payload.append(request.payload) }
    response.payload = payload
    response.text = String(repeating: request.text, count: times)
    return response
  }

  /// Joins the payloads and texts of all requests.
  public func collect(
    _ requests: GRPCRequestStream<Request>, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Response {
    var response = Response()
    var payload = ByteBuffer()
    for try await request in requests {
      try await wait(request, call)
      try fail(request)
      guard payload.count + request.payload.count <= Self.responseBytesMaximum else {
        throw GRPCStatus(.resourceExhausted, "a response of more than \(Self.responseBytesMaximum) bytes")
      }
      payload.append(request.payload)
      response.text += request.text
      response.sequence += 1
    }
    response.payload = payload
    return response
  }

  /// Sends as many responses as the request says.
  public func expand(
    _ request: Request, _ responses: GRPCResponseWriter<Response>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    var sequence: UInt64 = 0
    try await respond(request, responses, call, &sequence)
  }

  /// Sends as many responses to each request as it says.
  public func chat(
    _ requests: GRPCRequestStream<Request>, _ responses: GRPCResponseWriter<Response>, _ call: GRPCCall
  ) async throws(GRPCStatus) {
    var sequence: UInt64 = 0
    for try await request in requests { try await respond(request, responses, call, &sequence) }
  }

  // MARK: Options of requests

  private func respond(
    _ request: Request, _ responses: GRPCResponseWriter<Response>, _ call: GRPCCall, _ sequence: inout UInt64
  ) async throws(GRPCStatus) {
    for _ in 0..<request.times {
      try await wait(request, call)
      var response = Response()
      response.payload = request.payload
      response.text = request.text
      response.sequence = sequence
      sequence += 1
      try await responses.send(response)
    }
    try fail(request)
  }

  private func wait(_ request: Request, _ call: GRPCCall) async throws(GRPCStatus) {
    guard request.delayMs > 0 else { return }
    do throws(CancellationError) {
      try await call.loop.sleep(for: .milliseconds(request.delayMs))
    } catch {
      throw GRPCStatus(.cancelled, "the call was given up")
    }
  }

  private func fail(_ request: Request) throws(GRPCStatus) {
    guard request.failCode != 0 else { return }
    throw GRPCStatus(GRPCCode(rawValue: Int(request.failCode)) ?? .unknown, request.text)
  }
}

extension Varve_Testing_V1_EchoRequest {
  fileprivate var times: UInt32 { max(1, self.repeat) }
}
