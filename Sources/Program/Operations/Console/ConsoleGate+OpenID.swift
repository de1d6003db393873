import AccessService
import AdminGateway
import CommandLine
import Configuration
import Core
import Crypto
import EventLog
import Features
import HTTP
package import HTTPServer
import Identity
import Node
import Observability

/// A sign-in whose user is at the provider. The browser keeps it in a signed cookie, so any node of a cluster can finish the sign-in.
private struct PendingSignIn: Codable {
  static let seconds: Int64 = 900
  /// A longer address would not fit into the cookie.
  static let nextBytesMaximum = 700

  let request: CodeRequest
  let next: String
  let expiresAt: Int64
}

/// Signing in through an OpenID provider.
extension ConsoleGate {
  /// Nil if the console has no provider.
  package var providerURL: String? { client?.issuer.url }

  private var client: OpenIDClient? {
    guard let credentials = node.configuration.console.openIDClient,
      let issuer = node.configuration.access.issuers.first
    else { return nil }
    return OpenIDClient(credentials.reveal(), at: issuer)
  }

  /// Returns the URL of the provider's page.
  ///
  /// - Parameter next: the page to show after the sign-in.
  package func beginProviderSignIn(next: String, _ exchange: inout Exchange) async throws -> String {
    let request = CodeRequest(
      callback: Self.signInURL(exchange.request, scheme: exchange.scheme) + "/callback")
    let url = try await withProvider { try await $0.authorizationURL(for: request, of: $1) }
    let pending = PendingSignIn(
      request: request, next: next.utf8.count <= PendingSignIn.nextBytesMaximum ? next : "",
      expiresAt: now + PendingSignIn.seconds)
    let key = await key()
    exchange.setSignedCookie(
      key.pendingCookieName, try key.sign(pending, for: .provider), seconds: PendingSignIn.seconds)
    return url
  }

  /// Begins a session for the browser that the provider has sent back, and returns the page to show.
  package func finishProviderSignIn(_ exchange: inout Exchange) async throws -> String {
    let query = try exchange.request.queryParameters()
    exchange.discardQuery()
    let key = await key()
    guard let cookie = try HTTPCookies(exchange.request.fields)[key.pendingCookieName],
      let pending = key.verify(cookie, as: PendingSignIn.self, for: .provider), now <= pending.expiresAt,
      SecretBytes(utf8: query["state"] ?? "") == SecretBytes(utf8: pending.request.state)
    else { throw Self.denial("this sign-in has expired, or has not begun in this browser") }
    exchange.setSignedCookie(key.pendingCookieName, nil, seconds: 0)
    // An anonymous client can invent codes, and the provider would blame the console's client for the flood.
    try tokens.admit(exchange.clientAddress, isFailure: false)
    do {
      guard let code = query["code"] else {
        throw Self.denial("the provider has responded with \((query["error"] ?? "no code").prefix(64))")
      }
      let user = try await withProvider { try await $0.user(withCode: code, for: pending.request, of: $1) }
      try await begin(grant(ofUser: user), &exchange)
    } catch let failure as CommandFailure where failure.reason == "unauthenticated" {
      try tokens.admit(exchange.clientAddress, isFailure: true)
      await recordRefusal(&exchange)
      throw failure
    }
    return pending.next
  }

  private func grant(ofUser user: ProviderUser) async throws -> SessionGrant {
    let rights = try await features.running(AccessFeature.self).rightsOnAdminPort {
      $0.rights(ofSubject: user.subject)
    }
    guard let principal = rights?.principal, principal.permission != .report else {
      throw Self.denial(
        "the provider knows you, but you have no rights in this console",
        hint: "an operator can run `varve access add NAME --subject \(user.subject.quotedForShell)`")
    }
    var grant = SessionGrant(method: .provider, actor: principal.name)
    await tie(&grant, to: principal)
    return grant
  }

  private func withProvider<Value: Sendable>(
    _ body: (IdentityProviders, OpenIDClient) async throws -> Value
  ) async throws -> Value {
    try await requireCurrentSessions()
    guard let client, let providers = try await features.running(AccessFeature.self).providers else {
      throw CommandFailure.notFound("the console has no identity provider", hint: "set console.openid_client")
    }
    do { return try await body(providers, client) } catch ProviderError.refused(let reason) {
      throw Self.denial(reason)
    } catch {
      logger.warning("request to identity provider failed", ["cause": .error(error)])
      throw CommandFailure(
        .temporary, "the identity provider is not available", hint: "the node's log has the reason")
    }
  }

  /// The sign-in page as the browser calls it. Only the browser knows the path under which a proxy serves the console.
  private static func signInURL(_ request: HTTPRequestHead, scheme: HTTPScheme) -> String {
    let host = request.authority ?? ""
    let page = (request.fields["referer"] ?? "").prefix { $0 != "?" }
    let own = "\(scheme.rawValue)://\(host)/"
    // After a failure, the sign-in page is shown one level below its own address.
    guard page.hasPrefix(own) || page.hasPrefix("https://\(host)/"),
      let end = ["/sign-in", "/sign-in/provider", "/sign-in/callback"].first(where: { page.hasSuffix($0) })
    else { return own + "sign-in" }
    return "\(page.dropLast(end.count))/sign-in"
  }

  private static func denial(_ message: String, hint: String = "sign in again") -> CommandFailure {
    CommandFailure(.permission, message, hint: hint, reason: "unauthenticated")
  }
}

extension ConsoleKey {
  fileprivate var pendingCookieName: String { cookieName + "_pending" }
}
