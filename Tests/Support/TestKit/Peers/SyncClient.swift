import Foundation

/// An identity provider with its users, and Python clients of the sync server.
public final class SyncClient {
  private static let python = Repository.root.appendingPathComponent(".venv/bin/python").path

  /// The Python program.
  public enum Script: String {
    /// Clients of users.
    case client = "sync_client_peer.py"
    /// Federation peers, and clients of their users.
    case federation = "sync_federation_peer.py"

    var path: String { Repository.root.appendingPathComponent("Tests/System/clients/\(rawValue)").path }
  }

  private let issuer: Subprocess
  /// The port of the identity provider.
  public let issuerPort: UInt16

  /// Starts an identity provider.
  public init() throws {
    issuer = try Subprocess(Self.python, [Script.client.path, "issuer"])
    let line = try issuer.next()
    guard let port = UInt16(line) else {
      throw TestFailure("the identity provider did not say where it is: \(line)")
    }
    issuerPort = port
  }

  /// Runs the scenario `what` of a client against the server on `port`, and returns its output.
  public func run(
    _ what: String, of script: Script = .client, at port: UInt16, input: String = "", authority: String? = nil
  ) throws -> String {
    let variables = authority.map { ["SYNC_AUTHORITY=\($0)"] } ?? []
    let output = try InteropProgram.run(
      "env", variables + [Self.python, script.path, what, "\(port)", "\(issuerPort)"], input: Data(input.utf8)
    )
    return String(decoding: output, as: UTF8.self)
  }

  /// Starts a client that exchanges lines with the test.
  ///
  /// - Parameter authority: the path of the CA certificate, or nil for connections without TLS.
  public static func talk(
    _ script: Script, _ arguments: [String], authority: String? = nil
  ) throws -> Subprocess {
    try Subprocess(
      python, [script.path] + arguments, environment: authority.map { ["SYNC_AUTHORITY": $0] } ?? [:])
  }
}
