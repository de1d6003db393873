import Core
import Disk
import Glibc
public import Observability
public import Runtime

/// An etcd member that runs as a child process, and is restarted when it ends.
///
/// The child runs until `stop` is called or this process ends, in whatever way. After `prepareForExec` it also survives an
/// `execve`, and `start` in the new image adopts it.
public final class EtcdServer: Sendable {
  public struct Status: Hashable, Sendable {
    /// Nil while etcd does not run.
    public var processID: Int32?
    /// The number of times that etcd has ended by itself, or could not be restarted.
    public var failures = 0
    /// The last of these failures, with the end of etcd's output.
    public var lastFailure: String?
  }

  private struct State {
    var process: TiedProcess?
    var task: Task<Void, Never>?
    var status = Status()
    var isKeptAcrossExec = false
    /// True once data has been seen. From then on the initial cluster is never used again.
    var hadData = false
  }

  /// The size at which the output moves to a second file, and replaces the output there.
  public static let outputBytesMaximum = 4 << 20
  private static let checkInterval = Duration.seconds(2)
  /// The time after which a start counts as successful, so that the backoff begins again.
  private static let stableTime = Duration.seconds(30)

  public let settings: EtcdServerSettings
  private let loop: EventLoop
  private let logger: Logger
  private let state = LockedValue(State())
  private let files = LocalFileSystem()

  private init(_ settings: EtcdServerSettings, loop: EventLoop, logger: Logger) {
    self.settings = settings
    self.loop = loop
    self.logger = logger
  }

  /// Starts etcd, or adopts the one from before an `execve`. It returns when the process runs, which is before it serves requests.
  public static func start(
    _ settings: EtcdServerSettings, on loop: EventLoop, logger: Logger
  ) async throws(EtcdServerError) -> EtcdServer {
    let server = EtcdServer(settings, loop: loop, logger: logger)
    if try await !server.adopt() { try await server.launch() }
    let task = loop.spawn { await server.supervise() }
    server.state.withLock { $0.task = task }
    return server
  }

  public var status: Status { state.withLock { $0.status } }

  /// Lets etcd survive the `execve` that follows. It does not block, and any thread may call it. The new image must call `start`.
  public func prepareForExec() {
    state.withLock { state in
      state.isKeptAcrossExec = true
      state.process?.keepAcrossExec()
    }
  }

  /// Sends SIGTERM, on which etcd hands over its leadership, and SIGKILL after `timeout`. It returns when the process has ended.
  public func stop(within timeout: Duration = .seconds(3)) async {
    let task = state.withLock { $0.task }
    task?.cancel()
    await task?.value
    guard let process = takeProcess() else { return }
    await loop.runUncancelled { [loop, logger] in
      process.signal(SIGTERM)
      do throws(NetworkError) {
        _ = try await process.waitForEnd(until: loop.deadline(in: timeout), on: loop)
      } catch {
        logger.warning("waiting for etcd failed", ["error": .error(error)])
      }
      let ending = await process.reap(on: loop)
      logger.info("etcd stopped", ["ending": .string(ending)])
    }
  }

  /// Stops etcd, which closes all its connections, and has it started again. etcd reads its authorities only when it starts.
  public func restart() async {
    await stop()
    if Task.isCancelled { return }
    let task = loop.spawn { await self.supervise() }
    state.withLock { $0.task = task }
  }

  // MARK: Starting

  /// Returns true if an inherited child runs with the present settings. Any other inherited child is killed.
  private func adopt() async throws(EtcdServerError) -> Bool {
    let inherited = try await withProcesses { () throws(SystemError) in try TiedProcess.inherited(.etcd) }
    guard let process = inherited else { return false }
    do throws(EtcdServerError) {
      let isCurrent = try await onPool { [settings] () throws(EtcdServerError) in
        let version = try EtcdProgram(at: settings.program).version
        return Set(process.command).isSuperset(of: settings.arguments(for: version))
      }
      if isCurrent {
        setProcess(process)
        logger.info("etcd adopted", ["pid": .int(process.id)])
        return true
      }
    } catch {
      await process.reap(on: loop)
      throw error
    }
    await process.reap(on: loop)
    return false
  }

  private func launch() async throws(EtcdServerError) {
    // etcd locks its files, so a new one waits or fails for as long as a killed one has not ended.
    let output = settings.outputFile
    let orphans = try await withProcesses { () throws(SystemError) in
      try TiedProcess.killOrphans(writingTo: output)
    }
    for id in orphans {
      logger.warning("killed the etcd of an earlier process", ["pid": .int(id)])
    }
    let hasData = try await withFiles { [self] () throws(FileError) in
      try files.createDirectories(settings.directory)
      return try checkForData()
    }
    guard hasData || !state.withLock({ $0.hadData }),
      let cluster = settings.clusterArguments(hasData: hasData)
    else { throw .dataMissing(settings.directory) }
    // The program is checked at every start, since its package may have been upgraded.
    let program = try await onPool { [settings] () throws(EtcdServerError) in
      try EtcdProgram(at: settings.program)
    }
    try await withProcesses { [self] () throws(SystemError) in
      let process = try TiedProcess.start(
        [program.path] + settings.arguments(for: program.version) + cluster, as: .etcd,
        environment: EtcdProgram.environment, output: output.string)
      setProcess(process)
      logger.info("etcd started", ["pid": .int(process.id), "version": .describing(program.version)])
    }
  }

  private func checkForData() throws(FileError) -> Bool {
    let hasData = try EtcdServerSettings.hasData(in: settings.directory)
    if hasData { state.withLock { $0.hadData = true } }
    return hasData
  }

  // MARK: Supervising

  private func supervise() async {
    var backoff = Backoff(.milliseconds(100), upTo: .seconds(10))
    while true {
      if let process = state.withLock({ $0.process }) {
        let began = loop.now
        do throws(CancellationError) { try await watch(process) } catch { return }
        _ = takeProcess()
        let ending = await process.reap(on: loop)
        let output = await lastOutput()
        logger.warning("etcd ended", ["ending": .string(ending), "output": .string(output)])
        recordFailure("etcd ended with \(ending): \(output)")
        if loop.now.since(began) >= Self.stableTime { backoff.reset() }
      }
      do throws(CancellationError) { try await loop.sleep(for: backoff.next()) } catch { return }
      do throws(EtcdServerError) {
        try await launch()
      } catch {
        if Task.isCancelled { return }
        logger.error("restarting etcd failed", ["error": .error(error)])
        recordFailure(error.description)
      }
    }
  }

  /// Returns when the process has ended.
  private func watch(_ process: TiedProcess) async throws(CancellationError) {
    let warnings = LogThrottle(every: .seconds(60))
    while true {
      do {
        try await withFiles { () throws(FileError) in
          _ = try self.checkForData()
          try self.rotateOutput()
        }
      } catch {
        if Task.isCancelled { throw CancellationError() }
        logger.limited(by: warnings)?.warning("checking etcd's directory failed", ["error": .error(error)])
      }
      do throws(NetworkError) {
        if try await process.waitForEnd(until: loop.time.tick(in: Self.checkInterval), on: loop) { return }
      } catch {
        // A lack of descriptors in the node is no reason to end etcd.
        if case .cancelled = error { throw CancellationError() }
        logger.limited(by: warnings)?.warning("waiting for etcd failed", ["error": .error(error)])
        try await loop.sleep(for: Self.checkInterval)
      }
    }
  }

  private func setProcess(_ process: TiedProcess) {
    state.withLock { state in
      state.process = process
      state.status.processID = process.id
      if state.isKeptAcrossExec { process.keepAcrossExec() }
    }
  }

  private func takeProcess() -> TiedProcess? {
    state.withLock { state in
      state.status.processID = nil
      return state.process.take()
    }
  }

  private func recordFailure(_ description: String) {
    state.withLock { state in
      state.status.failures += 1
      state.status.lastFailure = description
    }
  }

  // MARK: Output
  // The output goes to a file, because a pipe would block etcd whenever the node does not read it.

  /// Copies and truncates the output, since etcd keeps the file open.
  private func rotateOutput() throws(FileError) {
    let path = settings.outputFile
    guard try files.exists(path), try files.status(of: path).bytes > Self.outputBytesMaximum else { return }
    let older = try endOfOutput(bytes: Self.outputBytesMaximum)
    try files.open(path, .write).truncate(to: 0)
    try files.replace(atomically: settings.directory / "\(path.name).1", with: older)
  }

  private func endOfOutput(bytes count: Int) throws(FileError) -> ByteBuffer {
    let file = try files.open(settings.outputFile, .read)
    var bytes = ByteBuffer()
    try file.read(into: &bytes, count: count, at: max(0, try file.status().bytes - count))
    return bytes
  }

  /// The beginnings of the last three lines. The rest of a long line is usually a stack trace.
  private func lastOutput() async -> String {
    do {
      let bytes = Array(try await withFiles { () throws(FileError) in try self.endOfOutput(bytes: 16 << 10) })
      let lines = bytes.split(separator: UInt8(ascii: "\n")).suffix(3)
      return lines.map { String(decoding: $0.prefix(330), as: UTF8.self) }.joined(separator: "\n")
    } catch {
      return "(\(error))"
    }
  }

  // MARK: Blocking work

  private func onPool<Output: Sendable>(
    _ work: @escaping @Sendable () throws(EtcdServerError) -> Output
  ) async throws(EtcdServerError) -> Output {
    try await loop.pool.perform(whenFull: .wait, refusal: EtcdServerError.notRun, work)
  }

  private func withProcesses<Output: Sendable>(
    _ work: @escaping @Sendable () throws(SystemError) -> Output
  ) async throws(EtcdServerError) -> Output {
    try await onPool { () throws(EtcdServerError) in
      do throws(SystemError) { return try work() } catch { throw .system(error) }
    }
  }

  private func withFiles<Output: Sendable>(
    _ work: @escaping @Sendable () throws(FileError) -> Output
  ) async throws(EtcdServerError) -> Output {
    try await onPool { () throws(EtcdServerError) in
      do throws(FileError) { return try work() } catch { throw .file(error) }
    }
  }
}
