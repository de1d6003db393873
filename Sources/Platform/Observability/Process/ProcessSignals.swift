import CLinux
import Glibc

/// Handling of SIGINT, SIGTERM and SIGHUP. One thread reads them from a signalfd, for which they must be
/// blocked in every thread: so `block()` is the first call of the command.
public enum ProcessSignals {
  /// SIGINT and SIGTERM stop the node, SIGHUP reloads it.
  static let handled: [Int32] = [SIGINT, SIGTERM, SIGHUP]

  /// Blocks the handled signals in the calling thread and in all threads that it starts later, and ignores
  /// SIGPIPE: a write to a closed connection fails instead of ending the process.
  ///
  /// Call it on the main thread before anything that may start threads.
  public static func block() {
    var set = handledSet()
    let result = pthread_sigmask(SIG_BLOCK, &set, nil)
    precondition(result == 0, "pthread_sigmask failed with \(result)")
    let ignored = clinux_ignore_signal(SIGPIPE)
    precondition(ignored == 0, "SIGPIPE cannot be ignored")
  }

  /// Restores the default action of the handled signals, for commands that run no node and should end at
  /// Ctrl-C. SIGPIPE stays ignored.
  public static func unblock() {
    var set = handledSet()
    let result = pthread_sigmask(SIG_UNBLOCK, &set, nil)
    precondition(result == 0, "pthread_sigmask failed with \(result)")
  }

  static func handledSet() -> sigset_t {
    var set = sigset_t()
    sigemptyset(&set)
    for signal in handled { sigaddset(&set, signal) }
    return set
  }

  static func name(_ signal: Int32) -> String {
    switch signal {
    case SIGINT: "SIGINT"
    case SIGTERM: "SIGTERM"
    case SIGHUP: "SIGHUP"
    default: "signal \(signal)"
    }
  }
}

/// Handlers for fatal signals: traps, invalid memory accesses and aborts. They are written in C
/// (clinux_crash.c), because no Swift code may run in them.
public enum CrashReport {
  /// Installs handlers that write the queued log lines, when the sink is a descriptor, and then `varve:
  /// fatal: signal 4 (SIGILL) at address 0x… in thread reactor-0` to standard error. They end the process
  /// with the same signal, which preserves its exit status and core file.
  ///
  /// Call it on the main thread: only the calling thread gets an alternate stack, on which it can report a
  /// stack overflow.
  public static func install(logs: LoggingPipeline?) throws(LifecycleError) {
    logs?.publishForCrash()
    let result = clinux_crash_install()
    guard result == 0 else { throw .cannotHandleFatalSignals(errno: result) }
  }
}

/// The duty of process 1 in a container: it becomes the parent of all orphans, which stay zombies until it waits for them.
struct OrphanReaper {
  private var lastZombie: pid_t = 0

  /// Returns nil in any other process.
  init?() {
    if getpid() != 1 { return nil }
  }

  /// Call it periodically. The node's own children, such as etcd, have code that waits for their exit status, so a zombie counts as
  /// an orphan only if the previous call has seen it too.
  mutating func reap() {
    var child = siginfo_t()
    let zombie =
      waitid(P_ALL, 0, &child, WEXITED | WNOHANG | WNOWAIT) == 0 ? child._sifields._sigchld.si_pid : 0
    guard exchange(&lastZombie, with: zombie) == zombie, zombie != 0 else { return }
    while waitpid(-1, nil, WNOHANG) > 0 {}
  }
}
