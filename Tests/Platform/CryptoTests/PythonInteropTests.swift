import Core
import Crypto
import JSON
import TestKit
import Testing

@Suite("Interop with PyCA cryptography") struct PythonInteropTests {
  private static func message(_ index: Int) -> [UInt8] {
    [UInt8](SecureRandom.bytes(count: index * 13))
  }

  /// A key as the peer reads it: the text of a JWK, in hex.
  private static func jwk(_ key: JWK.Material) -> String { hex([UInt8](JWK(key).json.text())) }

  private static func privateKey(_ jwk: String) throws -> PrivateKey {
    let text = hex(jwk)
    guard case .privateKey(let key) = try JWK(parsing: text.span.bytes).material else {
      throw TestFailure("not a private key")
    }
    return key
  }

  @Test func pythonVerifiesOurSignatures() throws {
    var commands: [[String]] = []
    var expected: [String] = []
    let made = try PythonPeer.run([["make", "rsa"]])
    guard case .rsa(let rsa) = try Self.privateKey(made[0]) else {
      throw TestFailure("not an RSA key")
    }
    for index in 0..<8 {
      let message = Self.message(index)
      let ed = try Ed25519.PrivateKey()
      let p256 = try P256.PrivateKey()
      let hash = SignatureHash.allCases[index % 3]
      let padding = RSA.Padding.allCases[index % 2]
      var signed: [(PublicKey, [UInt8])] = []
      signed.append((.ed25519(ed.publicKey), try ed.sign(message)))
      signed.append((.p256(p256.publicKey), [UInt8](try p256.sign(message, hash: hash).der)))
      signed.append((.rsa(rsa.publicKey), try rsa.sign(message, padding, hash)))
      for (key, signature) in signed {
        let words = [Self.jwk(.publicKey(key)), hex(signature), hex(message), "\(padding)", "\(hash)"]
        commands.append(["verify"] + words)
        expected.append("true")
        var other = words
        other[2] = hex(message + [1])
        commands.append(["verify"] + other)
        expected.append("false")
      }
    }
    #expect(try PythonPeer.run(commands) == expected)
  }

  @Test func weVerifyPythonSignatures() throws {
    let made = try PythonPeer.run(["ed25519", "p256", "rsa"].map { ["make", $0] })
    let keys = try made.map { try Self.privateKey($0) }
    var commands: [[String]] = []
    var messages: [([UInt8], SignatureHash, RSA.Padding)] = []
    for index in 0..<12 {
      let message = Self.message(index)
      let hash = SignatureHash.allCases[index % 3]
      let padding = RSA.Padding.allCases[index / 3 % 2]
      messages.append((message, hash, padding))
      for key in made { commands.append(["sign", key, hex(message), "\(padding)", "\(hash)"]) }
    }
    let signatures = try PythonPeer.run(commands)
    for (index, (message, hash, padding)) in messages.enumerated() {
      for (place, key) in keys.enumerated() {
        let signature = hex(signatures[index * keys.count + place])
        switch key.publicKey {
        case .ed25519(let key):
          #expect(key.isValid(signature, of: message))
        case .p256(let key):
          #expect(key.isValid(try P256.Signature(der: signature), of: message, hash: hash))
        case .rsa(let key):
          #expect(key.isValid(signature, of: message, padding, hash))
          #expect(!key.isValid(signature, of: message + [0], padding, hash))
          for other in RSA.Padding.allCases where other != padding {
            #expect(!key.isValid(signature, of: message, other, hash))
          }
        case .x25519:
          Issue.record("an X25519 key does not sign")
        }
      }
    }
  }

  @Test func sharedSecretsMatch() throws {
    var commands: [[String]] = []
    var expected: [String] = []
    for _ in 0..<8 {
      let x = (try X25519.PrivateKey(), try X25519.PrivateKey())
      commands.append([
        "agree", Self.jwk(.privateKey(.x25519(x.0))), Self.jwk(.publicKey(.x25519(x.1.publicKey))),
      ])
      expected.append(hex([UInt8](try x.1.sharedSecret(with: x.0.publicKey))))
      let p = (try P256.PrivateKey(), try P256.PrivateKey())
      commands.append([
        "agree", Self.jwk(.privateKey(.p256(p.0))), Self.jwk(.publicKey(.p256(p.1.publicKey))),
      ])
      expected.append(hex([UInt8](try p.1.sharedSecret(with: p.0.publicKey))))
    }
    #expect(try PythonPeer.run(commands) == expected)
  }

  @Test func sealedMessagesMatch() throws {
    var commands: [[String]] = []
    var expected: [String] = []
    for index in 0..<24 {
      let algorithm = AEADAlgorithm.allCases[index % 3]
      let key = AEADKey(random: algorithm)
      let nonce = AEADNonce.random()
      let message = Self.message(index)
      let data = [UInt8](SecureRandom.bytes(count: index % 40))
      let sealed = try key.seal(message, nonce, data)
      let words = ["\(algorithm)", hex([UInt8](key.secret)), hex([UInt8](nonce.value)), hex(data)]
      commands.append(["seal"] + words + [hex(message)])
      expected.append(hex(sealed))
      commands.append(["open"] + words + [hex(sealed)])
      expected.append(hex(message))
    }
    #expect(try PythonPeer.run(commands) == expected)
  }
}

/// Runs PyCA's `cryptography` in a Python process. A command is a line of words, with bytes in hex ("-" for
/// none), and has one line of output.
enum PythonPeer {
  /// The outputs of `commands`, in order: "true", "false", hex, or "error: …".
  static func run(_ commands: [[String]]) throws -> [String] {
    let input = commands.map { $0.map { $0.isEmpty ? "-" : $0 }.joined(separator: " ") + "\n" }.joined()
    let output = try InteropProgram.python(script, input: input)
    let lines = output.split(separator: "\n", omittingEmptySubsequences: false).dropLast().map {
      $0 == "-" ? "" : String($0)
    }
    guard lines.count == commands.count else {
      throw TestFailure("\(commands.count) commands, \(lines.count) outputs")
    }
    return lines
  }

  private static let script = #"""
    import base64, json, sys
    from cryptography.exceptions import InvalidSignature, InvalidTag
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, x25519
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305

    HASHES = {"sha1": hashes.SHA1, "sha256": hashes.SHA256, "sha384": hashes.SHA384, "sha512": hashes.SHA512}

    def rsa_padding(name, hash):
        if name == "pkcs1":
            return padding.PKCS1v15()
        return padding.PSS(mgf=padding.MGF1(hash), salt_length=hash.digest_size)

    def make(kind):
        if kind == "ed25519":
            return ed25519.Ed25519PrivateKey.generate()
        if kind == "x25519":
            return x25519.X25519PrivateKey.generate()
        if kind == "rsa":
            return rsa.generate_private_key(65537, 2048)
        return ec.generate_private_key(ec.SECP256R1())

    def sign(key, message, pad, hash):
        if isinstance(key, ed25519.Ed25519PrivateKey):
            return key.sign(message)
        hash = HASHES[hash]()
        if isinstance(key, rsa.RSAPrivateKey):
            return key.sign(message, rsa_padding(pad, hash), hash)
        return key.sign(message, ec.ECDSA(hash))

    def verify(key, signature, message, pad, hash):
        try:
            if isinstance(key, ed25519.Ed25519PublicKey):
                key.verify(signature, message)
            elif isinstance(key, rsa.RSAPublicKey):
                hash = HASHES[hash]()
                key.verify(signature, message, rsa_padding(pad, hash), hash)
            else:
                key.verify(signature, message, ec.ECDSA(HASHES[hash]()))
        except InvalidSignature:
            return "false"
        return "true"

    def encode(value, count=None):
        if isinstance(value, int):
            value = value.to_bytes(count or (value.bit_length() + 7) // 8, "big")
        return base64.urlsafe_b64encode(value).rstrip(b"=").decode()

    def decode(text):
        return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))

    def write(key):
        if isinstance(key, rsa.RSAPrivateKey):
            private = key.private_numbers()
            numbers = [private.public_numbers.n, private.public_numbers.e, private.d, private.p, private.q,
                       private.dmp1, private.dmq1, private.iqmp]
            members = dict(zip(["n", "e", "d", "p", "q", "dp", "dq", "qi"], map(encode, numbers)), kty="RSA")
        elif isinstance(key, ec.EllipticCurvePrivateKey):
            private = key.private_numbers()
            numbers = [private.public_numbers.x, private.public_numbers.y, private.private_value]
            members = dict(zip("xyd", [encode(number, 32) for number in numbers]), kty="EC", crv="P-256")
        else:
            curve = "Ed25519" if isinstance(key, ed25519.Ed25519PrivateKey) else "X25519"
            members = {"kty": "OKP", "crv": curve, "x": encode(key.public_key().public_bytes_raw()),
                       "d": encode(key.private_bytes_raw())}
        return json.dumps(members).encode()

    def read(text):
        members = json.loads(text)
        number = lambda name: int.from_bytes(decode(members[name]), "big")
        if members["kty"] == "RSA":
            public = rsa.RSAPublicNumbers(number("e"), number("n"))
            if "d" not in members:
                return public.public_key()
            return rsa.RSAPrivateNumbers(*map(number, ["p", "q", "d", "dp", "dq", "qi"]), public).private_key()
        if members["kty"] == "EC":
            public = ec.EllipticCurvePublicNumbers(number("x"), number("y"), ec.SECP256R1())
            if "d" not in members:
                return public.public_key()
            return ec.EllipticCurvePrivateNumbers(number("d"), public).private_key()
        public, private = {
            "Ed25519": (ed25519.Ed25519PublicKey, ed25519.Ed25519PrivateKey),
            "X25519": (x25519.X25519PublicKey, x25519.X25519PrivateKey),
        }[members["crv"]]
        if "d" not in members:
            return public.from_public_bytes(decode(members["x"]))
        return private.from_private_bytes(decode(members["d"]))

    def cipher(name, key):
        return ChaCha20Poly1305(key) if name == "chaCha20Poly1305" else AESGCM(key)

    def execute(words):
        command, rest = words[0], ["" if w == "-" else w for w in words[1:]]
        data = lambda index: bytes.fromhex(rest[index])
        if command == "sign":
            return sign(read(data(0)), data(1), rest[2], rest[3]).hex()
        if command == "verify":
            return verify(read(data(0)), data(1), data(2), rest[3], rest[4])
        if command == "agree":
            ours, theirs = read(data(0)), read(data(1))
            if isinstance(ours, x25519.X25519PrivateKey):
                return ours.exchange(theirs).hex()
            return ours.exchange(ec.ECDH(), theirs).hex()
        if command == "seal":
            return cipher(rest[0], data(1)).encrypt(data(2), data(4), data(3)).hex()
        if command == "open":
            try:
                return cipher(rest[0], data(1)).decrypt(data(2), data(4), data(3)).hex()
            except InvalidTag:
                return "error: tag"
        if command == "make":
            return write(make(rest[0])).hex()
        raise ValueError(command)

    for line in sys.stdin:
        print(execute(line.split()) or "-")
    """#
}
