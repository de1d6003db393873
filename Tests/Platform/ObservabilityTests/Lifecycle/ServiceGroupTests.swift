import Core
import Runtime
import Synchronization
import TestKit
import Testing

@testable import Observability

private struct Refused: Error {}

/// A service that records its calls and runs the given handlers.
private struct Recorder: Service {
  let name: String
  let calls: LockedValue<[String]>
  var onStart: @Sendable () async throws -> Void = {}
  var onRun: @Sendable () async throws -> Void = { try await Task.sleep(for: .seconds(3600)) }

  func start() async throws {
    calls.withLock { $0.append("start \(name)") }
    try await onStart()
  }
  func run() async throws {
    calls.withLock { $0.append("run \(name)") }
    try await onRun()
  }
  func stop(deadline: MonotonicInstant) async { calls.withLock { $0.append("stop \(name)") } }
}

/// A service with default implementations only.
private struct Idle: Service {
  let name: String
}

@Suite struct ServiceGroupTests {
  /// Runs the group on a new thread.
  private func run(_ group: ServiceGroup) async throws -> ServiceGroupExit {
    let status = LockedValue<ServiceGroupExit?>(nil)
    let (ended, end) = AsyncStream.makeStream(of: Never.self)
    let thread = try SystemThread.start(name: "node") {
      do {
        let result = try group.run()
        status.withLock { $0 = result }
      } catch {
        Issue.record("\(error)")
      }
      end.finish()
    }
    for await _ in ended {}
    thread.join()
    return try #require(status.withLock { $0 })
  }

  private func group(
    _ services: [any Service], health: Health = Health(), sink: MemorySink = MemorySink()
  ) throws -> ServiceGroup {
    // Long enough not to be reached.
    var limits = ServiceGroup.Limits()
    limits.stopWithin = .seconds(3600)
    return try ServiceGroup(
      services: services, logs: try LoggingPipeline(sink: sink), health: health, limits: limits,
      handlesSignals: false)
  }

  @Test func servicesStartInSequence() async throws {
    let calls = LockedValue<[String]>([])
    let health = Health()
    let stopper = LockedValue<ServiceGroup?>(nil)
    let second = Recorder(
      name: "second", calls: calls,
      onStart: {
        #expect(health.component("first").state == .ready)
        #expect(health.component("second").state == .notReady(reason: "starting"))
        #expect(!health.report.isReady && health.report.isLive)
      },
      onRun: {
        try await waitUntil { health.report.isReady }
        stopper.withLock { $0 }?.stop()
        try await Task.sleep(for: .seconds(3600))
      })
    let group = try group([Recorder(name: "first", calls: calls), second], health: health)
    stopper.withLock { $0 = group }
    #expect(try await run(group) == .stopped)
    stopper.withLock { $0 = nil }
    let entries = calls.withLock { $0 }
    #expect(
      entries.filter { !$0.hasPrefix("run") } == ["start first", "start second", "stop second", "stop first"])
    #expect(
      health.report.components.map(\.state) == [
        .notReady(reason: "stopped"), .notReady(reason: "stopping"), .notReady(reason: "stopped"),
      ])
  }

  @Test func defaultServiceRunsUntilStopped() async throws {
    let group = try group([Idle(name: "idle")])
    group.stop()
    #expect(try await run(group) == .stopped)
  }

  @Test func readyHandlersAreCalledOnceEveryServiceIsReady() async throws {
    let calls = LockedValue<[String]>([])
    let group = try group([Recorder(name: "first", calls: calls), Recorder(name: "second", calls: calls)])
    let stopper = LockedValue<ServiceGroup?>(group)
    group.onReady {
      calls.withLock { $0.append("ready") }
      stopper.withLock { $0 }?.stop()
    }
    #expect(try await run(group) == .stopped)
    stopper.withLock { $0 = nil }
    #expect(
      calls.withLock { $0 }.filter { !$0.hasPrefix("run") } == [
        "start first", "start second", "ready", "stop second", "stop first",
      ])
  }

  @Test func logsCauseOfFailure() async throws {
    let sink = MemorySink()
    let health = Health()
    let calls = LockedValue<[String]>([])
    let group = try group(
      [
        Recorder(name: "first", calls: calls),
        Recorder(name: "second", calls: calls, onRun: { throw Refused() }),
      ], health: health, sink: sink)
    #expect(try await run(group) == .crashed(service: "second", cause: "Refused()"))
    #expect(group.logs.flush(within: .seconds(60)))
    #expect(sink.lines.last?.contains("level=critical") == true)
    #expect(health.component("second").state == .failed(reason: "Refused()"))
    #expect(!health.report.isLive)
  }

  @Test func failedStartIsReported() async throws {
    let calls = LockedValue<[String]>([])
    let group = try group([Recorder(name: "only", calls: calls, onStart: { throw Refused() })])
    #expect(try await run(group) == .startFailed(service: "only", cause: "Refused()"))
    #expect(calls.withLock { $0 } == ["start only"])
  }

  @Test func errorAfterCancellationIsIgnored() async throws {
    let calls = LockedValue<[String]>([])
    let group = try group([
      Recorder(
        name: "only", calls: calls,
        onRun: { do { try await Task.sleep(for: .seconds(3600)) } catch { throw Refused() } })
    ])
    group.stop()
    #expect(try await run(group) == .stopped)
  }

  @Test func reloadHandlersRunInOrder() async throws {
    let calls = LockedValue<[String]>([])
    let group = try group([Idle(name: "idle")])
    group.onReload("first") { calls.withLock { $0.append("first") } }
    group.onReload("failing") { throw Refused() }
    group.onReload("last") { [weak group] in
      calls.withLock { $0.append("last") }
      group?.stop()
    }
    group.reload()
    #expect(try await run(group) == .stopped)
    #expect(calls.withLock { $0 } == ["first", "last"])
  }

  @Test(
    arguments: [
      (.stopped, 0), (.startFailed(service: "a", cause: "b"), 69), (.crashed(service: "a", cause: "b"), 70),
      (.overdue(services: ["a"]), 75), (.forced(signal: 2), 130), (.forced(signal: 15), 143),
    ] as [(ServiceGroupExit, Int32)])
  func exitCodes(status: ServiceGroupExit, code: Int32) {
    #expect(status.code == code)
  }

  @Test("Refuses duplicate and reserved service names", arguments: [["a", "a"], ["node"]])
  func names(names: [String]) async {
    await #expect(processExitsWith: .failure) { [names] in
      _ = try ServiceGroup(
        services: names.map { Idle(name: $0) }, logs: try LoggingPipeline(sink: MemorySink()))
    }
  }
}

@Suite struct HealthTests {
  @Test(
    "Liveness and readiness follow from the components",
    arguments: [
      ([], true, true),
      ([.ready], true, true),
      ([.ready, .degraded(reason: "a partition is damaged")], true, true),
      ([.ready, .notReady(reason: "catching up")], true, false),
      ([.ready, .failed(reason: "disk gone")], false, false),
    ] as [([HealthState], Bool, Bool)])
  func health(states: [HealthState], live: Bool, ready: Bool) {
    let health = Health()
    for (number, state) in states.enumerated() { health.component("c\(number)").state = state }
    #expect(health.report.isLive == live && health.report.isReady == ready)
    #expect(health.report.components.map(\.state) == states)
  }

  @Test func componentsStartNotReady() {
    let health = Health()
    #expect(health.component("log").state == .notReady(reason: "starting"))
    #expect(health.component("log") === health.component("log"))
  }

  @Test func worseStatesAreGreaterWhateverTheirReasons() {
    let states: [HealthState] = [
      .ready, .degraded(reason: "c"), .notReady(reason: "b"), .failed(reason: "a"),
    ]
    #expect(states.reversed().sorted() == states)
  }

  @Test func exportsHealthMetrics() {
    let health = Health()
    let registry = MetricRegistry()
    health.register(in: registry)
    health.component("log").state = .ready
    health.component("net").state = .failed(reason: "x")
    var buffer = ByteBuffer()
    registry.render(into: &buffer)
    let text = String(validating: buffer) ?? ""
    for line in [
      "varve_live 0", "varve_ready 0", "varve_component_ready{component=\"log\"} 1",
      "varve_component_ready{component=\"net\"} 0",
    ] {
      #expect(text.contains(line + "\n"))
    }
  }
}
