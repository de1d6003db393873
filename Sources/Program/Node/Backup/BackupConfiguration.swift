package import Backup
import CommandLine
package import Configuration
package import Core
package import Disk
import Features
import HTTPClient
package import Observability
import Runtime
import S3

/// The location and the schedule of backups.
package struct BackupConfiguration: ConfigurationSection {
  package static let rates = 64 << 10...1 << 40
  /// The default of a running node, which leaves most of a disk to its clients.
  package static let servingRate = 64 << 20
  package static let counts = 1...100_000
  package static let standardInterval = Duration.seconds(6 * 3600)
  static let standardHistory = Duration.seconds(7 * 86_400)
  private static let bucketScheme = "s3://"

  package var location: String?
  package var interval: Duration?
  package var history: Duration?
  package var keep: Int?
  package var rate: Int?
  package var encryptionKey: Secret?
  var endpoint: String?
  var region = "us-east-1"
  var accessKey: Secret?
  var secretKey: Secret?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "location", \.location, .string(bytes: 1...1024),
      "A directory, or s3://BUCKET/FOLDER. The leader sends every change there within a second.")
    section.key(
      "interval", \.interval, .duration(.seconds(1) ... .seconds(365 * 86_400)),
      "Longest time between two points, from which a restore begins. Default: 6h.")
    section.key(
      "history", \.history, .duration(.seconds(1) ... .seconds(3650 * 86_400)),
      "Age up to which every second can be restored. Default: 7d.")
    section.key(
      "keep", \.keep, .integer(counts),
      "Number of points to keep from before the history, one for each day of a month and then one a month. Default: all."
    )
    section.key(
      "rate", \.rate, .bytes(rates),
      "Bytes that a backup reads per second. Default: 64 MiB in a running node, and otherwise no limit.")
    section.key(
      "encryption_key", \.encryptionKey, .secret(bytes: 1...1024),
      "Random text that encrypts the backups. Keep a copy, because a restore needs the key. Use `none` for no encryption."
    )
    section.key("endpoint", \.endpoint, .string(bytes: 1...1024), "URL of the S3 service.")
    section.key("region", \.region, .string(bytes: 1...64), "Region of the bucket, for request signatures.")
    section.key("access_key", \.accessKey, .secret(bytes: 1...256), "Access key id.")
    section.key("secret_key", \.secretKey, .secret(bytes: 1...1024), "Secret access key.")
    section.constraint("an interval requires a location", \.interval, \.location) {
      $0.interval == nil || $0.location != nil
    }
    section.constraint(
      "a location requires an encryption key of at least \(BackupCodec.keyBytesMinimum) bytes, or `none`",
      \.location, \.encryptionKey
    ) {
      $0.location == nil || $0.encryptionKey.map(BackupCodec.isValid) == true
    }
    section.constraint("a bucket requires an endpoint", \.location, \.endpoint) {
      $0.location?.hasPrefix(bucketScheme) != true || $0.endpoint != nil
    }
    section.constraint("an access key and its secret must be set together", \.accessKey, \.secretKey) {
      ($0.accessKey == nil) == ($0.secretKey == nil)
    }
  }

  /// Returns a location that means the same in the process of the node.
  package static func absolute(_ location: String) throws -> String {
    isURL(location) ? location : try FilePath(absolute: location).string
  }

  package static func isURL(_ location: String) -> Bool { location.pathNames.first?.hasSuffix(":") == true }

  /// Opens a repository with threads of its own, so that a slow one delays no client.
  ///
  /// - Parameters:
  ///   - named: replaces the configured location.
  ///   - busy: the directory of a server whose clients have priority.
  package func withRepository<Output: Sendable>(
    at named: String?, beside busy: FilePath? = nil, _ observer: BackupObserver,
    _ body: (BackupRepository) async throws -> Output
  ) async throws -> Output {
    guard let location = named ?? location, !location.isEmpty else {
      throw CommandFailure(
        .usage, "the backups have no location",
        hint: "name a directory or s3://BUCKET/FOLDER, or set backup.location")
    }
    guard let encryptionKey, BackupCodec.isValid(key: encryptionKey) else {
      throw CommandFailure(
        .configuration, "backups need an encryption key of at least \(BackupCodec.keyBytesMinimum) bytes",
        hint:
          "pass --set backup.encryption_key_file=FILE. Existing backups need their own key, and `openssl rand -hex 32` makes a key for a new location. For unencrypted backups, pass --set backup.encryption_key=none"
      )
    }
    return try await BlockingPool.forBackups(at: location, lowPriority: busy != nil) { pool in
      var loops = EventLoopGroup.Configuration(loops: 1)
      loops.poolThreads = 1
      let group = try EventLoopGroup(loops)
      var client: HTTPClient?
      return try await withCleanup {
        let store: any BackupStore
        if Self.isURL(location) {
          let opened = try HTTPClient.forObjects(name: "backup", on: group)
          client = opened
          store = try bucket(at: location, opened, on: group)
        } else {
          store = DirectoryStore(
            try FilePath(absolute: location), beside: busy, files: LocalFileSystem(), pool: pool)
        }
        return try await body(
          BackupRepository(
            store, BackupCodec(key: encryptionKey), on: group.next(), pool: pool, observer: observer))
      } cleanup: {
        await client?.shutDown(within: .zero)
        await group.shutdown()
      }
    }
  }

  /// The records in a location, from which a log heals; nil if there is no location.
  package func records(at named: String? = nil, logger: Logger) -> BackupRecords? {
    guard named ?? location != nil else { return nil }
    let observer = BackupObserver { logger.warning("backup warning", ["cause": .string($0)]) }
    return BackupRecords(time: SystemTime()) { body in
      // Readers wait for the healing.
      try await observer.withDeadline(SystemTime(), stallMinutes: 1) {
        try await withRepository(at: named, $0, body)
      }
    }
  }

  private func bucket(at location: String, _ client: HTTPClient, on group: EventLoopGroup) throws
    -> BucketStore
  {
    let names = location.pathNames.dropFirst()
    guard location.hasPrefix(Self.bucketScheme), let name = names.first else {
      throw CommandFailure(
        .usage, "\(Quoting.quoted(location)) is neither a directory nor s3://BUCKET/FOLDER")
    }
    guard let endpoint else {
      throw CommandFailure(
        .configuration, "backup.endpoint is not set",
        hint: "set it to the URL of the S3 service; a running node takes it from its own configuration")
    }
    let key = accessKey.flatMap { id in secretKey.map { AccessKey(id: id, secret: $0) } }
    let settings = Bucket.Configuration(
      try BucketAddress(name, endpoint: endpoint, region: region), region: region, key: key, chain: .process)
    return BucketStore(Bucket(settings, client: client, on: group), folders: Array(names.dropFirst()))
  }
}
