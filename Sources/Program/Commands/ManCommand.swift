import CommandLine
import Core
import Disk

struct ManCommand: Command {
  static let about = CommandDescription(
    "man", "Print the manual page of a command, or write all pages into a directory.",
    examples: [
      CommandExample("varve man log append | man -l -", "Read a manual page."),
      CommandExample("varve man --directory /usr/local/share/man/man1", "Install all manual pages."),
    ],
    exitCodes: [.cannotCreate])

  var directory: String?
  var command: [String] = []

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option("directory", \.directory, .directory, "Directory for all pages, one file per command.")
    arguments.arguments(
      "COMMAND", \.command, .string(bytes: 1...100), "Command, such as log append; default: varve itself.")
    arguments.rule("--directory excludes COMMAND") { $0.directory == nil || $0.command.isEmpty }
  }

  func run(_ console: Console) async throws {
    // The flags of a volume server are not declared as options.
    let pages = Varve.program.manPages.map { page in
      page.name == VolumeCommand.manPage.name ? VolumeCommand.manPage : page
    }
    if let directory { return try Self.write(pages, to: FilePath(directory)) }
    let name = ([Varve.program.name] + command).joined(separator: "-")
    guard let page = pages.first(where: { $0.name == name }) else {
      let text = TerminalText.sanitized(command.joined(separator: " "))
      throw CommandFailure(.usage, "there is no command \(text)", hint: "see varve --help")
    }
    try console.write(page.roff)
  }

  private static func write(_ pages: [ManPage], to directory: FilePath) throws {
    let files = LocalFileSystem()
    do {
      try files.createDirectories(directory, mode: .userDirectory)
      for page in pages {
        let file = try files.open(
          directory / "\(page.name).1", [.write, .create, .truncate], mode: .userFile)
        try file.write(ByteBuffer(page.roff), at: 0)
        try file.close()
      }
    } catch {
      throw CommandFailure(.cannotCreate, error.description)
    }
  }
}
