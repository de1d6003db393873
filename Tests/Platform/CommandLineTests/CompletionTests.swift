import CommandLine
import Foundation
import TestKit
import Testing

/// Runs a shell, and returns what it prints.
private func run(_ shell: String, _ arguments: [String], in folder: URL? = nil) throws -> String {
  try Subprocess(shell, arguments, in: folder?.path, input: .null, errors: .pipe).rest()
}

/// Runs `body` with a temporary folder that contains a file and a folder.
private func withFolder(_ body: (URL) throws -> Void) throws {
  let folder = try TemporaryFolder()
  defer { withExtendedLifetime(folder) {} }
  try FileManager.default.createDirectory(at: folder.url("some folder"), withIntermediateDirectories: true)
  try Data().write(to: folder.url("some file"))
  try body(URL(fileURLWithPath: folder.path))
}

/// Command lines, of which the last word is completed, with the expected completions.
private let lines: [(words: [String], offered: [String])] = [
  ([""], ["config", "copy", "crash", "completions"]),
  (["co"], ["config", "copy", "completions"]),
  (["--"], ["--color", "--help", "--version"]),
  (["--color", ""], ["auto", "always", "never"]),
  (["--color", "a"], ["auto", "always"]),
  (["config", ""], ["show"]),
  (["config", "show", ""], []),
  (["config", "show", "--f"], ["--format"]),
  (["config", "show", "--no"], ["--no-pager"]),
  (["config", "show", "--format", ""], ["table", "yaml", "json"]),
  (["config", "show", "--format", "=", "y"], ["yaml"]),
  (["config", "show", "--format", "="], ["table", "yaml", "json"]),
  (["config", "show", "-f", "j"], ["json"]),
  (["config", "show", "--set", ""], []),
  (["config", "show", "-q", "--config", "some"], ["some file", "some folder"]),
  (["copy", "some fi"], ["some file"]),
  (["copy", "--password", "1", "-l"], []),
  (["completions", "b"], ["bash"]),
  (["--color", "never", "config", "show", "--quiet", "--format", "t"], ["table"]),
]

@Suite("Shell completions") struct CompletionTests {
  @Test(arguments: lines)
  func bashCompletions(words: [String], offered: [String]) throws {
    try withFolder { folder in
      let quoted = (["varve"] + words).map { "'\($0)'" }.joined(separator: " ")
      let script = """
        set -u
        \(fixture.completionScript(for: .bash))
        COMP_WORDS=(\(quoted))
        COMP_CWORD=\(words.count)
        _varve
        printf '%s\\n' "${COMPREPLY[@]-}"
        """
      let output = try run("bash", ["--norc", "-c", script], in: folder)
      #expect(output.split(separator: "\n").map(String.init).sorted() == offered.sorted())
    }
  }

  @Test func fishCompletions() throws {
    let cases: [(line: String, offered: [String])] = [
      ("varve ", ["completions", "config", "copy", "crash"]), ("varve --col", ["--color"]),
      ("varve --color ", ["always", "auto", "never"]), ("varve config ", ["show"]),
      ("varve config show --format ", ["json", "table", "yaml"]),
      ("varve config show --format=y", ["--format=yaml"]), ("varve config show --no", ["--no-pager"]),
      ("varve config show --config some", ["some file", "some folder/"]), ("varve config show ", []),
      ("varve copy some", ["some file", "some folder/"]), ("varve completions b", ["bash"]),
    ]
    try withFolder { folder in
      let file = folder.appendingPathComponent("varve.fish")
      try Data(fixture.completionScript(for: .fish).utf8).write(to: file)
      for (line, offered) in cases {
        let script = "source varve.fish; complete -C '\(line)'"
        let output = try run("fish", ["--no-config", "-c", script], in: folder)
        let words = output.split(separator: "\n").map { String($0.prefix { $0 != "\t" }) }
        #expect(words.sorted() == offered.sorted(), "\(line): \(output)")
      }
    }
  }

  @Test func shellsAcceptScripts() throws {
    try withFolder { folder in
      for (shell, name) in [(Shell.zsh, "zsh"), (.fish, "fish"), (.bash, "bash")] {
        let file = folder.appendingPathComponent("script")
        try Data(fixture.completionScript(for: shell).utf8).write(to: file)
        #expect(try run(name, ["-n", file.path]) == "", "\(name)")
      }
    }
  }

  @Test func zshScriptCoversCommandsAndOptions() {
    let script = fixture.completionScript(for: .zsh)
    #expect(script.hasPrefix("#compdef varve\n"))
    for name in ["_varve", "_varve_config", "_varve_config_show", "_varve_copy", "_varve_completions"] {
      #expect(script.contains("\n\(name)() {\n"), "\(name)")
    }
    #expect(script.contains("'(--format -f)--format=[How to print it.]:table|yaml|json:(table yaml json)'"))
    #expect(script.contains("'*--set=[Sets a key of the configuration.]:KEY=VALUE: '"))
    #expect(script.contains("'1:FROM:_files'") && script.contains("'*:TO:_files -/'"))
  }
}
