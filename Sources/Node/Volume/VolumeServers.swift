import AdminGateway
import CommandLine
package import Configuration
import Core
import HTTP
import HTTPClient
import JSON
import Runtime
import TLS

package struct VolumeServersConfiguration: ConfigurationSection {
  package var urls: [String] = []
  package var token: Secret?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "urls", \.urls, of: .string(bytes: 1...2048), count: 0...100,
      "URLs of their metrics ports. Without any, the node shows the map in its own log.")
    section.key("token", \.token, .secret(bytes: 16...4096), "The token in their -adminTokenFile.")
  }
}

/// The volume servers of `volume_servers.urls`. A running node asks them for their maps on each request, and stores nothing.
struct VolumeServers: Sendable {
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
            call.warn("the volume server at \(url) is left out: \((error as? Problem)?.detail ?? "\(error)")")
            return []
          }
        }
      }
      var all: [Item] = []
      for await items in group { all += items }
      return all
    }
  }

  private static func items<Item: Codable & Sendable>(
    of route: OperationRoute, volume: UInt32?, from client: AdminClient, time: any TimeSource
  ) async throws -> [Item] {
    try await withThrowingTaskGroup(of: [Item].self) { group in
      group.addTask {
        var (selection, items) = (VolumeOperations.Selection(volume: volume), [Item]())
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
      group.addTask {
        try await time.sleep(for: timeout)
        throw CommandFailure(.unavailable, "it has not responded in time")
      }
      defer { group.cancelAll() }
      return try await group.next() ?? []
    }
  }
}

extension OperatedNode {
  var volumeServers: VolumeServers? { serving?.context.provided(VolumeServers.self).first }
}
