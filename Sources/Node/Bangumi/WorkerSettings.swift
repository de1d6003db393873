package import CommandLine
import Configuration
import Core
package import Disk
import MySQL
import Observability
import Runtime

/// The settings of a worker that runs alone. They have the names of the workers that it replaces: environment variables, and the keys of
/// a TOML file for those that are not set.
package struct WorkerSettings: Sendable {
  package enum Worker: String, Sendable {
    case canal, timeline
  }

  package let worker: Worker
  package var services: BangumiServices
  /// `host:port`, separated by commas.
  package var brokers: String
  package var topics: [String]
  package var group: String
  package var http: HostPort
  /// The port of the gRPC service of the worker `timeline`.
  package var grpcPort: UInt16
  package var logging = LoggingConfiguration()

  package init(
    _ worker: Worker, environment: [String: String], file: FilePath?, files: any FileSystem
  ) throws(CommandFailure) {
    let source = try SettingSource(environment, file, files)
    self.worker = worker
    services = try BangumiServices(source)

    guard let brokers = source.text("RUST_KAFKA_BROKERS", "KAFKA_BROKER", key: "kafka.broker") else {
      throw CommandFailure(
        .configuration, "KAFKA_BROKER is not set", hint: "for example KAFKA_BROKER=127.0.0.1:9092")
    }
    self.brokers = brokers
    switch worker {
    case .canal:
      topics = (source.text("RUST_KAFKA_TOPICS", "KAFKA_TOPICS", key: "kafka.topics") ?? "").split(
        separator: ","
      )
      .map { $0.filter { !$0.isWhitespace } }.filter { !$0.isEmpty }
      if topics.isEmpty {
        throw CommandFailure(
          .configuration, "KAFKA_TOPICS is not set",
          hint: "list the topics of the tables, such as KAFKA_TOPICS=debezium.chii.bangumi.chii_subjects,…")
      }
    case .timeline: topics = [source.text("RUST_KAFKA_TOPIC") ?? BangumiConfiguration.timelineTopic]
    }
    group = source.text("RUST_KAFKA_GROUP_ID") ?? (worker == .canal ? "go-canal" : "go-timeline-worker")
    http = try source.httpAddress
    grpcPort = try source.port("GRPC_PORT") ?? 5000
    logging = try source.logging
  }
}
