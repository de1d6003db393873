import Core
import Crypto
import Foundation
import Runtime
import TLS
import TestKit
import Testing

@Suite("TLS interop with OpenSSL and Python clients") struct ClientInteropTests {
  /// A server that sends a description of the session and closes.
  static func serve(
    on group: EventLoopGroup, _ context: TLSServerContext, outcomes: Outcomes
  ) throws -> SocketServer {
    try SocketServer(listeningAt: .ip(.loopbackV4, port: 0), on: group) { connection in
      do throws(NetworkError) {
        var transport = try await Transport.accept(connection, context)
        let info = transport.security
        await outcomes.add(info)
        transport.output.append(describe(info) + "\n")
        try await transport.finishWriting()
        while try await transport.receive() > 0 { transport.input.clear() }
      } catch {
        await outcomes.add(error)
      }
    }
  }

  /// The session's properties in a line.
  static func describe(_ info: TLSInfo?) -> String {
    guard let info else { return "plain" }
    return [
      info.version.description, info.cipher, "alpn=\(info.applicationProtocol ?? "-")",
      "sni=\(info.serverName ?? "-")", "peer=\(info.peerCertificate?.commonName ?? "-")",
      "psk=\(info.preSharedKeyIdentity ?? "-")", info.isResumed ? "resumed" : "full",
    ].joined(separator: " ")
  }

  /// A client's arguments and the expected output.
  struct Case: Sendable, CustomTestStringConvertible {
    let arguments: [String]
    let expected: String
    var testDescription: String { arguments.joined(separator: " ") }
  }

  static let cases: [Case] = [
    Case(
      arguments: ["-tls1_3"],
      expected: "TLSv1.3 TLS_AES_128_GCM_SHA256 alpn=- sni=- peer=- psk=- full"),
    Case(
      arguments: ["-tls1_2", "-cipher", "ECDHE+CHACHA20"],
      expected: "TLSv1.2 ECDHE-ECDSA-CHACHA20-POLY1305 alpn=- sni=- peer=- psk=- full"),
    Case(
      arguments: ["-ciphersuites", "TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_GCM_SHA256"],
      expected: "TLSv1.3 TLS_CHACHA20_POLY1305_SHA256 alpn=- sni=- peer=- psk=- full"),
    Case(
      arguments: ["-servername", "one.beta.example", "-tls1_2"],
      expected: "TLSv1.2 ECDHE-RSA-AES128-GCM-SHA256 alpn=- sni=one.beta.example peer=- psk=- full"),
    Case(
      arguments: ["-servername", "www.alpha.example", "-verify_hostname", "www.alpha.example"],
      expected: "TLSv1.3 TLS_AES_128_GCM_SHA256 alpn=- sni=www.alpha.example peer=- psk=- full"),
    Case(
      arguments: ["-alpn", "http/1.1,h2"],
      expected: "TLSv1.3 TLS_AES_128_GCM_SHA256 alpn=h2 sni=- peer=- psk=- full"),
    Case(
      arguments: ["-cert", "client.pem", "-key", "client.key"],
      expected: "TLSv1.3 TLS_AES_128_GCM_SHA256 alpn=- sni=- peer=alice psk=- full"),
    Case(
      arguments: ["-cert", "client.pem", "-key", "client.key", "-tls1_2"],
      expected: "TLSv1.2 ECDHE-ECDSA-AES128-GCM-SHA256 alpn=- sni=- peer=alice psk=- full"),
    Case(
      arguments: ["-psk_identity", "alice", "-psk", "000102030405060708090a0b0c0d0e0f"],
      expected: "TLSv1.3 TLS_AES_128_GCM_SHA256 alpn=- sni=- peer=- psk=alice full"),
  ]

  private func context() throws -> TLSServerContext {
    let authority = try authority()
    return try serverContext { configuration in
      configuration.identities += ["alpha", "wild"].map { authority.identity($0) }
      configuration.applicationProtocols = ["h2", "http/1.1"]
      configuration.clientCertificates = .optional(authoritiesFile: authority.path("authority.pem"))
      configuration.preSharedKeys = { $0 == "alice" ? SecretBytes(copying: [UInt8](0...15).span.bytes) : nil }
    }
  }

  private static func client(_ port: UInt16, _ arguments: [String]) throws -> String {
    let authority = try authority()
    let arguments = arguments.map { argument in
      argument.hasSuffix(".pem") || argument.hasSuffix(".key") || argument.hasSuffix(".session")
        ? authority.path(argument) : argument
    }
    let named = arguments.contains("-servername") ? [] : ["-noservername"]
    return String(
      decoding: try InteropProgram.run(
        "openssl",
        [
          "s_client", "-connect", "127.0.0.1:\(port)", "-CAfile", authority.path("authority.pem"),
          "-verify_return_error", "-ign_eof",
        ] + named + arguments), as: UTF8.self)
  }

  @Test(arguments: cases) func servesOpenSSLClient(_ entry: Case) async throws {
    let context = try context()
    try await withLoops { group in
      let server = try Self.serve(on: group, context, outcomes: Outcomes())
      let port = server.address.port ?? 0
      let printed = try await blocking { try Self.client(port, entry.arguments) }
      #expect(printed.contains("\n\(entry.expected)\n"), "\(printed)")
      if !entry.arguments.contains("-psk") { #expect(printed.contains("Verify return code: 0 (ok)")) }
    }
  }

  @Test(arguments: ["-tls1_2", "-tls1_3"]) func resumesOpenSSLClientSession(_ version: String)
    async throws
  {
    let context = try context()
    try await withLoops { group in
      let server = try Self.serve(on: group, context, outcomes: Outcomes())
      let port = server.address.port ?? 0
      let file = "\(version).session"
      let first = try await blocking { try Self.client(port, [version, "-sess_out", file]) }
      #expect(first.contains(" full\n"))
      let second = try await blocking { try Self.client(port, [version, "-sess_in", file]) }
      #expect(second.contains(" resumed\n"))
      #expect(second.contains("Reused, "))
    }
  }

  @Test(arguments: [
    (["-tls1_1", "-cipher", "ALL:@SECLEVEL=0"], "protocol_version"),
    (["-tls1_2", "-cipher", "AES128-GCM-SHA256"], "handshake_failure"),
    (["-alpn", "h3"], "no_application_protocol"),
    (["-psk_identity", "alice", "-psk", "ffff02030405060708090a0b0c0d0e0f"], "illegal_parameter"),
  ])
  func refusesOpenSSLClient(_ arguments: [String], _ alert: String) async throws {
    let context = try context()
    try await withLoops { group in
      let outcomes = Outcomes()
      let server = try Self.serve(on: group, context, outcomes: outcomes)
      let port = server.address.port ?? 0
      await #expect(throws: TestFailure.self) {
        _ = try await blocking { try Self.client(port, arguments) }
      }
      let failure = await outcomes.firstFailure()
      guard case .tls(.handshake(_, let sent)) = failure else {
        Issue.record("\(failure)")
        return
      }
      #expect(sent?.name == alert && sent?.isFromPeer == false)
    }
  }

  @Test func requiresPreSharedKeyWithoutCertificate() async throws {
    let context = try serverContext { configuration in
      configuration.identities = []
      configuration.preSharedKeys = { $0 == "alice" ? SecretBytes(copying: [UInt8](0...15).span.bytes) : nil }
    }
    try await withLoops { group in
      let server = try Self.serve(on: group, context, outcomes: Outcomes())
      let port = server.address.port ?? 0
      let key = "000102030405060708090a0b0c0d0e0f"
      let printed = try await blocking {
        try Self.client(port, ["-psk_identity", "alice", "-psk", key])
      }
      #expect(printed.contains("psk=alice full\n"))
      for arguments in [["-psk_identity", "mallory", "-psk", key], []] {
        await #expect(throws: TestFailure.self) {
          _ = try await blocking { try Self.client(port, arguments) }
        }
      }
    }
  }

  @Test(arguments: ["TLSv1_2", "TLSv1_3"]) func exchangesDataWithPython(_ version: String) async throws {
    let context = try context()
    let script = """
      import hashlib, socket, ssl, sys, threading
      port, authority, version = int(sys.argv[1]), sys.argv[2], getattr(ssl.TLSVersion, sys.argv[3])
      context = ssl.create_default_context(cafile=authority)
      context.maximum_version = version
      context.set_alpn_protocols(["h2"])
      data = bytes(range(256)) * 8192
      with socket.create_connection(("127.0.0.1", port)) as plain:
          with context.wrap_socket(plain, server_hostname="localhost") as tls:
              sender = threading.Thread(target=lambda: tls.sendall(data))
              sender.start()
              back = b""
              while len(back) < len(data):
                  part = tls.recv(65536)
                  assert part, "the server closed"
                  back += part
              sender.join()
              assert back == data, "other bytes came back"
              print(tls.version(), tls.selected_alpn_protocol())
              tls.unwrap()
              print("goodbye")
      """
    try await withLoops { group in
      let server = try EchoServer(on: group, context)
      let port = server.port
      let file = try authority().path("authority.pem")
      let printed = try await blocking {
        String(
          decoding: try InteropProgram.run("python3", ["-c", script, "\(port)", file, version]), as: UTF8.self
        )
      }
      let name = version.replacingOccurrences(of: "_", with: ".")
      #expect(printed == "\(name) h2\ngoodbye\n")
    }
  }
}

/// Runs testssl.sh against our server. It takes minutes.
@Suite("TLS weaknesses") struct WeaknessTests {
  @Test(.enabled(if: TestLength.isLong, "long"))
  func testsslFindsNone() async throws {
    let authority = try authority()
    let context = try serverContext { configuration in
      configuration.identities.append(authority.identity("wild"))
      configuration.applicationProtocols = ["h2", "http/1.1"]
    }
    try await withLoops(2) { group in
      // testssl needs a server that closes connections.
      let server = try ClientInteropTests.serve(on: group, context, outcomes: Outcomes())
      let port = server.address.port ?? 0
      let folder = try TemporaryFolder()
      let report = folder.path("report.json")
      let file = authority.path("authority.pem")
      _ = try await blocking {
        // Protocols, ciphers, server defaults, vulnerabilities. It ends with the number of findings.
        try InteropProgram.run(
          "bash",
          [
            "-c",
            "testssl --quiet --color 0 --warnings off --nodns none --ip 127.0.0.1 --add-ca \"$1\" -p -s -f -S -U --jsonfile \"$2\" \"$3\" || true",
            "testssl", file, report, "localhost:\(port)",
          ])
      }
      struct Finding: Decodable { let id, severity, finding: String }
      let findings = try JSONDecoder().decode(
        [Finding].self, from: Data(contentsOf: URL(fileURLWithPath: report)))
      #expect(findings.count > 40, "testssl did not get far")
      // Findings about the test certificates, and one check that fails because it closes the connection
      // before it has read the ticket; ClientInteropTests covers resumption.
      let known = [
        "sessionresumption_ticket", "OCSP", "DNS_CAArecord", "cert", "scanTime", "engine_problem",
      ]
      for finding in findings where !["OK", "INFO", "DEBUG"].contains(finding.severity) {
        if known.contains(where: { finding.id.hasPrefix($0) }) { continue }
        Issue.record("\(finding.severity) \(finding.id): \(finding.finding)")
      }
    }
  }
}
