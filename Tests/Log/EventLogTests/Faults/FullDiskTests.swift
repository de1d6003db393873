import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// A log on a full disk: appends are refused with the reason, acknowledged records remain, and maintenance
/// reopens the partition when space is free. One test uses a real small disk where it can be mounted.
@Suite("Log on a full disk")
struct FullDiskTests {
  private static let capacity = 2 << 20

  @Test func deletingATopicNeedsNoSpace() async throws {
    let files = SimulatedFileSystem(capacityBytes: Self.capacity)
    let fixture = try LogFixture(files)
    let id = PartitionID(try TopicName("events"), 0)
    try await fixture.withLog { log in
      let partition = try await log.createTopic(id.topic).partitions[0]
      try await partition.append(Record(String(repeating: "z", count: 200_000)))
      let ballast = try files.open("/ballast", [.write, .create])
      var page = ByteBuffer()
      page.append(repeating: 1, count: 4096)
      #expect(throws: FileError.self) { for index in 0... { try ballast.write(page, at: index * 4096) } }
      // The topic list uses up its last block, and stops.
      await #expect(throws: LogError.self) {
        for _ in 0..<1000 { try await log.commit(ConsumerName("reader"), id, position: 1) }
      }
      try await log.deleteTopic(id.topic)
      try await log.createTopic(TopicName("other"))
    }
    try await fixture.withLog { log in
      #expect(log.topics.map(\.name.text) == ["other"] && log.consumers.isEmpty)
    }
  }

  private func check(_ files: any FileSystem, _ base: FilePath) async throws {
    let fixture = try LogFixture(files, path: base / "log")
    let id = PartitionID(try TopicName("events"), 0)
    var appended: [String] = []
    try await fixture.withLog { log in
      let partition = try await log.createTopic(id.topic, smallSegments(64 << 10)).partitions[0]
      func fill() async -> LogError? {
        while appended.count < 10_000 {
          let text = "\(appended.count) " + String(repeating: "z", count: 900)
          do throws(LogError) { try await partition.append(Record(text)) } catch { return error }
          appended.append(text)
        }
        return nil
      }
      // A file that can be removed later.
      let ballast = try files.open(base / "ballast", [.write, .create])
      var zeros = ByteBuffer()
      zeros.append(repeating: 0, count: 512 << 10)
      try ballast.write(zeros, at: 0)
      try ballast.close()

      guard case .stopped(id, let cause)? = await fill() else {
        Issue.record("it never became full")
        return
      }
      #expect(cause.isOutOfSpace && "\(cause)".contains("events-0"), "\(cause)")
      #expect(appended.count > 500)
      #expect(partition.status == .stopped(.stopped(id, cause: cause)))
      #expect(try partition.contents().map(\.text) == appended, "what was acknowledged can still be read")
      // The disk is still full: reopening may succeed or not, and loses nothing.
      log.runMaintenance()
      await #expect(throws: LogError.self) {
        for _ in 0..<200 {
          try await partition.append(Record(String(repeating: "y", count: 1000), key: "no"))
        }
      }
      let before = try partition.contents().map(\.text)
      #expect(before.starts(with: appended))
      appended = before

      try files.remove(base / "ballast")
      try await waitUntil {
        log.runMaintenance()
        return partition.status == .open
      }
      let start = appended.count
      for index in 0..<100 {
        let text = "after \(index)"
        #expect(try await partition.append(Record(text)).first.value == Int64(start + index))
        appended.append(text)
      }
      #expect(try partition.contents().map(\.text) == appended)
    }
    try await fixture.withLog { log in
      let texts = try log.partition(id).contents().map(\.text)
      #expect(texts == appended)
    }
  }

  @Test func simulated() async throws {
    let files = SimulatedFileSystem(capacityBytes: Self.capacity)
    try files.createDirectory("/base")
    try await check(files, "/base")
  }

  @Test(.enabled(if: SmallDisk.isPossible, "needs root and the right to mount"))
  func real() async throws {
    try await SmallDisk.withMounted(bytes: Self.capacity) { try await check(LocalFileSystem(), FilePath($0)) }
  }
}
