public import HTTP
import Runtime
import TLS

/// Keeps the pages of other sites from using a port through the browser of a person who can reach the port.
///
/// A browser names the page behind a request in `Origin` and `Sec-Fetch-Site`, and the guard refuses such a request before a handler
/// sees it. Browsers omit both fields from some requests without TLS, so every response also forbids other pages to embed it.
public struct PageGuard: Sendable {
  /// The other origins whose pages may use the port, or `*`.
  public var origins: [String] = []
  /// True for the paths that a link on another site may open in a whole window.
  private let allowsLink: @Sendable (_ path: String) -> Bool
  /// The names of the port, in addition to `localhost`, the names in its certificates and the hosts of `origins`.
  public var hosts: [String] = []
  /// The configuration key that makes a further name known, for messages.
  public var hostsKey: String?

  public init(allowsLink: @escaping @Sendable (_ path: String) -> Bool = { _ in false }) {
    self.allowsLink = allowsLink
  }

  public func admits(_ request: HTTPRequestHead, scheme: HTTPScheme) -> Bool {
    guard request.isFromOtherSite(scheme: scheme) else { return true }
    if origins.contains(where: { $0 == "*" || $0 == request.fields["origin"] }) { return true }
    return request.method == .get && request.fields["sec-fetch-dest"] == "document"
      && allowsLink(request.path)
  }

  func knows(_ host: String, certified: [String]) -> Bool {
    let names = hosts.map { $0.lowercased() } + certified
    return names.contains(host) || names.contains("*\(host.drop { $0 != "." })")
      || origins.contains { $0 == "*" || "\($0):".contains("://\(host):") }
  }
}

/// Applies a `PageGuard` to all requests of a server.
struct GuardedHandler: HTTPHandler {
  let pageGuard: PageGuard
  let next: any HTTPHandler

  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    do throws(HTTPError) {
      guard pageGuard.admits(exchange.request, scheme: exchange.scheme) else {
        // The query may have a token, which the handler would have kept out of the access log.
        exchange.discardQuery()
        throw HTTPError(
          403, code: "cross_site",
          "this port takes no requests from pages of other sites; a proxy must pass on the header Host with its port"
        )
      }
      Self.forbidEmbedding(&exchange.fields)
      try await next.respond(to: &exchange)
    } catch {
      // A page must not be able to distinguish an error from a result either.
      var error = error
      Self.forbidEmbedding(&error.fields)
      throw error
    }
  }

  private static func forbidEmbedding(_ fields: inout HTTPFields) {
    fields.set("Cross-Origin-Resource-Policy", "same-origin")
    fields.set("X-Content-Type-Options", "nosniff")
    fields.set("X-Frame-Options", "DENY")
  }
}

extension HTTPRequestHead {
  fileprivate func isFromOtherSite(scheme: HTTPScheme) -> Bool {
    let site = fields["sec-fetch-site"]
    guard site == nil || site == "same-origin" || site == "none" else { return true }
    guard let origin = fields["origin"] else { return false }
    // Only the browser knows of the TLS that ends at a proxy which is not trusted.
    if site == "same-origin" && origin == "https://\(authority ?? "")" { return false }
    return origin != "\(scheme.rawValue)://\(authority ?? "")"
  }
}

extension Exchange {
  /// True if a browser says that a page of another origin has caused the request.
  public var isFromOtherSite: Bool { request.isFromOtherSite(scheme: scheme) }

  /// Throws unless the request calls the port by an address, or by a name that its `PageGuard` knows.
  ///
  /// A website can have its own name resolve to the node's address, and its pages then have the port's origin (DNS rebinding). A handler
  /// calls this before it trusts a client because of the place from which the client connects.
  public func requireKnownHost() throws(HTTPError) {
    guard let authority = request.authority?.lowercased() else { return }
    let isBracketed = authority.utf8.first == UInt8(ascii: "[")
    let end = isBracketed ? UInt8(ascii: "]") : UInt8(ascii: ":")
    let host = String(
      decoding: authority.utf8.dropFirst(isBracketed ? 1 : 0).prefix { $0 != end }, as: UTF8.self)
    if host == "localhost" || IPAddress(host) != nil { return }
    let pageGuard = httpStream.context.configuration.pageGuard ?? PageGuard()
    let certified = httpStream.context.configuration.tls?.certificates.flatMap(\.names) ?? []
    if pageGuard.knows(host, certified: certified) { return }
    let advice = pageGuard.hostsKey.map { ", or list the name in \($0)" } ?? ""
    throw HTTPError(
      421, code: "unknown_host", "this port is not known as \(host.prefix(253)); use its address\(advice)")
  }
}
