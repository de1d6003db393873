import CommandLine
import Features
import LogReplication
import Node
import Observability
import Runtime
import TestKit
import Testing

@Suite("Features") struct FeatureTests {
  private struct Failure: Error {}

  /// Provides a number, and notes the steps of its stop.
  private struct Counting: Feature {
    static let name = "counting"
    let fails: Bool
    let steps = LockedValue<[Int]>([])

    func start(_ scope: FeatureScope) async throws -> Int {
      for step in 1...3 { scope.onStop { _ in steps.withLock { $0.append(step) } } }
      scope.provide(UInt8(7))
      if fails { throw Failure() }
      return 42
    }
  }

  private struct Doubling: Feature {
    static let name = "doubling"

    func start(_ scope: FeatureScope) async throws -> Int { try await scope.need(Counting.self) * 2 }
  }

  /// Notes its phases.
  private struct Phased: Feature {
    static let name = "phased"
    let steps: LockedValue<[String]>

    func start(_ scope: FeatureScope) async throws {
      steps.withLock { $0.append("start") }
      try await scope.whenLeading { steps.withLock { $0.append("lead") } }
    }
  }

  private struct LeaderOnly: Feature {
    static let name = "leader-only"
    let steps: LockedValue<[String]>

    func start(_ scope: FeatureScope) async throws {
      steps.withLock { $0.append("prepare") }
      scope.onStop { _ in steps.withLock { $0.append("undo") } }
      try await scope.waitUntilLeading()
      steps.withLock { $0.append("serve") }
    }
  }

  private func withFeatures(
    _ list: [any Feature], isInCluster: Bool = false, _ body: (Features) async throws -> Void
  ) async throws {
    var logging = LoggingConfiguration()
    logging.level = LogLevels(.critical)
    let context = try NodeContext(
      logging: logging, loops: EventLoopGroup.Configuration(loops: 1), isInCluster: isInCluster)
    try await withCleanup {
      try await body(Features(list, in: context))
    } cleanup: {
      await context.loops.shutdown()
      _ = context.logs.close(within: .zero)
    }
  }

  @Test func theRunningValueIsOfferedFromTheStartToTheStop() async throws {
    let counting = Counting(fails: false)
    try await withFeatures([counting]) { features in
      await #expect(throws: CommandFailure.self) { try await features.running(Counting.self) }
      try await features.services[0].start()
      #expect(try await features.running(Counting.self) == 42)
      #expect(features.context.provided(UInt8.self) == [7])
      await features.services[0].stop(deadline: .never)
      #expect(counting.steps.withLock { $0 } == [3, 2, 1])
      await #expect(throws: CommandFailure.self) { try await features.running(Counting.self) }
    }
  }

  @Test func aFailedStartIsUndoneAndProvidesNothing() async throws {
    let counting = Counting(fails: true)
    try await withFeatures([counting]) { features in
      await #expect(throws: Failure.self) { try await features.services[0].start() }
      #expect(counting.steps.withLock { $0 } == [3, 2, 1])
      #expect(features.context.provided(UInt8.self).isEmpty)
    }
  }

  @Test func aFeatureWaitsForTheOneThatItNeeds() async throws {
    try await withFeatures([Counting(fails: false), Doubling()]) { features in
      let counting = features.services[0]
      let doubling = features.services[1]
      let health = features.context.health.component(Doubling.name)
      try await doubling.start()
      #expect(health.state == .notReady(reason: "waiting for counting"))
      try await counting.start()
      try await waitUntil { health.state == .ready }
      #expect(try await features.running(Doubling.self) == 84)
    }
  }

  @Test(arguments: [
    (false, false, "start lead prepare serve undo"), (true, true, "start prepare lead serve undo"),
    (true, false, "start prepare undo"),
  ])
  func eachPhaseRunsOnceAndInTheOrderOfTheFeatures(isInCluster: Bool, isElected: Bool, expected: String)
    async throws
  {
    let steps = LockedValue<[String]>([])
    try await withFeatures([Phased(steps: steps), LeaderOnly(steps: steps)], isInCluster: isInCluster) {
      features in
      for service in features.services { try await service.start() }
      #expect((features.started(LeaderOnly.self) == nil) == isInCluster)
      if isElected {
        features.attach(try SoloReplicator(name: "a"))
        features.wakeWaiting()
        try await waitUntil { features.started(LeaderOnly.self) != nil }
      }
      for service in features.services.reversed() { await service.stop(deadline: .never) }
      #expect(steps.withLock { $0 }.joined(separator: " ") == expected)
    }
  }

  @Test func aFeatureThatIsOffIsNotWaitedFor() async throws {
    try await withFeatures([Doubling()]) { features in
      let failure = await #expect(throws: CommandFailure.self) { try await features.services[0].start() }
      #expect(failure?.messages == ["the feature counting is off"])
    }
  }
}
