import Cluster
import CommandLine
import Configuration
import Database
import JSON

/// The options of a storage policy: `--data-shards`, `--parity-shards`, `--stripe`.
struct CodingOptions: ArgumentGroup {
  var dataShards: Int?
  var parityShards: Int?
  var stripe: ByteSize?

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    let maximum = ClusterLimits.shardsMaximum
    arguments.option(
      "data-shards", short: "k", \.dataShards, .integer(1...maximum), "Number of data shards per stripe.")
    arguments.option(
      "parity-shards", short: "m", \.parityShards, .integer(1...maximum - 1),
      "Number of parity shards per stripe: the number of shards that may be lost.")
    arguments.option(
      "stripe", \.stripe,
      .byteSize(
        .bytes(ClusterLimits.stripeBytes.lowerBound) ... .bytes(ClusterLimits.stripeBytes.upperBound)),
      "Bytes of a file per stripe; a power of two.")
  }

  func coding(defaults: ErasureCoding) -> ErasureCoding {
    ErasureCoding(
      dataShards: dataShards ?? defaults.dataShards, parityShards: parityShards ?? defaults.parityShards,
      stripeBytes: stripe?.bytes ?? defaults.stripeBytes)
  }
}

struct PolicySetCommand: DataCommand {
  static let about = CommandDescription(
    "set", "Set the storage policy of a path.",
    purpose: """
      The policy applies to new data at the path and below it, except below paths with their own policy. \
      Existing data is not changed. The default is 4+2 with stripes of 1 MiB. Needs the data directory's lock.
      """,
    examples: [
      CommandExample("varve cluster policy set /photos -k 6 -m 3 --stripe '2 MiB'", "Store photos as 6+3."),
      CommandExample("varve cluster policy set / -k 4 -m 2", "Change the default policy."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()
  var policy = CodingOptions()
  var path = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.group(\.policy)
    arguments.argument("PATH", \.path, .scopePath, "Absolute path in the cluster's file system.")
  }

  func execute(_ console: Console) async throws {
    let scope = try ScopePath(path)
    let coding = policy.coding(defaults: .standard)
    let command = ClusterCommand.setPolicy(scope, coding)
    try command.check()
    try await options.submit(console) { _ in
      command
    } message: { reply in
      let id = PolicyID(bytes: reply.policyID)?.description ?? ""
      return "\(scope) is stored \(coding) with stripes of \(coding.stripe): \(id)"
    }
  }
}

struct PolicyGetCommand: DataCommand {
  static let about = CommandDescription(
    "get", "Show the effective storage policy of a path.",
    purpose: "Works beside a running node. The nearest policy at or above the path applies.",
    examples: [
      CommandExample(
        "varve cluster policy get /photos/2026", "Show the policy, which may be that of /photos.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()
  var path = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("PATH", \.path, .scopePath, "Absolute path in the cluster's file system.")
  }

  func execute(_ console: Console) async throws {
    let path = try ScopePath(path)
    let effective = try await options.read(console) { cluster in
      try await cluster.query { queries throws(DatabaseError) in
        try await queries.effectivePolicy(for: path)
      }
    }
    guard let effective else { throw ClusterError.noCluster }
    if options.isJSON {
      return try console.printJSON { writer in
        writer.beginObject()
        writer.member("path", path.text)
        writer.member("from", effective.policy.path.text)
        writer.member("inherited", effective.isInherited)
        effective.policy.writeMembers(to: &writer)
        writer.endObject()
      }
    }
    let coding = effective.policy.coding
    try console.print(
      "\(path) is stored \(coding) with stripes of \(coding.stripe), by the policy of \(effective.policy.path)"
    )
  }
}

struct PolicyListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the storage policies.",
    purpose: "Works beside a running node.",
    examples: [CommandExample("varve cluster policy list --json", "List all policies for programs.")],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    let policies = try await options.read(console) { cluster in
      try await cluster.requireCluster()
      return try await cluster.query { queries throws(DatabaseError) in try await queries.policies() }
    }
    if !options.isJSON { return try console.print(ClusterPolicy.table(policies)) }
    for policy in policies {
      try console.printJSON { writer in
        writer.beginObject()
        writer.member("path", policy.path.text)
        policy.writeMembers(to: &writer)
        writer.endObject()
      }
    }
  }
}

struct PolicyRemoveCommand: DataCommand {
  static let about = CommandDescription(
    "remove", "Remove the storage policy of a path.",
    purpose: """
      The nearest policy above the path then applies to new data. The policy of / can be changed but not \
      removed. Needs the data directory's lock.
      """,
    examples: [CommandExample("varve cluster policy remove /photos", "Store photos by the default policy.")],
    exitCodes: ExitCodes.projections)

  var options = ClusterOptions()
  var path = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("PATH", \.path, .scopePath, "Absolute path in the cluster's file system.")
  }

  func execute(_ console: Console) async throws {
    let path = try ScopePath(path)
    try await options.submit(console) { _ in
      .removePolicy(path)
    } message: { _ in
      "policy of \(path) removed"
    }
  }
}

extension ValueFormat where Value == String {
  static var scopePath: ValueFormat { .string(bytes: 1...ClusterLimits.pathBytesMaximum) }
}
