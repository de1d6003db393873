public import KafkaClient
import Log
import Observability
import Runtime

/// An error of a worker.
enum WorkerError: Error, Hashable, Sendable {
  /// A service does not respond, or refuses for now. The worker tries again.
  case unavailable(String)
  /// Another attempt would fail in the same way.
  case rejected(String)
}

extension WorkerError: CustomStringConvertible {
  var description: String {
    switch self {
    case .unavailable(let cause), .rejected(let cause): cause
    }
  }
}

/// Messages that belong together, and the function that stores their position once they are processed.
struct InputBatch<Element: Sendable>: Sendable {
  /// An empty batch, which shows that the input works.
  static var idle: InputBatch { InputBatch(elements: [], malformed: []) {} }

  let elements: [Element]
  /// The messages that could not be decoded.
  let malformed: [DeadLetter]
  let commit: @Sendable () async throws -> Void
}

/// A worker of Bangumi.
public protocol BangumiWorker: Sendable {
  /// Processes messages until `stop`. Call it on the loop of the worker's clients.
  func run() async
  /// Ends `run` after the messages that are processed now.
  func stop()
}

/// The source of a worker's messages.
protocol WorkerInput<Element>: Sendable {
  associatedtype Element: Sendable
  /// Passes batches to `send` until it returns false or the task is cancelled.
  func run(_ send: @escaping @Sendable (InputBatch<Element>) async -> Bool) async throws
}

/// Topics of a Kafka cluster, as a member of a consumer group.
public struct KafkaInput: WorkerInput {
  private static let recordsMaximum = 1000
  private static let pollTimeout = Duration.milliseconds(200)

  let settings: KafkaClientSettings
  let group: String
  let topics: [String]

  public init(_ settings: KafkaClientSettings, group: String, topics: [String]) {
    self.settings = settings
    self.group = group
    self.topics = topics
  }

  func run(_ send: @escaping @Sendable (InputBatch<KafkaRecord>) async -> Bool) async throws {
    let consumer = try await KafkaConsumer(settings, joining: group, topics: topics)
    do {
      while !Task.isCancelled {
        var records: [KafkaRecord] = []
        for event in try await consumer.poll(maximum: Self.recordsMaximum, within: Self.pollTimeout) {
          switch event {
          case .record(let record): records.append(record)
          case .end: break
          case .failed(_, _, let error): throw error
          }
        }
        let positions = Self.positions(after: records)
        let batch = InputBatch(elements: records, malformed: []) {
          try await consumer.commit(positions, waits: true)
        }
        if await !send(records.isEmpty ? .idle : batch) { break }
      }
    } catch {
      await consumer.close()
      throw error
    }
    await consumer.close()
  }

  private static func positions(after records: [KafkaRecord]) -> [KafkaPosition] {
    var positions: [String: KafkaPosition] = [:]
    for record in records {
      positions["\(record.topic)/\(record.partition)"] = KafkaPosition(
        topic: record.topic, partition: record.partition, offset: record.stored.offset + 1)
    }
    return Array(positions.values)
  }
}

/// Reports in the log and in the health of the process whether a worker makes progress.
final class WorkerStatus: Sendable {
  private let health: HealthComponent
  private let logger: Logger
  /// The action that fails now.
  private let failing = LockedValue<String?>(nil)

  init(_ health: HealthComponent, logger: Logger) {
    self.health = health
    self.logger = logger
  }

  /// Logs only the first of several failures in a row.
  func recordFailure(of action: String, cause: String) {
    // Requests do not wait for workers, so load balancers should keep sending them.
    health.state = .degraded(reason: "\(action) failed: \(cause)")
    let isNew = failing.withLock { failing in
      defer { failing = action }
      return failing != action
    }
    if isNew { logger.warning("\(action) failed, retrying", ["cause": .string(cause)]) }
  }

  func recordSuccess(of action: String) {
    let wasFailing = failing.withLock { failing in
      defer { if failing == action { failing = nil } }
      return failing == action
    }
    guard wasFailing else { return }
    health.state = .ready
    logger.info("\(action) works again")
  }
}

/// Passes a worker's messages to it in order, until it is stopped.
final class InputReader<Element: Sendable>: Sendable {
  private static var retryDelay: Duration { .seconds(2) }
  private static var action: String { "processing messages" }

  private struct State {
    var isStopped = false
    /// The channel of the current attempt.
    var channel: AsyncChannel<InputBatch<Element>>?
  }

  private let input: any WorkerInput<Element>
  private let status: WorkerStatus
  private let time: any TimeSource
  private let state = LockedValue(State())

  init(_ input: any WorkerInput<Element>, status: WorkerStatus, time: any TimeSource) {
    self.input = input
    self.status = status
    self.time = time
  }

  /// Runs until `stop`. After an error, reading begins again at the last stored position, so that no message is left out.
  func run(_ process: (InputBatch<Element>) async throws -> Void) async {
    while true {
      let channel = AsyncChannel<InputBatch<Element>>()
      let isStopped = state.withLock { state in
        state.channel = channel
        return state.isStopped
      }
      if isStopped || Task.isCancelled { return }
      do {
        try await read(into: channel, process)
      } catch {
        if state.withLock({ $0.isStopped }) || Task.isCancelled { return }
        status.recordFailure(of: Self.action, cause: "\(error)")
        do throws(CancellationError) { try await time.sleep(for: Self.retryDelay) } catch { return }
      }
    }
  }

  private func read(
    into channel: AsyncChannel<InputBatch<Element>>, _ process: (InputBatch<Element>) async throws -> Void
  ) async throws {
    let input = input
    try await withThrowingTaskGroup(of: Void.self) { group in
      defer { channel.end() }
      group.addTask {
        defer { channel.end() }
        try await input.run { await channel.send($0) }
      }
      while let batch = await channel.receive() {
        try await process(batch)
        status.recordSuccess(of: Self.action)
      }
      group.cancelAll()
      try await group.waitForAll()
    }
  }

  /// Ends `run` after the messages that are processed now.
  func stop() {
    let channel = state.withLock { state in
      state.isStopped = true
      return state.channel
    }
    channel?.end()
  }
}

/// Repeats work until it succeeds, with growing delays.
struct Retrying: Sendable {
  private static let firstDelay = Duration.milliseconds(200)
  private static let lastDelay = Duration.seconds(10)

  let status: WorkerStatus
  let time: any TimeSource

  /// Runs `work` until it succeeds.
  ///
  /// - Throws: `WorkerError.rejected`, or any error if the task was cancelled.
  func run<Output>(
    _ name: String, _ work: () async throws -> Output
  ) async throws -> Output {
    var delay = Self.firstDelay
    // A rejection is a response too: the worker goes on after it.
    defer { if !Task.isCancelled { status.recordSuccess(of: name) } }
    while true {
      do {
        return try await work()
      } catch {
        if case WorkerError.rejected = error { throw error }
        if Task.isCancelled { throw error }
        status.recordFailure(of: name, cause: "\(error)")
        try await time.sleep(for: delay)
        delay = min(delay * 2, Self.lastDelay)
      }
    }
  }
}

extension Retrying {
  /// Runs `work` with all elements together. If it is rejected, halves are tried until the faulty element is alone, which is passed to
  /// `reject`.
  func run<Element>(
    _ name: String, _ elements: ArraySlice<Element>,
    _ work: (ArraySlice<Element>) async throws -> Void,
    reject: (Element, String) async throws -> Void
  ) async throws {
    guard let first = elements.first else { return }
    do {
      try await run(name) { try await work(elements) }
    } catch WorkerError.rejected(let cause) {
      if elements.count == 1 { return try await reject(first, cause) }
      let middle = elements.startIndex + elements.count / 2
      try await run(name, elements[..<middle], work, reject: reject)
      try await run(name, elements[middle...], work, reject: reject)
    }
  }
}
