import CommandLine
import Configuration
import Disk
import Log
import Node
import Projections
import Runtime

/// Access to a domain in a node's data directory: read-only beside a running node, or exclusive with the log's lock.
struct DomainAccess<Decider: Domain> {
  let domain: Decider
  /// The read models in messages: `the cluster's read models`.
  let name: String
  /// The hint for a missing log: `… creates a cluster in it`.
  let creation: String
  /// The subject of hints for missing or outdated read models: `a node at start`.
  let updater: String
  /// The error when the log has no topic of the domain.
  let missing: any Error

  private var hint: String { "name the data directory with --data; \(creation)" }

  /// Opens the read models, runs `body`, and closes them. Takes no lock and changes nothing.
  func read<Result: Sendable>(
    _ options: ConfigurationOptions, _ console: Console, _ body: (ReadOnlyModel) async throws -> Result
  ) async throws -> Result {
    try await open(options, console) { model, lag in
      if lag > 0 { try console.note("varve: warning: \(describe(lag: lag)); \(updater) updates them") }
      return try await body(model)
    }
  }

  /// Applies the events that the read models of a stopped node lack. Takes the lock only if there are any.
  func catchUp(_ options: ConfigurationOptions, _ console: Console) async throws {
    let lag = try await open(options, console) { _, lag in lag }
    guard lag > 0 else { return }
    try console.note("varve: \(describe(lag: lag)), and must be updated first")
    try options.load(console).value.requireOwnEvents(hint: "start this node, or run the command there")
    try await write(options, console) { _ in }
  }

  /// Runs `body` with the read models and their lag.
  private func open<Result: Sendable>(
    _ options: ConfigurationOptions, _ console: Console, _ body: (ReadOnlyModel, Int) async throws -> Result
  ) async throws -> Result {
    let configuration = try options.load(console).value
    let models = try ReadModelStorage(configuration)
    return try await TemporaryEventLoop.with { loop in
      try await DomainEvents.read(configuration, on: loop, hint: hint) { source in
        try await models.with(.reading, on: loop) { models in
          guard try await models.hasTopic(of: domain, in: source) else { throw missing }
          guard let model = try await models.openForReading(domain, of: source, on: loop) else {
            throw CommandFailure(.data, "\(name) do not exist yet", hint: "\(updater) creates them")
          }
          return try await withCleanup {
            try await body(model, lag(of: model, behind: source, configuration))
          } cleanup: {
            try await model.close()
          }
        }
      }
    }
  }

  /// Locks the log, opens the domain, runs `body`, and closes everything.
  ///
  /// - Parameter mayCreate: creates a missing log; otherwise that is an error.
  func write<Result: Sendable>(
    _ options: ConfigurationOptions, _ console: Console, mayCreate: Bool = false,
    _ body: (DomainService<Decider>) async throws -> Result
  ) async throws -> Result {
    let configuration = try options.load(console).value
    try configuration.requireOwnEvents()
    if !mayCreate && configuration.eventLog.engine == .segments {
      try LogDirectories(data: FilePath(configuration.data)).requireLog(hint: hint)
    }
    return try await WritableDomain.with(domain, configuration, missing: mayCreate ? nil : missing) {
      domain in
      try await body(domain.service)
    }
  }

  /// The number of missing events; 0 if a running process is about to apply them. In a Kafka cluster nobody knows how many offsets
  /// are events.
  private func lag(
    of model: ReadOnlyModel, behind source: any EventSource, _ configuration: NodeConfiguration
  ) async throws -> Int {
    guard configuration.eventLog.engine == .segments,
      try LogDirectories(data: FilePath(configuration.data)).openForReading().holder() == nil
    else { return 0 }
    let partition = PartitionID(domain.topic, 0)
    let end = try await source.extent(of: partition).end.value
    return Int(end - (try await model.position(in: partition)).value)
  }

  private func describe(lag: Int) -> String {
    "\(name) are \(lag) \(lag == 1 ? "event" : "events") behind the log"
  }
}
