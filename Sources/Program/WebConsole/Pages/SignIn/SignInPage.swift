import AdminGateway
import CommandLine
import HTTP
import HTTPServer
import Node
import Observability
import Operations

/// The page for those who are not signed in, and signing out.
enum SignInPage {
  static let section = Section(
    nil,
    routes: [
      .open(.get, "/sign-in") { gate, exchange in try await show(gate, &exchange, problem: nil) },
      .open(.post, "/sign-in", signIn), .open(.post, "/sign-out", signOut),
      .open(.get, "/sign-in/provider", leaveForProvider),
      .open(.get, "/sign-in/callback", returnFromProvider),
    ])

  /// Anybody can send this form, and the longest token fits even if all of it is percent-encoded.
  private static let formBytesMaximum = 16 << 10

  private static func next(_ request: HTTPRequestHead) throws -> Link {
    try request.queryParameters()["next"].flatMap { Link(target: $0) } ?? Link()
  }

  private static func show(_ gate: ConsoleGate, _ exchange: inout Exchange, problem: Problem?) async throws {
    let next = try next(exchange.request)
    var view = View("Sign in", summary: "This is the console of a Varve node.")
    view.scripts = ["sign-in"]
    if let problem {
      view.status = HTTPStatus(problem.status)
      if problem.status == 429 { exchange.fields.append("Retry-After", "60") }
      if problem.status == 401 { exchange.fields.append("WWW-Authenticate", "Bearer") }
    }
    if let provider = gate.providerURL {
      let button = Markup.button(
        "Use single sign-on", to: Link("sign-in", "provider").with("next", next.target), style: .primary)
      view.body += """
        <div class='card stack'><p>Sign in with your account at \(provider).</p>\(Markup.buttons([button]))</div>
        """
    }
    var field = Field.secret(
      "token", "Token or sign-in link", help: "A token from `varve access add` or `access.tokens`.")
    field.isRequired = true
    view.body += """
      <form id='sign-in' class='card stack' method='post' action='\(Link("sign-in").with("next", next.target))'>\
      \(field.markup(nil, form: "sign-in", error: problem?.failure.description))\
      <div class='row'><button class='button primary'>Sign in</button></div></form>
      """
    view.body += """
      <div class='card stack'><p>If you have no token, open the link that the node has printed in its terminal. \
      This command on the node's machine prints a new link:</p>\(Markup.block("varve console link --owner"))</div>
      """
    try await exchange.respond(view, gate, visitor: nil)
  }

  private static func signIn(_ gate: ConsoleGate, _ exchange: inout Exchange) async throws {
    let next = try next(exchange.request)
    let text = try await exchange.form(bytesMaximum: formBytesMaximum)["token"] ?? ""
    // Without script, the whole link is pasted.
    let parts = text.split(separator: "#" as Character, maxSplits: 1)
    let isLink = parts.count == 2 && parts[0].hasSuffix("sign-in")
    try await showingFailure(gate, &exchange) { exchange in
      try await gate.signIn(with: isLink ? String(parts[1]) : text, &exchange)
      throw Redirect(next)
    }
  }

  private static func leaveForProvider(_ gate: ConsoleGate, _ exchange: inout Exchange) async throws {
    let next = try next(exchange.request)
    try await showingFailure(gate, &exchange) { exchange in
      let url = try await gate.beginProviderSignIn(next: next.target, &exchange)
      try await exchange.respond(HTTPResponse(303, fields: ["Location": url]))
    }
  }

  private static func returnFromProvider(_ gate: ConsoleGate, _ exchange: inout Exchange) async throws {
    try await showingFailure(gate, &exchange) { exchange in
      let next = try await gate.finishProviderSignIn(&exchange)
      throw Redirect(Link(target: next) ?? Link())
    }
  }

  private static func showingFailure(
    _ gate: ConsoleGate, _ exchange: inout Exchange, _ body: (inout Exchange) async throws -> Void
  ) async throws {
    do { try await body(&exchange) } catch let failure as CommandFailure {
      try await show(gate, &exchange, problem: Problem(failure, requestID: exchange.id.description))
    }
  }

  private static func signOut(_ gate: ConsoleGate, _ exchange: inout Exchange) async throws {
    let token = try await exchange.form(bytesMaximum: formBytesMaximum)["csrf"]
    try await gate.signOut(&exchange, token: token)
    throw Redirect(Link("sign-in"), message: "You are signed out.")
  }
}
