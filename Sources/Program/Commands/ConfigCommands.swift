import CommandLine
import Configuration
import Node
import Operations

struct ConfigShowCommand: DataCommand {
  static let about = CommandDescription(
    "show", "Print the effective configuration with the source of each value.",
    purpose: """
      Precedence, from lowest to highest: defaults, configuration file, VARVE_… variables, options. Secrets \
      are masked. The output of --format yaml is a valid configuration file. Without a file, variables or \
      --set, it prints the configuration of the node that runs on the data directory, if there is one.
      """,
    examples: [
      CommandExample("varve config show -c varve.yaml", "Print the configuration of a node with this file."),
      CommandExample("varve config show --format json", "Print the configuration as JSON."),
    ],
    exitCodes: ExitCodes.runningNode)

  var options = NodeOptions()
  var format = NodeOperations.ConfigurationQuery.Format.text

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.option("format", \.format, .choice, "Output format.")
  }

  func execute(_ console: Console) async throws {
    if options.url != nil || !options.configuration.hasSettings(console.environment) {
      let query = NodeOperations.ConfigurationQuery(format: format)
      let running = try await options.with(console) {
        try await $0.callIfRunning(NodeOperations.configuration, query)
      }
      if let document = running?.document { return try console.write(document) }
    }
    let loaded = try options.configuration.load(console)
    switch format {
    case .text: try console.write(loaded.text)
    case .yaml: try console.write(loaded.yaml)
    case .json: try console.write(loaded.json)
    }
  }
}

struct ConfigCheckCommand: DataCommand {
  static let about = CommandDescription(
    "check", "Check that this program accepts a configuration.",
    purpose: """
      Checks keys, values, the files of secrets, and the combination of services. The command changes nothing, so it \
      can run beside a node. It does not open certificates, ports or disks, and connects to no other server.
      """,
    examples: [CommandExample("varve config check -c varve.yaml", "Check a file before a restart.")],
    exitCodes: [.configuration])

  var options = ConfigurationOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try options.load(console).value.checkForStart()
    try console.print("the configuration is valid")
  }
}

struct ConfigSchemaCommand: Command {
  enum Format: String, CaseIterable, Sendable {
    case text, markdown, json
  }

  static let about = CommandDescription(
    "schema", "Print all configuration keys with type, default and description.",
    examples: [
      CommandExample(
        "varve config schema --format markdown", "Print the table of docs/reference/configuration-keys.md.")
    ])

  var format = Format.text

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option("format", \.format, .choice, "Output format.")
  }

  func run(_ console: Console) async throws {
    let schema = NodeConfiguration.schema
    switch format {
    case .text: try console.write(schema.text)
    case .markdown: try console.write("# Configuration keys\n\n" + schema.markdown)
    case .json: try console.write(schema.json)
    }
  }
}
