import Bangumi
import BangumiStore
import BangumiWorkers
import CommandLine
import Core
import HTTPClient
import Log
package import MySQL
import Observability
import Runtime
import S3

/// The addresses of the services that Bangumi's workers use.
package struct BangumiServices: Sendable {
  /// A bucket with resized images.
  package struct Images: Sendable {
    package var endpoint: String
    package var region = "us-east-1"
    package var bucket = "img-resize"
    package var accessKey = ""
    package var secretKey = ""
  }

  package var mysql: MySQLSettings
  package var database = "bangumi"
  /// Nil: the server of this machine.
  package var redis: RedisServer?
  /// Nil: no search engine is kept.
  package var searchURL: String?
  package var searchKey = ""
  package var images: Images?
  /// True to fill the search indexes even if they have documents.
  package var rebuildsSearch = false

  package init(mysql: MySQLSettings) { self.mysql = mysql }

  // MARK: Clients

  /// The statements that begin a session, in which values that do not fit are refused instead of changed.
  var session: [String] {
    [
      "SET NAMES utf8mb4", "SET sql_mode = 'STRICT_ALL_TABLES', time_zone = '+00:00'",
      "USE \(MySQLConnection.quoted(database))",
    ]
  }

  func databaseClient(on loop: EventLoop) -> MySQLClient {
    MySQLClient(mysql, session: session, on: loop)
  }

  /// Connections for the API.
  func catalogue(
    on group: EventLoopGroup, connectionsMaximum: Int = 4, policy: BangumiPolicy,
    timeline: (any MessageSender)?
  ) -> MySQLDatabase {
    MySQLDatabase(
      MySQLPool(
        mysql, session: session + [MySQLDatabase.session], on: group,
        connectionsMaximum: connectionsMaximum), policy: policy, timeline: timeline)
  }

  /// Opens the clients of the worker `canal`. Blocks, because it reads certificate files.
  func canalServices(
    deadLetters: any DeadLetterStore, on loop: EventLoop, _ group: EventLoopGroup, metrics: MetricRegistry,
    time: any TimeSource
  ) throws -> CanalWorker.Services {
    let client = try HTTPClient.forObjects(name: "bangumi", on: group, metrics: metrics)
    var services = CanalWorker.Services(
      database: databaseClient(on: loop), redis: (redis ?? RedisServer()).client(on: loop),
      search: searchURL.map { Meilisearch(url: $0, key: searchKey, client: client, time: time) },
      images: try images.map { images in
        let address = try BucketAddress(images.bucket, endpoint: images.endpoint, region: images.region)
        let key = images.accessKey.isEmpty ? nil : AccessKey(id: images.accessKey, secret: images.secretKey)
        return Bucket(.init(address, region: images.region, key: key), client: client, on: group, time: time)
      }, deadLetters: deadLetters)
    services.rebuildsSearch = rebuildsSearch
    return services
  }
}
