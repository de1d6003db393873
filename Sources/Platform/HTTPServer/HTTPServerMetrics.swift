public import Observability
import Runtime

public struct HTTPServerMetrics: Sendable {
  static let classes = ["1xx", "2xx", "3xx", "4xx", "5xx"]

  private let byClass: [Counter]
  private let durations: Histogram
  private let refusals: MetricFamily<Counter>
  private let server: String
  let bodyBytesIn: Counter
  let bodyBytesOut: Counter
  let connections: Gauge
  let requestsInFlight: Gauge
  let handshakeFailures: Counter

  /// Registers the metrics of the server, or finds existing ones.
  public init(server: String, registry: MetricRegistry) {
    self.server = server
    let requests = registry.counter(
      "varve_http_requests_total", help: "HTTP requests completed, by server and status class.",
      labels: ["server", "status"])
    byClass = Self.classes.map { requests.with([server, $0]) }
    durations = registry.histogram(
      "varve_http_request_seconds",
      help: "Time from a request's first byte to its response's last, by server.",
      labels: ["server"], buckets: .seconds
    ).with([server])
    refusals = registry.counter(
      "varve_http_refusals_total",
      help: "Requests that the server rejected, by reason.",
      labels: ["server", "code"])
    bodyBytesIn = registry.counter(
      "varve_http_request_body_bytes_total", help: "Bytes of request bodies read.", labels: ["server"]
    ).with([server])
    bodyBytesOut = registry.counter(
      "varve_http_response_body_bytes_total", help: "Bytes of response bodies written.", labels: ["server"]
    ).with([server])
    handshakeFailures = registry.counter(
      "varve_http_handshake_failures_total", help: "Failed TLS handshakes, by server.",
      labels: ["server"]
    ).with([server])
    connections = registry.gauge(
      "varve_http_connections", help: "Connections open.", labels: ["server"]
    ).with([server])
    requestsInFlight = registry.gauge(
      "varve_http_requests_in_flight", help: "Requests in progress.", labels: ["server"]
    ).with([server])
  }

  /// Records a response; `category` is the first digit of its status.
  func recordResponse(category: Int, in nanoseconds: UInt64) {
    byClass[category - 1].increment()
    durations.observe(nanoseconds)
  }

  func recordRejection(_ code: String) { refusals.with([server, code]).increment() }
}

/// A route of a server with its metrics. Requests are counted by the matched pattern, never by the path that
/// a client chose.
public final class HTTPRoute: Sendable {
  /// The name in metrics and logs: `GET /files/{id}`.
  public let name: String
  private let byClass: [Counter]
  private let durations: Histogram

  /// The name without the method.
  var pattern: String { String(name.drop { $0 != " " }.dropFirst()) }

  /// Registers the metrics of the route, or finds existing ones.
  public init(_ name: String, server: String, registry: MetricRegistry) {
    self.name = name
    let requests = registry.counter(
      "varve_http_route_requests_total", help: "HTTP requests completed, by route and status class.",
      labels: ["server", "route", "status"], seriesMaximum: 4096)
    byClass = HTTPServerMetrics.classes.map { requests.with([server, name, $0]) }
    durations = registry.histogram(
      "varve_http_route_seconds", help: "Time from a request's first byte to its response's last, by route.",
      labels: ["server", "route"], buckets: .seconds, seriesMaximum: 1024
    ).with([server, name])
  }

  func recordResponse(category: Int, in nanoseconds: UInt64) {
    byClass[category - 1].increment()
    durations.observe(nanoseconds)
  }
}
