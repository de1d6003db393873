import Core
import Crypto
import Etcd
import Foundation
import Runtime
import TestKit
import Testing

@Suite("Certificate authority") struct CertificateAuthorityTests {
  private let now = Timestamp(nanoseconds: 1_800_000_000_000_000_000)

  @Test(
    arguments: [
      (["-purpose", "sslserver", "-verify_hostname", "db1.example"], 0, true),
      (["-purpose", "sslclient", "-verify_ip", "192.0.2.7"], 0, true),
      (["-verify_ip", "2001:db8::7"], 0, true),
      (["-verify_hostname", "db2.example"], 0, false),
      ([], -57 * 365 * 24, true), ([], 200 * 365 * 24, true),
    ] as [([String], Int64, Bool)])
  func opensslVerifiesCertificates(options: [String], hoursLater: Int64, isValid: Bool) async throws {
    let key = try Ed25519.PrivateKey()
    let anchor = try CertificateAuthority.anchor(for: key.publicKey)
    let issued = try CertificateAuthority(key).issue(
      name: String(repeating: "é", count: 100), hosts: ["db1.example", "192.0.2.7", "2001:db8::7"])
    let arguments = ["verify", "-attime", "\(now.seconds + hoursLater * 3600)"] + options
    let ending = try await blocking {
      let folder = try TemporaryFolder()
      defer { withExtendedLifetime(folder) {} }
      try Data(anchor.utf8).write(to: folder.url("authority.pem"))
      return try InteropProgram.outcome(
        "openssl", arguments + ["-CAfile", folder.path("authority.pem")], input: Data(issued.certificate.utf8)
      ).ending
    }
    #expect((ending == .exited(0)) == isValid)
  }

  @Test(arguments: ["", "a,DNS:b", "*.example", "a b", "[::1]"]) func refusesInvalidHosts(host: String) throws
  {
    let authority = try CertificateAuthority(Ed25519.PrivateKey())
    #expect(throws: CryptoError.self) { try authority.issue(name: "a", hosts: [host]) }
  }
}
