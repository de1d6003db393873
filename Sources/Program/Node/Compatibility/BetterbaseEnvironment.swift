import CommandLine
package import Configuration

/// Maps the environment variables of betterbase-sync to configuration keys, so that its containers can run this program
/// unchanged. Errors name the variable.
package struct BetterbaseEnvironment {
  private static let defaultListenAddress = "0.0.0.0:5379"

  private let variables: [String: String]

  package init(_ variables: [String: String]) { self.variables = variables }

  /// The configuration of a server.
  package func serverFlags() throws -> [ConfigurationFlag] {
    guard let issuers = text("TRUSTED_ISSUERS") else { throw Self.missing("TRUSTED_ISSUERS") }
    var flags = try databaseFlags()
    flags.append(flag("LISTEN_ADDR", "sync.http.listen", text("LISTEN_ADDR") ?? Self.defaultListenAddress))
    flags.append(flag("TRUSTED_ISSUERS", "sync.issuers", Self.list(issuers, isSeparator: \.isWhitespace)))
    for (name, key) in Self.plain {
      if let text = text(name) { flags.append(flag(name, key, text)) }
    }
    for (name, key, isSeparator) in Self.lists {
      if let text = text(name) { flags.append(flag(name, key, Self.list(text, isSeparator: isSeparator))) }
    }
    if let seconds = text("SHUTDOWN_GRACE_SECS") {
      flags.append(flag("SHUTDOWN_GRACE_SECS", "shutdown.deadline", "\(seconds)s"))
    }
    return try flags + files()
  }

  /// The configuration of other commands: the location of the read models.
  package func databaseFlags() throws -> [ConfigurationFlag] {
    guard let address = variables["DATABASE_URL"] else { return [] }
    if address.allSatisfy(\.isWhitespace) { throw Self.missing("DATABASE_URL") }
    return [
      flag("DATABASE_URL", "projections.store", "postgres"),
      flag("DATABASE_URL", "projections.postgres.connection", address),
    ]
  }

  /// Variables with the same format as their keys.
  private static let plain = [
    ("IDENTITY_HASH_KEY", "sync.identity_key"), ("SPACE_NAMESPACE_DOMAIN", "sync.space_domain"),
    ("PERSONAL_SPACE_POLICY", "sync.personal_spaces"),
    ("ENFORCE_DEK_EPOCH", "sync.enforces_key_generations"),
    ("EPOCH_CONFLICT_TAG", "sync.epoch_conflict_tag"),
    ("MAX_CONNECTIONS_PER_MAILBOX", "sync.connections_per_mailbox_maximum"),
    ("METRICS_ADDR", "admin.listen"),
    ("LOG_LEVEL", "logging.level"), ("FEDERATION_FST_SECRET", "sync.federation.token_secret"),
    ("FEDERATION_FST_PREVIOUS_SECRET", "sync.federation.previous_token_secret"),
    ("FEDERATION_MAX_CONNECTIONS", "sync.federation.connections_maximum"),
    ("FEDERATION_MAX_SPACES", "sync.federation.spaces_maximum"),
    ("FEDERATION_MAX_RECORDS_PER_HOUR", "sync.federation.records_per_hour_maximum"),
    ("FEDERATION_MAX_BYTES_PER_HOUR", "sync.federation.bytes_per_hour_maximum"),
    ("FEDERATION_MAX_INVITATIONS_PER_HOUR", "sync.federation.invitations_per_hour_maximum"),
  ]

  private static let lists: [(String, String, @Sendable (Character) -> Bool)] = [
    ("AUDIENCES", "sync.audiences", { $0 == "," }),
    ("FEDERATION_TRUSTED_DOMAINS", "sync.federation.servers", { $0 == "," }),
    ("FEDERATION_TRUSTED_KEYS", "sync.federation.keys", { $0.isWhitespace }),
  ]

  private func files() throws -> [ConfigurationFlag] {
    let name = text("FILE_STORAGE_BACKEND") == nil ? "FILE_STORAGE" : "FILE_STORAGE_BACKEND"
    switch text(name) ?? "none" {
    case "none": return [flag(name, "sync.blobs.store", "none")]
    case "local", "fs":
      let path = text("FILE_STORAGE_PATH") ?? text("FILE_FS_PATH") ?? "./data/files"
      return [flag(name, "sync.blobs.store", "disk"), flag("FILE_STORAGE_PATH", "sync.blobs.path", path)]
    case "s3": return try [flag(name, "sync.blobs.store", "s3")] + bucket()
    case let other:
      throw CommandFailure(
        .configuration, "\(name) is \"\(other)\"", hint: "accepted: none, local, fs, s3")
    }
  }

  private func bucket() throws -> [ConfigurationFlag] {
    var flags: [ConfigurationFlag] = []
    for (name, key) in [
      ("FILE_S3_ENDPOINT", "endpoint"), ("FILE_S3_BUCKET", "bucket"), ("FILE_S3_ACCESS_KEY", "access_key"),
      ("FILE_S3_SECRET_KEY", "secret_key"),
    ] {
      guard var value = text(name) else { throw Self.missing(name) }
      if key == "endpoint", !value.contains("://") {
        value = (variables["FILE_S3_USE_SSL"] == "false" ? "http://" : "https://") + value
      }
      flags.append(flag(name, "sync.blobs.\(key)", value))
    }
    if let region = text("FILE_S3_REGION") {
      flags.append(flag("FILE_S3_REGION", "sync.blobs.region", region))
    }
    return flags
  }

  /// The trimmed value; nil if it is empty.
  private func text(_ name: String) -> String? {
    variables[name].map { Self.trimmed($0[...]) }.flatMap { $0.isEmpty ? nil : $0 }
  }

  private static func trimmed(_ text: Substring) -> String {
    var text = text
    while text.first?.isWhitespace == true { text = text.dropFirst() }
    while text.last?.isWhitespace == true { text = text.dropLast() }
    return String(text)
  }

  private func flag(_ name: String, _ key: String, _ value: String) -> ConfigurationFlag {
    ConfigurationFlag(name, key: key, value: value)
  }

  private static func list(_ text: String, isSeparator: (Character) -> Bool) -> String {
    ConfigurationFlag.list(text.split(whereSeparator: isSeparator).map(trimmed).filter { !$0.isEmpty })
  }

  private static func missing(_ name: String) -> CommandFailure {
    CommandFailure(.configuration, "\(name) is not set or empty")
  }
}

extension ConfigurationFlag {
  /// The value of a key that is a list. The elements are quoted, because they may contain separators.
  package static func list(_ elements: [String]) -> String {
    "[\(elements.map { "'\($0.replacing("'", with: "''"))'" }.joined(separator: ", "))]"
  }
}
