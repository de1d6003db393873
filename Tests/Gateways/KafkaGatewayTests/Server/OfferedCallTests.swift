import Core
import KafkaProtocol
import KafkaTestKit
import TestKit
import Testing

/// All calls in all versions that the server offers.
@Suite struct OfferedCallTests {
  /// The versions of each call that can be sent. Produce is announced from version 0, but accepted from version 3 on.
  private func versions(_ client: inout KafkaClient) async throws -> [(
    any KafkaRequest.Type, ClosedRange<Int16>
  )] {
    try await client.call(ApiVersionsRequest(), 0).calls.map { range in
      let request = try #require(KafkaCall.requests.first { $0.call.key == range.apiKey })
      return (request, (range.minVersion...range.maxVersion).clamped(to: request.call.versions))
    }
  }

  private func callEmpty<Request: KafkaRequest>(
    _: Request.Type, _ version: Int16, _ client: inout KafkaClient
  ) async throws {
    _ = try await client.call(Request(), version)
  }

  @Test func emptyRequestsAreAnswered() async throws {
    try await KafkaNode.with { node in
      try await node.connect { client in
        // An empty Produce request asks for no response.
        for (request, versions) in try await versions(&client)
        where request.call.key != ProduceRequest.call.key {
          for version in versions { try await callEmpty(request, version, &client) }
        }
      }
    }
  }

  @Test func randomRequestsAreAnsweredOrEndTheConnection() async throws {
    try await KafkaNode.with { node in
      let offered = try await node.connect { try await versions(&$0) }
      var random = SeededGenerator(seed: 31)
      for (request, versions) in offered {
        for version in versions {
          var content = ByteBuffer()
          content.append(bigEndian: request.call.key)
          content.append(bigEndian: version)
          content.append(bigEndian: 1 as Int32)
          content.append(bigEndian: -1 as Int16)
          // Small numbers are more likely to be valid lengths.
          for _ in 0..<Int.random(in: 0...64, using: &random) {
            content.append(UInt8.random(in: 0...(Bool.random(using: &random) ? 2 : 255), using: &random))
          }
          let frame = framed(content)
          try await node.connect { client in
            try await client.send(frame)
            try await client.finishWriting()
            _ = try await client.receiveToEnd()
          }
        }
      }
      let response = try await node.connect { try await $0.call(ApiVersionsRequest(), 0) }
      #expect(response.errorCode == KafkaError.none)
    }
  }
}
