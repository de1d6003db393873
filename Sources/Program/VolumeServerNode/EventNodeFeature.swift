import AdminGateway
import CommandLine
import Core
import Disk
import Features
import HTTP
import HTTPClient
import JSON
import Node
import Observability
import Operations
import Runtime
import TLS
import VolumeGateway
import Volumes

/// Reports the volumes of a server to a node, so that one table has the volumes of all servers.
struct EventNodeFeature: Feature {
  static let name = "event-node"
  static let loggingModule = VolumeMapFeature.loggingModule

  let node: VolumeEventNode
  let reporter: VolumeChangeReporter

  func start(_ scope: FeatureScope) async throws {
    let server = try await scope.need(VolumesFeature.self)
    // The server stays ready, or an outage of the node would take all servers out of their load balancer.
    let recorder = VolumeMapRecorder(reporter, of: server, scope) { .degraded(reason: $0) }
    scope.health.state = .ready
    try recorder.start(Self.name) { _ in
      try await recorder.report(to: MapOfNode(try node.client(on: scope.loops), time: scope.time))
    }
  }
}

/// The node that `-eventNode` names.
struct VolumeEventNode: Sendable {
  private let url: HTTPClientURL
  private let tokenFile: FilePath
  private let authoritiesFile: FilePath?

  init?(_ flags: VolumeArguments, directory: FilePath) throws {
    let tokenFile = flags.text("eventNode.tokenFile").map { directory.resolving($0) }
    let authoritiesFile = flags.text("eventNode.caFile").map { directory.resolving($0) }
    guard let text = flags.text("eventNode") else {
      if tokenFile == nil && authoritiesFile == nil { return nil }
      throw CommandFailure(.usage, "-eventNode.tokenFile and -eventNode.caFile need -eventNode")
    }
    guard let url = try? HTTPClientURL(text), !url.target.contains("?") else {
      throw CommandFailure(.usage, "-eventNode takes the URL of an admin port, such as http://10.0.0.1:7070")
    }
    guard let tokenFile else {
      throw CommandFailure(
        .usage, "-eventNode needs -eventNode.tokenFile",
        hint: "`varve access add NAME --right report` on the node makes a token")
    }
    guard authoritiesFile == nil || url.scheme == .https else {
      throw CommandFailure(.usage, "-eventNode.caFile needs a URL that begins with https://")
    }
    self.url = url
    self.tokenFile = tokenFile
    self.authoritiesFile = authoritiesFile
  }

  /// It reads the files, so the attempt after a failure uses their current contents.
  fileprivate func client(on loops: EventLoopGroup) throws -> AdminClient {
    let token = Secret(try VolumeMapAPI.token(in: tokenFile, of: "-eventNode.tokenFile"))
    guard token.isBearerToken else {
      throw CommandFailure(.configuration, "-eventNode.tokenFile must have printable ASCII without spaces")
    }
    let tls = TLSClientConfiguration(trust: authoritiesFile.map { .authorities(file: $0.string) } ?? .system)
    return AdminClient(
      url, token: token, tls: url.scheme == .https ? try TLSClientContext(tls) : nil, on: loops)
  }
}

/// The map behind a node's admin port. It is not used again after an error, when the state of the map is unknown.
private final class MapOfNode: VolumeMap {
  private static let timeout = Duration.seconds(30)
  /// The interval at which an unchanged state is sent again, since the node may have been restored or told to forget the server.
  private static let repetitionInterval = Duration.seconds(60)

  private let client: AdminClient
  private let time: any TimeSource
  private let recorded = LockedValue<(state: VolumeReport, at: MonotonicInstant)?>(nil)

  init(_ client: AdminClient, time: any TimeSource) {
    self.client = client
    self.time = time
  }

  func record(_ report: VolumeReport) async throws -> VolumesDomain.Reply {
    var reply = VolumesDomain.Reply()
    let state = report.withoutStatistics
    let now = time.monotonic
    if let last = recorded.withLock({ $0 }), last.state == state, now.since(last.at) < Self.repetitionInterval
    {
      return reply
    }
    let receipt = try await VolumeServers.within(Self.timeout, time) { [client] in
      let request = try JSONValue(encoding: VolumeReports.Report(report))
      let response = try await client.perform(VolumeReports.report.route, request).response
      return try response.decoded(as: VolumeReports.Receipt.self)
    }
    recorded.withLock { $0 = receipt.isPartial ? nil : (state, now) }
    reply.events = receipt.events
    reply.isPartial = receipt.isPartial
    return reply
  }
}
