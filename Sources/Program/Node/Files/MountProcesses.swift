import Configuration
import Core
import Disk
import Etcd
import Features
import FileService
import Glibc
import Membership
import Observability
import Runtime

/// The mounts of a node of a cluster. A leader restarts when it steps down, so each mount is a child process that runs `varve mount`.
/// It connects to the node's own port, which leads to any leader.
final class MountProcesses: Sendable {
  /// A mount gives programs five seconds, and then stores what they have written.
  private static let stopTimeout = Duration.seconds(10)
  private static let stopInterval = Duration.milliseconds(20)
  /// For fusermount3 and for libraries. The node's settings and the sockets of its service manager are not for its children.
  private static let variables = ["PATH", "LD_LIBRARY_PATH"]

  private let restart: ProcessRestart
  /// Each ends with its directory.
  private let commands: [[String]]
  /// By their commands.
  private let children = LockedValue<[[String]: TiedProcess]>([:])

  private let isStopping = LockedValue(false)

  /// Takes over the mounts from before a restart. Returns nil on a single node.
  init?(_ node: NodeConfiguration, _ context: NodeContext) throws {
    guard let restart = context.provided(ProcessRestart.self).first, let address = node.addressForMounts
    else { return nil }
    self.restart = restart
    let key = FileIdentities.file(
      of: FileIdentities.localUser, in: node.files.identitiesPath(data: context.data))
    commands = try node.files.mounts.map { directory in
      [
        restart.program ?? "/proc/self/exe", "mount", "--key-file=\(key.string)", "--option=hard,detach",
        "--set=logging.level=warning", "--set=logging.format=\(node.logging.format.rawValue)", "\(address)",
        try FilePath(absolute: directory).string,
      ]
    }
    while let child = try TiedProcess.inherited(.mount) { children.withLock { $0[child.command] = child } }
    restart.keep { [children] in children.withLock { Array($0.values) } }
  }

  /// It does not wait for the mounts, since they need a leader.
  func start(_ scope: FeatureScope) async throws {
    // It creates the key.
    _ = try await scope.need(AccessFeature.self)
    await stop(except: commands, scope)
    @Sendable func unmount() async {
      isStopping.withLock { $0 = true }
      if restart.successor == nil { await stop(except: [], scope) }
    }
    scope.onStop { _ in await unmount() }
    // The mounts store their last writes through the port of this node.
    scope.provide(HandoverStep { _ in await unmount() })
    scope.every(.seconds(1), "files-mounts", after: .zero) { try await self.startMissing(scope) }
    scope.reportHealth { [self] in
      let missing = children.withLock { children in
        commands.filter { children[$0].map { $0.hasEnded || !$0.hasPrinted } ?? true }.compactMap(\.last)
      }
      return missing.isEmpty ? .ready : .degraded(reason: "not mounted: \(missing.joined(separator: ", "))")
    }
  }

  private func startMissing(_ scope: FeatureScope) async throws {
    if isStopping.withLock({ $0 }) { return }
    for command in commands where children.withLock({ $0[command]?.hasEnded ?? true }) {
      if let ending = await children.withLock({ $0.removeValue(forKey: command) })?.reap(
        on: scope.loops.next())
      {
        scope.logger.warning(
          "mount ended", ["directory": .string(command.last ?? ""), "ending": .string(ending)])
      }
      try await scope.loops.pool.perform { [children] in
        let environment = Self.variables.compactMap { name in
          getenv(name).map { "\(name)=\(String(cString: $0))" }
        }
        let child = try TiedProcess.start(command, as: .mount, environment: environment)
        children.withLock { $0[command] = child }
      }
    }
  }

  private func stop(except kept: [[String]], _ scope: FeatureScope) async {
    let stopping = children.withLock { children in
      Set(children.keys).subtracting(kept).compactMap { children.removeValue(forKey: $0) }
    }
    for child in stopping { child.signal(SIGTERM) }
    let deadline = scope.time.monotonic.advanced(by: Self.stopTimeout)
    while !stopping.allSatisfy(\.hasEnded), scope.time.monotonic < deadline {
      do { try await scope.time.sleep(for: Self.stopInterval) } catch { break }
    }
    for child in stopping { await child.reap(on: scope.loops.next()) }
  }
}

extension NodeConfiguration {
  /// An address of the file system's API that stays the same across a restart.
  var addressForMounts: HostPort? {
    for case .tcp(let address) in files.addresses where offersFiles && address.port != 0 { return address }
    return nil
  }
}
