public import Runtime
import Synchronization

/// The rule that selects the traces to record, as OpenTelemetry's samplers define it.
public struct TraceSampler: Equatable, Sendable {
  /// True if the caller's choice counts for a request that already has a trace.
  public var followsParent: Bool
  /// The share of the other traces that is recorded, from 0 to 1.
  public var ratio: Double

  public init(ratio: Double = 1, followsParent: Bool = true) {
    self.ratio = ratio
    self.followsParent = followsParent
  }

  /// The result depends only on the arguments, so nodes with the same sampler record the same traces.
  func samples(_ trace: TraceParent.TraceID, parent: TraceParent?) -> Bool {
    if followsParent, let parent { return parent.isSampled }
    // W3C Trace Context promises that the last 56 bits are random.
    let range: UInt64 = 1 << 56
    return trace.low % range < UInt64(ratio * Double(range))
  }
}

/// The source of spans, and the bounded queue in which ended spans wait for an exporter. It does no I/O.
///
/// Until `start`, beginning a span costs one load. While the queue is full, no span is recorded, so a dead collector causes no work.
public final class Tracer: Sendable {
  /// The tracer of this process. Like the signals, it belongs to no single part, since a trace passes through all layers.
  public static let process = Tracer()

  public struct Limits: Equatable, Sendable {
    public var queuedSpans = 2048
    public var spansPerBatch = 512

    public init() {}
  }

  private struct Session: Sendable {
    let sampler: TraceSampler
    let limits: Limits
    let notify: @Sendable () -> Void
  }

  private let time: any TimeSource
  /// Set once, before `hasStarted`.
  nonisolated(unsafe) private var session: Session?
  private let hasStarted = Atomic(false)
  private let queue = LockedValue<[Span.Record]>([])
  private let isFull = Atomic(false)
  private let dropped = Atomic<UInt64>(0)
  private let randomState: Atomic<UInt64>

  public init(time: any TimeSource = SystemTime(), random: some RandomSource = SystemRandom()) {
    self.time = time
    randomState = Atomic(random.next())
  }

  /// Begins to record spans. Call it at most once.
  ///
  /// - Parameter notify: called when the queue gets its first span, and when the queue has a whole batch.
  public func start(_ sampler: TraceSampler, _ limits: Limits, notify: @escaping @Sendable () -> Void) {
    precondition(!isStarted, "a tracer has one exporter")
    precondition((1...limits.queuedSpans).contains(limits.spansPerBatch), "the queue must hold a batch")
    session = Session(sampler: sampler, limits: limits, notify: notify)
    hasStarted.store(true, ordering: .releasing)
  }

  public var isStarted: Bool { hasStarted.load(ordering: .acquiring) }

  /// The start for spans whose parents are known only after the work; nil if no span can be recorded.
  public var now: Timestamp? { isStarted ? time.wall : nil }

  // MARK: Recording

  /// Begins the span of a client's request, which continues the client's trace or starts a new trace.
  public func beginRequest(_ name: @autoclosure () -> String, from caller: TraceParent?) -> Span {
    guard isStarted else { return Span(passing: caller) }
    let trace = caller?.traceID ?? TraceParent.TraceID(high: nextID(), low: nextID())
    return begin(.server, name, in: trace, under: caller, at: nil)
  }

  /// Begins a step of a request. Work that belongs to no trace has no spans.
  ///
  /// - Parameter start: nil for the present.
  public func begin(
    _ kind: Span.Kind, _ name: @autoclosure () -> String, under parent: TraceParent?,
    at start: Timestamp? = nil
  ) -> Span {
    guard let parent, isStarted else { return Span(passing: parent) }
    return begin(kind, name, in: parent.traceID, under: parent, at: start)
  }

  /// True if the steps under a span are recorded.
  public func samples(under parent: TraceParent) -> Bool {
    isStarted && session?.sampler.samples(parent.traceID, parent: parent) == true
  }

  private func begin(
    _ kind: Span.Kind, _ name: () -> String, in trace: TraceParent.TraceID, under parent: TraceParent?,
    at start: Timestamp?
  ) -> Span {
    guard session?.sampler.samples(trace, parent: parent) == true else { return Span(passing: parent) }
    if isFull.load(ordering: .relaxed) {
      dropped.wrappingAdd(1, ordering: .relaxed)
      return Span(passing: parent)
    }
    let flags = (parent?.flags ?? 0) | TraceParent.sampledFlag
    let context = TraceParent(traceID: trace, spanID: nextID(), flags: flags)
    let start = start ?? time.wall
    let record = Span.Record(
      name: name(), kind: kind, context: context, parentID: parent?.spanID, start: start, end: start)
    return Span(recording: record, for: self)
  }

  /// SplitMix64, because the kernel's generator would cost each request a system call. An ID is never zero.
  private func nextID() -> UInt64 {
    var id = randomState.wrappingAdd(0x9e37_79b9_7f4a_7c15, ordering: .relaxed).newValue
    id = (id ^ (id >> 30)) &* 0xbf58_476d_1ce4_e5b9
    id = (id ^ (id >> 27)) &* 0x94d0_49bb_1331_11eb
    return max(1, id ^ (id >> 31))
  }

  func finish(_ record: Span.Record) {
    guard let session else { preconditionFailure("only a started tracer records spans") }
    var ended = record
    ended.end = max(record.start, time.wall)
    let count = queue.withLock { queue -> Int? in
      guard queue.count < session.limits.queuedSpans else { return nil }
      queue.append(ended)
      isFull.store(queue.count == session.limits.queuedSpans, ordering: .relaxed)
      return queue.count
    }
    if count == nil { dropped.wrappingAdd(1, ordering: .relaxed) }
    if count == 1 || count == session.limits.spansPerBatch { session.notify() }
  }

  // MARK: Exporting

  public var queuedCount: Int { queue.withLock { $0.count } }

  /// The number of sampled spans for which the queue had no room.
  public var droppedCount: UInt64 { dropped.load(ordering: .relaxed) }

  /// Removes the oldest spans from the queue.
  public func takeBatch() -> [Span.Record] {
    guard isStarted, let session else { return [] }
    return queue.withLock { queue in
      let batch = Array(queue.prefix(session.limits.spansPerBatch))
      queue.removeFirst(batch.count)
      isFull.store(false, ordering: .relaxed)
      return batch
    }
  }
}
