import CommandLine
import Core
import Disk
import Features
import Node
import Observability
import Runtime
import VolumeServerNode

/// Runs a SeaweedFS volume server. `Varve.main` parses its command line, which has SeaweedFS's syntax; this type only
/// describes the command for help pages and completions.
struct VolumeCommand: Command {
  static let about = CommandDescription(
    "volume", "Run a SeaweedFS volume server.",
    purpose: purpose.joined(separator: " "),
    examples: [
      CommandExample(
        "varve volume -ip=10.0.0.7 -dir=/srv/a,/srv/b -max=0 -master=10.0.0.1:9333",
        "Serve two disks without a limit on the number of volumes."),
      CommandExample(
        "varve -config_dir=/etc/seaweedfs volume -options=/etc/volume.options", "Read the flags from a file."),
    ],
    exitCodes: [.unavailable, .internalError, .temporary, .configuration])

  private static let purpose = [
    "A replacement for \"weed volume\" with the same flags, files and protocols. At start it waits",
    "for the configuration of its master. SIGTERM or SIGINT makes it leave the master, serve for",
    "-preStopSeconds and stop; a second signal stops it at once. SIGHUP reloads security.toml and",
    "certificates, and loads new volumes. Under the name \(VolumeArguments.programName) the program runs",
    "this command.",
  ]

  func run(_ console: Console) async throws {
    // Only reached with an option such as --color before the command.
    throw CommandFailure(
      .usage, "options of varve volume must follow the command", hint: "see varve volume --help")
  }

  // MARK: Running

  /// Runs the volume server and exits the process. Returns only for --help and after an error.
  static func run(_ input: ProcessContext) async -> ExitCode {
    let console = Console.standard(color: .automatic, environment: input.environment)
    let failure: CommandFailure
    do {
      if VolumeArguments.requestsHelp(input.arguments) {
        try console.write(help)
        return .success
      }
      let files = LocalFileSystem()
      let arguments = try VolumeArguments(input.arguments) { path in
        do throws(FileError) {
          return try files.contents(of: FilePath(path), bytesMaximum: 1 << 20)
            .withReadableBytes { String(decoding: $0, as: UTF8.self) }
        } catch {
          throw CommandFailure(.usage, "-options: \(error)")
        }
      }
      let options = try VolumeOptions(
        arguments, directory: FilePath(absolute: "."), machine: HostInfo())
      try await VolumeNode(options, environment: input.environment, files: files).run()
    } catch let error as CommandFailure {
      failure = error
    } catch {
      failure = CommandFailure(.internalError, "unexpected: \(error)")
    }
    do {
      try console.report(failure.messages, hint: failure.hint, program: "varve volume")
    } catch {
      // Standard error is closed: only the exit code remains.
      return failure.code
    }
    return failure.code
  }

  // MARK: Help

  private static let flagLists: [(title: String, entries: [(term: String, meaning: String)])] = [
    (
      "Flags and their defaults",
      VolumeFlag.supported.map { flag in
        ("-\(flag.name)\(flag.defaultValue.isEmpty ? "" : "=\(flag.defaultValue)")", flag.meaning)
      }
    ),
    ("Flags that \"weed volume\" does not have", VolumeFlag.own.map { ("-\($0.name)", $0.meaning) }),
    ("Ignored flags", VolumeFlag.accepted.map { ("-\($0.name)", $0.meaning) }),
    ("Examples", about.examples.map { ($0.line, $0.meaning) }),
  ]

  static var help: String {
    let lists = flagLists.map { title, entries in
      "\(title):\n" + entries.map { "  \($0)\n      \($1)\n" }.joined()
    }
    return """
      Usage: varve [-config_dir=DIRECTORY] volume [FLAGS]
             \(VolumeArguments.programName) [FLAGS]

      \(about.summary)

      \(purpose.joined(separator: "\n"))

      \(lists.joined(separator: "\n"))
      """
  }

  static var manPage: ManPage {
    var page = ManPage("varve-volume", about.summary, release: "varve \(VarveVersion.text)")
    page.addSection("Synopsis")
    page.addCode("varve [-config_dir=DIRECTORY] volume [FLAGS]")
    page.addSection("Description")
    page.addText(purpose.joined(separator: " "))
    for (title, entries) in flagLists {
      page.addSection(title)
      for (term, meaning) in entries { page.addEntry(term, meaning) }
    }
    return page
  }
}
