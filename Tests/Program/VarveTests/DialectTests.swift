// All commands speak one dialect; docs/reference/command-line.md describes it.

import CommandLine
import Testing

@testable import Commands

@Suite("The dialect of the commands") struct DialectTests {
  private let commands = Self.leaves(of: Varve.commands, below: [])

  private static func leaves(of nodes: [CommandNode], below words: [String]) -> [(String, CommandNode)] {
    nodes.flatMap { node in
      let words = words + [node.about.name]
      return node.children.isEmpty
        ? [(words.joined(separator: " "), node)] : leaves(of: node.children, below: words)
    }
  }

  @Test func eachLetterStandsForOneOption() {
    let meanings: [Character: String] = [
      "a": "all", "c": "config", "d": "data", "e": "event", "f": "follow", "k": "key", "l": "limit",
      "n": "count", "o": "output", "p": "partition", "q": "quiet", "s": "set", "y": "yes",
    ]
    #expect(commands.count > 80)
    for (name, command) in commands {
      for option in command.options {
        // mount(8) passes its options to the program as -o.
        guard let letter = option.short, (name, letter) != ("mount", "o") else { continue }
        // These commands take the options of WormFS.
        if ["file", "file-id", "path"].contains(option.name),
          ["files store", "files retrieve", "files delete"].contains(name)
        {
          continue
        }
        #expect(meanings[letter] == option.name, "-\(letter) in \(name)")
      }
    }
  }

  @Test func theEndsOfARangeOfRecordsAreOnlyInTheLogsCommands() {
    for (name, command) in commands
    where command.options.contains(where: { ["from", "to"].contains($0.name) }) {
      #expect(name.hasPrefix("log "), "\(name)")
    }
  }

  @Test func fewCommandsNeedTheNodeStopped() {
    let phrases = [
      "s lock", "needs the lock", "stop the node", "no node may", "must be stopped", "node stopped",
    ]
    let found = commands.filter { _, command in
      let texts = [command.about.summary, command.about.purpose ?? ""] + command.options.map(\.meaning)
      return phrases.contains { texts.joined(separator: " ").lowercased().contains($0) }
    }
    #expect(
      found.map(\.0).sorted() == [
        "cluster init", "files salvage", "log import", "log migrate", "log repair",
        "log topic delete",
      ])
  }
}
