public import Core
public import Crypto
public import Runtime

/// The signed parts of a request, in the canonical form of AWS Signature Version 4.
public struct CanonicalRequest: Sendable {
  public var method: String
  /// Escaped as in the request.
  public var path: String
  /// Escaped as in the request, in any order.
  public var query: [(name: String, value: String)] = []
  /// Must include `host`.
  public var fields: [(name: String, value: String)] = []
  /// The hexadecimal SHA-256 digest of the body.
  public var bodyDigest: String

  /// - Parameter bodyDigest: nil for an empty body.
  public init(method: String, path: String, bodyDigest: String? = nil) {
    self.method = method
    self.path = path
    self.bodyDigest = bodyDigest ?? Self.emptyDigest
  }

  /// The digest of an empty body.
  static let emptyDigest = SHA256.hash(ByteBuffer()).description

  /// Sorted lowercase field names.
  var fieldNames: [String] { Set(fields.map { $0.name.lowercased() }).sorted() }

  var canonicalForm: String {
    let query = query.map { ($0.name, $0.value) }.sorted { $0 < $1 }.map { "\($0.0)=\($0.1)" }
    var lines = [method, path, query.joined(separator: "&")]
    for name in fieldNames {
      let values = fields.filter { $0.name.lowercased() == name }.map { Self.collapsingSpaces($0.value) }
      lines.append("\(name):\(values.joined(separator: ","))")
    }
    lines += ["", fieldNames.joined(separator: ";"), bodyDigest]
    return lines.joined(separator: "\n")
  }

  /// Trims a value and reduces sequences of spaces to one.
  private static func collapsingSpaces(_ value: String) -> String {
    value.split(separator: " ").joined(separator: " ")
  }
}

/// A signer for AWS Signature Version 4.
public struct RequestSigner: Sendable {
  private static let algorithm = "AWS4-HMAC-SHA256"

  public let key: AccessKey
  public let region: String
  public let service: String

  public init(_ key: AccessKey, region: String, service: String = "s3") {
    self.key = key
    self.region = region
    self.service = service
  }

  /// The value of the Authorization field.
  public func authorization(of request: CanonicalRequest, at time: SigningTime) -> String {
    let scope = "\(time.day)/\(region)/\(service)/aws4_request"
    let digest = SHA256.hash(ByteBuffer(request.canonicalForm))
    let signature = code("\(Self.algorithm)\n\(time.text)\n\(scope)\n\(digest)", signingKey(of: time.day))
    let names = request.fieldNames.joined(separator: ";")
    return "\(Self.algorithm) Credential=\(key.id)/\(scope), SignedHeaders=\(names), Signature=\(signature)"
  }

  private func signingKey(of day: Substring) -> Digest<SHA256> {
    let prefix = ByteBuffer("AWS4")
    let current = key.secret
    let secret = SecretBytes(count: prefix.count + current.count) { target in
      prefix.withReadableBytes { target.copyBytes(from: $0) }
      current.withUnsafeBytes {
        UnsafeMutableRawBufferPointer(rebasing: target[prefix.count...]).copyBytes(from: $0)
      }
    }
    let day = ByteBuffer(day.description)
    let daily = HMAC<SHA256>.code(of: day.readable, key: secret)
    return [region, service, "aws4_request"].reduce(daily) { code($1, $0) }
  }

  private func code(_ text: String, _ key: Digest<SHA256>) -> Digest<SHA256> {
    let message = ByteBuffer(text)
    return key.withBytes { HMAC<SHA256>.code(of: message.readable, key: $0) }
  }
}

/// The time of a signature: `20130524T000000Z`. Services reject requests that are off by some minutes.
public struct SigningTime: Hashable, Sendable {
  public let text: String
  /// Signing keys are valid for one day.
  public var day: Substring { text.prefix(8) }

  public init(_ moment: Timestamp) {
    let seconds = "\(moment)".prefix { $0 != "." }
    text = String(seconds.filter { $0 != "-" && $0 != ":" }) + "Z"
  }
}

/// The credentials for an S3 service.
public struct AccessKey: Sendable {
  private let parts: (id: Secret, secret: Secret)
  public var id: String { parts.id.reveal() }
  public var secret: SecretBytes { SecretBytes(utf8: parts.secret.reveal()) }
  /// The token of temporary credentials.
  public let sessionToken: String?

  public init(id: String, secret: String, sessionToken: String? = nil) {
    self.init(id: Secret(id), secret: Secret(secret), sessionToken: sessionToken)
  }

  public init(id: Secret, secret: Secret, sessionToken: String? = nil) {
    parts = (id, secret)
    self.sessionToken = sessionToken
  }
}
