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
    do throws(HTTPError) {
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

  private static let missingRoute =
    "This is default response, if you see this response, please check your request"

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
        ? missingRoute : error.status == 500 ? "Unexpected Internal Server Error" : error.explanation)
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

/// Refuses clients that do not name themselves.
struct UserAgentRule: Middleware {
  private static let names: Set<String> = ["undici", "database", "node-fetch"]
  private static let prefixes = [
    "Java/", "axios/", "okhttp/", "go-resty/", "Faraday v", "node-fetch/", "Go-http-client/",
    "python-requests/",
    "Apache-HttpClient/",
  ]
  private static let library =
    "using HTTP request library's default User-Agent is forbidden, please read the document for User-Agent suggestion https://github.com/bangumi/api/blob/master/docs-raw/user%20agent.md"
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
    if agent.isEmpty { return "Please set a 'User-Agent'" }
    if names.contains(agent) || prefixes.contains(where: { agent.hasPrefix($0) }) { return library }
    // These versions of the client Animeko send too many requests.
    guard agent.hasPrefix(animeko) else { return nil }
    let version = agent.dropFirst(animeko.count).prefix { $0 != "/" && $0 != " " && $0 != "-" }
      .split(separator: ".", omittingEmptySubsequences: false).map { Int($0) }
    guard version.count == 3, let major = version[0], let minor = version[1], let patch = version[2],
      (major, minor, patch) > (4, 8, 1)
    else { return "this version sends too many requests, please update to 4.8.2 or later" }
    return nil
  }
}
