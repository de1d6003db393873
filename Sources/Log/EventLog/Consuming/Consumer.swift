public import Observability
public import Runtime

/// An error of the work that a consumer does with its messages. Errors of other types are never permanent.
public protocol ConsumerError: Error {
  /// True if another attempt with the same messages would fail in the same way.
  var isPermanent: Bool { get }
}

/// Passes the messages of a source to a handler, in order and at least once, and stores the position that it
/// has reached.
///
/// After an error the consumer begins again at the stored position, so that no message is left out. A handler
/// whose effect must happen exactly once therefore has to recognize repeated messages, by state that it
/// stores together with their results.
public final class Consumer<Element: Sendable>: Sendable {
  /// The backoff between two attempts to read from the stored position.
  private static var restartBackoff: Backoff { Backoff(.seconds(1), upTo: .seconds(5)) }
  /// The backoff between two attempts of `retry`.
  private static var retryBackoff: Backoff { Backoff(.milliseconds(200), upTo: .seconds(10)) }

  /// The source's task reads one batch ahead, and hands it over through this channel.
  fileprivate typealias Channel = AsyncChannel<Result<ConsumerBatch<Element>, any Error>>

  private struct State {
    var isStopped = false
    /// The channel on which the consumer waits while it has no messages to process.
    var awaited: Channel?
    var failure: (action: String, cause: String)?
    var obstacle: String?
    var backoff = Consumer.restartBackoff
  }

  private let action: String
  private let source: any ConsumerSource<Element>
  private let deadLetters: (any DeadLetterStore)?
  private let processed: Counter
  private let rejected: Counter
  private let health: HealthComponent?
  private let logger: Logger
  private let time: any TimeSource
  private let state = LockedValue(State())

  /// - Parameters:
  ///   - action: the work in the words of a log line, such as "processing messages".
  ///   - deadLetters: takes the messages that can never be processed. Without a store, such a message holds
  ///     the consumer up.
  ///   - processed: counts the messages before the stored position, dead letters included.
  ///   - rejected: counts the dead letters.
  ///   - health: is degraded while the consumer fails, or its source holds messages back.
  public init(
    _ action: String, reading source: any ConsumerSource<Element>, deadLetters: (any DeadLetterStore)? = nil,
    processed: Counter = Counter(), rejected: Counter = Counter(), health: HealthComponent? = nil,
    logger: Logger, time: any TimeSource
  ) {
    self.action = action
    self.source = source
    self.deadLetters = deadLetters
    self.processed = processed
    self.rejected = rejected
    self.health = health
    self.logger = logger
    self.time = time
  }

  // MARK: Running

  /// Calls `process` with each batch of messages and then stores the position, until `stop` or until the task is cancelled. A batch may be
  /// empty.
  public func run(_ process: ([Element]) async throws -> Void) async {
    await runAttempts { attempt in
      while let elements = try await attempt.next() {
        try await process(elements)
        try await attempt.commit()
      }
    }
  }

  /// Like `run`, for handlers that keep state between batches, or decide when the position is stored. `body`
  /// is called for each attempt, which begins at the stored position. If `body` returns, the next attempt
  /// begins at once.
  public func runAttempts(_ body: (Attempt) async throws -> Void) async {
    while !isEnding {
      do { try await attempt(body) } catch {
        if isEnding { break }
        recordFailure(of: action, error)
        let delay = state.withLock { $0.backoff.next() }
        do throws(CancellationError) { try await time.sleep(for: delay) } catch { break }
      }
    }
    await deadLetters?.close()
  }

  /// Ends `run` once the current messages are processed and their position is stored.
  public func stop() {
    let awaited = state.withLock { state in
      state.isStopped = true
      return state.awaited
    }
    awaited?.end()
  }

  private var isEnding: Bool { Task.isCancelled || state.withLock { $0.isStopped } }

  private func attempt(_ body: (Attempt) async throws -> Void) async throws {
    let channel = Channel()
    let source = source
    try await withThrowingTaskGroup(of: Void.self) { group in
      group.addTask {
        do {
          try await source.read { if await !channel.send(.success($0)) { throw CancellationError() } }
        } catch {
          _ = await channel.send(.failure(error))
        }
      }
      // The source must outlive `body`, because it may need its connection to store the last position.
      defer {
        channel.end()
        group.cancelAll()
      }
      try await body(Attempt(of: self, channel))
    }
  }

  /// One pass over the messages, starting at the stored position. Only one task at a time may use an attempt.
  public final class Attempt: Sendable {
    private struct Progress {
      /// Stores the position after the last batch.
      var store: (@Sendable () async throws -> Void)?
      /// The number of messages since the stored position.
      var count = 0
      var storedAt: MonotonicInstant
    }

    private let consumer: Consumer
    private let channel: Channel
    private let progress: LockedValue<Progress>

    fileprivate init(of consumer: Consumer, _ channel: Channel) {
      self.consumer = consumer
      self.channel = channel
      progress = LockedValue(Progress(storedAt: consumer.time.monotonic))
    }

    /// Waits for the next batch, and stores its malformed messages as dead letters. Returns nil once the
    /// consumer is stopped or the task is cancelled.
    public func next() async throws -> [Element]? {
      guard let batch = try await consumer.receive(from: channel) else { return nil }
      consumer.record(obstacle: batch.obstacle)
      try await consumer.reject(batch.malformed)
      progress.withLock { progress in
        progress.store = batch.commit
        progress.count += batch.elements.count + batch.malformed.count
      }
      return batch.elements
    }

    /// Stores the position after the messages that `next` has returned.
    ///
    /// - Returns: false if storing is left to a later call, because less than `interval` has passed since the
    ///   position was stored.
    @discardableResult
    public func commit(atMostEvery interval: Duration = .zero) async throws -> Bool {
      let now = consumer.time.monotonic
      let pending = progress.withLock { $0 }
      // The interval is ignored after a failure, because only a stored position clears the failure, and there
      // may be no later call.
      let isDue = now.since(pending.storedAt) >= interval || consumer.state.withLock { $0.failure != nil }
      guard let store = pending.store, isDue else { return false }
      try await store()
      progress.withLock { $0 = Progress(storedAt: now) }
      consumer.processed.increment(by: UInt64(pending.count))
      consumer.state.withLock { $0.backoff.reset() }
      consumer.recordSuccess(of: consumer.action)
      return true
    }
  }

  private func receive(from channel: Channel) async throws -> ConsumerBatch<Element>? {
    let isStopped = state.withLock { state in
      state.awaited = channel
      return state.isStopped
    }
    defer { state.withLock { $0.awaited = nil } }
    if isStopped { return nil }
    let received = await withTaskCancellationHandler {
      await channel.receive()
    } onCancel: {
      channel.end()
    }
    return try received?.get()
  }

  // MARK: Failures

  /// Repeats `work` until it succeeds, without reading its messages again.
  ///
  /// - Throws: a permanent `ConsumerError`, or any error if the task is cancelled.
  public func retry<Output>(_ action: String, _ work: () async throws -> Output) async throws -> Output {
    var backoff = Self.retryBackoff
    // A permanent error also clears the failure, because the consumer continues after it.
    defer { if !Task.isCancelled { recordSuccess(of: action) } }
    while true {
      do { return try await work() } catch {
        if Task.isCancelled || (error as? any ConsumerError)?.isPermanent == true { throw error }
        recordFailure(of: action, error)
        try await time.sleep(for: backoff.next())
      }
    }
  }

  /// Repeats `work` with all messages together until it succeeds. After a permanent error, the messages are
  /// bisected until the faulty message is isolated. The `record` of that message becomes a dead letter.
  public func retry<Message>(
    _ action: String, with messages: ArraySlice<Message>, record: (Message) -> Record,
    _ work: (ArraySlice<Message>) async throws -> Void
  ) async throws {
    guard let first = messages.first else { return }
    do {
      return try await retry(action) { try await work(messages) }
    } catch let error as any ConsumerError where error.isPermanent {
      if messages.count == 1 { return try await reject([DeadLetter(record(first), cause: "\(error)")]) }
    }
    let middle = messages.startIndex + messages.count / 2
    try await retry(action, with: messages[..<middle], record: record, work)
    try await retry(action, with: messages[middle...], record: record, work)
  }

  /// Stores messages that can never be processed.
  public func reject(_ letters: [DeadLetter]) async throws {
    guard let first = letters.first else { return }
    guard let deadLetters else { throw first }
    try await deadLetters.add(letters.map(\.record))
    for letter in letters {
      logger.error("message cannot be processed, stored as dead letter", ["cause": .string(letter.cause)])
      rejected.increment()
    }
  }

  /// Marks the consumer as degraded, and logs only the first of several equal failures in a row.
  private func recordFailure(of action: String, _ error: any Error) {
    let cause = "\(error)"
    // Requests do not wait for consumers, so load balancers should keep sending them.
    health?.state = .degraded(reason: "\(action) failed: \(cause)")
    let isNew = state.withLock { state in
      defer { state.failure = (action, cause) }
      return state.failure?.action != action || state.failure?.cause != cause
    }
    if isNew { logger.warning("\(action) failed, retrying", ["cause": .string(cause)]) }
  }

  private func recordSuccess(of action: String) {
    guard state.withLock({ $0.failure?.action == action ? $0.failure.take() : nil }) != nil else { return }
    showObstacle()
    logger.info("\(action) works again")
  }

  private func record(obstacle: String?) {
    let (previous, isFailing) = state.withLock { (exchange(&$0.obstacle, with: obstacle), $0.failure != nil) }
    if obstacle == previous { return }
    if !isFailing { showObstacle() }
    guard let obstacle else { return logger.info("\(action) is no longer held up") }
    logger.warning("\(action) is held up", ["cause": .string(obstacle)])
  }

  private func showObstacle() {
    health?.state =
      state.withLock { $0.obstacle }.map { .degraded(reason: "\(action) is held up: \($0)") } ?? .ready
  }
}
