import CommandLine
package import Configuration
import Core
import Crypto
import Declarations
import DeclaredProjections
import Features
import HTTP
import HTTPClient
import Runtime
import TLS

/// A service that declared projections may call.
package struct TargetConfiguration: ConfigurationSection {
  var url: Secret?
  var secret: Secret?
  var timeout = Duration.seconds(15)

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("url", \.url, .secret(bytes: 1...2048), "URL to which the rows of a `@call` are posted.")
    section.key(
      "secret", \.secret, .secret(bytes: 1...256),
      "Key for the signatures of Standard Webhooks: whsec_ and 24 to 64 bytes in base64.")
    section.key(
      "timeout", \.timeout, .duration(.milliseconds(100) ... .seconds(600)),
      "Time limit of a call, with its response.")
  }

  /// Returns the URL and the key, as they are after the last reload. No error repeats a secret.
  func checked(as name: EntryName) throws(CommandFailure) -> (url: HTTPClientURL, key: SecretBytes) {
    let section = "projections.targets.\(name.text)"
    guard let address = url.flatMap({ try? HTTPClientURL($0.reveal()) }) else {
      throw CommandFailure(
        .configuration, "\(section).url is missing, or is not a valid URL",
        hint: "an example is https://pay.example/charges")
    }
    let prefix = "whsec_"
    guard let text = secret?.reveal(), text.hasPrefix(prefix),
      let key = try? Base64.standard.decode(String(text.dropFirst(prefix.count))),
      (24...64).contains(key.count)
    else {
      throw CommandFailure(
        .configuration, "\(section).secret must be \(prefix) and 24 to 64 bytes in base64",
        hint: "`echo \(prefix)$(openssl rand -base64 32)` generates one")
    }
    return (address, SecretBytes(copying: key.readable))
  }
}

/// Posts to a target, with the signature that Standard Webhooks describes.
struct Webhook: CallTarget {
  private static let bodyBytesMaximum = 64 << 10

  private let name: EntryName
  private let configuration: TargetConfiguration
  private let time: any TimeSource
  /// Each target has connections of its own, so a slow target delays no other. A command on a stopped node has no client.
  private var client: HTTPClient?

  init(_ name: EntryName, _ configuration: TargetConfiguration, _ scope: FeatureScope) throws {
    self.name = name
    self.configuration = configuration
    self.time = scope.time
    guard scope.isServing else { return }
    var settings = HTTPClient.Configuration(name: "target-\(name.text)")
    settings.tls = try TLSClientContext()
    settings.timeouts.request = configuration.timeout
    settings.timeouts.head = configuration.timeout
    settings.timeouts.connection = configuration.timeout
    settings.connections.connectionsMaximum = 256
    let client = HTTPClient(settings, on: scope.loops, metrics: scope.metrics)
    scope.onStop { _ in await client.shutDown(within: .zero) }
    self.client = client
  }

  func post(_ body: ByteBuffer, id: String) async -> DueWork.Response {
    guard let client else { preconditionFailure("only a serving node makes calls") }
    var outcome = DueWork.Response()
    do {
      let response = try await client.execute(try request(with: body, id: id))
      outcome.status = response.status.code
      outcome.body = try await response.collect(limit: Self.bodyBytesMaximum)
    } catch {
      outcome.failure = "\(error)"
    }
    return outcome
  }

  private func request(with body: ByteBuffer, id: String) throws -> HTTPClientRequest {
    let (url, key) = try configuration.checked(as: name)
    let seconds = String(time.wall.seconds)
    var signed = ByteBuffer("\(id).\(seconds).")
    signed.append(body)
    let signature = HMAC<SHA256>.code(of: signed.readable, key: key).withBytes { Base64.standard.encode($0) }
    var request = HTTPClientRequest(.post, url, body: .bytes(body))
    request.fields.append("content-type", "application/json")
    request.fields.append("idempotency-key", id)
    request.fields.append("webhook-id", id)
    request.fields.append("webhook-timestamp", seconds)
    request.fields.append("webhook-signature", "v1,\(signature)")
    return request
  }
}
