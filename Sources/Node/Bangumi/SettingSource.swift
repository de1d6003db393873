import CommandLine
import Configuration
import Core
import Disk
import MySQL
import Observability

/// The settings of Bangumi's programs: environment variables, and the keys of a TOML file for those that are not set.
struct SettingSource {
  private let environment: [String: String]
  private var document = TOMLDocument()

  init(_ environment: [String: String], _ file: FilePath?, _ files: any FileSystem) throws(CommandFailure) {
    self.environment = environment
    if let file { document = try TOMLDocument(reading: file, files) }
  }

  /// The first variable that is set and not empty, or the setting of the file.
  func text(_ variables: String..., key: String? = nil) -> String? {
    for name in variables { if let text = environment[name], !text.isEmpty { return text } }
    return key.flatMap { document[$0]?.text }
  }

  func port(_ variable: String, key: String? = nil) throws(CommandFailure) -> UInt16? {
    guard let text = text(variable, key: key) else { return nil }
    guard let port = UInt16(text) else {
      throw CommandFailure(.configuration, "\(variable)=\(text) is no port")
    }
    return port
  }

  func address(_ variable: String) throws(CommandFailure) -> HostPort? {
    guard let text = text(variable) else { return nil }
    do throws(ValueFormatError) { return try HostPort(parsing: text) } catch {
      throw CommandFailure(.configuration, "\(variable) \(error.phrase)")
    }
  }

  /// The address of the program's own HTTP port.
  var httpAddress: HostPort {
    get throws(CommandFailure) {
      if let address = try address("RUST_HTTP_ADDR") { return address }
      return HostPort(
        host: text("HTTP_HOST", key: "http.host") ?? "127.0.0.1",
        port: try port("HTTP_PORT", key: "http.port") ?? 3000)
    }
  }

  var logging: LoggingConfiguration {
    get throws(CommandFailure) {
      var logging = LoggingConfiguration()
      if let levels = text("RUST_LOG") {
        do throws(LogLevelsError) { logging.level = try LogLevels(parsing: levels) } catch {
          throw CommandFailure(
            .configuration, "RUST_LOG is invalid: \(error)", hint: "for example RUST_LOG=debug")
        }
      }
      if ["1", "true"].contains(text("RUST_LOG_JSON")) { logging.format = .json }
      return logging
    }
  }
}

extension BangumiServices {
  init(_ source: SettingSource) throws(CommandFailure) {
    var mysql = MySQLSettings(
      host: source.text("MYSQL_HOST", key: "mysql.host") ?? "127.0.0.1",
      port: try source.port("MYSQL_PORT", key: "mysql.port") ?? 3306,
      user: source.text("MYSQL_USER", key: "mysql.user-name") ?? "user",
      password: source.text("MYSQL_PASS", key: "mysql.password") ?? "password")
    var database = source.text("MYSQL_DB", key: "mysql.database") ?? "bangumi"
    if let text = source.text("RUST_MYSQL_DSN", "MYSQL_DSN") {
      do throws(ValueFormatError) {
        let url = try ServiceURL(parsing: text, defaultPort: 3306)
        (mysql.host, mysql.port, mysql.user, mysql.password) = (url.host, url.port, url.user, url.password)
        if !url.path.isEmpty { database = url.path }
      } catch {
        throw CommandFailure(.configuration, "RUST_MYSQL_DSN \(error.phrase)")
      }
    }
    self.init(mysql: mysql)
    self.database = database
    if let redis = source.text("RUST_REDIS_URL", "REDIS_URI", key: "redis-url") {
      self.redis = try RedisServer(parsing: redis, name: "REDIS_URI")
    }
    searchURL = source.text("RUST_MEILISEARCH_URL", "MEILISEARCH_URL", key: "search.meilisearch.url")
    searchKey = source.text("RUST_MEILISEARCH_KEY", "MEILISEARCH_KEY", key: "search.meilisearch.key") ?? ""
    rebuildsSearch = source.text("CHII_SEARCH_INIT") == "true"
    images = source.text("RUST_S3_ENTRY_POINT", "S3_ENTRY_POINT", key: "s3-entry-point").map { endpoint in
      Images(
        endpoint: endpoint, region: source.text("RUST_S3_REGION", "AWS_REGION") ?? "us-east-1",
        bucket: source.text(
          "RUST_S3_IMAGE_RESIZE_BUCKET", "S3_IMAGE_RESIZE_BUCKET", key: "s3-image-resize-bucket")
          ?? "img-resize",
        accessKey: source.text("RUST_S3_ACCESS_KEY", "S3_ACCESS_KEY", key: "s3-access-key") ?? "",
        secretKey: source.text("RUST_S3_SECRET_KEY", "S3_SECRET_KEY", key: "s3-secret-key") ?? "")
    }
  }
}
