import Core
import Disk
import Foundation
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog
@testable import log_crash_probe

/// Each file system call of a log fails in turn: the error names the file, no acknowledged record is lost,
/// and the log works again once the fault is gone.
@Suite("I/O errors of the log")
struct FaultSweepTests {
  private static let topic = "events"

  @Test(
    arguments: [ErrorNumber.inputOutput, .noSpace], TopicSettings.Preallocation.allCases)
  func acknowledgedRecordsSurviveAnyFailedCall(
    _ number: ErrorNumber, _ preallocation: TopicSettings.Preallocation
  ) async throws {
    let pool = try BlockingPool(name: "faults", threads: 2, queueLimit: 64)
    let faultless = FaultScenario(files: SimulatedFileSystem(), preallocation: preallocation, pool: pool)
    #expect(await faultless.run() == nil)
    let calls = faultless.files.faults.calls
    #expect(calls > 100, "the scenario does what it is to try")
    // A short run tests a sample of the calls.
    let step = TestLength.isLong ? 1 : 24
    for call in stride(from: TestSeed.number(in: 1...step), through: calls, by: step) {
      let scenario = FaultScenario(
        files: SimulatedFileSystem(seed: UInt64(call)), preallocation: preallocation, pool: pool)
      scenario.files.faults.add(FaultRule(.fail(number), at: .call(call)))
      let failure = await scenario.run()
      scenario.files.faults.removeAll()
      if let failure { expectNamesFile(failure, call, scenario.files) }
      try await scenario.expectIntact(
        "\(number.name) at call \(call): \(failure?.description ?? "unnoticed")")
    }
  }

  @Test(arguments: 0..<8)
  func retriesShortAndInterruptedCalls(_ seed: UInt64) async throws {
    let pool = try BlockingPool(name: "faults", threads: 2, queueLimit: 64)
    let files = SimulatedFileSystem(seed: seed)
    files.faults.add(FaultRule(.shortRandomly, at: .probability(0.5)))
    files.faults.add(
      FaultRule(.fail(.interrupted), on: [.read, .write, .sync, .syncData], at: .probability(0.3)))
    let scenario = FaultScenario(
      files: files, preallocation: TopicSettings.Preallocation.allCases[Int(seed % 3)], pool: pool)
    #expect(await scenario.run() == nil)
    files.faults.removeAll()
    try await scenario.expectIntact("seed \(seed)")
  }

  @Test func failedSyncStopsPartitionUntilReopened() async throws {
    let files = SimulatedFileSystem()
    try await LogFixture(files).withLog { log in
      let partition = try await log.createTopic(TopicName(Self.topic), smallSegments()).partitions[0]
      try await partition.append(Record("first"))
      let rule = files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData], of: .suffix(".log")))
      for text in ["second", "third"] {
        await #expect(throws: LogError.self) { try await partition.append(Record(text)) }
      }
      files.faults.remove(rule)
      guard case .stopped(.stopped(partition.id, let cause)) = partition.status else {
        Issue.record("\(partition.status)")
        return
      }
      #expect(cause.number == .inputOutput)
      #expect("\(cause)".contains("/log/events-0/00000000000000000000.log"))
      await #expect(throws: LogError.self) { try await partition.append([Record("fourth")], .written) }
      await #expect(throws: LogError.self) { try await partition.sync() }
      #expect(try partition.contents().map(\.text) == ["first"])
      partition.updateWriterRequests { $0.reopen = true }
      await becomesOpen(partition)
      #expect(try await partition.append(Record("fifth")).first == 1)
      #expect(try partition.contents().map(\.text) == ["first", "fifth"])
    }
    try await LogFixture(files.afterCrash(.nothing)).withLog { log in
      let partition = try log.partition(PartitionID(TopicName(Self.topic), 0))
      #expect(try partition.contents().map(\.text) == ["first", "fifth"])
    }
  }

  @Test func reopensAfterFailedRemovalOfShutdownMarker() async throws {
    let files = SimulatedFileSystem()
    let fixture = try LogFixture(files)
    let name = try TopicName(Self.topic)
    try await fixture.withLog { log in
      try await log.createTopic(name, smallSegments()).partitions[0].append(Record("first"))
    }
    try await fixture.withLog { log in
      let partition = try log.partition(PartitionID(name, 0))
      files.faults.add(FaultRule(.fail(.noSpace), on: [.sync], of: .suffix("events-0"), at: .call(1)))
      await #expect(throws: LogError.self) { try await partition.append(Record("second")) }
      files.faults.removeAll()
      log.runMaintenance()
      await becomesOpen(partition)
      #expect(try await partition.append(Record("third")).first == 1)
    }
  }

  @Test func reopeningDiscardsPreallocatedSegment() async throws {
    let files = SimulatedFileSystem()
    var settings = smallSegments()
    settings.preallocation = .segment
    try await LogFixture(files).withLog { log in
      let partition = try await log.createTopic(TopicName(Self.topic), settings).partitions[0]
      var appended: [String] = []
      func append(_ text: String) async throws {
        try await partition.append(Record(text + String(repeating: ".", count: 500)))
        appended.append(text)
      }
      // The next segment is preallocated when more than half of this one is used.
      for index in 0..<5 { try await append("\(index)") }
      try await waitUntil {
        files.faults.record.contains { $0.operation == .sync && $0.path.string.contains(".tmp-") }
      }
      files.faults.add(FaultRule(.fail(.noSpace), on: [.syncData], of: .suffix(".log"), at: .call(1)))
      await #expect(throws: LogError.self) { try await partition.append(Record("lost")) }
      log.runMaintenance()
      await becomesOpen(partition)
      for index in 5..<40 { try await append("\(index)") }
      #expect(try partition.contents().map { String($0.text.prefix { $0 != "." }) } == appended)
    }
  }

  private func expectNamesFile(_ error: LogError, _ call: Int, _ files: SimulatedFileSystem) {
    switch error {
    case .stopped(_, let cause), .file(let cause):
      #expect("\(cause)".contains(" /"), "call \(call): \(error)")
    default: Issue.record("call \(call) failed with \(error)\n\(files.faults.transcript(last: 8))")
    }
  }
}

/// A workload with every kind of file operation of a log.
final class FaultScenario: Sendable {
  let files: SimulatedFileSystem
  private let preallocation: TopicSettings.Preallocation
  private let pool: BlockingPool
  private let ledger = LockedValue(Ledger())

  init(files: SimulatedFileSystem, preallocation: TopicSettings.Preallocation, pool: BlockingPool) {
    self.files = files
    self.preallocation = preallocation
    self.pool = pool
  }

  private func open(_ files: SimulatedFileSystem) async throws(LogError) -> EventLog {
    try await EventLog.open(EventLog.Configuration(path: "/log"), files: files, pool: pool)
  }

  /// Creates and fills a topic, creates and deletes another, closes and reopens the log. Continues after
  /// errors, and returns the first.
  func run() async -> LogError? {
    var first: LogError?
    for session in 0..<2 {
      do throws(LogError) {
        let log = try await open(files)
        var failure: LogError?
        do throws(LogError) { try await use(log, session) } catch { failure = error }
        do throws(LogError) { try await log.close() } catch { failure = failure ?? error }
        if let failure { throw failure }
      } catch {
        first = first ?? error
      }
    }
    return first
  }

  private func use(_ log: EventLog, _ session: Int) async throws(LogError) {
    let name = try TopicName("events")
    var settings = smallSegments()
    settings.preallocation = preallocation
    var first: LogError?
    do throws(LogError) {
      let other = try TopicName("other-\(session)")
      try await log.createTopic(other)
      try await log.deleteTopic(other)
    } catch {
      first = error
    }
    let partition =
      log.topics.contains { $0.name == name }
      ? try log.topic(name).partitions[0] : try await log.createTopic(name, settings).partitions[0]
    for number in 0..<9 {
      let append = AppendName(producer: "life\(session)", number: number)
      let label = { RecordLabel(append, index: $0, count: 2).text + String(repeating: "y", count: 400) }
      let records = [Record(label(0), key: "a"), Record(label(1))]
      do throws(LogError) {
        if number % 4 == 3 {
          let receipt = try await partition.append(records, .written)
          ledger.withLock { $0.record(append, count: 2, .written(receipt.first.value)) }
          try await partition.sync()
          ledger.withLock { $0.record(append, count: 2, .durable(receipt.first.value)) }
        } else {
          let receipt = try await partition.append(records)
          ledger.withLock { $0.record(append, count: 2, .durable(receipt.first.value)) }
        }
      } catch {
        first = first ?? error
        // Unsynced records may have become durable.
        ledger.withLock { $0.record(append, count: 2, .unknown) }
        partition.updateWriterRequests { $0.reopen = true }
        await becomesOpen(partition)
      }
    }
    if let first { throw first }
  }

  /// Reopens the log without the fault, also after a power cut, checks the ledger's invariants and appends.
  func expectIntact(_ comment: String) async throws {
    for survival in [Survival.everything, .nothing] {
      let files = files.afterCrash(survival)
      let transcript = "\(comment), \(survival)\n\(self.files.faults.transcript(last: 30))"
      do {
        let log = try await open(files)
        let name = try TopicName("events")
        if log.topics.contains(where: { $0.name == name }) {
          let partition = try log.topic(name).partitions[0]
          var copy = ledger.withLock { $0 }
          #expect(partition.status == .open, "\(transcript)")
          try copy.reconcile(with: try partition.contents())
          try await partition.append(Record("after"))
        } else {
          var copy = ledger.withLock { $0 }
          try copy.reconcile(with: [])
        }
        try await log.close()
      } catch {
        Issue.record("\(error)\n\(transcript)")
      }
    }
  }
}

/// Waits until the partition accepts appends again.
func becomesOpen(_ partition: Partition) async {
  do { try await waitUntil { partition.status == .open } } catch { Issue.record(error) }
}

/// Short runs of the crash tests in Tests/Probes/LogCrashProbe. scripts/crash-test runs them at length.
@Suite("Crashes of the log") struct CrashTests {
  @Test func acknowledgedRecordsSurvivePowerCuts() throws { try crash("simulate", count: 60) }

  @Test func acknowledgedRecordsSurviveKilledProcess() throws { try crash("kill", count: 10) }

  private func crash(_ mode: String, count: Int) throws {
    // Each run has another seed; a failure's message has it.
    let seed = TestSeed.value
    let folder = try TemporaryFolder()
    do {
      let output = try InteropProgram.run(
        BuiltProgram.url("log-crash-probe").path,
        [mode, "--seed", String(seed), "--count", String(count), "--directory", folder.path])
      #expect(String(decoding: output, as: UTF8.self).hasSuffix("all invariants held\n"))
    } catch {
      Issue.record("repeat it with: scripts/crash-test \(mode) --seed \(seed) --count \(count)\n\(error)")
    }
  }

}
