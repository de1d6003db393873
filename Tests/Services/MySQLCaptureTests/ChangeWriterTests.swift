import Capture
import Core
import EventLog
import Protobuf
import Runtime
import TestKit
import Testing

@testable import MySQLCapture

@Suite("Events of the capture") struct ChangeWriterTests {
  private static func withWriter(_ body: @escaping @Sendable (ChangeWriter, Partition) async throws -> Void)
    async throws
  {
    let folder = try TemporaryFolder()
    let projection = try CaptureProjection()
    defer { withExtendedLifetime(folder) {} }
    try await withLog(at: folder.path("log")) { log in
      var settings = projection.topicSettings
      settings.recordBytesMaximum = 64 << 10
      let partition = try await log.topic(projection.topic, creating: settings).partitions[0]
      try await withPool { pool in
        try await withLoop(pool: pool) { loop in
          try await loop.run { try await body(ChangeWriter(partition, from: .zero, on: loop), partition) }
        }
      }
    }
  }

  private static func batches(_ partition: Partition) throws -> [[ByteBuffer?]] {
    var reader = try partition.reader(from: .beginning)
    var batches = [[ByteBuffer?]]()
    while let batch = try reader.next() { batches.append(try batch.records().map(\.record.value)) }
    return batches
  }

  /// The writer encodes rows by hand. These numbers are where a varint gets another byte.
  @Test func rowsAreEncodedLikeTheirMessagesAndShareABatchWithThePosition() async throws {
    try await Self.withWriter { writer, partition in
      var expected: [ByteBuffer?] = []
      for (number, bytes) in [(0, 0), (1, 1), (127, 127), (128, 128), (16_383, 16_383), (1 << 31, 16_384)] {
        var event = Varve_Canal_V1_RowChanged()
        event.table = UInt32(number)
        event.offset = UInt64(number) << 32
        event.row = UInt32(number)
        event.destination = number % 2 == 0 ? .table : .snapshot
        event.after = ByteBuffer([UInt8](repeating: 7, count: bytes))
        let row = ChangeWriter.Row(
          table: event.table, offset: event.offset, index: event.row, destination: event.destination)
        try event.after.withReadableBytes { try writer.append(row, image: $0, at: 1) }
        expected.append(try event.serializedBytes())
      }
      var position = Varve_Canal_V1_PositionReached()
      position.file = "binlog.000001"
      expected.append(try position.serializedBytes())
      try await writer.flush(position, at: 1)
      try await writer.awaitDurable()
      #expect(try Self.batches(partition) == [expected])
    }
  }

  @Test func aRowThatItsTopicWouldRefuseFailsOnlyItsTable() async throws {
    try await Self.withWriter { writer, _ in
      let error = #expect(throws: CaptureError.self) {
        try [UInt8](repeating: 0, count: 64 << 10).withUnsafeBytes {
          try writer.append(ChangeWriter.Row(table: 1, offset: 0), image: $0, at: 1)
        }
      }
      #expect(error?.tableFailure != nil)
      #expect(writer.isEmpty && writer.rows == 0)
    }
  }

  @Test(arguments: [false, true])
  func anEventOfAnotherWriterInterrupts(isFlushing: Bool) async throws {
    try await Self.withWriter { writer, partition in
      try await writer.checkInterrupted()
      try await partition.append(Record(value: ByteBuffer("a request")))
      if isFlushing { try await writer.flush(Varve_Canal_V1_PositionReached(), at: 1) }
      do {
        try await writer.checkInterrupted()
        Issue.record("the event was not noticed")
      } catch CaptureError.interrupted {
        #expect(writer.isEmpty)
      }
    }
  }
}
