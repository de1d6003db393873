import Core
import Crypto
import JSON

/// JSON Web Keys: a key or a set that is read is written as JSON that reads as the same keys.
let jwkFuzz = FuzzTarget(name: "jwk") { bytes in
  if let key = try? JWK(parsing: bytes.bytes) {
    precondition((try? JWK(key.json)) == key)
  }
  if let set = try? JWKSet(parsing: bytes.bytes) {
    let text = ByteBuffer(set.json.text())
    precondition((try? JWKSet(parsing: text.readable))?.keys == set.keys)
  }
}

/// ECDSA signatures in DER: what is accepted has this one form.
let ecdsaSignatureFuzz = FuzzTarget(name: "ecdsa-signature") { bytes in
  guard let signature = try? P256.Signature(der: bytes.bytes) else { return }
  precondition(signature.der == ByteBuffer(copying: bytes))
  precondition(signature.raw.withBytes { try? P256.Signature(raw: $0) } == signature)
}
