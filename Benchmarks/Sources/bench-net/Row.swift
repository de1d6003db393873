import Foundation
import Measure
import TestKit

/// An HTTP row: CPU time per request with HTTP/1.1, HTTP/1.1 over TLS 1.3, or HTTP/2.
struct Row {
  /// The protocol.
  enum Manner {
    case plain, tls
    /// With the given number of concurrent requests on a connection.
    case http2(streams: Int)
  }

  let name: String
  let ourPath: String
  let peerPath: String
  let connections: Int
  var manner = Manner.plain
  var isBesideNghttpd = false

  static let all = [
    Row(name: "http1-1k-memory", ourPath: "/memory/1k", peerPath: "/1k", connections: 64),
    Row(name: "http1-1k-file", ourPath: "/1k", peerPath: "/1k", connections: 64),
    Row(name: "http1-64k-file", ourPath: "/64k", peerPath: "/64k", connections: 64),
    Row(name: "http1-1m-file", ourPath: "/1m", peerPath: "/1m", connections: 16),
    Row(name: "tls-1k-memory", ourPath: "/memory/1k", peerPath: "/1k", connections: 64, manner: .tls),
    Row(name: "tls-1k-file", ourPath: "/1k", peerPath: "/1k", connections: 64, manner: .tls),
    Row(name: "tls-64k-file", ourPath: "/64k", peerPath: "/64k", connections: 64, manner: .tls),
    Row(name: "tls-1m-file", ourPath: "/1m", peerPath: "/1m", connections: 16, manner: .tls),
    Row(
      name: "http2-1k-memory-nginx", ourPath: "/memory/1k", peerPath: "/1k", connections: 4,
      manner: .http2(streams: 100)),
    Row(
      name: "http2-1k-file-nginx", ourPath: "/1k", peerPath: "/1k", connections: 4,
      manner: .http2(streams: 100)),
    Row(
      name: "http2-1k-file-nghttpd", ourPath: "/1k", peerPath: "/1k", connections: 4,
      manner: .http2(streams: 100), isBesideNghttpd: true),
  ]

  /// Results of one run of the load generator.
  private struct Cost {
    /// CPU time of the server per request.
    let nanoseconds: Double
    let requests: Int
    /// 99th percentile of the latency, if the load generator reports it.
    let p99: Double?
  }

  func measure(_ servers: Servers, seconds: Int) throws {
    let ours = try servers.ours()
    let peer = try isBesideNghttpd ? servers.nghttpd() : servers.nginx()
    // Warm up connections, caches and open files of both servers.
    _ = try cost(ours, ourPath, seconds: 1)
    _ = try cost(peer, peerPath, seconds: 1)
    var mine: [Cost] = []
    var theirs: [Cost] = []
    var allocations = 0
    for _ in 0..<turns {
      let before = try ours.allocations()
      mine.append(try cost(ours, ourPath, seconds: seconds))
      allocations += try ours.allocations() - before
      theirs.append(try cost(peer, peerPath, seconds: seconds))
    }
    Comparison(name, ours: mine.map(\.nanoseconds), peer: theirs.map(\.nanoseconds))
      .report(peerName: isBesideNghttpd ? "nghttpd" : "nginx")
    var line =
      "  \(mine.reduce(0) { $0 + $1.requests }) requests, \(allocations) allocations, connecting included"
    let our99 = mine.compactMap(\.p99)
    let their99 = theirs.compactMap(\.p99)
    if !our99.isEmpty, !their99.isEmpty {
      line += "; p99 \(median(our99)) µs vs \(median(their99)) µs"
    }
    print(line)
  }

  private func cost(_ server: ServerProcess, _ path: String, seconds: Int) throws -> Cost {
    let before = try server.cpuNanoseconds()
    let requests: Int
    var p99: Double?
    switch manner {
    case .plain, .tls:
      let url =
        if case .tls = manner { "https://127.0.0.1:\(server.tlsPort)" } else {
          "http://127.0.0.1:\(server.port)"
        }
      let load = try WrkLoad.run(url: url + path, connections: connections, seconds: seconds)
      requests = load.requests
      p99 = load.p99Microseconds
    case .http2(let streams):
      requests = try H2Load.run(
        url: "http://127.0.0.1:\(server.http2Port)\(path)", connections: connections, streams: streams,
        seconds: seconds
      ).requests
    }
    let spent = try server.cpuNanoseconds() - before
    return Cost(nanoseconds: Double(spent) / Double(requests), requests: requests, p99: p99)
  }
}

/// Result of wrk, the load generator for HTTP/1.1, with one thread on core 1 so that the client's scheduling does not
/// affect the result.
struct WrkLoad {
  let requests: Int
  let p99Microseconds: Double

  static func run(url: String, connections: Int, seconds: Int) throws -> WrkLoad {
    let text = try Subprocess.load([
      "wrk", "-t1", "--latency", "-c\(connections)", "-d\(seconds)s", "-H", "User-Agent: wrk", "-H",
      "Accept: */*", url,
    ]).rest()
    guard let match = text.firstMatch(of: /(\d+) requests in/), let requests = Int(match.1), requests > 0
    else { throw BenchmarkFailure("wrk failed: \(text)") }
    // Error responses and failed connections would be fast and meaningless.
    if text.contains("Non-2xx") || text.contains("Socket errors") { throw BenchmarkFailure(text) }
    let units = ["us": 1.0, "ms": 1e3, "s": 1e6]
    guard let latency = text.firstMatch(of: /99%\s+([0-9.]+)(us|ms|s)/), let figure = Double(latency.1),
      let unit = units[String(latency.2)]
    else { throw BenchmarkFailure("wrk reported no p99: \(text)") }
    return WrkLoad(requests: requests, p99Microseconds: figure * unit)
  }
}

/// Result of h2load, the load generator for HTTP/2, with one thread on core 1.
struct H2Load {
  let requests: Int

  /// - Parameter body: a file to send with each request, by POST.
  static func run(
    url: String, connections: Int, streams: Int, seconds: Int, body: String? = nil, fields: [String] = []
  ) throws -> H2Load {
    let command = ["h2load", "-t1", "-c\(connections)", "-m\(streams)", "--duration=\(seconds)"]
    let options = (body.map { ["-d", $0] } ?? []) + fields.flatMap { ["-H", $0] }
    let text = try Subprocess.load(command + options + [url]).rest()
    // Error responses would be fast and meaningless. (h2load may count the last response in only one of its two
    // totals.)
    guard let match = text.firstMatch(of: /(\d+) succeeded, 0 failed/), let succeeded = Int(match.1),
      succeeded > 0,
      text.contains(" 2xx, 0 3xx, 0 4xx, 0 5xx")
    else { throw BenchmarkFailure("h2load failed: \(text)") }
    return H2Load(requests: succeeded)
  }
}
