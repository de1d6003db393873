import Core
import HTTP
import Observability

/// Responds to `/healthz` and `/readyz` on a public port, and passes all other requests on. Unlike the admin port, it reports the status
/// only, because the reasons name topics, paths and servers.
struct HealthResponder: HTTPHandler {
  let health: Health
  let next: any HTTPHandler

  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    guard let isHealthy = isHealthy(exchange.request) else { return try await next.respond(to: &exchange) }
    var response = HTTPResponse(
      isHealthy ? 200 : 503, contentType: "text/plain; charset=utf-8",
      body: ByteBuffer(isHealthy ? "ok\n" : "unavailable\n"))
    response.fields.append("Cache-Control", "no-store")
    try await exchange.respond(response)
  }

  /// The result of a probe; nil for other requests. Those with credentials are not probes: a WebDAV user may have a file `/healthz`.
  private func isHealthy(_ request: HTTPRequestHead) -> Bool? {
    guard request.method == .get || request.method == .head, !request.fields.contains("authorization") else {
      return nil
    }
    return switch request.path {
    case "/healthz": health.report.isLive
    case "/readyz": health.report.isReady
    default: nil
    }
  }
}
