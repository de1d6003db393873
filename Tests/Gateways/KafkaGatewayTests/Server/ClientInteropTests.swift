import Foundation
import KafkaGateway
import Runtime
import TestKit
import Testing

/// Clients of other projects: confluent-kafka, kafka-python and aiokafka. The scenarios are functions of the Python program.
@Suite(.serialized) struct ClientInteropTests {
  @Test(arguments: [
    "aiokafka_produces", "reads_from_any_offset", "resets_offsets_that_are_out_of_range",
    "finds_offsets_by_time", "assignors",
    "consumer_protocol",
    "kafka_python_and_aiokafka_share_a_group", "members_need_a_common_assignor", "static_members",
    "commits_without_membership", "administration_of_groups",
  ])
  func clients(scenario: String) async throws {
    try await KafkaNode.with { node in
      let output = try await KafkaPeer(node.port, scenario).rest()
      #expect(output == "ok\n")
    }
  }
}

@Suite struct LongClientInteropTests {
  @Test func membersThatVanishAreReplaced() async throws {
    try await KafkaNode.with { node in
      let output = try await KafkaPeer(node.port, "members_that_vanish_are_replaced").rest()
      #expect(output == "ok\n")
    }
  }

  @Test func membersContinueAfterARestart() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let address = SocketAddress.ip(.loopbackV4, port: try freePort())
    let peer = try await KafkaNode.with(in: folder, { $0.server.addresses = [address] }) { node in
      let peer = try KafkaPeer(node.port, "continues_after_a_restart")
      #expect(try await peer.next() == "ready")
      return peer
    }
    try await KafkaNode.with(in: folder, { $0.server.addresses = [address] }) { _ in
      try peer.say("restarted")
      let output = try await peer.rest()
      #expect(output == "ok\n")
    }
  }
}

/// A running Python program. It is read on a thread of its own, because that blocks.
private struct KafkaPeer: Sendable {
  private let conversation: Subprocess

  init(_ port: UInt16, _ scenario: String) throws {
    let script = Repository.root.appendingPathComponent("Tests/System/clients/kafka_client_peer.py").path
    conversation = try Subprocess(
      Repository.root.appendingPathComponent(".venv/bin/python").path, [script, "\(port)", scenario])
  }

  func say(_ line: String) throws { try conversation.say(line) }

  func next() async throws -> String { try await read { try $0.next() } }

  func rest() async throws -> String { try await read { try $0.rest() } }

  private func read(_ body: @escaping @Sendable (Subprocess) throws -> String) async throws -> String {
    let conversation = conversation
    return try await blocking { try body(conversation) }
  }
}
