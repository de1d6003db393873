import Core
import Glibc
public import Runtime

/// The logging of a process: creates loggers and owns the levels, the queue and the writer thread. Levels can
/// change at run time, sink and format cannot.
public final class LoggingPipeline: Sendable {
  /// The use of colour.
  public enum Colour: Hashable, Sendable {
    /// Colour for logfmt on a terminal.
    case onTerminal
    case never
  }

  private struct State {
    var levels: LogLevels
    var channels: [String: LoggingChannel] = [:]
  }

  private let core: LoggingCore
  private let sink: any LoggingSink
  private let state: LockedValue<State>

  /// Starts the writer thread.
  public init(
    sink: some LoggingSink, format: LoggingFormat = .logfmt, levels: LogLevels = LogLevels(),
    colour: Colour = .onTerminal, time: some TimeSource = SystemTime(),
    limits: LoggingLimits = LoggingLimits()
  ) throws(ThreadError) {
    let renderer = LoggingRenderer(
      format: format, coloured: colour == .onTerminal && sink.isTerminal, limits: limits)
    let queue = try LoggingQueue(sink: sink, limits: limits) { dropped, lost, error in
      renderer.losses(dropped: dropped, lost: lost, error: error, at: time.wall)
    }
    core = LoggingCore(queue: queue, renderer: renderer, time: time)
    self.sink = sink
    state = LockedValue(State(levels: levels))
  }

  /// The writer thread ends after it has written the queued lines.
  deinit { _ = core.queue.close(within: .zero) }

  /// Creates a logger for `module`: lower-case words, digits and underscores, joined by dots.
  public func logger(_ module: String) -> Logger {
    precondition(LogLevels.isModule(module), "not a module name: \(module)")
    return state.withLock { state in
      if let existing = state.channels[module] { return Logger(channel: existing) }
      let channel = LoggingChannel(module: module, core: core, level: state.levels.level(of: module))
      state.channels[module] = channel
      return Logger(channel: channel)
    }
  }

  /// The levels of all modules. A change affects existing loggers at once.
  public var levels: LogLevels {
    get { state.withLock { $0.levels } }
    set {
      state.withLock { state in
        state.levels = newValue
        for channel in state.channels.values { channel.setLevel(newValue.level(of: channel.module)) }
      }
    }
  }

  /// The modules that have a logger, sorted by name.
  public var modules: [String] { state.withLock { $0.channels.keys.sorted() } }

  public var recent: RecentLines { core.queue.recent }

  /// Waits until all queued lines are written.
  ///
  /// - Returns: false on timeout. It blocks the calling thread: never call it on an event loop.
  public func flush(within limit: Duration) -> Bool { core.queue.flush(within: limit) }

  /// Rejects further lines, writes the queued ones and ends the writer thread.
  ///
  /// - Returns: false on timeout.
  public func close(within limit: Duration) -> Bool { core.queue.close(within: limit) }

  /// Reopens the log file after rotation. On an error the old file stays in use.
  public func reopen() throws(LoggingSinkError) { try sink.reopen() }

  /// Lets the crash handler write the queued lines, when the sink is a descriptor. The queue is never freed
  /// then, so call it for only one pipeline of the process.
  public func publishForCrash() { core.queue.publishForCrash() }

  var counts: LoggingQueue.Counts { core.queue.counts }

  /// Registers metrics of the pipeline.
  public func register(in registry: MetricRegistry) {
    let queue = core.queue
    @Sendable func byLevel(_ counts: [UInt64]) -> [(labels: [String], value: Double)] {
      LogLevel.allCases.map { (["\($0.name)"], Double(counts[Int($0.rawValue)])) }
    }
    registry.counter(
      "varve_log_lines_total", help: "Log lines queued for the sink, by level.", labels: ["level"]
    ) { byLevel(queue.counts.accepted) }
    registry.counter(
      "varve_log_lines_dropped_total", help: "Log lines dropped because the queue was full, by level.",
      labels: ["level"]
    ) { byLevel(queue.counts.dropped) }
    registry.counter(
      "varve_log_lines_lost_total", help: "Queued log lines that the sink failed to write."
    ) { Double(queue.counts.lost) }
    registry.counter(
      "varve_log_write_errors_total", help: "Failed writes to the log's sink."
    ) { Double(queue.counts.writeErrors) }
    registry.gauge("varve_log_queue_bytes", help: "Bytes of log lines waiting for the writer.") {
      Double(queue.queuedBytes)
    }
  }
}

extension LoggingRenderer {
  /// Renders the line that reports lines dropped by a full queue or lost by a failing sink.
  func losses(dropped: [UInt64], lost: UInt64, error: LoggingSinkError?, at time: Timestamp) -> ByteBuffer {
    var fields: LoggingFields = [:]
    var level = lost > 0 ? LogLevel.error : .warning
    for candidate in LogLevel.allCases where dropped[Int(candidate.rawValue)] > 0 {
      fields.append(candidate.name, .uint(dropped[Int(candidate.rawValue)]))
      level = max(level, min(candidate, .error))
    }
    if lost > 0 {
      fields.append("lost", .uint(lost))
      if let error { fields.append("cause", .error(error)) }
    }
    var line = ByteBuffer(capacity: 256)
    render(
      LoggingRecord(
        time: time, level: level, module: "telemetry", message: "log lines dropped", fields: fields),
      into: &line)
    return line
  }
}

/// Size limits of a logging pipeline.
public struct LoggingLimits: Hashable, Sendable {
  /// The limit of a message; it is truncated, and the line reports the removed length.
  public var messageBytesMaximum = 4096
  /// The limit of a field's value before escaping; it is truncated, and the line reports the removed length.
  public var fieldBytesMaximum = 4096
  /// The limit of a line including its newline; fields that do not fit are omitted and counted in the line.
  public var lineBytesMaximum = 16 << 10
  /// The size of each of the queue's two buffers. At 1/2 trace and debug lines are dropped, at 3/4 info, at
  /// 7/8 warnings, and errors only when it is full.
  public var queueBytesMaximum = 1 << 20

  public init() {}

  func check() {
    precondition(lineBytesMaximum >= 256, "a log line needs 256 bytes")
    precondition(messageBytesMaximum >= 16 && fieldBytesMaximum >= 16, "log text needs 16 bytes")
    precondition(queueBytesMaximum >= 8 * lineBytesMaximum, "the log queue must hold eight lines")
  }

  /// The queue length in bytes up to which lines of `level` are accepted.
  func queueBytes(for level: LogLevel) -> Int {
    switch level {
    case .trace, .debug: queueBytesMaximum / 2
    case .info: queueBytesMaximum / 4 * 3
    case .warning: queueBytesMaximum / 8 * 7
    case .error, .critical: queueBytesMaximum
    }
  }
}

/// The state shared by a pipeline and its loggers. Lines are rendered on the calling thread, which is cheaper
/// than sending the values to another one.
final class LoggingCore: Sendable {
  let queue: LoggingQueue
  let renderer: LoggingRenderer
  let time: any TimeSource

  init(queue: LoggingQueue, renderer: LoggingRenderer, time: any TimeSource) {
    self.queue = queue
    self.renderer = renderer
    self.time = time
  }

  func emit(_ level: LogLevel, module: String, _ message: String, _ fields: LoggingFields, of logger: Logger)
  {
    let context = LoggingContext.current
    var contextFields = context?.fields ?? [:]
    if let trace = context?.provenance.trace { contextFields.append("trace_id", .describing(trace.traceID)) }
    LineBuffer.with { line in
      renderer.render(
        LoggingRecord(
          time: time.wall, level: level, module: module, message: message,
          requestID: logger.requestID ?? context?.requestID ?? context?.serving?.id,
          contextFields: contextFields, loggerFields: logger.fields, fields: fields),
        into: &line)
      line.withReadableBytes { queue.append($0, level: level) }
    }
  }
}

/// A thread-local buffer for rendering, so that a line needs no allocation.
enum LineBuffer {
  /// Larger buffers are freed after use.
  static let retainedBytesMaximum = 64 << 10

  private final class Box {
    var buffer = ByteBuffer(capacity: 1024)
  }

  private static let key: pthread_key_t = {
    var key = pthread_key_t()
    let result = pthread_key_create(&key) { box in
      if let box { Unmanaged<Box>.fromOpaque(box).release() }
    }
    precondition(result == 0, "pthread_key_create failed with \(result)")
    return key
  }()

  /// Calls `body` with an empty buffer. The thread's buffer is removed while it is in use, so that a field
  /// whose description logs gets its own.
  static func with(_ body: (inout ByteBuffer) -> Void) {
    let retained = pthread_getspecific(key)
    if retained != nil { pthread_setspecific(key, nil) }
    let box = retained.map { Unmanaged<Box>.fromOpaque($0).takeRetainedValue() } ?? Box()
    box.buffer.clear()
    body(&box.buffer)
    if box.buffer.capacity <= retainedBytesMaximum, pthread_getspecific(key) == nil {
      pthread_setspecific(key, Unmanaged.passRetained(box).toOpaque())
    }
  }
}
