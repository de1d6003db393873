import HTTP
import HTTPServer
import Runtime

/// Keeps some connections of the admin port for probes and scrapes. Otherwise streams and slow uploads could take them all, and a
/// supervisor would restart a healthy node. Idle connections do not count, because the server closes them when it needs their places.
final class ProbeReserve: Sendable {
  private static let reservedMaximum = 16

  private let busyMaximum: Int
  /// The number of requests on each busy connection. HTTP/2 allows several.
  private let requests = LockedValue<[ObjectIdentifier?: Int]>([:])

  init(connections: Int) { busyMaximum = connections - min(Self.reservedMaximum, connections / 4) }

  /// Passes a request that is not a probe to its handler, or refuses it and closes its connection.
  func pass(_ exchange: inout Exchange, to handler: any HTTPHandler) async throws(HTTPError) {
    let accepted = exchange.accepted
    let connection = accepted.map { ObjectIdentifier($0) }
    let isAdmitted = requests.withLock { requests in
      guard requests[connection] != nil || requests.count < busyMaximum else { return false }
      requests[connection, default: 0] += 1
      return true
    }
    guard isAdmitted else { throw refusal }
    defer { requests.withLock { $0[connection] = $0[connection].flatMap { $0 > 1 ? $0 - 1 : nil } } }
    try await handler.respond(to: &exchange)
  }

  private var refusal: HTTPError {
    var error = HTTPError(
      503, code: "too_many_connections",
      "\(busyMaximum) connections of the admin port are busy, and the others are kept for probes; try again, or raise listeners.connections_maximum and the limit of open files"
    )
    error.fields.append("Retry-After", "1")
    error.connection = .close
    return error
  }
}
