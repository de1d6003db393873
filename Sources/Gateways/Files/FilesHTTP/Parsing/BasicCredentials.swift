import Core
import Crypto
import FilesProtocol
import HTTP

/// The value of Authorization in the Basic scheme (RFC 7617), with a key in hexadecimal as the password.
package struct BasicCredentials: Sendable {
  package let name: String
  private let key: SecretBytes

  package init?(parsing text: String) {
    let parts = text.split(separator: " ")
    guard parts.count == 2, String(parts[0]).lowercasedASCII == "basic",
      let pair = try? Base64.standard.decode(String(parts[1])),
      let colon = pair.withReadableBytes({ $0.firstIndex(of: UInt8(ascii: ":")) }),
      let name = String(validating: pair.slice(from: 0, count: colon)),
      let key = try? Hex.decode(pair.slice(from: colon + 1, count: pair.count - colon - 1).lossyText)
    else { return nil }
    self.name = name
    self.key = SecretBytes(copying: key.readable)
  }

  /// Compares the keys in constant time.
  func authenticate(_ user: FileUser) -> Bool { key == user.key }
}
