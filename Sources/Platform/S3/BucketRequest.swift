import Core
import Crypto
import HTTP
public import HTTPClient

/// A request to a bucket, before signing.
struct BucketRequest: Sendable {
  var method: HTTPMethod
  /// nil for the bucket itself.
  var key: String?
  /// Unescaped.
  var query: [(name: String, value: String)] = []
  var fields = HTTPFields()
  private(set) var body = ByteBuffer()
  private var bodyDigest: String?

  init(_ method: HTTPMethod, _ key: String? = nil, query: [(name: String, value: String)] = []) {
    self.method = method
    self.key = key
    self.query = query
  }

  /// Sets the body with its digests, which the service verifies. Large bodies should be hashed on the thread
  /// pool.
  mutating func setBody(_ body: ByteBuffer, _ digests: BodyDigests) {
    self.body = body
    bodyDigest = digests.sha256.description
    fields.set("Content-MD5", digests.md5.withBytes { Base64.standard.encode($0) })
  }

  /// A description for errors.
  func explanation(_ configuration: Bucket.Configuration) -> String {
    let name = key.map { "\(configuration.address.name)/\($0)" } ?? configuration.address.name
    return "\(method) \(name) at \(configuration.address.service.authority)"
  }

  /// The signed HTTP request.
  func signed(
    for configuration: Bucket.Configuration, with accessKey: AccessKey?, at time: SigningTime
  ) throws(HTTPClientError) -> HTTPClientRequest {
    let path = configuration.address.path(of: key)
    let escaped = query.map { (PercentEncoding.encode($0.name), PercentEncoding.encode($0.value)) }
    let target = escaped.isEmpty ? path : "\(path)?\(escaped.map { "\($0)=\($1)" }.joined(separator: "&"))"
    let url = try configuration.address.url(target)
    var fields = fields
    if let key = accessKey {
      var canonical = CanonicalRequest(method: method.name, path: path, bodyDigest: bodyDigest)
      canonical.query = escaped.map { (name: $0.0, value: $0.1) }
      fields.append("x-amz-content-sha256", canonical.bodyDigest)
      fields.append("x-amz-date", time.text)
      if let token = key.sessionToken { fields.append("x-amz-security-token", token) }
      canonical.fields = [("host", url.authority)] + fields.pairs
      let signer = RequestSigner(key, region: configuration.region)
      fields.append("Authorization", signer.authorization(of: canonical, at: time))
    }
    return HTTPClientRequest(method, url, fields: fields, body: body.isEmpty ? .none : .bytes(body))
  }
}

/// The digests of a body: SHA-256 is signed, MD5 becomes the ETag.
struct BodyDigests: Sendable {
  let sha256: Digest<SHA256>
  let md5: Digest<MD5>

  /// Takes about a millisecond for every few hundred kilobytes.
  init(_ body: ByteBuffer) {
    sha256 = SHA256.hash(body)
    md5 = MD5.hash(body)
  }
}

/// The location of a bucket, with path-style or virtual-hosted addressing.
public struct BucketAddress: Hashable, Sendable {
  /// The endpoint with an optional path.
  public let service: HTTPClientURL
  public let name: String
  /// Path-style addressing: the bucket is part of the path rather than of the host name.
  public let isInPath: Bool

  /// - Parameter endpoint: the URL of the service. The default scheme is https; an empty text means AWS.
  /// - Throws: `.malformedName`, `.malformedEndpoint`.
  public init(
    _ name: String, endpoint: String, region: String, isInPath: Bool = true
  ) throws(ObjectStorageError) {
    let text =
      endpoint.isEmpty
      ? "https://s3.\(region).amazonaws.com" : endpoint.contains("://") ? endpoint : "https://\(endpoint)"
    guard Self.isName(name) else { throw .malformedName(name) }
    do throws(HTTPClientError) {
      service = try HTTPClientURL(text)
    } catch {
      throw .malformedEndpoint(endpoint)
    }
    guard !service.target.contains("?") else { throw .malformedEndpoint(endpoint) }
    self.name = name
    self.isInPath = isInPath
  }

  /// Accepts names according to the most permissive rules that services have had.
  private static func isName(_ name: String) -> Bool {
    (1...255).contains(name.utf8.count) && name != "." && name != ".."
      && name.utf8.allSatisfy { HTTPByte.isUnreserved($0) }
  }

  /// Refuses keys that proxies and services resolve to other paths.
  static func isKey(_ key: String) -> Bool {
    !key.isEmpty
      && !key.utf8.split(separator: UInt8(ascii: "/")).map(Substring.init).contains {
        $0 == "." || $0 == ".."
      }
  }

  /// The escaped path of an object; nil means the bucket itself.
  func path(of key: String?) -> String {
    let base = service.target.hasSuffix("/") ? String(service.target.dropLast()) : service.target
    let bucket = isInPath ? "\(base)/\(name)" : base
    guard let key else { return bucket.isEmpty ? "/" : bucket }
    let parts = key.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).map(
      Substring.init)
    return "\(bucket)/\(parts.map { PercentEncoding.encode(String($0)) }.joined(separator: "/"))"
  }

  func url(_ target: String) throws(HTTPClientError) -> HTTPClientURL {
    let authority = isInPath ? service.authority : "\(name).\(service.authority)"
    return try HTTPClientURL("\(service.scheme.rawValue)://\(authority)\(target)")
  }
}

extension BucketAddress: CustomStringConvertible {
  /// For example `photos at https://s3.eu-west-1.amazonaws.com`.
  public var description: String {
    "\(name) at \(service.scheme.rawValue)://\(service.authority)"
  }
}
