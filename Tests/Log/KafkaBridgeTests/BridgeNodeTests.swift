import KafkaClient
import Log
import Observability
import Runtime
import TestKit
import Testing

@Suite("Bridges of a node") struct BridgeNodeTests {
  /// A node copies what Kafka clients write to it: committed transactions, in the order of their offsets.
  @Test func onlyCommittedTransactionsAreCopied() async throws {
    let target = try KafkaPeer()
    let node = try KafkaPeer(
      .varve,
      configuration: """
        bridges:
          copy: {direction: out, brokers: ["\(target.address)"], topics: [jobs]}
        topics:
          jobs: {partitions: 1}
        """)
    _ = try InteropProgram.python(Self.transactions, [node.address], input: "")
    let client = KafkaClientSettings(brokers: target.address, client: "test", logger: .disabled)
    var texts: [String] = []
    try await waitUntil {
      let administrator = try KafkaAdministrator(client)
      let exists = try await administrator.topics()["jobs"] != nil
      await administrator.close()
      if exists { texts = try await KafkaContents.records(of: "jobs", 0, client).map(\.record.text) }
      return texts.contains("last")
    }
    #expect(texts == ["committed 1", "committed 2", "late", "plain", "last"])
  }

  private static let transactions = """
    import sys, time
    from confluent_kafka import Producer
    transactional = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "t", "linger.ms": 0})
    plain = Producer({"bootstrap.servers": sys.argv[1], "linger.ms": 0})
    def send(producer, *texts):
      for text in texts: producer.produce("jobs", text, partition=0)
      assert producer.flush(20) == 0
    transactional.init_transactions(20)
    transactional.begin_transaction()
    send(transactional, "committed 1", "committed 2")
    transactional.commit_transaction(20)
    transactional.begin_transaction()
    send(transactional, "aborted")
    transactional.abort_transaction(20)
    transactional.begin_transaction()
    send(transactional, "late")
    send(plain, "plain")
    time.sleep(1) # lint:allow-sleep
    transactional.commit_transaction(20)
    send(plain, "last")
    """
}
