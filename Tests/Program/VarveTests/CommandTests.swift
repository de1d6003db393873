// The built `varve` on the command line: output, messages and exit codes.

import Foundation
import TestKit
import Testing

@Suite("The varve command") struct CommandTests {
  @Test func helpAndVersionSucceedAtEveryLevel() throws {
    for arguments in [["--help"], ["config", "--help"], ["config", "show", "--help"], ["serve", "--help"]] {
      let (ending, output) = try NodeProcess(arguments).wait()
      #expect(ending == .exited(0))
      #expect(output.hasPrefix("Usage: varve "))
    }
    let (ending, output) = try NodeProcess(["--version"]).wait()
    #expect(ending == .exited(0))
    #expect(output.wholeMatch(of: /varve \d+\.\d+\.\d+\n/) != nil)
  }

  @Test(
    "A mistake is answered with what was meant, and exit code 64",
    arguments: [
      (["srve"], "did you mean serve?"), (["config", "shwo"], "did you mean show?"),
      (["config", "show", "--formt=json"], "did you mean --format?"), ([], "needs a command"),
      (["nonsense", "--help"], #"varve has no command "nonsense""#),
      (["log", "nonsense", "--help"], #"varve log has no command "nonsense""#),
    ])
  func mistakes(arguments: [String], expected: String) throws {
    let process = try NodeProcess(arguments)
    let (ending, output) = process.wait()
    #expect(ending == .exited(64))
    #expect((process.errorLines.joined(separator: "\n") + output).contains(expected))
  }

  @Test func everyMistakeInTheFileIsReportedWithItsLineAndWhatIsAccepted() throws {
    let folder = try TemporaryFolder()
    let yaml = "admin:\n  listn: 127.0.0.1:1\nlog:\n  format: xml\nruntime: {loops: many}\n"
    try yaml.write(toFile: folder.path("varve.yaml"), atomically: true, encoding: .utf8)
    for command in [["config", "show"], ["serve"]] {
      let process = try NodeProcess(
        command + ["--config", "varve.yaml", "--data", folder.path("data")],
        in: URL(fileURLWithPath: folder.path))
      #expect(process.wait().ending == .exited(78))
      let errors = process.errorLines.joined(separator: "\n")
      #expect(errors.contains("varve.yaml:2:"))
      #expect(errors.contains("did you mean listen?") || errors.contains("did you mean admin.listen?"))
      #expect(errors.contains("varve.yaml:4:"))
      #expect(errors.contains("logfmt, json"))
      #expect(errors.contains("varve.yaml:5:"))
      #expect(errors.contains("an integer from 0 to 1024"))
    }
    #expect(
      !FileManager.default.fileExists(atPath: folder.path("data")), "a refused start leaves nothing behind")
  }

  @Test func laterSourcesOverrideEarlierOnesAndSayWhoTheyAre() throws {
    let folder = try TemporaryFolder()
    try "runtime:\n  loops: 2\n  blocking_threads: 3\n".write(
      toFile: folder.path("v.yaml"), atomically: true, encoding: .utf8)
    let (ending, output) = try NodeProcess(
      ["config", "show", "--config", folder.path("v.yaml"), "--set", "runtime.blocking_threads=9"],
      environment: ["VARVE_RUNTIME_LOOPS": "5", "VARVE_RUNTIME_BLOCKING_THREADS": "7"]
    ).wait()
    #expect(ending == .exited(0))
    #expect(output.contains(/runtime\.loops = 5 +# .*VARVE_RUNTIME_LOOPS/))
    #expect(output.contains(/runtime\.blocking_threads = 9 +# .*--set/))
  }

  @Test func deprecatedKeysWorkWithAWarning() throws {
    let folder = try TemporaryFolder()
    let file = folder.path("varve.yaml")
    let yaml = """
      event_log: {upkeep_interval: 7s}
      admin: {timeouts: {answer: 7s, sign_of_life: 8s}}
      sync: {federation: {seal_file: /kek}}
      """
    try yaml.write(toFile: file, atomically: true, encoding: .utf8)
    let process = try NodeProcess(
      ["config", "show", "--config", file, "--set", "admin.timeouts.silence=9s"],
      environment: ["VARVE_GRPC_TIMEOUTS_ANSWER": "10s"])
    let (ending, output) = process.wait()
    #expect(ending == .exited(0))
    let expected = [
      "event_log.maintenance_interval": "7s", "admin.timeouts.response": "7s",
      "admin.timeouts.keepalive_timeout": "8s", "admin.timeouts.keepalive_interval": "9s",
      "grpc.timeouts.response": "10s", "sync.federation.key_encryption_key_file": "/kek",
    ]
    for (key, value) in expected {
      #expect(output.contains("\(key) = \(value) "), "\(key)")
      #expect(process.errorLines.count { $0.hasSuffix(": is deprecated: use \(key)") } == 1, "\(key)")
    }
    #expect(process.errorLines.count == expected.count)
  }

  @Test(
    "A command warns once of a deprecated key",
    arguments: [["log", "topic", "list"], ["cluster", "status"], ["projections", "list"]])
  func oneWarning(command: [String]) throws {
    let bench = try LogCommandFixture()
    try #require(try bench.run(["cluster", "init", "lake", "--data", bench.data]).code == 0)
    let outcome = try bench.run(
      command + ["--data", bench.data, "--set", "event_log.upkeep_interval=9s"])
    #expect(outcome.code == 0)
    #expect(
      outcome.errors
        == "varve: warning: flag --set event_log.upkeep_interval: event_log.upkeep_interval: is deprecated: use event_log.maintenance_interval\n"
    )
  }

  @Test func theKeyTableInTheDocsIsWhatTheSchemaPrints() throws {
    let printed = try NodeProcess(["config", "schema", "--format", "markdown"]).wait().output
    let page = try String(
      contentsOf: Repository.root.appendingPathComponent("docs/reference/configuration-keys.md"),
      encoding: .utf8)
    #expect(
      page == printed,
      "run: varve config schema --format markdown > docs/reference/configuration-keys.md"
    )
  }

  @Test(
    "Completions are offered for every shell", arguments: ["bash", "zsh", "fish"])
  func completions(shell: String) throws {
    let (ending, output) = try NodeProcess(["completions", shell]).wait()
    #expect(ending == .exited(0))
    #expect(output.contains("varve") && output.contains("config"))
  }
}
