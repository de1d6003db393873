import Foundation

/// A TCP proxy that stops forwarding after a number of bytes from clients, like a network that loses all
/// packets. Tests use it to interrupt a transfer.
public final class StallingProxy {
  /// The proxy's port on 127.0.0.1.
  public let port: UInt16
  private let program: SeaweedServer

  /// - Parameters:
  /// - target: the port of the server.
  /// - bytes: the number of bytes from clients after which nothing is forwarded.
  public init(to target: UInt16, stallingAfter bytes: Int) throws {
    let script = Repository.root.appendingPathComponent("Tests/System/clients/stalling_proxy.py").path
    let python = Repository.root.appendingPathComponent(".venv/bin/python").path
    program = try SeaweedServer.start(
      python, { [script, "\($0.port)", "\(target)", "\(bytes)"] }, until: { $0.logText.contains("listening") }
    )
    port = program.port
  }

  deinit { program.kill() }

  /// Waits until the proxy has stopped forwarding.
  public func waitUntilStalled() throws { try blockUntil { program.logText.contains("stalled") } }

  /// Forwards everything again, including the bytes that were held back.
  public func goOn() throws { try Data().write(to: program.folder.url("go-on")) }
}
