import BangumiGateway
import BangumiWorkers
import CommandLine
package import Configuration
import Core
import Log
import Observability
import Runtime

/// The workers of Bangumi in a node.
package struct BangumiConfiguration: ConfigurationSection {
  /// The topic of users' actions.
  static let timelineTopic = "timeline"
  static let canalDeadLetterTopic = "canal.dead-letters"
  static let timelineDeadLetterTopic = "timeline.dead-letters"

  package var hasCanalWorker = false
  package var hasTimelineWorker = false
  package var database = "bangumi"
  package var redis: Secret?
  package var searchURL: String?
  package var searchKey: Secret?
  package var images = BangumiImagesConfiguration()
  package var http = ListenerConfiguration()
  package var requests = BangumiRequestsConfiguration()
  package var disabledWords: String?
  package var cacheBytesMaximum = 64 << 20
  package var isRequired = true

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.section(
      "http", \.http,
      "The port of Bangumi's API, on the tables in the topic canal. Disabled unless an address is set.")
    section.key(
      "required", \.isRequired, .bool,
      "Whether the node stops if the API's address is in use; otherwise it runs without the API.")
    section.section("requests", \.requests, "The limit on the requests of each user or address.")
    section.key(
      "cache", \.cacheBytesMaximum, .bytes(0...1 << 40),
      "Memory for responses with the details of subjects, characters and persons.")
    section.key(
      "disabled_words", \.disabledWords, .string(bytes: 1...65_536),
      "A regular expression. Who writes such words in a comment or a tag is the only one to see the collection."
    )
    section.key(
      "canal", \.hasCanalWorker, .bool,
      "Keep the search engine, sessions, notifications and resized images in step with the topic canal.")
    section.key(
      "timeline", \.hasTimelineWorker, .bool,
      "Make entries of the timeline from the actions in the topic timeline: in the server of canal.mysql, or without one in the projection timeline."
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
    section.section(
      "images", \.images, "The bucket with resized images, from which those of old avatars are removed.")
  }

  private var redisServer: RedisServer? {
    get throws(CommandFailure) {
      guard let redis else { return nil }
      return try RedisServer(parsing: redis.reveal(), name: "bangumi.redis")
    }
  }

  /// The settings of the API.
  var catalogue: CatalogueParts {
    get throws(CommandFailure) {
      var limits = RateLimiter.Limits()
      limits.requestsMaximum = requests.maximum
      limits.windowSeconds = Int(requests.window.components.seconds)
      limits.refusalSeconds = Int(requests.refusal.components.seconds)
      return CatalogueParts(
        searchURL: searchURL, searchKey: searchKey?.reveal() ?? "", redis: try redisServer, limits: limits,
        disabledWords: disabledWords)
    }
  }

  /// The owner of the API's tables.
  func source(_ canal: CaptureConfiguration) throws(CommandFailure) -> CatalogueFeature.Source {
    if !canal.isEnabled { return .log }
    return try services(canal.mysql).map { .mysql($0) } ?? .debezium
  }

  /// The server that gets the entries of the timeline; nil if they are on the log. They stay with the API's tables.
  func timelineDatabase(_ canal: CaptureConfiguration) throws(CommandFailure) -> BangumiServices? {
    if !http.addresses.isEmpty, case .log = try source(canal) { return nil }
    return try services(canal.mysql)
  }

  func services(_ mysql: MySQLConfiguration) throws(CommandFailure) -> BangumiServices? {
    guard let settings = try mysql.settings() else { return nil }
    var services = BangumiServices(mysql: settings)
    services.database = database
    services.redis = try redisServer
    services.searchURL = searchURL
    services.searchKey = searchKey?.reveal() ?? ""
    if let endpoint = images.endpoint {
      services.images = BangumiServices.Images(
        endpoint: endpoint, region: images.region, bucket: images.bucket, accessKey: images.accessKey ?? "",
        secretKey: images.secretKey?.reveal() ?? "")
    }
    return services
  }
}

/// The limit on requests.
package struct BangumiRequestsConfiguration: ConfigurationSection {
  package var maximum = 3000
  package var window = Duration.seconds(600)
  package var refusal = Duration.seconds(3600)

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("maximum", \.maximum, .integer(1...1_000_000_000), "Requests within the window.")
    section.key(
      "window", \.window, .duration(.seconds(1) ... .seconds(86_400)),
      "Time in which the requests are counted.")
    section.key(
      "refusal", \.refusal, .duration(.seconds(1) ... .seconds(86_400)),
      "Time for which a client is refused that has sent more.")
  }
}

/// A bucket with resized images.
package struct BangumiImagesConfiguration: ConfigurationSection {
  package var endpoint: String?
  package var region = "us-east-1"
  package var bucket = "img-resize"
  package var accessKey: String?
  package var secretKey: Secret?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "endpoint", \.endpoint, .string(bytes: 1...1024),
      "URL of the S3 service. Not set: no images are removed.")
    section.key("region", \.region, .string(bytes: 1...64), "Region of the bucket, for request signatures.")
    section.key("bucket", \.bucket, .string(bytes: 1...63), "Name of the bucket.")
    section.key("access_key", \.accessKey, .string(bytes: 1...256), "Access key id.")
    section.key("secret_key", \.secretKey, .secret(bytes: 1...1024), "Secret access key.")
  }
}
