import Core
import Disk
import HTTP
import HTTPServer
import Needles

/// Formatting of HTML.
enum HTMLWriter {
  /// A table with a heading. All texts are escaped.
  static func table(_ title: String, _ columns: [String], _ rows: [[String]]) -> String {
    let head = columns.map { "<th>\($0.escapedForHTML)</th>" }.joined()
    let body = rows.map { "<tr>" + $0.map { "<td>\($0.escapedForHTML)</td>" }.joined() + "</tr>\n" }.joined()
    return "<h2>\(title.escapedForHTML)</h2>\n<table>\n<tr>\(head)</tr>\n\(body)</table>\n"
  }

  /// A number of bytes for people, such as `1.5 GiB`.
  static func size(_ bytes: UInt64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]
    var value = Double(bytes)
    var unit = 0
    while value >= 1024, unit < units.count - 1 {
      value = value / 1024
      unit = unit + 1
    }
    return unit == 0 ? "\(bytes) B" : "\((value * 100).rounded() / 100) \(units[unit])"
  }
}

extension VolumeHTTPHandler {
  private static let style = """
    body { font: 15px/1.5 sans-serif; margin: 2em auto; max-width: 70em; padding: 0 1em }
    table { border-collapse: collapse; width: 100% } th, td { text-align: left; padding: .2em .8em .2em 0 }
    tr { border-bottom: 1px solid #ddd }
    """

  /// Responds to `/ui/index.html` with a page that refers to no other server.
  func respondWithPage(_ exchange: inout Exchange) async throws(HTTPError) {
    let disks = server.store.locations.map { location in
      let space = location.space
      let used = space.totalBytes == 0 ? 0 : 100 - space.availableBytes * 100 / space.totalBytes
      return [
        location.settings.path.string, location.settings.diskType, HTMLWriter.size(space.totalBytes),
        HTMLWriter.size(space.availableBytes), "\(used)%",
      ]
    }
    let volumes = server.store.summaries.sorted { $0.id < $1.id }.map { volume in
      let counts = volume.statistics.counts
      return [
        "\(volume.id)", volume.collection, volume.diskType, HTMLWriter.size(counts.storedBytes),
        "\(counts.stored)",
        "\(counts.deleted) / \(HTMLWriter.size(counts.deletedBytes))", "\(volume.ttl)",
        volume.statistics.isWritable ? "no" : "yes", "\(volume.version)",
      ]
    }
    let shards = server.shards.summaries.map { volume in
      [
        "\(volume.id)", volume.collection, volume.diskType,
        volume.shards.map { "\($0.number)" }.joined(separator: " "), "\(volume.counts)",
        HTMLWriter.size(UInt64(volume.shards.reduce(0) { $0 + $1.bytes })), "\(volume.needles)",
        "\(volume.deletedNeedles)",
      ]
    }
    let shardTable =
      shards.isEmpty
      ? ""
      : HTMLWriter.table(
        "Erasure Coding Shards",
        ["Id", "Collection", "Disk", "Shards", "Of", "Size", "Files", "Trash"], shards)
    let title = "SeaweedFS \(server.versionText)".escapedForHTML
    let page = """
      <!doctype html>
      <html lang="en">
      <head><meta charset="utf-8"><title>\(title)</title><style>\(Self.style)</style></head>
      <body>
      <h1><img src="/seaweedfsstatic/seaweed50x50.png" alt="" height="32"> Volume server <small>\(title)</small></h1>
      \(HTMLWriter.table("Disk Stats", ["Path", "Disk", "Total", "Free", "Usage"], disks))
      \(HTMLWriter.table("System Stats", ["Name", "Value"], systemRows))
      \(HTMLWriter.table(
        "Volumes", ["Id", "Collection", "Disk", "Data Size", "Files", "Trash", "TTL", "Read Only", "Version"], volumes))
      \(shardTable)
      </body>
      </html>

      """
    try await exchange.respond(
      HTTPResponse(contentType: "text/html; charset=utf-8", body: ByteBuffer(page)))
  }

  private var systemRows: [[String]] {
    [
      ["Address", server.identity.address], ["Master", server.master.current.description],
      ["Receives heartbeats", server.master.isBeating ? "yes" : "no"],
      ["Other masters", server.master.seeds.map(\.description).joined(separator: ", ")],
    ]
  }
}

/// The icon and the logo, at the paths that clients of SeaweedFS request.
enum StaticFiles {
  private static func file(_ type: String, _ base64: String) -> HTTPResponse {
    do {
      return HTTPResponse(contentType: type, body: try Base64.standard.decode(base64))
    } catch {
      preconditionFailure("an embedded file is not Base64: \(error)")
    }
  }

  private static let logo = file(
    "image/png",
    "iVBORw0KGgoAAAANSUhEUgAAADIAAAAyAgMAAABjUWAiAAAADFBMVEUrOkJffYzJpmvo2bWwb+sAAAAAhklEQVR42u3RIRbEMAgE0DHVvVoNpq"
      + "eLxvRqMTVrKAvLkL1DR2XeF4QHUBGRo96bFxkNcupoUM2WkK0gGqGaViYIetkEwazb5cUOEOyWbAHxT4IHIMQGC2QrwETD7vMIMZ3g8V8X2Oe3"
      + "e0DtnuBZIGSFaAXf1uBZIBvfvt/oU/Aq743+b/QAtLYycxhyeAQAAAAASUVORK5CYII=")
  private static let icon = file(
    "image/x-icon",
    "AAABAAEAEBAAAAEAAgCNAAAAFgAAAIlQTkcNChoKAAAADUlIRFIAAAAQAAAAEAIDAAAAYp0X8gAAAAxQTFRFKzpCX32MyaZr6Nm1sG/rAAAAAD"
      + "xJREFUeNodiyECwCAQw2LQ+xrmDK+bjuF1091BZZoAFIySWooa3CnyNa9J4InEF+RunGd14S12F8dO2z9KFh0+D4xH7wAAAABJRU5ErkJggg=="
  )

  /// - Returns: nil when there is no file at `path`.
  static func response(to path: UnsafeRawBufferPointer) -> HTTPResponse? {
    func isAt(_ text: StaticString) -> Bool {
      path.elementsEqual(UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
    }
    if isAt("/favicon.ico") || isAt("/seaweedfsstatic/favicon.ico") { return icon }
    return isAt("/seaweedfsstatic/seaweed50x50.png") ? logo : nil
  }

  /// Responds to a request of any method.
  static func respond(to exchange: inout Exchange) async throws(HTTPError) {
    if let file = exchange.request.withPath(response) { return try await exchange.respond(file) }
    switch exchange.request.path {
    case "/seaweedfsstatic":
      try await exchange.respond(HTTPResponse(307, fields: ["Location": "/seaweedfsstatic/"]))
    case "/seaweedfsstatic/":
      let links = ["favicon.ico", "seaweed50x50.png"].map { "<a href=\"\($0)\">\($0)</a>\n" }.joined()
      let page = ByteBuffer("<!doctype html>\n<pre>\n\(links)</pre>\n")
      try await exchange.respond(HTTPResponse(contentType: "text/html; charset=utf-8", body: page))
    default:
      exchange.fields.append("X-Content-Type-Options", "nosniff")
      try await exchange.respond(HTTPResponse(404, text: "404 page not found\n"))
    }
  }
}
