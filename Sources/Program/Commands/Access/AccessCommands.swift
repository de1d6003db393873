import AdminGateway
import CommandLine
import Core
import EventLog
import Node
import Operations
import Runtime

/// The commands under `varve access`.
enum AccessCommands {
  static let node = CommandNode.group(
    "access", "Manage the people and programs that may sign in.",
    purpose: """
      A principal is a person or a program that may sign in. One secret works for the Kafka port, gRPC, the admin API \
      and files. Changes take effect at once, without a restart.
      """,
    [
      .command(AccessAddCommand.self), .command(AccessListCommand.self), .command(AccessChangeCommand.self),
      .command(AccessRotateCommand.self), .command(AccessRevokeCommand.self),
    ])
}

private struct AccessAddCommand: DataCommand {
  static let about = CommandDescription(
    "add", "Add a principal, and print its secret.",
    purpose: """
      A principal is a person or a program that may sign in. Its secret is printed only once. The secret is the token \
      for gRPC and the admin API, the password for Kafka and WebDAV, and the content of a key file for mounts. You \
      cannot give a principal more rights than you have yourself.
      """,
    examples: [
      CommandExample(
        "varve access add billing --right append --topic 'shop.*'", "Let a program append to some topics."),
      CommandExample(
        "varve access add shop --projection orders=tables", "Let a service read the tables of one projection."
      ),
      CommandExample("varve access add anna --files append --uid 1000", "Add a user of the file system."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var grant = GrantArguments()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.group(\.grant)
  }

  func execute(_ console: Console) async throws {
    // The secret is alone on standard output, so that a redirection makes a token file or a key file.
    try await options.report(AccessOperations.add, grant.wholeRequest(), console, text: \.secret)
    if !options.isJSON { try console.note("added \(grant.request.name); its secret is not shown again") }
  }
}

private struct AccessChangeCommand: DataCommand {
  static let about = CommandDescription(
    "change", "Change the rights of a principal.",
    purpose: """
      Each option replaces that part of the principal, such as its whole list of topics. The other parts and the secret stay. \
      Open streams and sessions end, and clients have the new rights when they reconnect.
      """,
    examples: [
      CommandExample("varve access change billing --right read", "Let a program only read its topics."),
      CommandExample("varve access change anna --clear files", "Take away the right on files."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var grant = GrantArguments()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.group(\.grant)
    arguments.repeatedOption(
      "clear", \.grant.request.clear, ValueFormat<AccessOperations.Part>.choice.placeholder("PART"),
      "Remove this part. Without a list of topics, the right holds for all topics.")
  }

  func execute(_ console: Console) async throws {
    try await options.report(AccessOperations.change, grant.wholeRequest(), console) { "changed \($0.name)" }
  }
}

private struct AccessRotateCommand: DataCommand {
  static let about = CommandDescription(
    "rotate", "Give a principal a new secret, and print the secret.",
    purpose:
      "The former secret stops working at once, also on open connections. The principal keeps its rights and its consumer groups.",
    examples: [CommandExample("varve access rotate billing", "Replace a secret that has leaked.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var name = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument(
      "NAME", \.name, .string(bytes: 1...64), "A principal that was added with `varve access add`.")
  }

  func execute(_ console: Console) async throws {
    try await options.report(
      AccessOperations.rotate, AccessOperations.Name(name: name), console, text: \.secret)
    if !options.isJSON { try console.note("\(name) has a new secret, which is not shown again") }
  }
}

/// The name and the rights of a principal.
private struct GrantArguments: ArgumentGroup {
  var request = AccessOperations.Grant(name: "")
  var projections: [ProjectionGrants] = []
  var filesRight: AccessOperations.Right?
  var uid: UInt32?
  var gid: UInt32?
  var gids: [UInt32] = []

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    let pattern = ValueFormat<String>.string(bytes: 1...250)
    let number = ValueFormat<UInt32>.integer(0...UInt32.max - 1)
    arguments.argument(
      "NAME", \.request.name, .string(bytes: 1...64), "Letters, digits, dashes and underscores.")
    arguments.option(
      "right", \.request.right, .choice,
      "Right on the log and the admin API. A new principal gets read by default, or none with --files or --projection."
    )
    arguments.repeatedOption(
      "topic", \.request.topics, pattern.placeholder("NAME"),
      "Limit the right to this topic. `shop.*` stands for all topics that begin with `shop.`.")
    arguments.repeatedOption(
      "group", \.request.groups, pattern.placeholder("NAME"),
      "Limit the right to this consumer group, with `*` as in --topic.")
    arguments.repeatedOption(
      "transactional-id", \.request.transactionalIds, pattern.placeholder("NAME"),
      "Limit the right to this transactional ID, with `*` as in --topic.")
    arguments.repeatedOption(
      "server", \.request.servers, pattern.placeholder("ID"),
      "Volume server whose volumes the principal may report, with `*` as in --topic; default: the server with the principal's name."
    )
    arguments.repeatedOption(
      "projection", \.projections, grant,
      "Give a right on a projection, on one table as in `orders.payments=tables`, or on all projections with `*`."
    )
    arguments.option(
      "certificate", \.request.certificate, .string(bytes: 1...1000),
      "Subject, host name or URI of a client certificate with which the principal may also sign in on the Kafka port."
    )
    arguments.option(
      "subject", \.request.subject, .string(bytes: 1...1000),
      "User of one of access.issuers who signs in as this principal, as ISSUER#SUB.")
    arguments.option(
      "files", \.filesRight, .choice,
      "Right on the file system: read; append, to change files too; or manage, to act as any user.")
    arguments.option("uid", \.uid, number, "User ID in the file system.")
    arguments.option("gid", \.gid, number, "Group ID in the file system; default: the user ID.")
    arguments.repeatedOption("extra-gid", \.gids, number, "ID of a supplementary group.")
    arguments.rule("--files and --uid need each other") { ($0.filesRight == nil) == ($0.uid == nil) }
    arguments.rule("--gid and --extra-gid are for --files") {
      $0.filesRight != nil || $0.gid == nil && $0.gids.isEmpty
    }
  }

  private static let grant = ValueFormat<ProjectionGrants>(
    name: "grant", accepted: "NAME=queries, NAME=tables, NAME=sql or NAME=append", placeholder: "NAME=RIGHT",
    read: { text throws(ValueFormatError) in
      let parts = text.split(separator: "=").map(String.init)
      guard parts.count == 2, let right = ProjectionRight(rawValue: parts[1]) else {
        throw .malformed("is not a right on a projection")
      }
      return ProjectionGrants([parts[0]: right])
    }, write: { $0.rights.text })

  func wholeRequest() throws -> AccessOperations.Grant {
    var request = request
    for grant in projections {
      try request.projections.merge(grant.rights) { one, other in
        if one.includes(other) { return one }
        if other.includes(one) { return other }
        throw CommandFailure(
          .usage, "one name cannot have both \(one.rawValue) and \(other.rawValue)",
          hint: "name the tables, as in --projection bank=append --projection bank.accounts=tables")
      }
    }
    if let filesRight, let uid {
      request.files = AccessOperations.FileRights(right: filesRight, uid: uid, gid: gid, gids: gids)
    }
    return request
  }
}

extension [String: ProjectionRight] {
  fileprivate var text: String { map { "\($0.key)=\($0.value.rawValue)" }.sorted().joined(separator: ",") }
}

private struct AccessListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the principals, including the tokens in the configuration and the key files.",
    examples: [CommandExample("varve access list --json", "List all their rights, for programs.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    try await options.list(AccessOperations.list, ListRequest(), console) { entries in
      var table = TextTable(
        .text("NAME"), .text("RIGHT"), .text("TOPICS"), .text("FILES"), .text("SOURCE"), .text("ADDED"),
        .text("PROJECTIONS"), .text("ALSO SIGNS IN"))
      for entry in entries {
        let topics =
          [.none, .report].contains(entry.right)
          ? "-" : entry.topics.isEmpty ? "*" : entry.topics.joined(separator: ",")
        table.append(
          entry.name, entry.right.rawValue, topics,
          entry.files.map { "\($0.right.rawValue) as \($0.uid):\($0.gid ?? $0.uid)" } ?? "none",
          entry.source.rawValue,
          entry.addedAt.map { "\($0.brief) by \(entry.addedBy ?? "")" } ?? "-",
          entry.projections.isEmpty ? "-" : entry.projections.text,
          [entry.subject, entry.certificate].compactMap(\.self).joined(separator: ", "))
      }
      return table
    }
  }
}

private struct AccessRevokeCommand: DataCommand {
  static let about = CommandDescription(
    "revoke", "Revoke a principal.",
    purpose: """
      The principal's open connections, streams and mounts lose their access at once. The name can then be used again.
      """,
    examples: [CommandExample("varve access revoke billing", "End the access of a program.")],
    exitCodes: ExitCodes.projections)

  var options = ReportOptions()
  var name = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument(
      "NAME", \.name, .string(bytes: 1...64), "A principal that was added with `varve access add`.")
  }

  func execute(_ console: Console) async throws {
    try await options.report(AccessOperations.revoke, AccessOperations.Name(name: name), console) {
      "revoked \($0.name)"
    }
  }
}
