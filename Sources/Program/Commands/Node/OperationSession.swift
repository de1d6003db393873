import AdminGateway
import CommandLine
import Configuration
import Core
import Disk
import Glibc
import HTTP
import HTTPClient
import JSON
import Membership
import Node
import Observability
import Operations
import RecordStreams
import Runtime
import Synchronization

/// The way from a command to its operations. The first call chooses it: the URL of `--node`, else the socket of a node that runs on
/// the data directory, else this process.
final class OperationSession {
  /// A node opens its socket just after it has taken the lock, and closes it just before it releases the lock.
  private static let lockGap = Duration.seconds(1)
  /// The longest wait for a leader that steps down, which restarts its process.
  private static let restartGap = Duration.seconds(10)
  private static let pause = Duration.milliseconds(20)

  private enum Way {
    case remote(AdminClient)
    case local(AdminAPI, OperatedNode)
  }

  private let options: NodeOptions
  private let console: Console
  private let group: EventLoopGroup
  private let time = SystemTime()
  private let requestIDs = RequestIDSource()
  private var way: Way?
  private var socket: CommandSocket?
  private var isStayingLocal = false
  private var loaded: NodeConfiguration?
  /// The warnings of responses so far, which each page of a list would repeat.
  private var warned: Set<String> = []

  init(_ options: NodeOptions, _ console: Console, on group: EventLoopGroup) {
    self.options = options
    self.console = console
    self.group = group
  }

  func close() async throws {
    try await withCleanup {
      guard case .local(let api, let node) = way else { return }
      await api.close()
      try await node.close()
    } cleanup: {
      await group.shutdown()
    }
  }

  /// Runs the operations in this process even beside a running node, with the configuration that `configuration` returns. That is
  /// for work that takes no lock, or is done on a separate log.
  func stayLocal(on log: SeparateLog? = nil) async throws {
    _ = try local(log == nil ? try await configuration() : ownConfiguration(), log)
    isStayingLocal = true
  }

  /// Like `stayLocal`, for operations that only read the segments of the node's log.
  func stayLocalToScan() async throws {
    _ = try local(try await configurationForSegments())
    isStayingLocal = true
  }

  // MARK: Operations

  /// Runs an operation. For a job it shows the progress, and returns the result.
  @discardableResult
  func call<Request, Response>(_ operation: NodeOperation<Request, Response>, _ request: Request) async throws
    -> Response
  {
    let response = try await perform(operation, request)
    guard operation.route.kind == .job else { return try decode(response) }
    let job = try await wait(for: try decode(response), stopsOnInterrupt: !isStayingLocal)
    if let problem = job.problem { throw problem.failure }
    return try decode(job.result ?? .null)
  }

  /// Returns the items of all pages of a list, or the first `limit` of them.
  func list<Request: PageRequest, Item>(
    _ operation: NodeOperation<Request, Page<Item>>, _ request: Request, limit: Int = .max
  )
    async throws -> [Item]
  {
    var request = request
    var items = [Item]()
    repeat {
      request.limit = min(limit - items.count, Request.limitMaximum)
      let page = try await call(operation, request)
      items += page.items
      request.cursor = page.next
    } while request.cursor != nil && items.count < limit
    return items
  }

  /// Runs an operation that reads lines.
  ///
  /// - Parameter lines: returns the next bytes, which need not end with a line; nil at the end.
  func send<Request, Response>(
    _ operation: NodeOperation<Request, Response>, _ request: Request, lines: () async throws -> ByteBuffer?
  ) async throws -> Response {
    try decode(try await perform(operation, request, input: lines))
  }

  /// Runs an operation that writes lines.
  ///
  /// - Parameter lines: gets whole lines with their line breaks. Its error ends the stream.
  func receive<Request>(
    _ operation: NodeOperation<Request, Nothing>, _ request: Request, lines: (ByteBuffer) async throws -> Void
  ) async throws {
    _ = try await perform(operation, request, output: lines)
  }

  /// Runs an operation that writes a value on each line.
  func receiveItems<Request, Item: Decodable>(
    _ operation: NodeOperation<Request, Nothing>, _ request: Request, each show: (Item) throws -> Void
  ) async throws {
    try await receive(operation, request) { block in
      var lines = block
      while let line = lines.takeLine() { try show(try decode(try JSONValue(parsing: line.readable))) }
    }
  }

  /// Runs an operation only if a node is running; nil otherwise.
  func callIfRunning<Request, Response>(_ operation: NodeOperation<Request, Response>, _ request: Request)
    async throws
    -> Response?
  {
    guard let response = try await performRemotely(operation.route, try JSONValue(encoding: request)) else {
      return nil
    }
    return try decode(response)
  }

  /// The configuration for a command that reads the node's files itself: that of the running node, unless the command has been
  /// given one of its own.
  func configuration() async throws -> NodeConfiguration {
    guard options.url == nil else {
      throw CommandFailure(
        .usage, "this command reads the node's files",
        hint: "run it on its machine, with --data instead of --node")
    }
    if !options.configuration.hasSettings(console.environment),
      let sources = try await callIfRunning(NodeOperations.configurationSources, Nothing())
    {
      var configuration = try sources.load()
      // The node may see the directory under another path, in a container.
      configuration.data = try dataPath().string
      return configuration
    }
    return try ownConfiguration()
  }

  /// True if a node is running, and has the tables and bridges that the command's own settings name.
  func describesRunningNode() async throws -> Bool {
    let own = try ownConfiguration()
    // The files that the node's configuration names may be gone, or be in its container.
    guard let sources = try await callIfRunning(NodeOperations.configurationSources, Nothing()),
      let running = try? sources.load()
    else { return false }
    return own.projections.hasSameTables(as: running.projections)
      && own.bridges.keys.allSatisfy { running.bridges[$0] != nil }
  }

  /// A configuration that is only good for reading the segments of the node's log. Loading the real one takes longer than most
  /// reads, and is not needed if a node is running in the data directory.
  func configurationForSegments() async throws -> NodeConfiguration {
    guard options.url == nil, !options.configuration.hasSettings(console.environment),
      try await callIfRunning(NodeOperations.overview, Nothing()) != nil
    else { return try await configuration() }
    var configuration = NodeConfiguration()
    configuration.data = try dataPath().string
    // Only the node's own settings name the brokers.
    return try configuration.logDirectories.partialPartitions().isEmpty
      ? configuration : await self.configuration()
  }

  // MARK: Ways

  private func ownConfiguration() throws -> NodeConfiguration {
    let configuration = try loaded ?? options.configuration.load(console).value
    loaded = configuration
    return configuration
  }

  /// Loading a configuration takes longer than the whole request, so it is done only if it may name the directory.
  func dataPath() throws -> FilePath {
    if let data = options.configuration.data { return FilePath(data) }
    let isNamed =
      options.configuration.hasSettings(console.environment)
      || console.environment[ConfigurationOptions.dataVariable] != nil
    return FilePath(isNamed ? try ownConfiguration().data : NodeConfiguration.defaultData)
  }

  private func perform<Request, Response>(
    _ operation: NodeOperation<Request, Response>, _ request: Request,
    input: () async throws -> ByteBuffer? = { nil }, output: (ByteBuffer) async throws -> Void = { _ in }
  ) async throws -> JSONValue {
    let members = try JSONValue(encoding: request)
    if let response = try await performRemotely(operation.route, members, input: input, output: output) {
      return response
    }
    let (api, node) = try local()
    let origin = RequestOrigin(.owner(at: "command"), id: requestIDs.next().description)
    do {
      return try response(
        try await api.perform(operation.bound(to: node), members, from: origin, input: input, output: output))
    } catch let problem as Problem {
      throw problem.failure
    }
  }

  private func local(_ configuration: NodeConfiguration? = nil, _ log: SeparateLog? = nil) throws -> (
    AdminAPI, OperatedNode
  ) {
    if case .local(let api, let node) = way { return (api, node) }
    let node = OperatedNode(try configuration ?? ownConfiguration(), on: group.loops[0], separateLog: log)
    if log == nil { try node.configuration.logDirectories.requireOwnFormat() }
    let api = AdminAPI(for: node, logger: .disabled)
    api.open()
    way = .local(api, node)
    return (api, node)
  }

  /// Returns nil if no node is running.
  private func performRemotely(
    _ route: OperationRoute, _ members: JSONValue, input: () async throws -> ByteBuffer? = { nil },
    output: (ByteBuffer) async throws -> Void = { _ in }
  ) async throws -> JSONValue? {
    if case .local = way { return nil }
    if way == nil, let url = options.url { way = .remote(try options.client(of: url, console, on: group)) }
    var lastSeen = time.monotonic
    var isWaiting = false
    while true {
      if let client = try client(for: route) {
        do {
          let outcome = try await client.perform(route, members, input: input, output: output)
          way = .remote(client)
          return try response(outcome)
        } catch let problem as Problem {
          // Nothing was done. When the node has stopped, this process can do the work.
          guard way == nil, problem.code == "stopping", route.kind == .plain || route.kind == .job else {
            throw problem.failure
          }
          if !exchange(&isWaiting, with: true) { try console.note("varve: waiting for the node to stop") }
          lastSeen = time.monotonic
          try await time.sleep(for: Self.pause)
          continue
        } catch let error as HTTPClientError {
          // The socket of a node that was killed refuses connections. A read may also be repeated if the node has just ended.
          let isRepeatable = error.isSafeToRetry || route.method == .get && route.kind == .plain
          guard way == nil, isRepeatable else { throw failure(error, of: route) }
        }
      }
      guard time.monotonic.since(lastSeen) < (try await patience(for: route)) else { return nil }
      try await time.sleep(for: Self.pause)
    }
  }

  private func client(for route: OperationRoute) throws -> AdminClient? {
    if case .remote(let client) = way { return client }
    var sockets = [CommandSocket(in: try dataPath())]
    if route.name == VolumeOperations.forget.route.name {
      sockets.append(CommandSocket(in: try dataPath(), ofVolumeMap: true))
    }
    // If the directory cannot be searched, the work reports that.
    socket = sockets.first { (try? LocalFileSystem().exists($0.path)) == true }
    guard let socket else { return nil }
    return AdminClient(try HTTPClientURL("http://localhost"), socket: socket.address, on: group)
  }

  /// The time for which a node without a socket may still open one.
  private func patience(for route: OperationRoute) async throws -> Duration {
    let files = LocalFileSystem()
    let data = try dataPath()
    let path = data / DataDirectory.lockName
    if (try? ClusterDirectory(in: data).exists) == true {
      // A restart gives up the lock, but the process lives on. One look could fall into the moment in which the process is replaced.
      for _ in 0..<2 {
        if namesLivingProcess(path) { return Self.restartGap }
        try await time.sleep(for: Self.pause)
      }
    }
    // A lock that was released has an empty file, and asking the kernel for locks is slow.
    guard route.method != .get, let status = try? files.status(of: path), status.bytes > 0 else {
      return .zero
    }
    return (try? FileLock.holder(files, of: path)) == nil ? .zero : Self.lockGap
  }

  private func namesLivingProcess(_ lock: FilePath) -> Bool {
    let files = LocalFileSystem()
    let own = LockHolder.current(time: time)
    guard let text = try? files.contents(of: lock, bytesMaximum: LockHolder.textBytesMaximum),
      let holder = LockHolder(parsing: text), holder.host == own.host, holder.processID != own.processID
    else { return false }
    return (try? files.exists(FilePath("/proc/\(holder.processID)/exe"))) == true
  }

  private func response(_ outcome: OperationOutcome) throws -> JSONValue {
    for warning in outcome.warnings where warned.insert(warning).inserted { try warn(warning) }
    return outcome.response
  }

  private func warn(_ text: String) throws {
    try console.note("varve: warning: \(TerminalText.sanitized(text))")
  }

  func decode<Response: Decodable>(_ json: JSONValue) throws -> Response {
    do {
      return try json.decoded(as: Response.self)
    } catch {
      throw CommandFailure(
        .unavailable, "the node's response is not understood: \(error)",
        hint: "use the program of the node's version")
    }
  }

  private func failure(_ error: HTTPClientError, of route: OperationRoute) -> CommandFailure {
    if case .malformedURL = error {
      return CommandFailure(.usage, "the arguments are too long for a request")
    }
    let node = options.url ?? "the node"
    let text =
      switch error {
      case .cannotConnect(_, .unreachable(_, let cause)): "\(node) cannot be reached: \(cause.text)"
      case .cannotConnect(_, .unknownHost(_, let reason)): "\(node) cannot be reached: \(reason)"
      case .cannotConnect(_, .tls(let cause)): "\(node) cannot be reached: \(cause)"
      case .cannotConnect, .timedOut(.connect, _): "\(node) cannot be reached"
      case .connectionLost(.network(.tls(let cause)), _): "the connection to \(node) has ended: \(cause)"
      case .connectionLost: "the connection to \(node) has ended before the response"
      default: "the request to \(node) failed: \(error)"
      }
    return CommandFailure(
      .unavailable, text,
      hint: route.audit == .never || error.isSafeToRetry
        ? nil : "the change may have been made: `varve audit` shows its outcome")
  }

  // MARK: Jobs

  /// Shows the progress of a job until it has ended.
  ///
  /// - Parameter stopsOnInterrupt: makes Ctrl-C stop the job. A second Ctrl-C only ends this process.
  func wait(for started: Job, stopsOnInterrupt: Bool) async throws -> Job {
    var job = started
    var warnings = 0
    var isStopping = false
    var display: (step: String, reporter: ProgressReporter)?
    if stopsOnInterrupt { Interruption.catchOnce() }
    defer {
      if stopsOnInterrupt { Interruption.restore() }
      display?.reporter.stop()
    }
    while true {
      for warning in job.warnings.dropFirst(warnings) { try warn(warning) }
      warnings = job.warnings.count
      if let progress = job.progress {
        if display?.step != progress.step {
          display?.reporter.stop()
          let state = ProgressState(
            progress.step, unit: progress.unit == "bytes" ? .bytes : .items(progress.unit),
            total: progress.total)
          display = (progress.step, ProgressReporter(state, console: console))
        }
        display?.reporter.advance(to: progress.done)
      }
      if job.state != .running { return job }
      if Interruption.hasHappened && !exchange(&isStopping, with: true) {
        try console.note("varve: stopping the job \(job.id)")
        try await call(NodeOperations.stopJob, NodeOperations.JobName(id: job.id))
      }
      job = try await call(NodeOperations.showJob, NodeOperations.JobQuery(id: job.id, waitMs: 200))
    }
  }
}

/// Catches Ctrl-C.
private enum Interruption {
  private static let flag = Atomic(false)

  static var hasHappened: Bool { flag.load(ordering: .relaxed) }

  static func catchOnce() {
    // This also initializes the flag, which a signal handler must not do.
    flag.store(false, ordering: .relaxed)
    signal(SIGINT) { _ in
      Interruption.flag.store(true, ordering: .relaxed)
      Interruption.restore()
    }
  }

  static func restore() { signal(SIGINT, SIG_DFL) }
}
