import Core
public import JSON

/// A JSON Web Token (RFC 7519) in compact form (RFC 7515), signed with a shared secret (RFC 7518, section
/// 3.2).
///
/// Its claims are not to be trusted before `isSigned` and `isCurrent` have returned true. The verifier says
/// which algorithms it accepts, so that a token cannot choose its own.
public struct JSONWebToken: Sendable {
  /// The longest token that is parsed, in bytes.
  public static let bytesMaximum = 16 << 10

  public enum Algorithm: String, Sendable, CaseIterable {
    case hs256 = "HS256"
    case hs384 = "HS384"
    case hs512 = "HS512"
  }

  public let claims: JSONObject
  /// The algorithm of the token's header; nil unless it takes a shared secret.
  public let algorithm: Algorithm?
  private let signed: ByteBuffer
  private let signature: ByteBuffer

  /// Throws `.malformed` for an invalid token. The signature is not checked.
  public init(parsing text: String) throws(CryptoError) {
    guard text.utf8.count <= Self.bytesMaximum else { throw Self.malformed("too long") }
    let parts = text.split(separator: ".", omittingEmptySubsequences: false)
    guard parts.count == 3 else { throw Self.malformed("not three parts") }
    let header = try Self.object(parts[0])
    claims = try Self.object(parts[1])
    // Extensions that must be understood (RFC 7515, section 4.1.11). None are supported.
    guard header["crit"] == nil else { throw Self.malformed("critical extensions are not supported") }
    algorithm = header["alg"]?.string.flatMap(Algorithm.init)
    signature = try Self.decode(parts[2])
    signed = ByteBuffer(String(parts[0]) + "." + parts[1])
  }

  private static func decode(_ part: Substring) throws(CryptoError) -> ByteBuffer {
    do throws(TextError) {
      return try Base64.url.decode(String(part))
    } catch {
      throw malformed("a part is not base64url")
    }
  }

  private static func object(_ part: Substring) throws(CryptoError) -> JSONObject {
    let text = try decode(part)
    let json: JSONValue
    do throws(JSONError) {
      json = try JSONValue(parsing: text.readable, limits: JSONLimits(depthMaximum: 8))
    } catch {
      throw malformed("\(error)")
    }
    guard let object = json.object else { throw malformed("a part is not a JSON object") }
    return object
  }

  private static func malformed(_ reason: String) -> CryptoError { .malformed(format: "JWT", reason: reason) }

  // MARK: Verification

  public func isSigned(with key: SecretBytes, by accepted: [Algorithm] = Algorithm.allCases) -> Bool {
    guard let algorithm, accepted.contains(algorithm) else { return false }
    return constantTimeEqual(signature.readable, algorithm.code(of: signed, key).readable)
  }

  /// Checks `nbf` and `exp` at a time in seconds since 1970. A missing claim is accepted, one that is not a
  /// number is refused.
  public func isCurrent(at seconds: Int64) -> Bool {
    if let end = claims["exp"] {
      guard let end = end.number?.double, Double(seconds) < end else { return false }
    }
    if let start = claims["nbf"] {
      guard let start = start.number?.double, Double(seconds) >= start else { return false }
    }
    return true
  }

  // MARK: Signing

  /// Returns a signed token.
  public static func sign(
    _ claims: JSONObject, with key: SecretBytes, by algorithm: Algorithm = .hs256
  ) -> String {
    let header = JSONValue.object(
      JSONObject([
        .init(key: "alg", value: .string(algorithm.rawValue)), .init(key: "typ", value: "JWT"),
      ]))
    let parts = [header, .object(claims)].map { Base64.url.encode(ByteBuffer($0.text()).readable) }
    let signed = parts.joined(separator: ".")
    return signed + "." + Base64.url.encode(algorithm.code(of: ByteBuffer(signed), key).readable)
  }
}

extension JSONWebToken.Algorithm {
  fileprivate func code(of message: ByteBuffer, _ key: SecretBytes) -> ByteBuffer {
    var code = ByteBuffer(capacity: 64)
    switch self {
    case .hs256: code.append(HMAC<SHA256>(key: key).code(of: message.readable))
    case .hs384: code.append(HMAC<SHA384>(key: key).code(of: message.readable))
    case .hs512: code.append(HMAC<SHA512>(key: key).code(of: message.readable))
    }
    return code
  }
}
