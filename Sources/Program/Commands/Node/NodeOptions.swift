import AdminGateway
import CommandLine
import Core
import Disk
import HTTPClient
import JSON
import Node
import Operations
import Runtime
import TLS

/// The options that name the node of a command: a data directory, whether a node runs on it or not, or the URL of an admin port.
struct NodeOptions: ArgumentGroup {
  private static let tokenBytesMaximum = 8 << 10

  var configuration = ConfigurationOptions()
  var url: String?
  var tokenFile: String?
  var authoritiesFile: String?
  var certificateFile: String?
  var keyFile: String?

  var hasURL: Bool { url?.contains("/") == true }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    let file = ValueFormat<String>.path.placeholder("FILE")
    arguments.group(\.configuration)
    arguments.option(
      "node", \.url, .string(bytes: 1...2000).placeholder("URL"),
      "Admin port of a running node, such as https://lake.example:7070, instead of --data.")
    arguments.option(
      "token-file", \.tokenFile, file,
      "File with the token for --node; default: the variable \(ConfigurationOptions.tokenVariable).")
    arguments.option(
      "tls-ca", \.authoritiesFile, file, "CA certificates for --node; default: those of the system.")
    arguments.option("tls-certificate", \.certificateFile, file, "Client certificate for --node.")
    arguments.option("tls-key", \.keyFile, file, "Key of the client certificate; default: in the same file.")
    // `varve files --node HOST:PORT` may take its key from a data directory.
    arguments.rule("--node URL excludes --data") { !$0.hasURL || $0.configuration.data == nil }
    arguments.rule("--token-file and the options for TLS are for --node") {
      $0.url != nil || [$0.tokenFile, $0.authoritiesFile, $0.certificateFile].allSatisfy { $0 == nil }
    }
    arguments.rule("--tls-key needs --tls-certificate") { $0.keyFile == nil || $0.certificateFile != nil }
  }

  /// Runs `body` with the way to the node, for commands that call several operations or use streams.
  func with<Result: Sendable>(_ console: Console, _ body: (OperationSession) async throws -> Result)
    async throws
    -> Result
  {
    var loops = EventLoopGroup.Configuration(loops: 1)
    loops.poolThreads = 2
    let session = OperationSession(self, console, on: try EventLoopGroup(loops))
    return try await withCleanup({ try await body(session) }, cleanup: { try await session.close() })
  }

  /// Like `with`, for operations that take no lock. If its settings name other tables or bridges than those of the running node,
  /// the command does the work itself, so that it can for instance build tables in another store.
  func withOwnSettings<Result: Sendable>(
    _ console: Console, _ body: (OperationSession) async throws -> Result
  )
    async throws -> Result
  {
    try await with(console) { session in
      if url == nil, configuration.hasSettings(console.environment), try await !session.describesRunningNode()
      {
        try await session.stayLocal()
      }
      return try await body(session)
    }
  }

  /// Runs one operation. For a job it shows the progress, and returns the result.
  @discardableResult
  func call<Request, Response>(
    _ operation: NodeOperation<Request, Response>, _ request: Request, _ console: Console
  )
    async throws -> Response
  {
    try await with(console) { try await $0.call(operation, request) }
  }

  /// Returns the items of all pages of a list.
  func list<Request: PageRequest, Item>(
    _ operation: NodeOperation<Request, Page<Item>>, _ request: Request, _ console: Console
  )
    async throws -> [Item]
  {
    try await with(console) { try await $0.list(operation, request) }
  }

  func client(of text: String, _ console: Console, on group: EventLoopGroup) throws -> AdminClient {
    guard let url = try? HTTPClientURL(text), !url.target.contains("?") else {
      throw CommandFailure(
        .usage, "--node \(Quoting.quoted(text)) is not a URL",
        hint: "it takes the address of admin.listen, such as http://127.0.0.1:7070")
    }
    var tls: TLSClientContext?
    if text.lowercased().hasPrefix("https:") {
      var settings = TLSClientConfiguration(trust: authoritiesFile.map { .authorities(file: $0) } ?? .system)
      settings.identity = certificateFile.map { TLSIdentity(certificateFile: $0, keyFile: keyFile ?? $0) }
      do { tls = try TLSClientContext(settings) } catch {
        throw CommandFailure(.configuration, "the certificates for \(text) cannot be used: \(error)")
      }
    } else if authoritiesFile != nil || certificateFile != nil {
      // Otherwise the token would be sent in the clear although the user means it not to be.
      throw CommandFailure(.usage, "the options for TLS need a URL that begins with https://")
    }
    return AdminClient(url, token: try token(console).map(Secret.init), tls: tls, on: group)
  }

  func token(_ console: Console) throws -> String? {
    var text = console.environment[ConfigurationOptions.tokenVariable] ?? ""
    if let tokenFile {
      let bytes = try LocalFileSystem().contents(
        of: FilePath(tokenFile), bytesMaximum: Self.tokenBytesMaximum)
      guard let content = String(validating: bytes) else {
        throw CommandFailure(.data, "\(tokenFile) is not valid UTF-8")
      }
      text = String(content.reversed().drop { $0.isNewline }.reversed())
    }
    guard text.utf8.allSatisfy({ $0 >= 0x20 && $0 != 0x7f }) else {
      throw CommandFailure(
        .data, "the token in \(tokenFile ?? ConfigurationOptions.tokenVariable) has control characters")
    }
    return text.isEmpty ? nil : text
  }
}

/// The options of a command that prints the response of an operation, for people or as the API has it.
struct ReportOptions: ArgumentGroup {
  var node = NodeOptions()
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.node)
    arguments.flag("json", \.isJSON, "Print JSON, one object per line.")
  }

  /// Runs an operation and prints its response.
  ///
  /// - Parameter text: the lines for people, without the last line break.
  @discardableResult
  func report<Request, Response>(
    _ operation: NodeOperation<Request, Response>, _ request: Request, _ console: Console,
    text: (Response) throws -> String
  ) async throws -> Response {
    let response = try await node.call(operation, request, console)
    if isJSON { try console.printJSON(response) } else { try console.print(try text(response)) }
    return response
  }

  /// Prints all items of a list.
  func list<Request: PageRequest, Item>(
    _ operation: NodeOperation<Request, Page<Item>>, _ request: Request, _ console: Console,
    table: ([Item]) -> TextTable
  ) async throws {
    try print(try await node.list(operation, request, console), console, table: table)
  }

  func print<Item: Encodable>(_ items: [Item], _ console: Console, table: ([Item]) -> TextTable) throws {
    guard isJSON else { return try console.print(table(items)) }
    for item in items { try console.printJSON(item) }
  }
}

extension Console {
  /// Prints a value on a line of its own, as the admin API writes it.
  func printJSON(_ value: some Encodable) throws { try print(try JSONValue(encoding: value).text()) }

  /// Prints a table, cut to the width of the terminal.
  func print(_ table: TextTable) throws(CommandLineError) {
    try write(
      table.text(
        width: outputTraits.isTerminal ? outputTraits.width : nil, hasColor: outputTraits.hasColor))
  }
}

extension JSONValue {
  /// The value for a table: a string without its quotes.
  var plainText: String { string ?? text() }
}

extension Timestamp {
  /// The time to the second, for tables.
  var brief: String { description.prefix(19) + "Z" }
}
