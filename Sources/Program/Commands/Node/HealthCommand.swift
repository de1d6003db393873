import CommandLine
import Configuration
import Core
import Disk
import Glibc
import HTTP
import HTTPClient
import JSON
import Node
import Operations
import Runtime
import TLS

struct HealthCommand: DataCommand {
  static let about = CommandDescription(
    "health", "Check that a node is alive or ready, for containers and scripts.",
    purpose: """
      The command requests /healthz, or /readyz with --ready, and needs no token. Without --address it uses the socket \
      in the data directory. If the socket is not accessible and --data is not given, it uses admin.listen of the \
      configuration, without verifying a certificate.
      """,
    examples: [
      CommandExample("varve health --ready", "Check that the node on ./data serves clients."),
      CommandExample("varve health --address https://lake.example:7070", "Check that another node is alive."),
    ],
    exitCodes: [.unhealthy])

  private static let responseBytesMaximum = 1 << 20

  private struct Target {
    var url = "http://localhost"
    /// The address to connect to instead of the host of the URL.
    var socket: SocketAddress?
  }

  var configuration = ConfigurationOptions()
  var needsReady = false
  var address: String?
  var timeout = Duration.seconds(5)
  var authoritiesFile, certificateFile, keyFile: String?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    let file = ValueFormat<String>.path.placeholder("FILE")
    arguments.group(\.configuration)
    arguments.flag("ready", \.needsReady, "Also fail while the node starts, drains or cannot serve clients.")
    arguments.option(
      "address", \.address, .string(bytes: 1...2000).placeholder("ADDRESS"),
      "Admin port: a URL, host:port or unix:/path.")
    arguments.option(
      "timeout", \.timeout, .duration(.milliseconds(10) ... .seconds(3600)), "Time for the response.")
    arguments.option(
      "tls-ca", \.authoritiesFile, file, "CA certificates for --address; default: those of the system.")
    arguments.option("tls-certificate", \.certificateFile, file, "Client certificate.")
    arguments.option("tls-key", \.keyFile, file, "Key of the client certificate; default: in the same file.")
    arguments.rule("--tls-ca is for --address") { $0.authoritiesFile == nil || $0.address != nil }
    arguments.rule("--tls-key needs --tls-certificate") { $0.keyFile == nil || $0.certificateFile != nil }
  }

  private var wanted: String { needsReady ? "ready" : "alive" }

  func execute(_ console: Console) async throws {
    do {
      if let address { try await check(try Self.target(address)) } else { try await checkOwnNode(console) }
    } catch {
      throw CommandFailure(.unhealthy, TerminalText.sanitized("\(error)"))
    }
    try console.print(wanted)
  }

  private static func target(_ address: String) throws -> Target {
    if address.hasPrefix("unix:") { return Target(socket: try SocketAddress(address)) }
    let url = address.hasSuffix("/") ? String(address.dropLast()) : address
    return Target(url: url.contains("/") ? url : "http://\(url)")
  }

  private func checkOwnNode(_ console: Console) async throws {
    let node = configuration.data == nil ? try configuration.load(console).value : nil
    let socket = CommandSocket(
      in: FilePath(node?.data ?? configuration.data ?? NodeConfiguration.defaultData))
    defer { withExtendedLifetime(socket) {} }
    guard let node, let first = node.admin.addresses.first, access(socket.path.string, W_OK) != 0
    else {
      return try await check(Target(socket: socket.address))
    }
    // Linux takes 0.0.0.0 and :: for this machine.
    let port = try SocketAddress(resolving: first, key: "admin.listen")
    try await check(Target(url: "\(node.hasTLS(on: .admin) ? "https" : "http")://localhost", socket: port))
  }

  private func check(_ target: Target) async throws {
    let url = try HTTPClientURL(target.url + (needsReady ? "/readyz" : "/healthz"))
    var settings = HTTPClient.Configuration(name: "health")
    settings.usesProxy = false
    settings.address = target.socket
    settings.version = .http11
    settings.retries.attemptsMaximum = 1
    settings.timeouts.request = timeout
    if url.scheme == .https {
      var tls = TLSClientConfiguration(trust: authoritiesFile.map { .authorities(file: $0) } ?? .system)
      // The certificate has the node's public name. The request stays on this machine, and contains no secret.
      if address == nil { tls.trust = .dangerouslyAcceptAnyCertificate }
      tls.identity = certificateFile.map { TLSIdentity(certificateFile: $0, keyFile: keyFile ?? $0) }
      settings.tls = try TLSClientContext(tls)
    }
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    let client = HTTPClient(settings, on: group)
    try await withCleanup {
      let response: HTTPClientResponse
      do { response = try await client.execute(HTTPClientRequest(.get, url)) } catch {
        // With a socket, the host of the URL is a mere label.
        let cause =
          if case .cannotConnect(_, let cause)? = error as? HTTPClientError { "\(cause)" } else { "\(error)" }
        throw CommandFailure(
          .unhealthy, "no response from \(target.socket?.description ?? target.url): \(cause)")
      }
      let body = try await response.collect(limit: Self.responseBytesMaximum)
      if response.status == 200 { return }
      throw CommandFailure(
        .unhealthy,
        response.status == 503 ? "the node is not \(wanted)" : "\(url) responded with \(response.status)",
        hint: Self.reasons(in: body) ?? "`varve status` shows the details")
    } cleanup: {
      await group.shutdown()
    }
  }

  private static func reasons(in body: ByteBuffer) -> String? {
    // Only the admin port responds with JSON.
    let components = (try? JSONValue(parsing: body.readable))?["components"]?.array
    return components?.compactMap { component -> String? in
      guard let name = component["name"]?.string, let reason = component["reason"]?.string else { return nil }
      return "\(name): \(reason)"
    }.joined(separator: "; ")
  }
}
