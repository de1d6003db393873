import CommandLine
import Configuration
import Redis
import Runtime
import TLS

/// The Redis server of Bangumi's programs.
package struct RedisServer: Sendable {
  private var address = RedisAddress(host: "127.0.0.1")
  /// Nil for a connection without TLS.
  private var tls: TLSClientContext?
  private var url: Secret?

  /// The server of this machine.
  init() {}

  init(_ url: Secret, name: String) throws {
    try self.init(parsing: url.reveal(), name: name)
    self.url = url
  }

  /// - Parameters:
  ///   - text: `redis://:password@host:6379/0`, or `rediss://…` with TLS.
  ///   - name: of the setting.
  init(parsing text: String, name: String) throws {
    let url: ServiceURL
    // The message must not contain the password.
    do { url = try ServiceURL(parsing: text, defaultPort: 6379) } catch {
      throw CommandFailure(.configuration, "\(name) \(error.phrase)")
    }
    guard url.scheme == "redis" || url.scheme == "rediss",
      let database = Int(url.path.isEmpty ? "0" : url.path)
    else {
      throw CommandFailure(.configuration, "\(name) is not an address like redis://:password@host:6379/0")
    }
    address = RedisAddress(host: url.host, port: url.port)
    address.user = url.user
    address.password = url.password
    address.database = database
    if url.scheme == "rediss" {
      do { tls = try TLSClientContext(TLSClientConfiguration()) } catch {
        throw CommandFailure(.configuration, "TLS for \(name) cannot be used: \(error)")
      }
    }
  }

  func client(on loop: EventLoop) -> RedisClient {
    RedisClient(tls: tls, on: loop) {
      var address = address
      // A reload accepts only a valid URL.
      if let url, let current = try? ServiceURL(parsing: url.reveal(), defaultPort: address.port) {
        address.user = current.user
        address.password = current.password
      }
      return address
    }
  }

  /// The URL without the account.
  var target: String {
    "\(tls == nil ? "redis" : "rediss")://\(address.host):\(address.port)/\(address.database)"
  }
}
