import Core
import KafkaTestKit
import Testing

@testable import KafkaProtocol

/// The limits that a server applies while it reads a request.
@Suite struct RequestLimitTests {
  private func received<Request: KafkaRequest>(_ request: Request, _ version: Int16)
    throws(MessageCodingError) -> Request
  {
    let frame = request.frame(version: version)
    return try RequestFrame(parsing: frame.slice(from: 4, count: frame.count - 4)).message()
  }

  /// The reason for refusing a request; empty if it is accepted.
  private func refusal(_ request: some KafkaRequest, _ version: Int16) -> String {
    do throws(MessageCodingError) {
      _ = try received(request, version)
      return ""
    } catch {
      return error.description
    }
  }

  @Test func refusesNumbersAndLengthsOutOfRange() {
    func text(_ unit: String, _ count: Int) -> String { String(repeating: unit, count: count) }
    func groups(_ name: String, _ count: Int) -> DescribeGroupsRequest {
      DescribeGroupsRequest { $0.groups = Array(repeating: name, count: count) }
    }
    let protocols = Array(repeating: JoinGroupRequest.SupportedProtocol(), count: 33)
    let cases: [(found: String, expected: String)] = [
      (
        refusal(FetchRequest { $0.isolationLevel = 2 }, 4), "isolation_level is 2, which is not within 0 to 1"
      ),
      (refusal(EndTxnRequest { $0.producerID = .min }, 0), "producer_id is -9223372036854775808"),
      (refusal(InitProducerIdRequest { $0.producerEpoch = -2 }, 4), "producer_epoch is -2"),
      (refusal(HeartbeatRequest { $0.generationID = -2 }, 0), "generation_id is -2"),
      (refusal(HeartbeatRequest { $0.groupID = text("g", 2049) }, 0), "the length of group_id is 2049"),
      (refusal(HeartbeatRequest { $0.groupID = text("g", 32_768) }, 4), "the length of a string is 32768"),
      (refusal(groups(text("g", 2049), 1), 0), "the length of a name in groups is 2049"),
      (refusal(groups(text("g", 2048), 4097), 0), "the length of all strings and byte fields"),
      (refusal(groups(text("\u{e9}", 1024), 65), 0), "the length of all names that are not ASCII"),
      (
        refusal(JoinGroupRequest { $0.supportedProtocols = protocols }, 0),
        "the length of supported_protocols is 33"
      ),
    ]
    for (found, expected) in cases { #expect(found.hasPrefix(expected)) }
    #expect(
      refusal(
        EndTxnRequest {
          $0.producerID = .max
          $0.producerEpoch = .max
        }, 0
      ).isEmpty)
    #expect(refusal(groups(text("\u{e9}", 1024), 64), 0).isEmpty)
  }

  @Test func acceptsTheDefaultsOfAllRequests() {
    func check<Request: KafkaRequest>(_: Request.Type) {
      for version in Request.call.versions {
        #expect(refusal(Request(), version).isEmpty, "\(Request.self) \(version)")
      }
    }
    for request in KafkaCall.requests { check(request) }
  }

  @Test func joinsRepeatedTopicsAndKeepsTheLastOfEachPartition() throws {
    let commits: [(topic: String, partition: Int32, offset: Int64)] = [
      ("a", 0, 1), ("b", 0, 2), ("a", 1, 3), ("a", 0, 4),
    ]
    let request = OffsetCommitRequest {
      $0.topics = commits.map { commit in
        OffsetCommitRequest.Topic {
          $0.name = commit.topic
          $0.partitions = [
            .init {
              $0.partition = commit.partition
              $0.committedOffset = commit.offset
            }
          ]
        }
      }
    }
    let topics = try received(request, 8).topics
    #expect(topics.map(\.name) == ["a", "b"])
    #expect(topics.map { $0.partitions.map(\.committedOffset) } == [[4, 3], [2]])
  }

  @Test func aTopicIDIsOneTopicWhateverItsName() throws {
    let request = MetadataRequest {
      $0.topics = ["a", "b"].map { name in
        .init {
          $0.topicID = UUID(high: 1, low: 1)
          $0.name = name
        }
      }
    }
    #expect(try received(request, 12).topics?.count == 1)
  }

  @Test func keepsEveryBatchOfAProduceRequest() throws {
    let topic = ProduceRequest.Topic { $0.partitions = [.init(), .init()] }
    #expect(
      try received(ProduceRequest { $0.topics = [topic, topic] }, 9).topics.map(\.partitions.count) == [2, 2])
  }
}
