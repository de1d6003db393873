import CommandLine
package import Configuration
import Disk
import Features
package import Node
import Observability
import Operations
import Runtime

/// One of Bangumi's programs as a process of its own: a preset of the configuration that runs one feature, without a log or a data
/// directory.
package enum BangumiProgram: Sendable {
  case server, canalWorker, timelineWorker

  /// Loads the configuration. `--set` overrides the original's settings, these override `VARVE_` variables, and those override the
  /// preset.
  ///
  /// - Parameters:
  ///   - file: the original's TOML file.
  ///   - settings: the values of `--set`.
  package func configuration(environment: [String: String], file: String?, settings: [String]) throws
    -> LoadedConfiguration<NodeConfiguration>
  {
    let document = try file.map { try TOMLDocument(reading: FilePath($0), LocalFileSystem()) }
    let original = try BangumiSettings(for: self, environment, document ?? TOMLDocument())
    var preset = original.defaults
    // The supervisors of the workers kill them after ten seconds.
    preset["shutdown.deadline"] = self == .server ? "10s" : "9s"
    var environment = environment
    for (key, value) in preset {
      let variable = NodeConfiguration.environmentPrefix + key.uppercased().replacing(".", with: "_")
      if environment[variable] == nil && environment[variable + "_FILE"] == nil {
        environment[variable] = value
      }
    }
    var options = ConfigurationOptions()
    options.settings = settings
    options.defaults = original.flags
    let loaded = try options.load(environment)
    let kafka = loaded.value.bangumi.kafka
    if self != .server && !kafka.isEnabled {
      throw CommandFailure(
        .configuration, "KAFKA_BROKER is not set", hint: "for example KAFKA_BROKER=127.0.0.1:9092")
    }
    if self == .canalWorker && kafka.topics.isEmpty {
      throw CommandFailure(
        .configuration, "KAFKA_TOPICS is not set",
        hint: "list the topics of the tables, such as KAFKA_TOPICS=debezium.chii.bangumi.chii_subjects,…")
    }
    return loaded
  }

  /// Runs the program and exits the process.
  package func run(_ configuration: NodeConfiguration) throws -> Never {
    let context = try NodeContext(configuration)
    var features: [any Feature] =
      switch self {
      case .server: [try BangumiFeature(configuration, context)]
      case .canalWorker: [try CanalWorkerFeature(configuration, context)]
      case .timelineWorker:
        [try TimelineWorkerFeature(configuration, context), try TimelineRPCFeature(configuration, context)]
      }
    if !configuration.admin.addresses.isEmpty {
      // It opens first and closes last, so that probes get a response during a slow start or stop.
      features.insert(AdminFeature(try context.server(of: .admin, in: configuration)), at: 0)
    }
    try context.serviceGroup(Features(features, in: context).services, shutdown: configuration.shutdown)
      .runAndExit()
  }
}
