import AdminGateway
import CommandLine
import Configuration
package import Database
import Disk
import EventLog
import Features
import Node
import NodeTables
package import Projections
import Runtime

/// The way from an operation to a domain, in a running node or in the data directory of a stopped one.
package struct DomainAccess<Decider: Domain>: Sendable {
  private let domain: Decider
  private let name: String
  private let hint: String
  private let updater: String
  private let missing: any Error

  /// - Parameters:
  ///   - name: the read models in messages: `the cluster's read models`.
  ///   - creation: the hint for a missing log: `… creates a cluster in it`.
  ///   - updater: the subject of hints for missing or outdated read models: `a node at start`.
  ///   - missing: the error when the log has no topic of the domain.
  package init(domain: Decider, name: String, creation: String, updater: String, missing: any Error) {
    self.domain = domain
    self.name = name
    hint = "name the data directory with --data; \(creation)"
    self.updater = updater
    self.missing = missing
  }

  /// Runs a query on a snapshot of the tables. Without a running node it takes no lock and changes nothing.
  package func read<Output: Sendable>(
    _ call: NodeCall, _ query: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    let position = try call.requestedPosition.map { text in
      guard let position = ConsistencyToken(text) else {
        throw CommandFailure(.usage, "X-Varve-Position is not a position such as cluster-0@12")
      }
      return position
    }
    // A client sends the position of its last change, whichever domain that was made in.
    let own = position?.partition.topic == domain.topic ? position : nil
    if let log = call.node.startedLog, let loss = try await own?.loss(in: log) {
      throw CommandFailure(.data, loss, hint: "repeat the request without X-Varve-Position")
    }
    switch opened(in: call.node) {
    case let service as DomainService<Decider>:
      if call.node.notLeader != nil { await service.catchUpWithOwnLog() }
      return try await service.read(atLeast: own, query)
    case let replica as ProjectionService<Decider>: return try await replica.read(atLeast: own, query)
    default:
      let (output, lag) = try await readStored(call.node, query)
      if lag > 0 { call.warn("\(name) are \(lag.counted("event")) behind the log; \(updater) updates them") }
      return output
    }
  }

  /// Executes a command, and reports the position that it has reached.
  ///
  /// - Parameter mayCreate: creates a missing log and topic; otherwise that is an error.
  @discardableResult
  package func submit(_ command: Decider.Command, _ call: NodeCall, mayCreate: Bool = false) async throws
    -> Decider.Reply
  {
    let accepted = try await service(call, mayCreate: mayCreate).submit(command, id: call.nextCommandID())
    call.reached(position: accepted.position.text(in: try await call.node.log()))
    return accepted.reply
  }

  /// Returns the domain, ready for commands. Without a running node this takes the lock and brings the tables up to date, so call it
  /// before the reads on which a command depends.
  @discardableResult
  package func service(_ call: NodeCall, mayCreate: Bool = false) async throws -> DomainService<Decider> {
    let node = call.node
    let configuration = call.node.configuration
    if let refusal = node.notLeader { throw refusal }
    if let service = opened(in: node) as? DomainService<Decider> { return service }
    if let features = node.serving, let reason = try features.reasonForWaiting(of: domain.name) {
      // Its feature opens the domain with settings of its own, and must find it closed.
      throw CommandFailure(.unavailable, "\(name) are not open: \(reason)", hint: "`varve status` shows more")
    }
    if !mayCreate {
      let events = try configuration.storedEvents(on: node.loop, hint: hint, writer: node.startedLog)
      guard try await events.contains(domain.topic) else { throw missing }
    }
    _ = try await node.log(mayCreate: true)
    // A running node may have a capture or an import that appends to the topic, although none of its features needs the tables.
    return try await node.running(ProjectionsFeature.self).open(domain, hasOtherWriters: node.serving != nil)
  }

  /// Runs a long query that may block its thread, on a connection and threads of its own. Tables that nobody keeps up to date are
  /// updated first.
  package func export<Output: Sendable>(
    _ call: NodeCall, _ query: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    if opened(in: call.node) == nil, try await readStored(call.node, { _ in }).lag > 0 {
      call.warn("\(name) were behind the log, and have been updated")
      try await service(call)
    }
    return try await readStored(call.node, query).output
  }

  /// Warns if the tables have stopped following the log, in which case `export` reads them as they are.
  package func warnOfStall(_ call: NodeCall) {
    guard let refusal = (opened(in: call.node) as? DomainService<Decider>)?.refusal else { return }
    call.warn("\(name) have stopped, so the export may lack the newest changes: \(refusal)")
  }

  /// The service of the domain, if this process has opened it.
  private func opened(in node: OperatedNode) -> (any Sendable)? {
    node.presentFeatures?.started(ProjectionsFeature.self)?.opened(domain.name)
  }

  // MARK: Tables that this process has not opened

  /// Runs a query. Takes no lock and changes nothing.
  ///
  /// - Returns: with the output, the number of missing events; 0 if another process is about to apply them.
  private func readStored<Output: Sendable>(
    _ node: OperatedNode, _ query: @escaping @Sendable (TableReader) async throws -> Output
  ) async throws -> (output: Output, lag: Int) {
    let configuration = node.configuration
    let models = try ReadModelStorage(configuration)
    return try await TemporaryEventLoop.with { loop in
      let source = try configuration.storedEvents(on: loop, hint: hint, writer: node.startedLog)
      return try await models.with(.reading, on: loop) { models in
        guard try await models.hasTopic(of: domain, in: source) else { throw missing }
        guard let (output, positions) = try await models.readCurrent(domain, of: source, on: loop, query)
        else {
          throw CommandFailure(.data, "\(name) do not exist yet", hint: "\(updater) creates them")
        }
        if node.presentFeatures == nil, try node.logDirectory().holder() != nil { return (output, 0) }
        let ends = try await source.ends(of: positions.keys)
        return (output, positions.distance(to: ends.mapValues(\.value)))
      }
    }
  }
}
