import AdminGateway
import CommandLine
import Core
import Features
import HTTP
import HTTPClient
import JSON
import Node
package import Runtime
import TLS

/// The volume servers of `volume_servers.urls`. A running node asks them for their maps on each request, and stores nothing.
package struct VolumeServers: Sendable {
  private static let timeout = Duration.seconds(5)
  private static let pagesMaximum = 20

  private var clients: [String: AdminClient] = [:]

  /// Nil if none are configured.
  init?(_ configuration: VolumeServersConfiguration, on loops: EventLoopGroup) throws {
    if configuration.urls.isEmpty { return nil }
    guard let token = configuration.token, token.isBearerToken else {
      throw CommandFailure(
        .configuration, "volume_servers.token must be set to printable ASCII without spaces")
    }
    for text in configuration.urls {
      let url: HTTPClientURL
      do { url = try HTTPClientURL(text) } catch {
        throw CommandFailure(
          .configuration, "volume_servers.urls has an invalid URL: \(error)",
          hint: "an example is http://10.0.0.7:9327")
      }
      clients[text] = AdminClient(
        url, token: token, tls: url.scheme == .https ? try TLSClientContext() : nil, on: loops)
    }
  }

  /// Returns the items of a list from all servers. One that fails is left out with a warning.
  func items<Item: Codable & Sendable>(of route: OperationRoute, volume: UInt32?, _ call: NodeCall) async
    -> [Item]
  {
    await withTaskGroup(of: [Item].self) { group in
      for (url, client) in clients {
        group.addTask {
          do {
            return try await Self.items(of: route, volume: volume, from: client, time: call.node.loop.time)
          } catch {
            call.warn(Self.omission(of: url, error))
            return []
          }
        }
      }
      var all: [Item] = []
      for await items in group { all += items }
      return all
    }
  }

  /// Runs a job on the server that has a volume, and stops it when the task is cancelled.
  func run(_ route: OperationRoute, _ target: some VolumeTarget, _ call: NodeCall) async throws -> JSONValue {
    let client = try await holder(of: target, call)
    @Sendable func send(
      _ route: OperationRoute, _ request: some Encodable & Sendable, within timeout: Duration
    ) async throws -> Job {
      try await Self.within(timeout, call.node.loop.time) {
        try await client.perform(route, try JSONValue(encoding: request)).response.decoded(as: Job.self)
      }
    }
    var job: Job
    do {
      job = try await call.node.loop.runUncancelled {
        try await send(route, target, within: Self.timeout * 3)
      }
      let id = job.id
      do {
        while job.state == .running {
          job = try await send(
            NodeOperations.showJob.route, NodeOperations.JobQuery(id: id, waitMs: 5000), within: .seconds(60))
        }
      } catch  where Task.isCancelled {
        _ = try await call.node.loop.runUncancelled {
          try await send(NodeOperations.stopJob.route, NodeOperations.JobName(id: id), within: Self.timeout)
        }
        throw error
      }
    } catch let problem as Problem {
      throw problem.failure
    } catch {
      throw CommandFailure(
        .unavailable, "\(target.server) does not respond: \(error)", hint: "the work may continue there")
    }
    if let problem = job.problem { throw problem.failure }
    return job.result ?? .null
  }

  /// The name in a request only selects among the configured URLs. It is never used as an address, even if it looks like one.
  private func holder(of target: some VolumeTarget, _ call: NodeCall) async throws -> AdminClient {
    let failures = LockedValue<[String]>([])
    let holders = await withTaskGroup(of: AdminClient?.self) { group in
      for (url, client) in clients {
        group.addTask {
          do {
            for route in [VolumeOperations.listVolumes.route, VolumeOperations.listShards.route] {
              let places: [VolumeOperations.Server] = try await Self.items(
                of: route, volume: target.volume, from: client, time: call.node.loop.time)
              if places.contains(where: { $0.server == target.server }) { return client }
            }
          } catch {
            let failure = Self.omission(of: url, error)
            call.warn(failure)
            failures.withLock { $0.append(failure) }
          }
          return nil
        }
      }
      var holders: [AdminClient] = []
      for await case let client? in group { holders.append(client) }
      return holders
    }
    if holders.count == 1 { return holders[0] }
    let place = "volume \(target.volume) on \(Quoting.quoted(target.server.prefix(200)))"
    if holders.isEmpty, let failure = failures.withLock({ $0.min() }) {
      throw CommandFailure(.unavailable, "\(place) cannot be located, because \(failure)")
    }
    if holders.isEmpty { throw CommandFailure.notFound("no server of volume_servers.urls reports \(place)") }
    throw CommandFailure(
      .configuration, "several servers of volume_servers.urls report \(place)",
      hint: "list each once, and give each its own -id")
  }

  private static func omission(of url: String, _ error: any Error) -> String {
    let problem = error as? Problem
    let cause = problem?.status == 401 ? "it rejects volume_servers.token" : problem?.detail ?? "\(error)"
    return "the volume server at \(url) is left out: \(cause)"
  }

  private static func items<Item: Codable & Sendable>(
    of route: OperationRoute, volume: UInt32?, from client: AdminClient, time: any TimeSource
  ) async throws -> [Item] {
    try await within(timeout, time) {
      var selection = VolumeOperations.Selection(volume: volume)
      var items = [Item]()
      selection.limit = ListRequest.limitMaximum
      for _ in 0..<pagesMaximum {
        let page = try await client.perform(route, try JSONValue(encoding: selection)).response.decoded(
          as: Page<Item>.self)
        items += page.items.prefix(ListRequest.limitMaximum)
        if page.next == nil { return items }
        selection.cursor = page.next
      }
      throw CommandFailure(.data, "its map has more than \(items.count) entries")
    }
  }

  package static func within<Output: Sendable>(
    _ timeout: Duration, _ time: any TimeSource, _ body: @escaping @Sendable () async throws -> Output
  ) async throws -> Output {
    try await withThrowingTaskGroup(of: Output.self) { group in
      group.addTask { try await body() }
      group.addTask {
        try await time.sleep(for: timeout)
        throw CommandFailure(.unavailable, "it has not responded in time")
      }
      defer { group.cancelAll() }
      guard let first = try await group.next() else { throw CancellationError() }
      return first
    }
  }
}

extension OperatedNode {
  var volumeServers: VolumeServers? { serving?.context.provided(VolumeServers.self).first }
}
