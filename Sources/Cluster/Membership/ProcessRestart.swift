import CommandLine
import Disk
package import Etcd
package import Features
import Glibc
package import LibP2P
import Observability
import Runtime

/// The restart of a node's process by `execve`, with the same process id and arguments. That is how a leader
/// steps down.
///
/// All descriptors are closed, so clients see their connections end and the new image takes the locks again.
/// Only child processes and the sockets of the service manager go on.
package final class ProcessRestart: Sendable {
  private struct State {
    var etcd: EtcdKeeper?
    var children: [@Sendable () -> [TiedProcess]] = []
    var successor: PeerID?
    var handicap: UInt32 = 0
  }

  private static let handicapVariable = "_VARVE_HANDICAP"

  /// The handicap for which the former image of this process has stepped down; see `Succession`.
  let formerHandicap = getenv(ProcessRestart.handicapVariable).flatMap { UInt32(String(cString: $0)) } ?? 0
  private let context: NodeContext
  private let inheritance: @Sendable () -> String?
  /// The path of the program, resolved at the start. If it were executed as /proc/self/exe, the process would
  /// get the name "exe".
  package let program: String?
  private let state = LockedValue(State())

  /// - Parameter inheritance: returns an entry for the environment of the new image.
  package init(_ context: NodeContext, inheritance: @escaping @Sendable () -> String?) {
    self.context = context
    self.inheritance = inheritance
    program = realpath("/proc/self/exe", nil).map { path in
      defer { free(path) }
      return String(cString: path)
    }
  }

  package func keep(_ etcd: EtcdKeeper) { state.withLock { $0.etcd = etcd } }

  package func keep(children: @escaping @Sendable () -> [TiedProcess]) {
    state.withLock { $0.children.append(children) }
  }

  /// The node to which the leadership is being transferred.
  package var successor: PeerID? { state.withLock { $0.successor } }

  var isNodeStopping: Bool { context.health.component("node").state == .notReady(reason: "stopping") }

  /// Stops the features, after which `finishTransfer` restarts the process.
  func beginTransfer(to successor: PeerID, handicap: UInt32) {
    if isNodeStopping { return }
    state.withLock { $0.handicap = handicap }
    // An operator's signal then counts as the second signal and ends the process, instead of being lost in
    // the restart.
    if state.withLock({ exchange(&$0.successor, with: successor) }) == nil { kill(getpid(), SIGTERM) }
  }

  /// Restarts the process if the features were stopped for a transfer, and otherwise returns. Call it when
  /// the features have stopped.
  package func finishTransfer() {
    if successor != nil { restart() }
  }

  /// Ends a stop that hangs. The process restarts if the stop was for a transfer, and otherwise it fails.
  package func abandonStop() -> Never {
    finishTransfer()
    _ = context.logs.flush(within: .seconds(1))
    Self.endConnections()
    _exit(ExitCode.temporary.rawValue)
  }

  /// Ends the process if its data directory is gone. An orderly stop would wait for commits, and delay the failover. Blocks.
  package func endIfDeleted() {
    // An error is ignored here, because the log reports a failing disk.
    guard (try? ClusterDirectory(in: context.data).exists) == false else { return }
    context.logger("node").critical(
      "data directory deleted", ["hint": "let a new node take its place with `varve cluster join --replace`"])
    _ = context.logs.flush(within: .seconds(1))
    _exit(ExitCode.data.rawValue)
  }

  /// Shuts down the network connections before the restart. `execve` first waits for all threads, even for a
  /// thread that hangs on a frozen disk, and clients must not wait that long.
  private static func endConnections() {
    // Without /proc, the connections end only with the restart.
    for descriptor in ((try? LocalFileSystem().list("/proc/self/fd")) ?? []).compactMap({ Int32($0.name) }) {
      var peer = sockaddr()
      var length = socklen_t(MemoryLayout<sockaddr>.size)
      guard fcntl(descriptor, F_GETFD) == FD_CLOEXEC, getpeername(descriptor, &peer, &length) == 0,
        peer.sa_family != AF_UNIX
      else { continue }
      shutdown(descriptor, Int32(SHUT_RDWR))
    }
  }

  /// Returns the environment for the new image, terminated by nil. It is a copy, because other threads are
  /// still running and the environment itself must not change.
  private func nextEnvironment() -> [UnsafeMutablePointer<CChar>?] {
    let own = sequence(first: environ) { $0 + 1 }.lazy.map(\.pointee).prefix { $0 != nil }
    let kept = inheritance()
    let name = "\(Self.handicapVariable)="
    var entries = Array(own).filter { $0.map { String(cString: $0).hasPrefix(name) } == false }
    for case let entry? in [kept, name + String(state.withLock { $0.handicap })] {
      entries.append(strdup(entry))
    }
    return entries + [nil]
  }

  /// Restarts at once. A node that was told to stop ends instead.
  package func restart() -> Never {
    _ = context.logs.flush(within: .seconds(1))
    // This is how the last node of a cluster stops if something waits for a commit. Everything that it has
    // acknowledged is durable.
    if isNodeStopping && successor == nil { _exit(0) }
    // Without its data directory, the new image would start as an empty single node.
    endIfDeleted()
    state.withLock { $0.etcd }?.prepareForExec()
    for child in state.withLock({ $0.children }).flatMap({ $0() }) { child.keepAcrossExec() }
    // The new image inherits the mask of this thread. A signal that arrives meanwhile has to stay pending until it is read.
    var signals = sigset_t()
    sigemptyset(&signals)
    for signal in [SIGINT, SIGTERM, SIGHUP] { sigaddset(&signals, signal) }
    pthread_sigmask(SIG_SETMASK, &signals, nil)
    Self.endConnections()
    InheritedSocket.keepAcrossExec()
    let environment = nextEnvironment()
    if let program { execve(program, Swift.CommandLine.unsafeArgv, environment) }
    execve("/proc/self/exe", Swift.CommandLine.unsafeArgv, environment)
    context.logger("node").critical("restart failed", ["cause": .error(SystemError.last("execve"))])
    _ = context.logs.flush(within: .seconds(1))
    _exit(ExitCode.internalError.rawValue)
  }
}
