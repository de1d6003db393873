import Core
import Database
import EventFields
public import HTTP
import HTTPServer
import JSON
import Projections
import Publishing

/// A request for tables that has failed, as its client sees it.
public struct TablesError: Error, Sendable {
  public let status: HTTPStatus
  /// A stable word for programs.
  public let code: String
  public let message: String
  public let hint: String?
  /// Further members of the JSON.
  var details: [JSONObject.Member] = []
  /// For the node's log only, since it may name paths and servers.
  public private(set) var cause: (any Error)?

  init(_ status: HTTPStatus, _ code: String, _ message: String, hint: String? = nil) {
    self.status = status
    self.code = code
    self.message = message
    self.hint = hint
  }

  public init(_ error: any Error) {
    switch error {
    case let error as TablesError: self = error
    case let error as HTTPError: self.init(error.status, error.code, error.explanation)
    case let error as FieldError: self = .invalid(error.message, hint: error.hint)
    case QueryError.database(let error): self.init(error)
    case QueryError.tooEarly: self.init(503, "too_early", "\(error)")
    case EngineError.momentGone: self.init(410, "moment_gone", "\(error)")
    case DatabaseError.rejected: self.init(422, "overflow", "a number in the query is out of range")
    case DatabaseError.exceeded(.time(let limit)): self = .tooSlow(limit, scanning: [])
    case let error as DatabaseError where error == .memoryIsInUse:
      self = .busy("running queries have used up the client's share of memory")
    case DatabaseError.exceeded:
      self.init(
        422, "too_large",
        "the query needs too much memory, or searches too long a text for too long a pattern")
    case DatabaseError.statement(_, let reason): self.init(422, "query_failed", reason)
    default:
      self.init(
        503, "unavailable", "the tables cannot be read now",
        hint: "`varve projections list` and the node's log show the reason")
      cause = error
    }
  }

  static func invalid(_ message: String, hint: String? = nil) -> TablesError {
    TablesError(400, "invalid_request", message, hint: hint)
  }

  /// - Parameter known: only names that the client may see.
  static func unknown(_ kind: String, _ name: String, among known: [String], status: HTTPStatus = 404)
    -> TablesError
  {
    let hint =
      NameSuggestions.nearest(to: name, among: known).map { "did you mean \($0)?" }
      ?? (known.isEmpty ? nil : "choose from \(known.joined(separator: ", "))")
    return TablesError(status, "unknown_\(kind)", "there is no \(kind) \(Quoting.quoted(name))", hint: hint)
  }

  static func busy(_ message: String) -> TablesError {
    TablesError(429, "too_many_requests", message, hint: "try again later")
  }

  static func schemaIsChanging(_ projection: String) -> TablesError {
    TablesError(503, "unavailable", "the schema of \(projection) is changing", hint: "try again")
  }

  static func stopped(_ projection: String) -> TablesError {
    TablesError(
      503, "stopped", "the projection \(projection) has stopped, and its tables lack newer events",
      hint: "`varve projections list` shows the cause to an operator")
  }

  static let outOfMemory = busy("unfinished responses have used up the client's share of memory")

  static func tooSlow(_ limit: Duration, scanning tables: [String]) -> TablesError {
    TablesError(
      422, "too_slow", "the query did not finish within \(DurationFormat.write(limit))",
      hint: tables.isEmpty
        ? nil : "it reads all rows of \(tables.joined(separator: ", ")); filter by the key, or add an index")
  }

  /// True if the same request may succeed later.
  public var isTemporary: Bool {
    [202, 429, 503].contains(status.code) && code != AppendRequest.Refusal.Code.overBudget.rawValue
  }

  var json: JSONValue {
    let error: JSONValue = [
      "code": .string(code), "message": .string(message), "hint": hint.map { .string($0) } ?? .null,
    ]
    return ["error": .object(JSONObject((error.object?.members ?? []) + details))]
  }

  /// The last event of a stream.
  var event: String { "event: failure\ndata: \(json.text())\n\n" }

  var response: HTTPResponse {
    var response = HTTPResponse(status, contentType: "application/json", body: ByteBuffer(json.text() + "\n"))
    if isTemporary { response.fields.append("Retry-After", "1") }
    if status.code == 401 { response.fields.append("WWW-Authenticate", "Bearer") }
    return response
  }
}
