import Core
import GRPC
import HTTPServer
import Log
import LogClient
import Observability
import Runtime
import Testing

@Suite("Invalid responses to a remote log", .timeLimit(.minutes(10))) struct InvalidResponseTests {
  private typealias Methods = Varve_Log_V1_LogService.Methods

  /// A service whose responses have `offset` in the place of each offset.
  private static func service(_ offset: Int64) -> GRPCService {
    var extent = Varve_Log_V1_Extent()
    (extent.first, extent.end) = (offset, offset)
    var topic = Varve_Log_V1_TopicListing()
    (topic.name, topic.topicID) = ("t", ByteBuffer(repeatElement(1, count: 16)))
    topic.settings = TopicSettings().event
    topic.partitions = [Varve_Log_V1_PartitionListing()]
    topic.partitions[0].extent = extent
    var position = Varve_Log_V1_Position()
    (position.consumer, position.topic, position.position) = ("c", "t", offset)
    var refusal = Varve_Log_V1_LogRefusal()
    (refusal.reason, refusal.topic, refusal.offset, refusal.extent) = (.conflict, "t", offset, extent)
    let handlers: [GRPCHandler] = [
      .unary(Methods.topics) { [topic] _, _ in
        var response = Varve_Log_V1_TopicsResponse()
        response.topics = [topic]
        return response
      },
      .unary(Methods.append) { _, _ in
        var response = Varve_Log_V1_AppendResponse()
        (response.first, response.count) = (offset, 1)
        return response
      },
      .unary(Methods.findOffset) { _, _ in
        var response = Varve_Log_V1_FindOffsetResponse()
        response.offset = offset
        return response
      },
      .unary(Methods.positions) { [position] _, _ in
        var response = Varve_Log_V1_PositionsResponse()
        response.positions = [position]
        return response
      },
      .unary(Methods.commitPosition) { [refusal] _, _ throws(GRPCStatus) in
        throw GRPCStatus(.aborted, "conflict", details: [refusal])
      },
    ]
    return GRPCService(name: Varve_Log_V1_LogService.name, handlers: handlers)
  }

  @Test(arguments: [7, -1, Int64.min, Int64.max]) func offsetsOutOfRangeAreErrors(offset: Int64) async throws
  {
    try await GatewayFixture.with { fixture in
      let router = GRPCRouter(
        [Self.service(offset)], GRPCRouter.Configuration(name: "test"), metrics: MetricRegistry(),
        logger: .disabled)
      let server = try HTTPServer(
        HTTPServer.Configuration(name: "test", address: .ip(.loopbackV4, port: 0)), on: fixture.group,
        time: SystemTime(), metrics: MetricRegistry(), logger: .disabled, handler: router)
      let channel = try fixture.channel(nil, to: server.address.port)
      let (remote, id, consumer) = (
        RemoteLog(channel), PartitionID(try TopicName("t"), 0), try ConsumerName("c")
      )
      let errors = [
        await thrownError { () throws(LogError) in _ = try await remote.extent(of: id) },
        await thrownError { () throws(LogError) in
          _ = try await remote.append([Record(value: nil)], to: id).next
        },
        await thrownError { () throws(LogError) in _ = try await remote.offset(notBefore: 0, in: id) },
        await thrownError { () throws(LogError) in _ = try await remote.consumers() },
      ]
      for error in errors {
        #expect(error == (offset == 7 ? nil : .remote("the response has the invalid offset \(offset)")))
      }
      let refusal = await thrownError { () throws(LogError) in
        try await remote.commit(consumer, id, position: 0)
      }
      let withoutDetails = LogError.remote(GRPCStatus(.aborted, "conflict").description)
      #expect(refusal == (offset == 7 ? .conflict(id, expectedNext: 7, next: 7) : withoutDetails))
      await channel.close(within: .zero)
      await server.drain(within: .zero)
    }
  }
}
