import Core
import Glibc
import Runtime
import TestKit
import Testing

@testable import Observability

/// A sink whose writes block and fail on request.
final class TestSink: LoggingSink {
  private struct State {
    var written: [UInt8] = []
    var failures: [LoggingSinkError] = []
    var partial: Int?
    var reopened = 0
  }
  private let state = LockedValue(State())
  let arrived = Semaphore()
  let go = Semaphore()
  let holds: Bool

  init(holding: Bool = false) { holds = holding }

  var isTerminal: Bool { false }
  var descriptor: Int32? { nil }
  func fail(_ failures: [LoggingSinkError], afterBytes partial: Int? = nil) {
    state.withLock {
      $0.failures = failures
      $0.partial = partial
    }
  }

  func write(_ bytes: UnsafeRawBufferPointer) throws(LoggingSinkError) -> Int {
    if holds {
      arrived.signal()
      go.wait()
    }
    return try state.withLock { state throws(LoggingSinkError) in
      if let partial = state.partial {
        state.partial = nil
        state.written.append(contentsOf: bytes.prefix(partial))
        return partial
      }
      if !state.failures.isEmpty { throw state.failures.removeFirst() }
      state.written.append(contentsOf: bytes)
      return bytes.count
    }
  }

  func reopen() throws(LoggingSinkError) { state.withLock { $0.reopened += 1 } }
  var reopened: Int { state.withLock { $0.reopened } }
  var lines: [String] {
    String(decoding: state.withLock { $0.written }, as: UTF8.self).split(separator: "\n").map(String.init)
  }
}

/// A counting semaphore for threads.
final class Semaphore: @unchecked Sendable {
  // The pointer never changes, and sem_t is made for threads.
  private let semaphore = UnsafeMutablePointer<sem_t>.allocate(capacity: 1)
  init() { sem_init(semaphore, 0, 0) }
  deinit {
    sem_destroy(semaphore)
    semaphore.deallocate()
  }
  func signal() { sem_post(semaphore) }
  func wait() { while sem_wait(semaphore) != 0 {} }
}

@Suite struct LoggingPipelineTests {
  static let timeout = Duration.seconds(60)

  static func smallLimits() -> LoggingLimits {
    var limits = LoggingLimits()
    limits.lineBytesMaximum = 512
    limits.queueBytesMaximum = 8192
    return limits
  }

  @Test func writesLinesInOrder() throws {
    let sink = MemorySink()
    let pipeline = try LoggingPipeline(sink: sink, time: ManualTime())
    let log = pipeline.logger("net").with(["listener": 1])
    for number in 0..<5000 { log.info("line", ["number": .int(number)]) }
    #expect(pipeline.flush(within: Self.timeout))
    #expect(sink.lines.count == 5000)
    #expect(
      sink.lines.first
        == "time=2023-11-14T22:13:20.000000Z level=info module=net msg=line listener=1 number=0")
    #expect(zip(sink.lines, 0...).allSatisfy { $0.hasSuffix(" number=\($1)") })
  }

  @Test func disabledLevelsEvaluateNothing() throws {
    let pipeline = try LoggingPipeline(sink: MemorySink(), levels: LogLevels(.warning))
    let log = pipeline.logger("net")
    func built() -> String {
      Issue.record("built for a line that is off")
      return ""
    }
    log.info(built(), ["v": .string(built())])
    log.log(.debug, built())
    Logger.disabled.critical(built())
  }

  @Test func levelChangesApplyToExistingLoggers() throws {
    let sink = MemorySink()
    let pipeline = try LoggingPipeline(sink: sink, levels: LogLevels(.info))
    let net = pipeline.logger("net.http")
    let files = pipeline.logger("files")
    #expect(net.level == .info)
    net.debug("no")
    pipeline.levels = try LogLevels(parsing: "error,net=debug")
    #expect(net.isEnabled(.debug) && !files.isEnabled(.warning))
    net.debug("yes")
    files.warning("no")
    pipeline.levels = LogLevels(nil)
    #expect(net.level == nil)
    net.critical("no")
    #expect(pipeline.flush(within: Self.timeout))
    #expect(sink.lines.count == 1 && sink.lines[0].contains("msg=yes"))
  }

  @Test func fullQueueDropsLowLevelsFirst() throws {
    let sink = TestSink(holding: true)
    let pipeline = try LoggingPipeline(sink: sink, levels: LogLevels(.trace), limits: Self.smallLimits())
    let log = pipeline.logger("net")
    log.info("first")
    sink.arrived.wait()  // The writer is blocked in the sink; further lines are queued.
    let filler = String(repeating: "x", count: 100)
    for level in [LogLevel.debug, .info, .warning, .error] {
      for _ in 0..<100 { log.log(level, filler) }
    }
    let counts = pipeline.counts
    #expect(counts.dropped.reduce(0, +) + counts.accepted.reduce(0, +) == 401)
    // Each level filled its share of the queue and left space for the next.
    for level in [LogLevel.debug, .info, .warning, .error] {
      #expect((1..<100).contains(counts.accepted[Int(level.rawValue)]), "\(level.name)")
    }
    for _ in 0..<4 { sink.go.signal() }
    #expect(pipeline.flush(within: Self.timeout))
    let report = try #require(sink.lines.last)
    #expect(report.contains(" level=error module=telemetry msg=\"log lines dropped\""))
    for level in [LogLevel.debug, .info, .warning, .error] {
      #expect(report.contains(" \(level.name)=\(counts.dropped[Int(level.rawValue)])"))
    }
    #expect(sink.lines.count == Int(counts.accepted.reduce(0, +)) + 1)
  }

  @Test func dropsAreReportedOnce() throws {
    let sink = TestSink(holding: true)
    let pipeline = try LoggingPipeline(sink: sink, limits: Self.smallLimits())
    let log = pipeline.logger("net")
    log.info("first")
    sink.arrived.wait()
    for _ in 0..<100 { log.info("fill") }
    for _ in 0..<10 { sink.go.signal() }
    #expect(pipeline.flush(within: Self.timeout))
    log.info("later")
    #expect(pipeline.flush(within: Self.timeout))
    #expect(sink.lines.filter { $0.contains("log lines dropped") }.count == 1)
    #expect(sink.lines.last?.contains("msg=later") == true)
  }

  @Test(
    "Lines lost by a failing sink are reported once",
    arguments: [
      .cannotWrite(errno: EPIPE), .cannotWrite(errno: ENOSPC), .stalled,
    ] as [LoggingSinkError])
  func failingSink(error: LoggingSinkError) throws {
    let sink = TestSink()
    let pipeline = try LoggingPipeline(sink: sink)
    let log = pipeline.logger("net")
    sink.fail([error])
    log.info("lost")
    #expect(pipeline.flush(within: Self.timeout))
    // The report is the first thing written after the error.
    #expect(sink.lines.count == 1 && sink.lines[0].contains("level=error module=telemetry"))
    #expect(sink.lines[0].contains(" lost=1 cause="))
    log.info("kept")
    #expect(pipeline.flush(within: Self.timeout))
    #expect(sink.lines.count == 2 && sink.lines[1].contains("msg=kept"))
    #expect(pipeline.counts.writeErrors == 1 && pipeline.counts.lost == 1)
  }

  @Test func failingSinkIsTriedOncePerLine() throws {
    let sink = TestSink()
    let pipeline = try LoggingPipeline(sink: sink)
    let log = pipeline.logger("net")
    sink.fail(Array(repeating: .cannotWrite(errno: ENOSPC), count: 6))
    for _ in 0..<3 {
      log.info("lost")
      #expect(pipeline.flush(within: Self.timeout))
    }
    // Each flush is one attempt at the line and one at the report.
    #expect(pipeline.counts.writeErrors == 6 && pipeline.counts.lost == 3)
    log.info("kept")
    #expect(pipeline.flush(within: Self.timeout))
    #expect(sink.lines.count == 2)
    #expect(sink.lines[0].contains("msg=kept") && sink.lines[1].contains(" lost=3 "))
  }

  @Test func tornLineIsTerminated() throws {
    let sink = TestSink()
    let pipeline = try LoggingPipeline(sink: sink)
    let log = pipeline.logger("net")
    sink.fail([.cannotWrite(errno: ENOSPC)], afterBytes: 10)
    log.info("torn")
    #expect(pipeline.flush(within: Self.timeout))
    #expect(sink.lines.count == 2)
    #expect(sink.lines[0].utf8.count == 10)
    #expect(sink.lines[1].hasPrefix("time=") && sink.lines[1].contains(" lost=1 "))
  }

  @Test func flushTimesOut() throws {
    let sink = TestSink(holding: true)
    let pipeline = try LoggingPipeline(sink: sink)
    pipeline.logger("net").info("stuck")
    sink.arrived.wait()
    #expect(!pipeline.flush(within: .milliseconds(1)))
    #expect(!pipeline.close(within: .milliseconds(1)))
    sink.go.signal()
    #expect(pipeline.flush(within: Self.timeout))
  }

  @Test func closeFlushesAndRefusesNewLines() throws {
    let sink = MemorySink()
    let pipeline = try LoggingPipeline(sink: sink)
    let log = pipeline.logger("net")
    log.info("before")
    #expect(pipeline.close(within: Self.timeout))
    log.error("after")
    #expect(sink.lines.count == 1)
    #expect(pipeline.counts.dropped[Int(LogLevel.error.rawValue)] == 1)
    #expect(pipeline.close(within: Self.timeout))
  }

  @Test func fieldDescriptionsMayLog() throws {
    struct Chatty: Error, CustomStringConvertible {
      let log: Logger
      var description: String {
        log.info("inner")
        return "outer"
      }
    }
    let sink = MemorySink()
    let pipeline = try LoggingPipeline(sink: sink)
    let log = pipeline.logger("net")
    log.info("x", ["cause": .error(Chatty(log: log))])
    #expect(pipeline.flush(within: Self.timeout))
    #expect(sink.lines.map { $0.suffix(9) } == ["msg=inner", "use=outer"])
  }

  @Test func manyThreadsLogWholeLines() throws {
    let sink = MemorySink()
    let pipeline = try LoggingPipeline(sink: sink)
    let threads = try (0..<4).map { thread in
      let log = pipeline.logger("thread\(thread)")
      return try SystemThread.start(name: "logs") {
        for number in 0..<500 { log.info("line", ["number": .int(number)]) }
      }
    }
    for thread in threads { thread.join() }
    #expect(pipeline.flush(within: Self.timeout))
    for thread in 0..<4 {
      let mine = sink.lines.filter { $0.contains(" module=thread\(thread) ") }
      #expect(mine.count == 500)
      #expect(zip(mine, 0...).allSatisfy { $0.hasSuffix(" msg=line number=\($1)") })
    }
  }

  @Test func exportsMetrics() throws {
    let registry = MetricRegistry()
    let sink = TestSink()
    let pipeline = try LoggingPipeline(sink: sink)
    pipeline.register(in: registry)
    sink.fail([.cannotWrite(errno: EPIPE)])
    pipeline.logger("net").warning("lost")
    #expect(pipeline.flush(within: Self.timeout))
    let text = exposition(registry)
    for line in [
      "varve_log_lines_total{level=\"warning\"} 1", "varve_log_lines_total{level=\"error\"} 0",
      "varve_log_lines_dropped_total{level=\"warning\"} 0", "varve_log_lines_lost_total 1",
      "varve_log_write_errors_total 1", "varve_log_queue_bytes 0",
    ] {
      #expect(text.contains(line + "\n"))
    }
  }

  @Test func reopensSink() throws {
    let sink = TestSink()
    try LoggingPipeline(sink: sink).reopen()
    #expect(sink.reopened == 1)
  }

  @Test(
    "Refuses invalid module names", arguments: ["", "Net", "a b", "a..b", "a=b", "a\n"])
  func badModules(name: String) async {
    await #expect(processExitsWith: .failure) { [name] in
      _ = try LoggingPipeline(sink: MemorySink()).logger(name)
    }
  }
}

@Suite struct LogLevelsTests {
  @Test(
    "Module levels from a specification",
    arguments: [
      ("info", "net", .info),
      ("info,net=debug", "net", .debug),
      ("info,net=debug", "net.http", .debug),
      ("info,net=debug", "network", .info),
      ("net=debug,net.http=error", "net.http.server", .error),
      ("net=debug", "log", .info),
      ("log.segment=trace,warning", "log.segment", .trace),
      ("log.segment=trace,warning", "log", .warning),
      ("off", "net", nil),
      ("off,net=critical", "net", .critical),
      ("debug,net=off", "net.tls", nil),
      (" info , net = debug ", "net", .debug),
    ] as [(String, String, LogLevel?)])
  func levels(specification: String, module: String, level: LogLevel?) throws {
    #expect(try LogLevels(parsing: specification).level(of: module) == level)
  }

  @Test(
    "Errors of invalid specifications",
    arguments: [
      ("", .notALevel("", entry: "")),
      ("info,", .notALevel("", entry: "")),
      ("loud", .notALevel("loud", entry: "loud")),
      ("INFO", .notALevel("INFO", entry: "INFO")),
      ("net=", .notALevel("", entry: "net=")),
      ("net=debug=x", .notALevel("debug=x", entry: "net=debug=x")),
      ("=debug", .notAModule("", entry: "=debug")),
      ("Net=debug", .notAModule("Net", entry: "Net=debug")),
      ("net..http=debug", .notAModule("net..http", entry: "net..http=debug")),
      (".net=debug", .notAModule(".net", entry: ".net=debug")),
      ("net http=debug", .notAModule("net http", entry: "net http=debug")),
      ("info,debug", .repeated("the default level", entry: "debug")),
      ("net=info,net=debug", .repeated("net", entry: "net=debug")),
      ("net=off,net=off", .repeated("net", entry: "net=off")),
      (String(repeating: "a", count: 5000), .tooLong(bytes: 5000)),
      ((0...64).map { "m\($0)=info" }.joined(separator: ","), .tooManyModules),
    ] as [(String, LogLevelsError)])
  func errors(specification: String, error: LogLevelsError) {
    #expect(throws: error) { try LogLevels(parsing: specification) }
    #expect(error.description.hasPrefix("log levels: "))
  }

  @Test func errorNamesEntryAndAcceptedLevels() {
    #expect(
      LogLevelsError.notALevel("loud", entry: "net=loud").description
        == "log levels: \"loud\" in \"net=loud\" is not a level; "
        + "use trace, debug, info, warning, error, critical or off")
  }

  @Test func descriptionRoundTrips() throws {
    let levels = try LogLevels(parsing: "warning,net=debug,log.segment=off")
    #expect(levels.description == "warning,log.segment=off,net=debug")
    #expect(try LogLevels(parsing: levels.description) == levels)
  }

}
