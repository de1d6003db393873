import CommandLine
import Configuration
import Core
import Mount
import Node
import Operations

/// Mounts the file system of a node.
struct MountCommand: Command {
  static let about = CommandDescription(
    "mount", "Mount the file system of a node in a directory.",
    purpose: """
      Runs until it gets SIGTERM or Ctrl-C, or until the directory is unmounted. Open files survive restarts of the \
      node. On the machine of a single node, the key files.mounts gives a faster mount.
      """,
    examples: [
      CommandExample("varve mount 127.0.0.1:4002 /mnt/files", "Mount the files of the node on this machine."),
      CommandExample(
        "varve mount storage1:4002,storage2:4002 /mnt/files --user alice --key-file alice.psk -o ro",
        "Mount the files of other machines read-only."),
    ], exitCodes: [.unavailable, .permission, .configuration])

  var settings = ConfigurationOptions()
  var options = FileUserOptions()
  var mountOptions: [String] = []
  var nodes = ""
  var directory = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.settings)
    arguments.group(\.options)
    arguments.repeatedOption(
      "option", short: "o", \.mountOptions, .string(bytes: 1...4096),
      "Options of the mount, separated by commas: ro, hard, identity=USER, key_file=PATH, attr_timeout=SECONDS, and those of fuse(8)."
    )
    arguments.argument(
      "NODES", \.nodes, .string(bytes: 1...4096), "Nodes as host:port, separated by commas.")
    arguments.argument("DIRECTORY", \.directory, .directory, "Directory to mount in.")
  }

  func run(_ console: Console) async throws {
    let node = try settings.load(console).value
    var addresses: [HostPort] = []
    for text in nodes.split(separator: ",") {
      do { addresses.append(try HostPort(parsing: String(text))) } catch {
        throw CommandFailure(.usage, "\(text) is not of the form host:port")
      }
    }
    let words = mountOptions.flatMap { $0.split(separator: ",") }
    func value(of name: String) -> String? {
      words.last { $0.hasPrefix("\(name)=") }.map { String($0.dropFirst(name.count + 1)) }
    }
    var options = options
    options.name = value(of: "identity") ?? options.name
    options.keyFile = value(of: "key_file") ?? options.keyFile
    var configuration = MountNode.Configuration(
      nodes: addresses, directory: directory, user: options.user, key: try options.key(node))
    configuration.options.source = nodes
    for option in words where !option.hasPrefix("identity=") && !option.hasPrefix("key_file=") {
      if option == "hard" {
        configuration.isHard = true
      } else if option == "detach" {
        configuration.detaches = true
      } else if try !configuration.options.apply(option) {
        configuration.options.kernelOptions.append(String(option))
      }
    }
    Allocator.keepLargeBuffers()
    try MountNode(configuration, logging: node.logging).run()
  }
}
