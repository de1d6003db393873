import Core
import HTTP
import HTTPServer
import JSON
import Runtime

/// The headers of all responses, and the bodies of errors.
struct ResponseRules: Middleware {
  let version: String
  let time: any TimeSource

  func respond(
    to exchange: inout Exchange, in context: inout RouteContext, next: Next
  ) async throws(HTTPError) -> HTTPResponse? {
    let start = time.monotonic
    var fields: HTTPFields = ["x-server-version": version]
    if exchange.request.fields["origin"] != nil {
      fields.append("Access-Control-Allow-Origin", "*")
      fields.append("Access-Control-Expose-Headers", "x-process-time-ms, x-server-version, Cf-Ray")
    }
    if exchange.request.method == .options && exchange.request.fields["origin"] != nil {
      fields.append("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, PATCH, DELETE")
      fields.append("Access-Control-Allow-Headers", "Origin, Content-Type, Accept, Authorization")
      fields.append("Access-Control-Max-Age", "604800")
      return HTTPResponse(204, fields: fields)
    }
    do {
      var response = try await next.respond(to: &exchange, in: &context)
      if let response, response.status.code < 300, response.body.length == .none {
        fields.append(processTime(since: start))
      }
      response?.fields.append(fields)
      return response
    } catch {
      // A path with another method is as unknown as any other.
      var error = error.status == 405 ? HTTPError.notFound() : error
      fields.append(processTime(since: start))
      error.fields.append(fields)
      if error.representation == nil { error.representation = Self.body(error, exchange.request) }
      throw error
    }
  }

  /// The original can send this header only if no body was sent before.
  private func processTime(since start: MonotonicInstant) -> HTTPFields {
    ["x-process-time-ms": "\(time.monotonic.since(start).wholeNanoseconds / 1_000_000)"]
  }

  private static func body(_ error: HTTPError, _ request: HTTPRequestHead) -> HTTPError.Representation {
    // The router's own error has this code.
    let isRouteMissing = error.code == "not_found"
    var writer = JSONWriter()
    writer.beginObject()
    writer.member("title", title(error))
    if error.status != 415 && error.status != 429 {
      writer.key("details")
      writer.beginObject()
      if error.status == 500 { writer.member("error", "see the server's log") }
      writer.member("path", request.path)
      writer.member("method", request.method.name)
      if let query = request.query, !query.isEmpty { writer.member("query_string", query) }
      writer.endObject()
    }
    if !isRouteMissing, let id = request.fields["cf-ray"] { writer.member("request_id", id) }
    writer.member(
      "description",
      isRouteMissing
        ? "no operation has this method and path"
        : error.status == 500 ? "the server could not complete the request" : error.explanation)
    writer.endObject()
    var body = writer.finish()
    body.append("\n")
    return HTTPError.Representation(contentType: "application/json", body: body)
  }

  private static func title(_ error: HTTPError) -> String {
    switch error.code {
    case "json": "JSON Error"
    case "rate_limit": "Too Many Request"
    default: error.status.reason.description
    }
  }
}

/// Refuses clients that do not name themselves, so that an operator can tell which application causes a load.
struct UserAgentRule: Middleware {
  /// The beginnings of the agents that HTTP libraries send unless a program sets its own.
  private static let libraries = [
    // Go
    "Go-http-client/", "go-resty/",
    // Java
    "Apache-HttpClient/", "Java/", "okhttp/",
    // JavaScript
    "axios/", "node-fetch/",
    // Python and Ruby
    "python-requests/", "Faraday v",
  ]
  /// Such agents that have no version.
  private static let bareNames: Set<String> = ["database", "node-fetch", "undici"]
  private static let advice = "set the header User-Agent to the name and version of your application"
  private static let animeko = "open-ani/ani/"

  func respond(
    to exchange: inout Exchange, in context: inout RouteContext, next: Next
  ) async throws(HTTPError) -> HTTPResponse? {
    if let reason = Self.refusal(exchange.request.fields["user-agent"] ?? "") {
      throw HTTPError(403, code: "user_agent", reason)
    }
    return try await next.respond(to: &exchange, in: &context)
  }

  /// The reason for which a client is refused; nil if it is accepted.
  static func refusal(_ agent: String) -> String? {
    if agent.isEmpty { return advice }
    if bareNames.contains(agent) || libraries.contains(where: { agent.hasPrefix($0) }) {
      return "the User-Agent names only an HTTP library: \(advice)"
    }
    // These versions of the client Animeko send too many requests.
    guard agent.hasPrefix(animeko) else { return nil }
    let version = agent.dropFirst(animeko.count).prefix { $0 != "/" && $0 != " " && $0 != "-" }
      .split(separator: ".", omittingEmptySubsequences: false).map { Int($0) }
    guard version.count == 3, let major = version[0], let minor = version[1], let patch = version[2],
      (major, minor, patch) > (4, 8, 1)
    else { return "versions of this client before 4.8.2 send too many requests; update it" }
    return nil
  }
}
