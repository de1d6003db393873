import CommandLine
import Configuration
import Core
import HTTP
import Node
import Runtime

/// Translates the settings of Bangumi's own programs into configuration keys: their environment variables and, for those that are not
/// set, the keys of their TOML file. Errors name the setting as the operator wrote it.
struct BangumiSettings {
  /// The names of one setting, in the order of their precedence: variables in upper case, and a key of the file in lower case.
  private typealias Names = String

  /// Settings whose values have the format of their keys.
  private static let table: KeyValuePairs<Names, String> = [
    "MYSQL_MAX_CONNECTION mysql.max-conn": "bangumi.mysql_connections",
    "RUST_REDIS_URL REDIS_URI redis-url": "bangumi.redis",
    "RUST_MEILISEARCH_URL MEILISEARCH_URL search.meilisearch.url": "bangumi.search_url",
    "RUST_MEILISEARCH_KEY MEILISEARCH_KEY search.meilisearch.key": "bangumi.search_key",
    "RUST_S3_ENTRY_POINT S3_ENTRY_POINT s3-entry-point": "bangumi.images.endpoint",
    "RUST_S3_REGION AWS_REGION": "bangumi.images.region",
    "RUST_S3_IMAGE_RESIZE_BUCKET S3_IMAGE_RESIZE_BUCKET s3-image-resize-bucket": "bangumi.images.bucket",
    "RUST_S3_ACCESS_KEY S3_ACCESS_KEY s3-access-key": "bangumi.images.access_key",
    "RUST_S3_SECRET_KEY S3_SECRET_KEY s3-secret-key": "bangumi.images.secret_key",
    "RUST_KAFKA_GROUP_ID": "bangumi.kafka.group",
    "RUST_KAFKA_TOPIC": "bangumi.kafka.timeline_topic",
    "RATE_LIMIT_COUNT rate-limit.count": "bangumi.requests.maximum",
    "RATE_LIMIT_WINDOW rate-limit.window": "bangumi.requests.window",
    "RATE_LIMIT_LONG_TIME rate-limit.long-time": "bangumi.requests.refusal",
    "TRUSTED_PROXIES_FIELD": "listeners.proxies.field",
    "disable-words": "bangumi.disabled_words",
    "RUST_LOG": "logging.level",
  ]

  /// The settings that are given.
  private(set) var flags: [ConfigurationFlag] = []
  /// The original's defaults by key, where they differ from ours.
  private(set) var defaults: [String: String] = [:]
  private let environment: [String: String]
  private let file: TOMLDocument

  init(for program: BangumiProgram, _ environment: [String: String], _ file: TOMLDocument) throws {
    self.environment = environment
    self.file = file
    for (names, key) in Self.table { translate(names, to: key) }
    translate("CHII_SEARCH_INIT", to: "bangumi.search_rebuild") { "\($0 == "true")" }
    translate("RUST_LOG_JSON", to: "logging.format") { ["1", "true"].contains($0) ? "json" : "logfmt" }
    translate("RUST_KAFKA_TOPICS KAFKA_TOPICS kafka.topics", to: "bangumi.kafka.topics") {
      ConfigurationFlag.list(Self.words($0))
    }
    translate("RUST_KAFKA_BROKERS KAFKA_BROKER kafka.broker", to: "bangumi.kafka.brokers") { brokers in
      ConfigurationFlag.list(Self.words(brokers).map(Self.broker))
    }
    translate("RUST_TRUSTED_PROXIES", to: "listeners.proxies.trusted") { networks in
      // The original accepts any address of a network before the slash.
      ConfigurationFlag.list(Self.words(networks).map { NetworkPrefix(around: $0[...])?.description ?? $0 })
    }
    defaults["listeners.proxies.field"] = "x-forwarded"
    if value(of: "RUST_TRUSTED_PROXIES") != nil {
      // All connections may come from one proxy.
      defaults["listeners.connections_per_address_maximum"] = "\(SocketServer.Limits().connectionsMaximum)"
    }
    try translateDatabase()
    translatePorts(of: program)
  }

  private mutating func translateDatabase() throws {
    guard let (name, text) = value(of: "RUST_MYSQL_DSN MYSQL_DSN") else {
      translate(
        host: "MYSQL_HOST mysql.host", port: "MYSQL_PORT mysql.port", 3306, to: "bangumi.mysql.address")
      translate("MYSQL_USER mysql.user-name", to: "bangumi.mysql.user")
      translate("MYSQL_PASS mysql.password", to: "bangumi.mysql.password")
      translate("MYSQL_DB mysql.database", to: "bangumi.database")
      defaults["bangumi.mysql.user"] = "user"
      defaults["bangumi.mysql.password"] = "password"
      return
    }
    let url: ServiceURL
    do { url = try ServiceURL(parsing: text, defaultPort: 3306) } catch {
      throw CommandFailure(.configuration, "\(name) \(error.phrase)")
    }
    let parts = [
      ("mysql.address", "\(HostPort(host: url.host, port: url.port))"), ("mysql.user", url.user),
      ("mysql.password", url.password), ("database", url.path),
    ]
    flags += parts.filter { !$1.isEmpty }.map { ConfigurationFlag(name, key: "bangumi.\($0)", value: $1) }
    if url.path.isEmpty { translate("MYSQL_DB mysql.database", to: "bangumi.database") }
  }

  /// The HTTP port is that of the API for the server, and that of metrics and health for a worker.
  private mutating func translatePorts(of program: BangumiProgram) {
    let http = program == .server ? "bangumi.http.listen" : "admin.listen"
    var host = value(of: "HTTP_HOST http.host")?.text
    if let address = value(of: "RUST_HTTP_ADDR")?.text {
      translate("RUST_HTTP_ADDR", to: http) { ConfigurationFlag.list([$0]) }
      host = address.lastIndex(of: ":").map { String(address[..<$0]) }
    } else {
      translate(host: "HTTP_HOST http.host", port: "HTTP_PORT http.port", 3000, to: http, isList: true)
    }
    switch program {
    case .server:
      defaults["admin.listen"] = "[]"
      translate("ADMIN_ADDR", to: "admin.listen") { ConfigurationFlag.list([$0]) }
    case .timelineWorker:
      defaults["grpc.listen"] = ConfigurationFlag.list([Self.address(host, "5000")])
      translate("GRPC_PORT", to: "grpc.listen") { ConfigurationFlag.list([Self.address(host, $0)]) }
    case .canalWorker: break
    }
  }

  // MARK: Values

  /// The first of the names that has a value that is not empty.
  private func value(of names: Names) -> (name: String, text: String)? {
    for name in names.split(separator: " ").map(String.init) {
      let text = name.first?.isUppercase == true ? environment[name] : file[name]?.text
      if let text, !text.isEmpty { return (name, text) }
    }
    return nil
  }

  private mutating func translate(_ names: Names, to key: String, _ convert: (String) -> String = { $0 }) {
    if let (name, text) = value(of: names) {
      flags.append(ConfigurationFlag(name, key: key, value: convert(text)))
    }
  }

  /// Translates an address that the original takes in two settings.
  private mutating func translate(
    host: Names, port: Names, _ defaultPort: Int, to key: String, isList: Bool = false
  ) {
    let host = value(of: host)
    let port = value(of: port)
    let address = Self.address(host?.text, port?.text ?? "\(defaultPort)")
    let text = isList ? ConfigurationFlag.list([address]) : address
    let names = [host?.name, port?.name].compactMap { $0 }
    if names.isEmpty { return defaults[key] = text }
    flags.append(ConfigurationFlag(names.joined(separator: " and "), key: key, value: text))
  }

  private static func address(_ host: String?, _ port: String) -> String {
    let host = host ?? "127.0.0.1"
    return host.contains(":") && !host.hasPrefix("[") ? "[\(host)]:\(port)" : "\(host):\(port)"
  }

  /// Kafka's clients accept a broker without a port, and with the protocol before it.
  private static func broker(_ text: String) -> String {
    let address = text.lowercased().hasPrefix("plaintext://") ? String(text.dropFirst(12)) : text
    return address.contains(":") && !address.hasSuffix("]") ? address : "\(address):9092"
  }

  private static func words(_ text: String) -> [String] {
    text.split { $0 == "," || $0.isWhitespace }.map(String.init)
  }
}
