public import Core
import HTTP
import HTTPClient
import JSON

/// A failed exchange with an identity provider, with its reason.
public enum ProviderError: Error, Equatable, Sendable, CustomStringConvertible {
  /// The provider cannot be reached, or its response cannot be used.
  case unavailable(String)
  case refused(String)

  public var description: String {
    switch self {
    case .unavailable(let reason), .refused(let reason): reason
    }
  }
}

/// The URLs in the metadata of a provider (OpenID Connect Discovery 1.0).
public struct ProviderEndpoints: Equatable, Sendable {
  public let keys: String
  /// Nil for a provider that has only programs as users, such as Kubernetes.
  public let authorization, token: String?

  public init(parsing document: ByteBuffer, of issuer: TrustedIssuer) throws(ProviderError) {
    guard let json = try? JSONValue(parsing: document.readable), let name = json["issuer"]?.string,
      TrustedIssuer.normalize(name).utf8.elementsEqual(issuer.url.utf8)
    else { throw .unavailable("the provider's metadata does not name the issuer \(issuer.url)") }
    func url(_ member: String) -> String? {
      guard let text = json[member]?.string, let url = try? HTTPClientURL(text),
        url.scheme == .https || issuer.url.hasPrefix("http://")
      else { return nil }
      return url.description
    }
    guard let keys = url("jwks_uri") else {
      throw .unavailable("the provider's metadata has no jwks_uri that is as secure as \(issuer.url)")
    }
    self.keys = keys
    authorization = url("authorization_endpoint")
    token = url("token_endpoint")
  }
}

extension HTTPClient {
  static let documentBytesMaximum = 1 << 20

  func endpoints(of issuer: TrustedIssuer) async throws(ProviderError) -> ProviderEndpoints {
    let metadata = try await document(at: "\(issuer.url)/.well-known/openid-configuration")
    return try ProviderEndpoints(parsing: metadata, of: issuer)
  }

  /// Requests a document from an identity provider.
  func document(
    at url: String, _ method: HTTPMethod = .get, fields: HTTPFields = HTTPFields(),
    body: HTTPRequestBody = .none
  ) async throws(ProviderError) -> ByteBuffer {
    let (status, document): (HTTPStatus, ByteBuffer)
    do throws(HTTPClientError) {
      var request = HTTPClientRequest(method, try HTTPClientURL(url), fields: fields, body: body)
      request.timeout = .seconds(10)
      let response = try await execute(request)
      status = response.status
      document = try await response.collect(limit: Self.documentBytesMaximum)
    } catch {
      throw .unavailable("\(url): \(error)")
    }
    if status == 200 { return document }
    // The errors of OAuth: RFC 6749, section 5.2.
    if status == 400 || status == 401,
      let code = (try? JSONValue(parsing: document.readable))?["error"]?.string
    {
      throw .refused(
        "the provider has responded with \(String(decoding: code.utf8.prefix(64), as: UTF8.self))")
    }
    throw .unavailable("\(url): unexpected status \(status)")
  }
}
