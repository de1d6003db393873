import Foundation
import TestKit
import Testing

/// A running `varve` with a port for Kafka clients.
struct KafkaProcess {
  let folder: TemporaryFolder
  let process: NodeProcess
  /// The port on 127.0.0.1.
  let port: UInt16

  var address: String { "127.0.0.1:\(port)" }

  /// - Parameters:
  ///   - settings: further settings as `KEY=VALUE`.
  ///   - configuration: the content of a configuration file.
  init(_ settings: [String] = [], configuration: String = "") throws {
    folder = try TemporaryFolder()
    let file = folder.url("varve.yaml")
    try Data(configuration.utf8).write(to: file)
    let all = ["kafka.listen=127.0.0.1:0", "admin.listen=127.0.0.1:0"] + settings
    process = try NodeProcess(
      ["serve", "--data", folder.path("data")] + (configuration.isEmpty ? [] : ["--config", file.path])
        + all.flatMap { ["--set", $0] })
    let line = process.waitForError(containing: "module=kafka msg=listening")
    let match = try #require(line?.firstMatch(of: /address=127\.0\.0\.1:(\d+)/), "it did not get ready")
    port = try #require(UInt16(match.1))
    _ = try #require(process.waitForError(containing: "node ready"))
  }

}
