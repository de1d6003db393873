import Core
import Disk
import Runtime
import SimulatedDisk
import Testing

@testable import EventLog

@Suite struct AppendingTests {
  @Test func recordsSurviveReopening() async throws {
    let fixture = try LogFixture()
    let name = try TopicName("events")
    try await fixture.withLog { log in
      let partition = try await log.createTopic(name, smallSegments()).partitions[0]
      for index in 0..<500 {
        let receipt = try await partition.append(Record("value \(index)", key: "k\(index % 7)"))
        #expect(receipt.first == LogOffset(Int64(index)))
      }
      #expect(partition.table.segments.count > 3)
      let texts = try partition.contents().map(\.text)
      #expect(texts == (0..<500).map { "value \($0)" })
    }
    try await fixture.withLog { log in
      let partition = try log.partition(PartitionID(name, 0))
      let records = try partition.contents()
      #expect(records.map(\.text) == (0..<500).map { "value \($0)" })
      #expect(records.map(\.offset) == Array(0..<500))
      let receipt = try await partition.append(Record("more"))
      #expect(receipt.first == 500)
      #expect(try partition.contents(from: .offset(490)).last?.text == "more")
    }
  }

  @Test func concurrentAppendsAreStoredOnce() async throws {
    let fixture = try LogFixture()
    try await fixture.withLog { log in
      let partition = try await log.createTopic(try TopicName("events"), smallSegments()).partitions[0]
      let offsets = try await withThrowingTaskGroup(of: [LogOffset].self) { group in
        for producer in 0..<16 {
          group.addTask {
            var offsets: [LogOffset] = []
            for index in 0..<50 {
              offsets.append(try await partition.append(Record("\(producer)/\(index)")).first)
            }
            return offsets
          }
        }
        return try await group.reduce(into: []) { $0 += $1 }
      }
      #expect(Set(offsets).count == 800)
      let texts = try partition.contents().map(\.text)
      #expect(Set(texts).count == 800)
      for producer in 0..<16 {
        let own = texts.filter { $0.hasPrefix("\(producer)/") }
        #expect(own == (0..<50).map { "\(producer)/\($0)" })
      }
    }
  }
}

@Suite("Append conditions and limits")
struct ConditionTests {
  private static let name = "events"

  @Test func requiresExpectedNextOffset() async throws {
    try await LogFixture().withLog { log in
      let partition = try await log.createTopic(TopicName(Self.name), smallSegments()).partitions[0]
      func append(at offset: LogOffset) async throws -> LogOffset {
        try await partition.append(Record("v"), AppendOptions(expectedNext: offset)).first
      }
      #expect(try await append(at: 0) == 0)
      #expect(try await append(at: 1) == 1)
      for wrong: LogOffset in [0, 1, 3] {
        await #expect(throws: LogError.conflict(partition.id, expectedNext: wrong, next: 2)) {
          try await append(at: wrong)
        }
      }
      #expect(partition.nextOffset == 2)
    }
  }

  @Test func appendWhoseSyncFailsIsNotReported() async throws {
    let files = SimulatedFileSystem()
    try await LogFixture(files).withLog { log in
      let partition = try await log.createTopic(TopicName(Self.name), smallSegments()).partitions[0]
      func append(at offset: LogOffset) async throws(LogError) -> AppendReceipt {
        try await partition.append([Record("v")], AppendOptions(expectedNext: offset))
      }
      #expect(try await append(at: 0).next == 1)
      let rule = files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData], of: .suffix(".log")))
      await #expect(throws: LogError.self) { try await append(at: 1) }
      #expect(partition.extent().end == 1)
      files.faults.remove(rule)
    }
  }

  @Test func onlyOneConcurrentAppendSucceeds() async throws {
    try await LogFixture().withLog { log in
      let partition = try await log.createTopic(TopicName(Self.name), smallSegments()).partitions[0]
      let won = await withTaskGroup(of: Bool.self) { group in
        for index in 0..<20 {
          group.addTask {
            do throws(LogError) {
              try await partition.append(Record("\(index)"), AppendOptions(expectedNext: 0))
              return true
            } catch {
              return false
            }
          }
        }
        return await group.reduce(0) { $0 + ($1 ? 1 : 0) }
      }
      #expect(won == 1)
      #expect(try partition.contents().count == 1)
    }
  }

  @Test func rejectsOversizedRecordsAndBatches() async throws {
    try await LogFixture().withLog { log in
      let partition = try await log.createTopic(TopicName(Self.name), smallSegments()).partitions[0]
      func text(_ count: Int) -> String { String(repeating: "t", count: count) }
      await #expect(throws: LogError.noRecords) { try await partition.append([]) }
      for durability in [Durability.durable, .written] {
        let options = AppendOptions(durability: durability)
        await #expect(throws: LogError.recordTooLarge(bytes: 1209, bytesMaximum: 1024)) {
          try await partition.append(Record(text(1200)), options)
        }
        await #expect {
          try await partition.append([Record(text(1000)), Record(text(1000)), Record(text(1000))], options)
        } throws: { error in
          guard case .batchTooLarge(let bytes, 2048)? = error as? LogError else { return false }
          return bytes > 3000 && "\(error)".contains("2048")
        }
      }
      #expect(try await partition.append([Record(text(900)), Record(text(900))]).first == 0)
      #expect(partition.nextOffset == 2, "what was refused took no offset")
    }
  }
}
