import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// A replicated log on a simulated disk. Tests connect such nodes by hand, in place of the replicator.
final class ReplicaNode {
  static let path: FilePath = "/log"
  /// The machine's memory, which the log uses if a test has created this directory.
  static let memory: FilePath = "/memory"
  static let events = PartitionID(.test("events"), 0)

  private(set) var files: SimulatedFileSystem
  private(set) var log: EventLog
  let time: ManualTime
  let pool: BlockingPool
  /// The ends that `copy` has got from the partitions, which a follower would acknowledge.
  private(set) var acknowledged: [PartitionID: Int64] = [:]
  /// The number of partitions that `copy` has emptied.
  private(set) var resets = 0

  /// Opens the log on a disk, and makes it a replicated one if it is not.
  init(_ files: SimulatedFileSystem, time: ManualTime, pool: BlockingPool) async throws {
    if try ReplicaRecord.read(in: Self.path, files: files) == nil {
      try files.createDirectories(Self.path)
      try ReplicaRecord(adopting: Self.path, cluster: .zero, generation: .zero, files: files)
        .store(in: Self.path, files: files)
    }
    self.files = files
    self.time = time
    self.pool = pool
    log = try await Self.open(files, time, pool)
  }

  private static func open(_ files: SimulatedFileSystem, _ time: ManualTime, _ pool: BlockingPool)
    async throws
    -> EventLog
  {
    var configuration = EventLog.Configuration(path: path)
    configuration.isReplicated = true
    configuration.compactionKeysMaximum = 1000
    if try files.exists(memory) { configuration.memory = memory }
    return try await EventLog.open(configuration, files: files, pool: pool, time: time)
  }

  var events: Partition { get throws { try log.partition(Self.events) } }
  var texts: [String] { get throws { try events.contents().map(\.text) } }
  var directory: LogDirectory { get throws { try LogDirectory(path: Self.path, files: files) } }

  // MARK: Stopping

  func close() async throws {
    log.setDelegate(nil)
    try await log.close()
  }

  /// Closes the log, runs `body`, and opens the log as a follower.
  func restart(_ body: () async throws -> Void = {}) async throws {
    try await close()
    try await body()
    log = try await Self.open(files, time, pool)
  }

  /// Cuts the power, runs `body`, and opens the log as a follower.
  func crash(_ survival: Survival, _ body: () async throws -> Void = {}) async throws {
    let survivor = files.afterCrash(survival)
    try await restart {
      files = survivor
      try await body()
    }
  }

  // MARK: Leading

  /// Commits whatever the log writes, as the only member of the in-sync set.
  private final class Committer: ReplicationDelegate {
    let log: EventLog

    init(_ log: EventLog) { self.log = log }

    func noteProgress(of id: PartitionID) {
      for partition in log.partitions where partition.id == id {
        partition.commit(upTo: partition.progress.end)
      }
    }
    func noteTopicChange() {}
    func sources(of partition: Partition) -> [CopySource] { [] }
    func restart(because reason: String) { Issue.record("\(reason)") }
    func passBarrier() async throws(LogError) {}
  }

  func lead(epoch: Int32) async throws {
    await commitAll()
    try await log.lead(epoch: epoch)
  }

  /// Commits all records, and from now on every new one.
  func commitAll() async {
    log.setDelegate(Committer(log))
    for partition in log.partitions {
      partition.commit(upTo: partition.progress.end)
      await partition.settle()
    }
  }

  /// Leaves new records uncommitted, as when a follower hangs.
  func holdCommits() { log.setDelegate(nil) }

  /// Appends records of which about 15 fill a small segment.
  func fill(_ count: Int, keys: Int = 4) async throws {
    for index in 0..<count {
      try await events.append(
        Record(String(repeating: "v", count: 200) + "\(index)", key: "k\(index % keys)"))
    }
  }

  /// Compacts all records of a partition. With `purging`, their tombstones expire too.
  func compact(_ partition: Partition, purging: Bool) async throws {
    partition.updateWriterRequests { $0.seal = true }
    await partition.settle()
    try await log.compact(partition.id.topic)
    guard purging else { return }
    time.advance(by: partition.settings.tombstoneRetention + .seconds(1))
    try await log.compact(partition.id.topic)
  }

  // MARK: Following

  /// Copies all that a leader has, as a new stream does.
  ///
  /// - Parameter afterUpdate: called when an update is stored.
  func copy(from leader: ReplicaNode, afterUpdate: () throws -> Void = {}) async throws {
    for source in leader.log.partitions {
      await source.settle()
      var cursor = try await begin(source)
      if cursor == nil {
        try await restart()
        cursor = try await begin(source)
      }
      while let update = try await cursor?.next() {
        acknowledged[source.id] = try await log.partition(source.id).append(update)
        try afterUpdate()
      }
      try await log.applyCommitted()
    }
  }

  /// Truncates or empties the copy of a partition. Returns nil if the log has to be opened again for that.
  private func begin(_ source: Partition) async throws -> FollowerCursor? {
    let partition = try log.partition(source.id)
    let own = partition.progress
    let leader = source.progress
    let shared = min(own.end, leader.epochs.end(of: own.lastEpoch, before: leader.end))
    if shared >= leader.first && max(shared, own.purgedEnd) >= leader.purgedEnd {
      try await partition.truncate(to: shared)
      acknowledged[source.id] = shared
      return FollowerCursor(source, at: shared, purgedEnd: own.purgedEnd)
    }
    let reset = try await source.resetForFollower()
    resets += 1
    guard try await log.reset(partition, reset) else { return nil }
    return FollowerCursor(source, at: reset.start, purgedEnd: reset.purgedEnd)
  }

  // MARK: Checking

  /// Expects the topics, positions and committed batches of another node.
  func expectSame(as leader: ReplicaNode, _ note: Comment? = nil, at line: SourceLocation = #_sourceLocation)
    throws
  {
    #expect(log.topics.map(\.id) == leader.log.topics.map(\.id), note, sourceLocation: line)
    #expect(log.topics.map(\.settings) == leader.log.topics.map(\.settings), note, sourceLocation: line)
    #expect(log.consumers == leader.log.consumers, note, sourceLocation: line)
    for source in leader.log.partitions {
      let copy = try log.partition(source.id)
      #expect(copy.status == .open, note, sourceLocation: line)
      #expect(copy.extent() == source.extent(), note, sourceLocation: line)
      #expect(copy.lastStableOffset == source.lastStableOffset, note, sourceLocation: line)
      #expect(copy.progress.lastEpoch == source.progress.lastEpoch, note, sourceLocation: line)
      // Each node compacts its own topic list.
      if source.id.topic == .metadata { continue }
      let isSame = try copy.batches() == source.batches()
      #expect(isSame, note, sourceLocation: line)
    }
  }

  /// The findings of a verification of the closed log, except for accepted gaps.
  func findings() throws -> [VerificationIssue] {
    let directory = try directory
    try directory.checkDirectories()
    return try directory.partitionDirectories().flatMap {
      try PartitionVerification(directory.partition($0)).run().issues.filter { $0.severity != .acceptedGap }
    }
  }

  /// Expects the same content as a leader's, also after a power cut and after a clean restart, and files without a finding.
  func expectLasting(as leader: ReplicaNode, at line: SourceLocation = #_sourceLocation) async throws {
    try expectSame(as: leader, at: line)
    try await crash(.nothing)
    try await copy(from: leader)
    try expectSame(as: leader, "after a power cut", at: line)
    try await restart {
      let findings = try findings()
      #expect(findings == [], sourceLocation: line)
    }
    try await log.applyCommitted()
    try expectSame(as: leader, "after a restart", at: line)
  }
}

/// Runs `body` with a leader in epoch 1 that has the topic `events`, and with a follower that has copied it.
///
/// - Parameter disk: the disk of the leader, if that has a log already.
func withReplicas(
  _ settings: TopicSettings = smallSegments(), on disk: SimulatedFileSystem? = nil,
  _ body: (_ leader: ReplicaNode, _ follower: ReplicaNode) async throws -> Void
) async throws {
  let time = ManualTime()
  let pool = try BlockingPool(name: "replicas", threads: 2, queueLimit: 64)
  let leader = try await ReplicaNode(disk ?? SimulatedFileSystem(time: time), time: time, pool: pool)
  let follower = try await ReplicaNode(SimulatedFileSystem(time: time), time: time, pool: pool)
  try await closing([leader, follower]) {
    try await leader.lead(epoch: 1)
    if disk == nil {
      try await leader.log.createTopic(ReplicaNode.events.topic, settings)
      try await follower.copy(from: leader)
    }
    try await body(leader, follower)
  }
}

/// Runs `body`, and closes the logs that the nodes have open then.
func closing(_ nodes: [ReplicaNode], after body: () async throws -> Void) async throws {
  var failure: (any Error)?
  do { try await body() } catch { failure = error }
  for node in nodes { try await node.close() }
  if let failure { throw failure }
}

func compactedSegments() -> TopicSettings {
  var settings = smallSegments()
  settings.cleanup = .compact
  return settings
}

/// An append whose outcome a test can look at without waiting.
final class PendingAppend: Sendable {
  let outcome = LockedValue<Result<AppendReceipt, LogError>?>(nil)

  var isWaiting: Bool { outcome.withLock { $0 == nil } }
  var receipt: AppendReceipt? { get throws { try outcome.withLock { $0 }?.get() } }
}

extension Partition {
  /// Returns when the writer has done all that it can do.
  func settle() async {
    // The writer answers this at the beginning of a cycle, and does nothing else about it if the partition is open.
    for _ in 0..<2 where status == .open { await reopen() }
  }

  /// Begins a durable append, and returns when the writer has done all that it can do for it.
  @discardableResult
  func begin(_ record: Record, _ options: AppendOptions = .durable) async -> PendingAppend {
    let pending = PendingAppend()
    let completion = AppendCompletion.function { outcome in
      if case .appended(let receipt) = outcome { pending.outcome.withLock { $0 = .success(receipt) } }
      if case .failed(let error) = outcome { pending.outcome.withLock { $0 = .failure(error) } }
    }
    let wall = shared.time.wall.milliseconds
    let now = shared.time.monotonic
    let result = [record].withUnsafeBufferPointer { records in
      queue.withLock { $0.append(records, options, waiter: completion, wall: wall, now: now) }
    }
    if case .refused(let error) = result { completion.resume(returning: .failed(error)) }
    await settle()
    return pending
  }

  /// Appends a record to the transaction of a producer.
  func append(_ text: String, by producer: Int64) async throws {
    try await append(
      RecordBatch(
        transactional: [Record(text, key: text)], producerID: producer, producerEpoch: 0, timestamp: 1))
  }

  /// Writes the end marker of a transaction, without waiting for its commit.
  func end(_ kind: ControlRecord.Kind, by producer: Int64) async throws {
    let marker = try RecordBatch(
      ending: kind, producerID: producer, producerEpoch: 0, coordinatorEpoch: 0, timestamp: 1)
    guard case .queued = enqueue(try await admit(marker), completion: { _ in }) else { throw LogError.closed }
    await settle()
  }

  /// The bytes of the committed batches.
  func batches() throws -> [ByteBuffer] {
    var options = BatchReader.Options()
    options.controlBatches = true
    var reader = try reader(from: .beginning, options: options)
    var found = [ByteBuffer]()
    while let batch = try reader.next() { found.append(batch.bytes) }
    return found
  }

  var abortedOffsets: [Int64] { table.abortedTransactions.entries.map(\.firstOffset) }
}
