import CRdkafka
import Core
import EventLog
import KafkaClient
import Observability
import Runtime
import TestKit
import Testing

/// A Kafka cluster inside the client library that responds with chosen errors.
///
/// `@unchecked Sendable`: librdkafka's functions are safe between threads.
private final class SimulatedCluster: @unchecked Sendable {
  private let client: OpaquePointer
  private let cluster: OpaquePointer

  init() throws {
    client = try #require(rd_kafka_new(RD_KAFKA_PRODUCER, rd_kafka_conf_new(), nil, 0))
    cluster = try #require(rd_kafka_mock_cluster_new(client, 3))
    for topic in ["orders", "positions"] { rd_kafka_mock_topic_create(cluster, topic, 2, 3) }
  }

  deinit {
    rd_kafka_mock_cluster_destroy(cluster)
    rd_kafka_destroy(client)
  }

  var settings: KafkaClientSettings {
    KafkaClientSettings(
      brokers: String(cString: rd_kafka_mock_cluster_bootstraps(cluster)), client: "test", logger: .disabled)
  }

  func setLeader(of topic: String, partition: Int32, to broker: Int32) {
    #expect(
      rd_kafka_mock_partition_set_leader(cluster, topic, partition, broker) == RD_KAFKA_RESP_ERR_NO_ERROR)
  }

  func stop(broker: Int32) {
    #expect(rd_kafka_mock_broker_set_down(cluster, broker) == RD_KAFKA_RESP_ERR_NO_ERROR)
  }

  /// The next requests of a kind get these errors.
  func fail(_ request: Int16, _ errors: [rd_kafka_resp_err_t]) {
    rd_kafka_mock_push_request_errors_array(cluster, request, errors.count, errors)
  }
}

@Suite("Transactional producer with failing brokers") struct ProducerTests {
  private enum Outcome { case committed, aborted, fenced }

  private static let produce: Int16 = 0
  private static let addPartitions: Int16 = 24
  private static let endTransaction: Int16 = 26

  private func transact(
    _ request: Int16, _ errors: [rd_kafka_resp_err_t], expecting outcome: Outcome,
    at location: SourceLocation = #_sourceLocation
  ) async throws {
    let cluster = try SimulatedCluster()
    let warnings = MemorySink()
    let logging = try LoggingPipeline(sink: warnings, levels: LogLevels(.warning))
    var settings = cluster.settings
    settings.logger = logging.logger("kafka")
    let producer = try KafkaProducer(
      settings, transactionalID: "test", messageBytesMaximum: 1_000_000)
    try await producer.fence(within: .seconds(Patience.seconds))
    let messages = [("orders", "a"), ("positions", "b")].map { topic, text in
      KafkaMessage(topic: topic, partition: 1, record: Record(key: nil, value: ByteBuffer(text)))
    }
    #expect(try await producer.transact(messages) == [0, 0], sourceLocation: location)
    cluster.fail(request, errors)
    var failure: KafkaClientError?
    do throws(KafkaClientError) {
      let offsets = try await producer.transact(messages)
      #expect(offsets == [1, 1], sourceLocation: location)
    } catch {
      failure = error
    }
    switch outcome {
    case .committed: #expect(failure == nil, sourceLocation: location)
    case .aborted:
      #expect(
        failure?.isFatal == false && failure?.isFenced == false, "\(failure as Any)", sourceLocation: location
      )
      // The producer stays usable.
      #expect(try await producer.transact(messages).count == 2, sourceLocation: location)
    case .fenced:
      #expect(
        failure?.isFenced == true && failure?.isFatal == true, "\(failure as Any)", sourceLocation: location)
      // Nodes that share a log fence each other all the time.
      #expect(logging.flush(within: .seconds(60)), sourceLocation: location)
      #expect(warnings.lines == [], sourceLocation: location)
    }
    await producer.close()
  }

  @Test func unavailableReplicasAreWaitedFor() async throws {
    try await transact(
      Self.produce,
      [
        RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
      ], expecting: .committed)
  }

  @Test func commitIsRepeatedUntilTheCoordinatorResponds() async throws {
    try await transact(
      Self.endTransaction,
      [
        RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE, RD_KAFKA_RESP_ERR_NOT_COORDINATOR,
        RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS,
      ], expecting: .committed)
  }

  @Test func deniedTopicAbortsTheTransaction() async throws {
    try await transact(
      Self.addPartitions, [RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED], expecting: .aborted)
  }

  @Test func newerProducerFencesAtTheCommit() async throws {
    try await transact(Self.endTransaction, [RD_KAFKA_RESP_ERR_PRODUCER_FENCED], expecting: .fenced)
  }

  @Test func newerProducerFencesAtNewPartitions() async throws {
    try await transact(Self.addPartitions, [RD_KAFKA_RESP_ERR_PRODUCER_FENCED], expecting: .fenced)
  }
}

@Suite("Clients after a change of the leader") struct LeaderChangeTests {
  @Test(arguments: [false, true]) func idleClientsFindTheNewLeader(stopsFormerLeader: Bool) async throws {
    let cluster = try SimulatedCluster()
    let administrator = try KafkaAdministrator(cluster.settings)
    let consumer = try KafkaConsumer(cluster.settings, group: "test")
    // Each round fills the caches of the clients with a leader that the next round replaces.
    for leader: Int32 in 1...3 {
      cluster.setLeader(of: "orders", partition: 1, to: leader)
      if stopsFormerLeader && leader == 3 { cluster.stop(broker: 2) }
      #expect(try await administrator.extent(topic: "orders", partition: 1).end == 0)
      #expect(try await consumer.extent(topic: "orders", partition: 1).end == 0)
    }
    await administrator.close()
    await consumer.close()
  }

  @Test func queryFailsWhileTheLeaderIsStopped() async throws {
    let cluster = try SimulatedCluster()
    let administrator = try KafkaAdministrator(cluster.settings)
    cluster.setLeader(of: "orders", partition: 1, to: 2)
    #expect(try await administrator.extent(topic: "orders", partition: 1) == (0, 0))
    cluster.stop(broker: 2)
    await #expect(throws: KafkaClientError.self) {
      try await administrator.extent(topic: "orders", partition: 1)
    }
    cluster.setLeader(of: "orders", partition: 1, to: 3)
    #expect(try await administrator.extent(topic: "orders", partition: 1) == (0, 0))
    await administrator.close()
  }
}
