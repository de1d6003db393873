import Core
import Foundation
import Runtime
import TestKit
import Testing

@testable import LibP2P

/// py-libp2p as the peer, in both roles.
@Suite struct PythonPeerTests {
  struct PythonPeer {
    let process: Subprocess
    let id: String
    let port: UInt16

    /// Starts a host whose key has the seed `number`.
    init(_ number: UInt8, keyType: String = "ed25519") async throws {
      let seed = String(repeating: "0", count: 62) + Hex.encode([number].span.bytes)
      let root = Repository.root.path
      let process = try Subprocess(
        "\(root)/.peers/libp2p/bin/python", ["\(root)/Tests/System/clients/libp2p_peer.py", keyType, seed],
        errors: .null)
      let words = try await blocking { try process.next() }.split(separator: " ")
      self.process = process
      id = String(words[0])
      port = try #require(UInt16(words[1]))
    }

    func run(_ command: String) async throws -> String {
      try process.say(command)
      return try await blocking { [process] in try process.next() }
    }
  }

  let bulkBytes = TestLength.isLong ? 64 << 20 : 3_000_000

  @Test func itDialsPingsIdentifiesAndIsRefusedWithoutAuthorization() async throws {
    try await withLoops { group in
      let host = try TestHost(1, on: group)
      let python = try await PythonPeer(2)
      #expect(try python.id == id(2).description)
      host.host.setPeers([KnownPeer(try id(2))])
      #expect(try await python.run("dial \(host.id) \(host.port)") == #""connected""#)
      #expect(try await python.run("ping \(host.id) 20") == "20")
      #expect(
        try await python.run("identify \(host.id)")
          == #"["varve", "/ip4/127.0.0.1/tcp/\#(host.port)", "127.0.0.1", "/ipfs/id/1.0.0", "/ipfs/ping/1.0.0", "/test/echo/1"]"#
      )
      #expect(try await python.run("echo \(host.id) \(bulkBytes)") == "true")

      let other = try TestHost(3, on: group)
      #expect(try await python.run("dial \(other.id) \(other.port)").hasPrefix(#""failed"#))
      try await waitUntil { try other.refusals.contains(.unknownPeer(id(2))) }
      #expect(other.host.connectedPeers.isEmpty)
    }
  }

  @Test func itIsDialledAndItsEndIsNoticed() async throws {
    try await withLoops { group in
      let host = try TestHost(1, on: group)
      let python = try await PythonPeer(2)
      let peer = try id(2)
      let impostor = try id(3)
      let addresses = [HostPort(host: "127.0.0.1", port: python.port)]
      host.host.setPeers([KnownPeer(impostor, addresses: addresses)])
      try await waitUntil {
        host.events.contains(.dialFailed(impostor, .wrongPeer(expected: impostor, found: peer)))
      }

      host.host.setPeers([KnownPeer(peer, addresses: addresses)])
      try await waitUntil { host.host.connectedPeers == [peer] }
      let data = ByteBuffer.random(bulkBytes)
      #expect(try await host.echo(data, with: peer) == data)
      let description = try await host.host.withStream(to: peer, protocol: Identify.name) { stream in
        try await stream.receive(Libp2p_Identify.self)
      }
      #expect(description?.publicKey == peer.encodedKey)

      // The ping of Yamux goes first, so the response shows that the peer has accepted both kinds.
      try await host.host.withStream(to: peer, protocol: Ping.name) { stream in
        stream.connection.session.ping()
        try await stream.send(ByteBuffer.random(Ping.payloadBytes))
        while stream.input.count < Ping.payloadBytes, try await stream.receive() > 0 {}
        #expect(stream.input.count == Ping.payloadBytes)
      }
      python.process.kill()
      try await waitUntil { host.host.connectedPeers.isEmpty }
    }
  }

  @Test func otherKindsOfKeysAreRefusedWithTheReason() async throws {
    try await withLoops { group in
      var options = TestHost.patient
      options.authorization = .disabled
      let host = try TestHost(1, on: group, options: options)
      let python = try await PythonPeer(2, keyType: "secp256k1")
      #expect(try await python.run("dial \(host.id) \(host.port)").hasPrefix(#""failed"#))
      try await waitUntil { host.refusals.contains(.unsupportedKey) }
    }
  }
}
