package import BangumiWorkers
package import Observability
package import Runtime

/// A worker of Bangumi as a service of a node. At shutdown it finishes the messages in hand.
package final class BangumiWorkerService: Service {
  /// The time for the messages in hand, within the 10 seconds that supervisors allow. Later ones are processed after the next start.
  private static let finishTimeout = Duration.seconds(7)

  package let name: String
  private let loop: EventLoop
  private let time: any TimeSource
  private let health: HealthComponent
  private let create: @Sendable (EventLoop, HealthComponent) async throws -> any BangumiWorker
  private let worker = LockedValue<(any BangumiWorker)?>(nil)
  private let task = LockedValue<Task<Void, Never>?>(nil)

  /// - Parameter create: creates the worker with its clients on the loop, after the services before this one have started.
  package init(
    _ name: String, on loop: EventLoop, health: Health, time: any TimeSource,
    create: @escaping @Sendable (EventLoop, HealthComponent) async throws -> any BangumiWorker
  ) {
    self.name = name
    self.loop = loop
    self.time = time
    self.health = health.component(name)
    self.create = create
  }

  package func start() async throws {
    let created = try await create(loop, health)
    worker.withLock { $0 = created }
  }

  package func run() async throws {
    guard let worker = worker.withLock({ $0 }) else { preconditionFailure("the service must start first") }
    let task = loop.spawn { await worker.run() }
    self.task.withLock { $0 = task }
    await task.value
  }

  package func stop(deadline: MonotonicInstant) async {
    guard let worker = worker.withLock({ $0 }), let task = task.withLock({ $0 }) else { return }
    worker.stop()
    let (time, limit) = (time, min(deadline, time.monotonic.advanced(by: Self.finishTimeout)))
    let limiter = loop.spawn {
      do throws(CancellationError) { try await time.sleep(until: limit) } catch { return }
      task.cancel()
    }
    await task.value
    limiter.cancel()
  }
}
