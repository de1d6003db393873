import CLinux
import Glibc
import Synchronization

/// The event loops of a process, one per core, and their blocking pool. A connection stays on its loop.
public final class EventLoopGroup: Sendable {
  /// Configuration of a group.
  public struct Configuration: Sendable {
    public var loops: Int
    /// Threads of the blocking pool.
    public var poolThreads = 8
    /// Jobs that may wait for a thread of the pool.
    public var poolQueueLimit = 4096
    /// Prefix of the threads' names.
    public var name = "varve"
    public var time: any TimeSource = SystemTime()
    /// The descriptors that `DescriptorBudget` divides.
    public var descriptorLimit = DescriptorBudget.limitMaximum

    /// By default one loop per core that the process may use.
    public init(loops: Int = EventLoopGroup.coreCount) { self.loops = loops }

    /// The configuration of a server's group, which has all descriptors of the process.
    public static var server: Configuration {
      var configuration = Configuration()
      configuration.descriptorLimit = DescriptorBudget.processLimit
      return configuration
    }
  }

  public let loops: [EventLoop]
  /// The loops' pool for blocking work.
  public let pool: BlockingPool
  public let descriptors: DescriptorBudget
  /// The limit on the connections of all servers, except for the admin port.
  public let clientConnections: ConnectionLimit

  private let nextIndex = Atomic(0)

  public init(_ configuration: Configuration = Configuration()) throws(NetworkError) {
    precondition(configuration.loops > 0, "a group has a loop")
    do {
      pool = try BlockingPool(
        name: "\(configuration.name)-io", threads: configuration.poolThreads,
        queueLimit: configuration.poolQueueLimit)
    } catch {
      throw .thread(error)
    }
    var loops: [EventLoop] = []
    do throws(NetworkError) {
      for index in 0..<configuration.loops {
        loops.append(
          try EventLoop.start(
            index: index, name: "\(configuration.name)-loop", pool: pool, time: configuration.time))
      }
    } catch {
      for loop in loops { loop.post(.stop) }
      throw error
    }
    self.loops = loops
    descriptors = DescriptorBudget(limit: configuration.descriptorLimit, loops: loops.count)
    clientConnections = ConnectionLimit(descriptors.clients, on: loops)
  }

  deinit {
    // Only the loops' own tasks can reach them now: cancel those, and the threads end after them.
    for loop in loops { loop.post(.stop) }
  }

  /// Returns the loops round-robin.
  public func next() -> EventLoop {
    let nextIndex = nextIndex.wrappingAdd(1, ordering: .relaxed).oldValue
    return loops[Int(UInt(bitPattern: nextIndex) % UInt(loops.count))]
  }

  /// Cancels all tasks, waits for their end, then stops the loops and the pool.
  public func shutdown() async {
    for loop in loops { loop.post(.stop) }
    for loop in loops { await loop.shutdown() }
    await pool.shutdown()
  }

  /// The number of cores in the process's CPU affinity mask.
  public static var coreCount: Int { max(1, Int(clinux_core_count())) }
}
