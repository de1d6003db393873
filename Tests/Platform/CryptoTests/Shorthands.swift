@testable import Crypto

extension JWKSet {
  /// The first key with this `kid`.
  subscript(keyID: String) -> JWK? { keys.first { $0.keyID == keyID } }
}
