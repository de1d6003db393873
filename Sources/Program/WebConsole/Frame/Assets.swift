import Core
import Crypto
import HTTP
import HTTPServer
import Runtime
import WebConsoleAssets

/// The style sheet, the scripts and the icons, which are compiled into the program.
enum Assets {
  static let section = Section(
    nil, routes: [.open(.get, "/assets/{digest}/{name}") { _, exchange in try await respond(to: &exchange) }])

  static let icons = link("icons.svg")

  /// All assets share one digest, so that a module can import another by its name.
  static func link(_ name: String) -> Link { Link("assets", digest, name) }

  private static let files: [String: ByteBuffer] = {
    var files = [String: ByteBuffer]()
    var next = console_assets()
    while let name = next.pointee.name.map({ String(cString: $0) }), let text = next.pointee.text {
      // The style sheets become one, which saves requests.
      files[name.hasSuffix(".css") ? "console.css" : name, default: ByteBuffer()].append(
        String(cString: text))
      next += 1
    }
    return files
  }()

  private static let digest: String = {
    let all = files.sorted { $0.key < $1.key }.reduce(into: ByteBuffer()) { $0.append($1.value) }
    return String("\(SHA256.hash(all))".prefix(12))
  }()

  private static let compressed = Result {
    try files.mapValues { try ContentEncoder.encode($0, as: .gzip, level: 9) }
  }

  private static func respond(to exchange: inout Exchange) async throws {
    let path = try exchange.request.pathSegments()
    let name = path[2]
    let acceptsGzip = exchange.request.acceptsGzip
    guard let body = try (acceptsGzip ? compressed.get() : files)[name] else { throw HTTPError.notFound() }
    // During an upgrade, a load balancer may send the request for another release's asset here. That must not be cached.
    if path[1] == digest { exchange.fields.set("Cache-Control", "public, max-age=31536000, immutable") }
    if acceptsGzip { exchange.fields.append("Content-Encoding", "gzip") }
    exchange.fields.append("Vary", "Accept-Encoding")
    let type =
      name.hasSuffix(".css") ? "text/css" : name.hasSuffix(".js") ? "text/javascript" : "image/svg+xml"
    try await exchange.respond(HTTPResponse(contentType: "\(type); charset=utf-8", body: body))
  }
}
