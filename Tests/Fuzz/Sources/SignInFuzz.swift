import Crypto

@testable import Node
@testable import Operations

/// Cookies, with and without a valid signature.
let signInFuzz = FuzzTarget(name: "sign-in") { bytes in
  let (text, key) = (String(decoding: bytes, as: UTF8.self), ConsoleKey(SecretBytes(utf8: "key")))
  let signed = "\(text).\(key.code(of: text, for: .cookie))"
  _ = key.verify(signed, as: Session.self, for: .cookie)?.isOpen(at: 1_800_000_000)
  law(key.verify(signed, as: Session.self, for: .link) == nil, "a signature is valid for another purpose")
}
