import Foundation
import TestKit
import Testing

@Suite("Access of Kafka clients") struct KafkaAccessTests {
  /// Runs a scenario of `kafka_access_peer.py` on a node with an entry for each permission.
  private func run(_ scenario: String, _ settings: [String] = [], _ arguments: [String] = []) throws {
    let entries = [("reader", "read"), ("writer", "append"), ("manager", "manage"), ("limited", "append")]
    var configuration = "access:\n  tokens:\n"
    for (name, permission) in entries {
      configuration += "    \(name):\n      token: \(name)-0123456789abcdef\n      right: \(permission)\n"
      if name == "limited" { configuration += "      topics: [\"shop.*\", invoices]\n" }
      if name == "writer" { configuration += "      certificate: CN=writer\n      subject: user-7\n" }
    }
    let node = try KafkaProcess(["kafka.anonymous=none"] + settings, configuration: configuration)
    let script = Repository.root.appendingPathComponent("Tests/System/clients/kafka_access_peer.py").path
    let python = Repository.root.appendingPathComponent(".venv/bin/python").path
    let output = try InteropProgram.run(python, [script, node.address, scenario] + arguments)
    #expect(String(decoding: output, as: UTF8.self) == "ok\n")
  }

  @Test func usersHavePasswords() throws { try run("passwords") }

  @Test func permissionsApplyToEachTopic() throws { try run("permissions") }

  @Test func anEntryCanBeLimitedToTopics() throws { try run("limited_topics") }

  @Test func tokensOfAnIdentityProviderNameAnEntry() throws {
    let port = try freePort()
    let settings = ["kafka.issuers=http://127.0.0.1:\(port)", "kafka.audiences=kafka"]
    try run("tokens", settings, ["\(port)"])
  }

  @Test func certificatesNameAnEntry() throws {
    let certificates = try Certificates()
    for (index, name) in ["server", "writer"].enumerated() {
      try certificates.sign(name, serial: index + 1)
    }
    try certificates.sign("stranger", serial: 3, names: "URI:CN=writer,DNS:CN=writer")
    let settings = [
      "certificate_file=\(certificates.path("server.pem"))", "key_file=\(certificates.path("server.key"))",
      "client_certificates=required", "client_ca_file=\(certificates.path("authority.pem"))",
    ]
    try run("certificates", settings.map { "kafka.tls.\($0)" }, [certificates.path("")])
  }
}
