import Core
import Crypto
import Identity

@testable import Node
@testable import Operations

/// Cookies, with and without a valid signature, and the metadata of identity providers.
let signInFuzz = FuzzTarget(name: "sign-in") { bytes in
  let text = String(decoding: bytes, as: UTF8.self)
  let key = ConsoleKey(SecretBytes(utf8: "key"))
  let endpoints = try? ProviderEndpoints(
    parsing: ByteBuffer(text), of: TrustedIssuer(discovering: "https://a.example"))
  law(endpoints?.keys.hasPrefix("https://") ?? true, "keys would be fetched without TLS")
  let signed = "\(text).\(key.code(of: text, for: .cookie))"
  _ = key.verify(signed, as: Session.self, for: .cookie)?.isOpen(at: 1_800_000_000)
  law(key.verify(signed, as: Session.self, for: .link) == nil, "a signature is valid for another purpose")
}
