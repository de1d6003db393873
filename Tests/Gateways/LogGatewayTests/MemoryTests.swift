import Core
import EventLog
import GRPC
import HTTPServer
import LogProtocol
import Runtime
import TestKit
import Testing

@Suite("Memory of the log's gRPC service", .timeLimit(.minutes(10))) struct MemoryTests {
  private func code(_ body: () async throws(GRPCStatus) -> Void) async -> GRPCCode {
    do throws(GRPCStatus) {
      try await body()
      return .ok
    } catch {
      return error.code
    }
  }

  /// The size of the request is never looked at: it is above the limit, which has another code.
  @Test func refusesClientsWithoutRightsBeforeTheirRequest() async throws {
    try await GatewayFixture.with { fixture in
      let channel = try fixture.channel(nil)
      var request = Varve_Log_V1_AppendRequest()
      request.records = [Varve_Log_V1_Record()]
      request.records[0].value = ByteBuffer([UInt8](repeating: 0, count: 5 << 20))
      let client = Varve_Log_V1_LogServiceClient(channel)
      #expect(
        await code { () throws(GRPCStatus) in _ = try await client.append(request) } == .unauthenticated)
      await channel.close(within: .zero)
    }
  }

  /// The stalled read holds 17 MB, which is more than the first budget, and more than half of the second.
  @Test(arguments: [(1 << 20, GRPCCode.unavailable), (24 << 20, .ok)])
  func refusesLargeBatchesWhileUnreadResponsesHoldTheMemory(budget: Int, ofOtherUser: GRPCCode) async throws {
    try await GatewayFixture.with { fixture in
      var settings = TopicSettings()
      settings.compression = .zstd
      settings.batchBytesMaximum = 32 << 20
      settings.queueBytesMaximum = 32 << 20
      for (name, bytes) in [("large", 1_000_000), ("small", 10)] {
        try await fixture.log.createTopic(try TopicName(name), settings)
        let record = Record(key: nil, value: ByteBuffer([UInt8](repeating: 0, count: bytes)))
        _ = try await fixture.log.topic(try TopicName(name)).partitions[0]
          .append([Record](repeating: record, count: 16), AppendOptions())
      }
      let server = try GatewayFixture.serve(
        fixture.log, on: fixture.group, port: 0, readBytesMaximum: budget)
      let channels = try [LogAccess.Permission.read, .read, .append].map {
        try fixture.channel($0, to: server.address.port)
      }
      func request(_ topic: String) -> Varve_Log_V1_ReadRequest {
        var request = Varve_Log_V1_ReadRequest()
        request.topic = topic
        request.form = .records
        return request
      }
      func read(_ topic: String, on channel: Int = 1) async -> GRPCCode {
        await code { () throws(GRPCStatus) in
          let responses = try await Varve_Log_V1_LogServiceClient(channels[channel]).read(request(topic))
          while try await responses.next() != nil {}
        }
      }
      let stalled = try await Varve_Log_V1_LogServiceClient(channels[0]).read(request("large"))
      _ = try await stalled.next()
      #expect(await read("large") == .unavailable)
      #expect(await read("small") == .ok)
      #expect(await read("large", on: 2) == ofOtherUser)
      while try await stalled.next() != nil {}
      // The server returns the memory after it has sent the last response.
      try await waitUntil { await read("large") == .ok }
      for channel in channels { await channel.close(within: .zero) }
      await server.drain(within: .zero)
    }
  }
}
