import Core
import EventLog
import KafkaProtocol
import KafkaTestKit
import TestKit
import Testing

/// Appends with all kinds of acknowledgement, invalid batches, and producers with sequences.
@Suite struct ProduceTests {
  private func batch(_ values: String..., change: (inout RecordBatchHeader) -> Void = { _ in }) -> ByteBuffer
  {
    encodedBatch(values.map { Record(value: ByteBuffer($0)) }, change)
  }

  /// A compressed batch with one value.
  private func zeros(_ count: Int) throws -> ByteBuffer {
    var value = ByteBuffer()
    value.append(repeating: 0, count: count)
    return try RecordBatch(validating: encodedBatch([Record(value: value)])).compressed(.zstd).bytes
  }

  @Test func onlyTheFirstBatchAddsItsPartitionToATransaction() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        let producer = try await client.call(
          InitProducerIdRequest {
            $0.transactionalID = "x"
            $0.transactionTimeoutMs = 900_000
          }, 0)
        let steps: [(version: Int16, sequence: Int32, KafkaError)] = [
          (11, 0, .invalidTransactionState), (12, 1, .outOfOrderSequenceNumber), (12, 0, .none),
          (12, 1, .none),
        ]
        for (version, sequence, error) in steps {
          let records = batch("\(sequence)") {
            $0.producerID = producer.producerID
            $0.producerEpoch = 0
            $0.baseSequence = sequence
            $0.attributes.isTransactional = true
          }
          var request = ProduceRequest("t", records)
          request.transactionalID = "x"
          #expect(try await client.call(request, version).result.errorCode == error)
        }
      }
      #expect(try node.values("t") == ["0", "1"])
    }
  }

  // MARK: Acknowledgements

  @Test func appendsWithoutAcknowledgementHaveNoResponse() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        for value in ["a", "b"] { try await client.send(ProduceRequest("t", batch(value), acks: 0), 7) }
        // The next response is that of the next request, which waits for the records.
        #expect(try await client.call(ProduceRequest("t", batch("c")), 7).result.baseOffset == 2)
      }
      #expect(try node.values("t") == ["a", "b", "c"])
      // Only the end of the connection tells the client that it failed.
      let rest = try await node.connect { client in
        try await client.send(ProduceRequest("none", batch("x"), acks: 0), 7)
        return try await client.receiveToEnd()
      }
      #expect(rest.isEmpty)
    }
  }

  @Test func otherAcknowledgements() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        for (acks, expected) in [
          (Int16(1), KafkaError.none), (-1, .none), (2, .invalidRequiredAcks), (-2, .invalidRequiredAcks),
        ] {
          let result = try await client.call(ProduceRequest("t", batch("a"), acks: acks), 9).result
          #expect(result.errorCode == expected, "\(acks)")
        }
      }
      #expect(try node.values("t").count == 2)
    }
  }

  // MARK: Invalid batches

  @Test func invalidBatchesAreRefused() async throws {
    let valid = batch("a", "b")
    func changed(_ offset: Int, _ byte: UInt8) -> ByteBuffer {
      var copy = ByteBuffer(copying: valid.readable)
      copy.withMutableReadableBytes { $0[offset] = byte }
      return copy
    }
    let cut = batch("a", "b") {
      $0.recordCount = 3; $0.lastOffsetDelta = 2
    }
    let samples: [(String, ByteBuffer?, KafkaError)] = [
      ("no records", nil, .invalidRecord),
      ("empty records", ByteBuffer(), .invalidRecord),
      ("part of a header", valid.slice(from: 0, count: 30), .invalidRecord),
      ("cut records", valid.slice(from: 0, count: valid.count - 1), .invalidRecord),
      ("two batches", joined(valid, valid), .invalidRecord),
      ("bytes after the batch", joined(valid, ByteBuffer([0])), .invalidRecord),
      ("magic 1", changed(16, 1), .invalidRecord),
      ("a wrong checksum", changed(valid.count - 1, 0x7f), .corruptMessage),
      ("more records than there are", cut, .invalidRecord),
      (
        "fewer records than there are",
        batch("a", "b") {
          $0.recordCount = 1; $0.lastOffsetDelta = 0
        }, .invalidRecord
      ),
      ("a gap in the offsets", batch("a", "b") { $0.lastOffsetDelta = 5 }, .invalidRecord),
      ("no record", encodedBatch([]), .invalidRecord),
      ("a control batch", batch("a") { $0.attributes.isControl = true }, .invalidRecord),
      ("an unknown compression", batch("a") { $0.attributes.rawValue |= 5 }, .invalidRecord),
      ("the largest offset delta", batch("a") { $0.lastOffsetDelta = .max }, .invalidRecord),
      ("records that are not gzip", batch("a") { $0.attributes.compression = .gzip }, .invalidRecord),
      (
        "a producer without a sequence",
        batch("a") {
          $0.producerID = 7
          $0.producerEpoch = 0
        },
        .invalidRecord
      ),
      ("17 MiB after decompression", try zeros(17 << 20), .messageTooLarge),
    ]
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      try await node.connect { client in
        for (name, records, expected) in samples {
          let result = try await client.call(ProduceRequest("t", records), 9).result
          #expect(result.errorCode == expected, "\(name): \(result.errorMessage ?? "")")
          #expect(!(result.errorMessage ?? "").isEmpty, "\(name)")
        }
        #expect(try await client.call(ProduceRequest("t", valid), 9).result.baseOffset == 0)
      }
      #expect(try node.values("t") == ["a", "b"])
    }
  }

  @Test func aRequestIsOnlyDecompressedUpToALimit() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      var repeated = ProduceRequest("t", try zeros(15 << 20))
      repeated.topics[0].partitions = Array(repeating: repeated.topics[0].partitions[0], count: 7)
      let request = repeated
      let errors = try await node.connect {
        try await $0.call(request, 9).topics[0].partitions.map(\.errorCode)
      }
      #expect(errors == Array(repeating: KafkaError.none, count: 5) + [.requestTimedOut, .requestTimedOut])
    }
  }

  @Test func recordsOfCompactedTopicsNeedKeys() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t", compacts: true)
      let records = encodedBatch(
        ["k", nil, "l", nil].map { Record(key: $0.map { ByteBuffer($0) }, value: nil) })
      let result = try await node.connect { try await $0.call(ProduceRequest("t", records), 9).result }
      #expect(result.errorCode == .invalidRecord && result.recordErrors.map(\.batchIndex) == [1, 3])
    }
  }

  // MARK: Idempotent producers

  /// An append, and its expected result.
  private struct Step {
    var producer: Int64 = 7
    var epoch: Int16 = 0
    let sequence: Int32
    var count = 1
    var error = KafkaError.none
    var offset: Int64 = -1
  }

  private func run(_ steps: [Step], on client: inout KafkaClient) async throws {
    for (index, step) in steps.enumerated() {
      let values = (0..<step.count).map { "\(step.producer)/\(step.sequence)+\($0)" }
      let records = encodedBatch(values, producer: step.producer, epoch: step.epoch, sequence: step.sequence)
      let result = try await client.call(ProduceRequest("t", records), 9).result
      #expect(result.errorCode == step.error && result.baseOffset == step.offset, "step \(index): \(result)")
    }
  }

  @Test func repeatedBatchesAreStoredOnceAlsoAfterARestart() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let first = [
      Step(sequence: 0, count: 2, offset: 0), Step(sequence: 0, count: 2, offset: 0),
      Step(sequence: 2, offset: 2), Step(sequence: 0, count: 2, offset: 0),
    ]
    try await KafkaNode.with(in: folder) { node in
      try await node.createTopic("t")
      try await node.connect { try await run(first, on: &$0) }
    }
    try await KafkaNode.with(in: folder) { node in
      try await node.connect {
        try await run([Step(sequence: 2, offset: 2), Step(sequence: 3, offset: 3)], on: &$0)
      }
      #expect(try node.values("t").count == 4)
    }
  }

  @Test func sequencesAreChecked() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      var steps = (0..<7).map { Step(sequence: $0, offset: Int64($0)) }
      steps += [
        // The fifth last is known, the one before it is too old.
        Step(sequence: 2, offset: 2), Step(sequence: 1, error: .duplicateSequenceNumber),
        Step(sequence: 8, error: .outOfOrderSequenceNumber), Step(sequence: 7, offset: 7),
        // A producer that the node does not know, for example because it has evicted it.
        Step(producer: 8, sequence: 500, offset: 8), Step(producer: 8, sequence: 501, offset: 9),
        Step(producer: 8, sequence: 500, offset: 8),
        // After the largest sequence comes 0.
        Step(producer: 9, sequence: .max - 1, count: 2, offset: 10),
        Step(producer: 9, sequence: 0, offset: 12),
        Step(producer: 10, sequence: .max, count: 3, offset: 13), Step(producer: 10, sequence: 2, offset: 16),
        // A later epoch begins again and ends the earlier one.
        Step(epoch: 1, sequence: 0, offset: 17), Step(epoch: 0, sequence: 8, error: .invalidProducerEpoch),
      ]
      let all = steps
      try await node.connect { try await run(all, on: &$0) }
      #expect(try node.values("t").count == 18)
    }
  }

  @Test func aProducerThatWasEvictedContinues() async throws {
    try await KafkaNode.with { node in
      var settings = TopicSettings()
      settings.producersMaximum = 3
      _ = try await node.log.createTopic(TopicName("t"), settings)
      var steps = [Step(sequence: 0, offset: 0)]
      steps += (1...5).map { Step(producer: 100 + $0, sequence: 0, offset: $0) }
      steps.append(Step(sequence: 1, offset: 6))
      let all = steps
      try await node.connect { try await run(all, on: &$0) }
    }
  }

  @Test func aProducerRepeatsWhatWasInFlightWhenItsConnectionWasCut() async throws {
    try await KafkaNode.with { node in
      try await node.createTopic("t")
      let batches = (0..<5).map {
        ProduceRequest("t", encodedBatch(["\($0)"], producer: 7, sequence: Int32($0)))
      }
      try await node.connect { client in
        for batch in batches { try await client.send(batch, 9) }
        for id in 1...Int32(3) {
          #expect(
            try await client.receive(ProduceRequest.self, 9, correlationID: id).result.baseOffset
              == Int64(id - 1))
        }
      }
      try await node.connect { client in
        for (index, batch) in batches.enumerated() {
          let result = try await client.call(batch, 9).result
          #expect(result.baseOffset == Int64(index))
        }
      }
      #expect(try node.values("t") == ["0", "1", "2", "3", "4"])
    }
  }
}

private func joined(_ parts: ByteBuffer...) -> ByteBuffer {
  parts.reduce(into: ByteBuffer()) { $0.append($1) }
}
