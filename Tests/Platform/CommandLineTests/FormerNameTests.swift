import CommandLine
import Testing

private struct Fetch: Command {
  static let about = CommandDescription("fetch", "Fetch records.")

  var end = 0
  var isQuiet = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option("to", \.end, .integer(0...9), "Last record.")
    arguments.formerName("--as-of", of: "--to")
    arguments.flag("quiet", \.isQuiet, "Print less.")
    arguments.formerName("-s", of: "--quiet")
  }

  func run(_ console: Console) async throws { try console.print("\(end) \(isQuiet)") }
}

private let program = Program(
  name: "varve", version: "1", summary: "A store.", environmentPrefix: "VARVE_",
  commands: [
    .group("log", "Read the log.", [.command(Fetch.self).formerly("log get").formerly("topic read")])
      .formerly("events"),
    .command(Fetch.self).listed(under: "Commands of other programs"),
  ])

@Suite("Former names and headings") struct FormerNameTests {
  @Test(
    arguments: [
      ("log fetch --to 3", "3 false", ""),
      ("log get --to 3", "3 false", "`varve log get` is now `varve log fetch`"),
      ("topic read", "0 false", "`varve topic read` is now `varve log fetch`"),
      ("--color never events fetch", "0 false", "`varve events` is now `varve log`"),
      ("log fetch --as-of=4", "4 false", "--as-of is now --to"),
      ("log fetch -ss", "0 true", "-s is now --quiet"),
    ])
  func formerNamesWorkWithAWarning(line: String, printed: String, warning: String) async {
    let (output, errors) = (CapturedOutput(), CapturedOutput())
    let code = await program.run(line.split(separator: " ").map(String.init), environment: [:]) { _ in
      Console(output: output, errors: errors)
    }
    #expect(code == .success && output.text == printed + "\n")
    #expect(errors.text == (warning.isEmpty ? "" : "varve: warning: \(warning)\n"))
  }

  @Test(arguments: ["topic", "topic write", "get", "log fetch --to 1 --as-of 2"])
  func otherLinesAreRefused(line: String) {
    #expect(throws: CommandLineError.self) {
      try program.parse(line.split(separator: " ").map(String.init), environment: [:])
    }
  }

  @Test func helpHasHeadingsAndNoFormerNames() throws {
    let root = try #require(program.helpPage([])).text(width: 80)
    #expect(root.contains("Commands:\n  log          Read the log.\n  completions"))
    #expect(root.contains("\nCommands of other programs:\n  fetch  Fetch records.\n"))
    #expect(!root.contains("events") && !program.completionScript(for: .bash).contains("as-of"))
  }
}
