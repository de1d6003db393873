import Core
import Glibc
import HTTP
import Runtime

/// The proxy for `https` requests that `HTTPS_PROXY` names. It only carries a tunnel (RFC 9110 section 9.3.6), so TLS ends at the server.
struct OutboundProxy {
  let url: HTTPClientURL
  private let authorization: String?

  /// Returns nil if the host is reached directly.
  init?(for host: String) throws(NetworkError) {
    guard let text = Self.variable("https_proxy"), !Self.isExempt(host) else { return nil }
    let rest = text.dropFirst(text.hasPrefix("http://") ? 7 : 0)
    let sign = rest.lastIndex(of: "@")
    let address = sign.map { rest[$0...].dropFirst() } ?? rest
    let user = ByteBuffer(rest[..<(sign ?? rest.startIndex)].utf8).withReadableBytes {
      PercentEncoding.decode($0)
    }
    // The message must not quote the value, which may have a password.
    guard !rest.dropLast().contains("/"), let user, let url = try? HTTPClientURL("http://\(address)") else {
      throw Self.failure("HTTPS_PROXY is not of the form http://[USER:PASSWORD@]HOST:PORT")
    }
    let bytes = ByteBuffer(user)
    self.url = url
    authorization = user.isEmpty ? nil : Base64.standard.encode(bytes.readable)
  }

  private static func variable(_ name: String) -> String? {
    [name, name.uppercased()].compactMap { (name: String) in getenv(name).map { String(cString: $0) } }.first
    { !$0.isEmpty }
  }

  private static func isExempt(_ host: String) -> Bool {
    let address = IPAddress(host)
    if host == "localhost" || address?.isLoopback == true { return true }
    let entries = (variable("no_proxy") ?? "").lowercased().split { $0 == "," || $0 == " " }
    return entries.contains { entry in
      if entry == "*" { return true }
      if let address { return NetworkPrefix(String(entry))?.contains(address) == true }
      return ".\(host)".hasSuffix(".\(entry.drop { $0 == "*" || $0 == "." })")
    }
  }

  private static func failure(_ reason: String) -> NetworkError {
    .tls(.handshake(reason: reason, alert: nil))
  }

  func openTunnel(
    on connection: inout Connection, to host: String, port: UInt16, until deadline: MonotonicInstant
  ) async throws(NetworkError) {
    let target = host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
    let proof = authorization.map { "Proxy-Authorization: Basic \($0)\r\n" } ?? ""
    connection.write(ByteBuffer("CONNECT \(target) HTTP/1.1\r\nHost: \(target)\r\n\(proof)\r\n"))
    try await connection.flush(until: deadline)
    var parser = HTTP1ResponseParser()
    while try await connection.receive(until: deadline) > 0 {
      let response: HTTP1ResponseMessage?
      do { response = try parser.next(from: &connection.input, requestMethod: .connect) } catch {
        throw Self.failure("the proxy \(url.authority) has sent a malformed response: \(error)")
      }
      guard let status = response?.head.status.code else { continue }
      guard status / 100 == 2 else {
        throw Self.failure("the proxy \(url.authority) has refused the tunnel with the status \(status)")
      }
      // In TLS the client sends first, so nothing follows the head.
      if connection.input.isEmpty { return }
      break
    }
    throw Self.failure("the proxy \(url.authority) has sent no valid response")
  }
}
