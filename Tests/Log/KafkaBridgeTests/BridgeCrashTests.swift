import Core
import Disk
import Foundation
import Glibc
import KafkaClient
import Log
import Observability
import Runtime
import TestKit
import Testing

/// Kills `varve bridge run` at random times while records arrive on both sides.
@Suite("Killed bridges") struct BridgeCrashTests {
  private static let partitions = 2
  private static let recordsPerRound = 700
  /// A large value, so that a round has several transactions.
  private static let padding = String(repeating: "0123456789abcdef", count: 500)

  private static let kills = TestLength.isLong ? 20 : 5

  @Test(arguments: KafkaPeer.Maker.allCases)
  func everyRecordArrivesOnceAndInOrder(maker: KafkaPeer.Maker) async throws {
    let folder = try TemporaryFolder()
    let broker = try KafkaPeer(maker)
    let client = KafkaClientSettings(brokers: broker.address, client: "test", logger: .disabled)
    let administrator = try KafkaAdministrator(client)
    try await administrator.createTopic("remote", partitions: Self.partitions, settings: [])
    await administrator.close()
    let configuration = folder.url("varve.yaml")
    try Data(
      """
      data: \(folder.path("data"))
      bridges:
        out: {direction: out, brokers: ["\(broker.address)"], topics: [local]}
        in: {direction: in, brokers: ["\(broker.address)"], topics: [remote]}
      """.utf8
    ).write(to: configuration)
    for round in 0...Self.kills {
      let texts = (0..<Self.recordsPerRound).map { "\(round * Self.recordsPerRound + $0) \(Self.padding)" }
      try await append(texts, in: folder)
      try await produce(texts, client)
      // The last run ends by itself.
      let isLast = round == Self.kills
      let seconds = Double(TestSeed.number(in: 50...1500, round: round)) / 1000
      let ending = try run(configuration, killAfter: isLast ? nil : seconds)
      #expect(!isLast || ending == .exited(0))
    }
    let expected = (0..<(Self.kills + 1) * Self.recordsPerRound).map { String($0) }
    for partition in 0..<Self.partitions {
      let sent = try await KafkaContents.records(of: "local", partition, client)
      #expect(sent.map(\.number) == expected)
      let received = try await withLog(at: folder.path("data/log")) { log in
        let partition = try log.partition(PartitionID(TopicName("remote"), partition))
        var subscription = try await partition.subscribe(from: .beginning)
        var numbers: [String] = []
        while let batch = try await subscription.nextIfAny() { numbers += try batch.records().map(\.number) }
        return numbers
      }
      #expect(received == expected)
    }
  }

  private func append(_ texts: [String], in folder: TemporaryFolder) async throws {
    try await withLog(at: folder.path("data/log")) { log in
      let name = try TopicName("local")
      if !log.topics.contains(where: { $0.name == name }) {
        var settings = TopicSettings()
        settings.partitions = Self.partitions
        try await log.createTopic(name, settings)
      }
      for partition in try log.topic(name).partitions {
        for start in stride(from: 0, to: texts.count, by: 100) {
          let records = texts[start..<min(start + 100, texts.count)].map { Record("k", $0) }
          try await partition.append(records)
        }
      }
    }
  }

  private func produce(_ texts: [String], _ client: KafkaClientSettings) async throws {
    let producer = try KafkaProducer(client, transactionalID: "test", messageBytesMaximum: 1_000_000)
    try await producer.fence(within: .seconds(Patience.seconds))
    for partition in 0..<Self.partitions {
      _ = try await producer.transact(
        texts.map { KafkaMessage(topic: "remote", partition: partition, record: Record("k", $0)) })
    }
    await producer.close()
  }

  /// Runs all bridges, to the end or until the process is killed.
  private func run(_ configuration: URL, killAfter delay: Double?) throws -> Subprocess.Ending {
    let process = try Subprocess(
      BuiltProgram.url("varve").path, ["bridge", "run", "--until-end", "-c", configuration.path],
      base: ["PATH": "/usr/bin:/bin"], input: .null, output: .null, errors: .null)
    if let delay {
      Thread.sleep(forTimeInterval: delay)  // lint:allow-sleep
      process.kill()
    }
    return try process.wait()
  }
}

extension StoredRecord {
  /// The number at the beginning of the value.
  fileprivate var number: String { String(record.text.prefix { $0 != " " }) }
}
