import Bangumi
import BangumiWorkers
import CommandLine
package import Configuration
import Core
import Disk
import Features
import HTTPClient
import Observability
import Runtime
import S3

/// Bangumi's API and workers.
package struct BangumiConfiguration: ConfigurationSection {
  /// The topic of users' actions.
  package static let timelineTopic = "timeline"
  package static let canalDeadLetterTopic = "canal.dead-letters"
  package static let timelineDeadLetterTopic = "timeline.dead-letters"
  /// Memory for responses with the details of subjects, characters and persons.
  static let cacheBytesMaximum = 64 << 20
  private static let codesBytesMaximum = 4 << 20

  package var hasCanalWorker = false
  package var hasTimelineWorker = false
  package var database = "bangumi"
  package var mysql = MySQLConfiguration()
  package var mysqlConnections = 4
  package var kafka = BangumiKafkaConfiguration()
  package var codes: String?
  package var rebuildsSearch = false
  package var redis: Secret?
  package var searchURL: String?
  package var searchKey: Secret?
  package var images = BangumiImagesConfiguration()
  package var http = ListenerConfiguration()
  package var requests = BangumiRequestsConfiguration()
  package var disabledWords: String?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.section(
      "http", \.http,
      "The port of Bangumi's API. Disabled unless an address is set.")
    section.section("requests", \.requests, "The limit on the requests of each user or address.")
    section.key(
      "disabled_words", \.disabledWords, .string(bytes: 1...65_536),
      "A regular expression. A collection with such words in its comment or a tag is hidden from other users."
    )
    section.key(
      "canal", \.hasCanalWorker, .bool,
      "Keep the search engine, sessions, notifications and resized images in step with the topic canal.")
    section.key(
      "timeline", \.hasTimelineWorker, .bool,
      "Make entries of the timeline from the actions in the topic timeline: in Bangumi's MySQL server, or without one in the projection timeline."
    )
    section.key(
      "codes", \.codes, .directory,
      "Folder with the files platform.go.json, relations.go.json and staffs.go.json of Bangumi's own server, which name platforms, relations and staff positions. Not set: responses have their numbers."
    )
    section.section(
      "mysql", \.mysql,
      "The server with Bangumi's database; default: canal.mysql, if the node captures that database. Without a capture, the API reads from this server and keeps no tables."
    )
    section.key(
      "mysql_connections", \.mysqlConnections, .integer(1...10_000),
      "Connections of the API to the MySQL server.")
    section.section(
      "kafka", \.kafka,
      "A Kafka cluster with Bangumi's topics. If its brokers are set, the workers read them there, and changes on MySQL send their messages there."
    )
    section.key("database", \.database, .string(bytes: 1...64), "Name of the database.")
    section.key(
      "redis", \.redis, .secret(bytes: 1...1024),
      "Address of the Redis server: redis://:password@host:6379/0, or rediss://… with TLS. Default: this machine for the workers; the API shares its limits only if it is set."
    )
    section.key(
      "search_url", \.searchURL, .string(bytes: 1...1024),
      "URL of the Meilisearch server. Not set: no search index.")
    section.key("search_key", \.searchKey, .secret(bytes: 1...1024), "API key of the Meilisearch server.")
    section.key(
      "search_rebuild", \.rebuildsSearch, .bool,
      "Fill the indexes of the Meilisearch server at the start of the worker canal, even if they have documents."
    )
    section.section(
      "images", \.images, "The bucket with resized images, from which those of old avatars are removed.")
  }

  /// Nil if none is configured.
  func redisServer() throws -> RedisServer? {
    try redis.map { try RedisServer($0, name: "bangumi.redis") }
  }

  /// Nil if none is configured.
  func meilisearch(client: () throws -> HTTPClient, time: any TimeSource) rethrows -> Meilisearch? {
    try searchURL.map {
      Meilisearch(url: $0, key: searchKey, client: try client(), time: time)
    }
  }

  func policy() throws -> BangumiPolicy {
    var policy = BangumiPolicy()
    guard let pattern = disabledWords else { return policy }
    do { _ = try Regex(pattern) } catch {
      throw CommandFailure(
        .configuration, "bangumi.disabled_words is not a valid regular expression: \(error)")
    }
    // A Regex is not Sendable, so each search makes its own.
    policy.isDisabled = { text in ((try? Regex(pattern).ignoresCase().firstMatch(in: text)) ?? nil) != nil }
    return policy
  }

  /// Reads the files of `codes`; nil if that is not set.
  func codeTables() throws -> CodeTables? {
    guard let codes else { return nil }
    var tables = CodeTables()
    for file in CodeTables.File.allCases {
      let path = FilePath(codes) / file.rawValue
      do {
        try tables.read(
          file, from: try LocalFileSystem().contents(of: path, bytesMaximum: Self.codesBytesMaximum))
      } catch {
        throw CommandFailure(
          .configuration, "bangumi.codes: \(path) cannot be used: \(error)",
          hint: "name the folder pkg/vars of Bangumi's server, or remove the key")
      }
    }
    return tables
  }
}

/// A Kafka cluster with Bangumi's topics.
package struct BangumiKafkaConfiguration: ConfigurationSection {
  package var cluster = KafkaClusterConfiguration()
  package var topics: [String] = []
  package var timelineTopic = BangumiConfiguration.timelineTopic
  package var group: String?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.keys(of: \.cluster)
    section.list(
      "topics", \.topics, of: .string(bytes: 1...249), count: 0...1000,
      "Debezium's topics, for the worker canal.")
    section.key("timeline_topic", \.timelineTopic, .string(bytes: 1...249), "The topic of users' actions.")
    section.key(
      "group", \.group, .string(bytes: 1...200),
      "Consumer group of the workers; default: go-canal and go-timeline-worker, as the original workers have."
    )
  }

  package var isEnabled: Bool { !cluster.brokers.isEmpty }
}

/// The limit on requests.
package struct BangumiRequestsConfiguration: ConfigurationSection {
  package var maximum = 3000
  package var window = Duration.seconds(600)
  package var refusal = Duration.seconds(3600)

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "maximum", \.maximum, .integer(1...1_000_000_000_000),
      "Maximum number of requests of a client within the window.")
    section.key(
      "window", \.window, .duration(.seconds(1) ... .seconds(365 * 86_400)),
      "Time in which the requests are counted.")
    section.key(
      "refusal", \.refusal, .duration(.seconds(1) ... .seconds(365 * 86_400)),
      "Time for which a client is refused after it has exceeded the maximum.")
  }
}

/// A bucket with resized images.
package struct BangumiImagesConfiguration: ConfigurationSection {
  package var endpoint: String?
  package var region = "us-east-1"
  package var bucket = "img-resize"
  package var accessKey: Secret?
  package var secretKey: Secret?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "endpoint", \.endpoint, .string(bytes: 1...1024),
      "URL of the S3 service. Not set: no images are removed.")
    section.key("region", \.region, .string(bytes: 1...64), "Region of the bucket, for request signatures.")
    section.key("bucket", \.bucket, .string(bytes: 1...63), "Name of the bucket.")
    section.key("access_key", \.accessKey, .secret(bytes: 1...256), "Access key id.")
    section.key("secret_key", \.secretKey, .secret(bytes: 1...1024), "Secret access key.")
  }

  /// Nil if no endpoint is set.
  func open(with client: HTTPClient, in context: NodeContext) throws -> Bucket? {
    guard let endpoint else { return nil }
    let address = try BucketAddress(bucket, endpoint: endpoint, region: region)
    let key = accessKey.map { AccessKey(id: $0, secret: secretKey ?? Secret("")) }
    return Bucket(
      .init(address, region: region, key: key, chain: .process), client: client, on: context.loops,
      time: context.time)
  }
}
