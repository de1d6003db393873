public import Core
public import Database
public import EventFields
import JSON

/// The facts about a client that the rules and queries of a projection may trust.
public struct CallerIdentity: Sendable {
  /// The value of `:_caller`.
  public let name: String
  /// The verified claims of a provider's token, as a JSON object.
  let claims: ByteBuffer?

  public init(_ name: String, claims: ByteBuffer? = nil) {
    self.name = name
    self.claims = claims
  }

  /// Returns those of the named claims that the token has: a string as it is, and any other value as JSON.
  public func claims(named names: some Collection<String>) -> [String: String] {
    // The token was parsed when it was verified.
    guard !names.isEmpty, let all = claims.flatMap({ try? JSONValue(parsing: $0.readable) }) else {
      return [:]
    }
    var found: [String: String] = [:]
    for name in names {
      if let value = all[name], value != .null { found[name] = value.string ?? value.text() }
    }
    return found
  }

  /// Returns the value of a field that comes from the caller's token; nil if the token lacks it.
  public func value(of field: Signature.Field) throws(FieldError) -> SQLValue? {
    guard let text = field.path.claim.map({ claims(named: [$0])[$0] }) ?? name else { return nil }
    return try field.type.value(of: text, named: field.path.description)
  }
}
