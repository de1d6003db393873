package import AdminGateway
import CommandLine
package import Core
package import HTTP
package import HTTPServer
package import JSON

/// The signed-in user behind a request to the console.
package struct Visitor: Sendable {
  package let caller: AdminGateway.Caller
  /// Proves that a request comes from a page that this session has loaded.
  package let csrfToken: String
  let key: ConsoleKey
  let session: Session
  let gate: ConsoleGate

  package var name: String { caller.name }
  package var right: String { caller.permissionName }
  package var sessionID: String { session.id }

  /// False for the user of a proxy, who signs out there.
  package var canSignOut: Bool { session.grant.method != .proxy }
  package var hasEnded: Bool { caller.isRevoked }

  package func allows(_ route: OperationRoute, topic: String? = nil) -> Bool {
    caller.allows(route, topic: topic)
  }

  /// Throws unless a change comes from one of the console's own pages.
  ///
  /// - Parameter token: the token in a form; nil for that in the header.
  package func requireOwnPage(_ exchange: borrowing Exchange, token: String?) throws {
    try requireOwnPage(exchange.request, token: token)
  }

  package func requireOwnPage(_ request: HTTPRequestHead, token: String?) throws {
    // The port's guard has compared the origin.
    guard request.fields.contains("origin"), let token = token ?? request.fields["x-varve-csrf"],
      key.accepts(csrfToken: token, of: session)
    else {
      throw CommandFailure(
        .permission, "the request does not have the origin and the token of this session",
        hint: "reload the page, and try again", reason: "cross_site")
    }
  }

  /// Runs an operation as the API would. Throws a `Problem`, or the error of `input` or `output`.
  package func perform(
    _ operation: AnyNodeOperation, _ request: JSONValue, requestID: String, idempotencyKey: String? = nil,
    position: String? = nil, node: String? = nil,
    input: () async throws -> ByteBuffer? = { nil }, output: (ByteBuffer) async throws -> Void = { _ in }
  ) async throws -> OperationOutcome {
    guard (1...128).contains(idempotencyKey?.utf8.count ?? 1) else {
      throw Problem(CommandFailure(.usage, "the key of a form has 1 to 128 bytes"), requestID: requestID)
    }
    var origin = RequestOrigin(caller, id: requestID)
    origin.idempotencyKey = idempotencyKey
    origin.position = position
    origin.node = node
    return try await gate.api.perform(
      gate.operations.bind(operation), request, from: origin, input: input, output: output)
  }
}
