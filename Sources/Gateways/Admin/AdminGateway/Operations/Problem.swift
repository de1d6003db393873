public import CommandLine
import HTTP
public import Observability

/// The error of an operation, as problem details (RFC 9457). A command prints the same from it wherever the operation has run.
public struct Problem: Error, Codable, Equatable, Sendable {
  public var type = "about:blank"
  public let title: String
  public let status: Int
  /// One message in each line.
  public let detail: String
  /// A stable word for programs.
  public let code: String
  public let hint: String?
  /// The exit code of the command.
  public let exitCode: Int32
  public let requestID: String

  /// The statuses of the reasons that say more than their exit code.
  private static let statuses: [String: HTTPStatus] = [
    "unauthenticated": 401, "not_found": 404, "exists": 409, "running": 409, "stopped": 409,
    "changed": 412, "too_many_requests": 429,
    "no_space": 507,
  ]

  /// Writes the line to which the request's ID leads. Only the detail of a fault is logged, since that of a refusal may quote the
  /// request. Clients that are unknown or throttled cannot fill the log.
  public func log(_ request: String, to logger: Logger) {
    var fields: LoggingFields = ["request": .string(request), "status": .int(status), "code": .string(code)]
    if status >= 500 { fields.append("detail", .string(detail)) }
    fields.append("request_id", .string(requestID))
    logger.log(
      status == 401 || status == 429 || code == "starting" ? .debug : .info, "request not served", fields)
  }

  public init(_ failure: CommandFailure, requestID: String) {
    let (status, code): (HTTPStatus, String) =
      switch failure.code {
      case .usage: (400, "invalid_request")
      case .permission: (403, "forbidden")
      case .configuration: (409, "configuration")
      case .found, .lost: (409, "problems_found")
      case .data: (422, "refused")
      case .inputOutput, .cannotCreate: (500, "storage")
      case .internalError, .success: (500, "internal")
      case .unavailable, .temporary, .unhealthy: (503, "unavailable")
      }
    self.init(
      failure, failure.reason.flatMap { Self.statuses[$0] } ?? status, code: failure.reason ?? code,
      requestID: requestID)
  }

  /// The problem for a request that has reached no operation.
  init(_ error: HTTPError, requestID: String) {
    let exitCode: ExitCode =
      switch error.status.code {
      case 403: .permission
      case 404, 405: .unavailable
      case 408: .temporary
      case ..<500: .usage
      default: .internalError
      }
    self.init(
      CommandFailure(exitCode, error.explanation), error.status, code: error.code, requestID: requestID)
  }

  private init(_ failure: CommandFailure, _ status: HTTPStatus, code: String, requestID: String) {
    title = status.reason.description
    self.status = status.code
    detail = failure.messages.joined(separator: "\n")
    self.code = code
    hint = failure.hint
    exitCode = failure.code.rawValue
    self.requestID = requestID
  }

  /// The error as a command reports it. The text may come from another machine, so it must not control the terminal.
  public var failure: CommandFailure {
    let known = ExitCode(rawValue: exitCode).flatMap { $0 == .success ? nil : $0 }
    return CommandFailure(
      known ?? .internalError,
      messages: detail.split(separator: "\n").map { TerminalText.sanitized(String($0)) },
      hint: hint.map { TerminalText.sanitized($0) }, reason: code)
  }
}

extension CommandFailure {
  /// The error for an object that does not exist: exit code 65, and status 404.
  public static func notFound(_ message: String, hint: String? = nil) -> CommandFailure {
    CommandFailure(.data, message, hint: hint, reason: "not_found")
  }

  /// The error for an `If-Match` that does not hold: exit code 65, and status 412.
  public static func changed(_ things: String) -> CommandFailure {
    CommandFailure(
      .data, "\(things) have changed since they were read",
      hint: "read them again, and repeat the change if it is still right", reason: "changed")
  }

  public static let nodeIsStopping = CommandFailure(
    .temporary, "the node is stopping", hint: "repeat the command when it has stopped, or runs again",
    reason: "stopping")

  public static let nodeIsStarting = CommandFailure(
    .temporary, "the node is starting",
    hint: "`varve status`, or the page /readyz, shows what it is waiting for",
    reason: "starting")
}
