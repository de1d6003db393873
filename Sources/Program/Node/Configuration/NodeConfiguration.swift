package import CommandLine
package import Configuration
package import Disk
package import EventLog
package import Observability
import Runtime

/// The configuration of a node. Initial values are the defaults; `varve config schema` prints every key.
package struct NodeConfiguration: ConfigurationSection {
  package static let topicsMaximum = 1000
  package static let defaultData = "data"
  /// Known without the schema, which takes longer to build than most commands take to run.
  package static let environmentPrefix = "VARVE_"

  package static let schema = ConfigurationSchema(
    NodeConfiguration.self, environmentPrefix: environmentPrefix,
    reservedEnvironment: [ConfigurationOptions.fileVariable, ConfigurationOptions.tokenVariable])

  package var data = defaultData
  package var logging = LoggingConfiguration()
  var topicEntries: [ConfiguredTopic: TopicChange] = [:]
  package var eventLog = EventLogConfiguration()
  package var projections = ProjectionsConfiguration()
  var history = HistoryConfiguration()
  package var runtime = RuntimeConfiguration()
  package var listeners = ListenersConfiguration()
  package var tls: [ListenerTLSConfiguration] = []
  package var admin = AdminPortConfiguration()
  package var console = ConsoleConfiguration()
  package var grpc = ListenerConfiguration()
  package var kafka = KafkaConfiguration()
  package var bridges: [EntryName: BridgeConfiguration] = [:]
  package var access = AccessConfiguration()
  package var cluster = ClusterConfiguration()
  package var sync = SyncConfiguration()
  package var canal = CaptureConfiguration()
  package var bangumi = BangumiConfiguration()
  package var files = FilesConfiguration()
  package var volumeServers = VolumeServersConfiguration()
  package var backup = BackupConfiguration()
  package var alerts = AlertsConfiguration()
  package var shutdown = ShutdownConfiguration()
  /// Set once the features of a node exist. Until then a command may still change the role.
  var fixedRole: NodeRole?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "data", \.data, .directory,
      "Data directory. It is created if missing, and locked while the node runs.")
    section.section("logging", \.logging, "Logging.")
    section.sections(
      "topics", \.topicEntries, by: .configuredTopic, placeholder: "<topic>", count: 0...topicsMaximum,
      "Topics by name. At start, missing topics are created and existing topics get the settings that you have changed here. Other topics are neither changed nor deleted. The entry \"*\" has the defaults for all new topics, except internal topics."
    )
    section.section("event_log", \.eventLog, "The event log.")
    section.section("projections", \.projections, "Projections and the storage of their tables.")
    section.section(
      "history", \.history,
      "Time for which each domain keeps its events. Older ones are replaced by the rows that they have led to, and cannot be brought back."
    )
    section.section("runtime", \.runtime, "Threads.")
    section.section(
      "listeners", \.listeners,
      "Settings that the ports for clients share. The section of each service has the addresses of its port.")
    section.sections(
      "tls", \.tls, count: 0...ClientPort.allCases.count,
      "Certificates of the ports for clients. A port to which no entry applies has no TLS.")
    section.section(
      "admin", \.admin,
      "The admin port: the admin API, which needs a token, and health, metrics and version, which do not. Keep it on a private address."
    )
    section.section("console", \.console, "The console: pages for a browser, on the admin port.")
    section.section(
      "grpc", \.grpc,
      "The gRPC port: the event log for other processes, health, reflection. Disabled unless an address is set."
    )
    section.section("kafka", \.kafka, "The Kafka port: the event log for Kafka clients.")
    section.sections(
      "bridges", \.bridges, by: .entryName, placeholder: "<bridge>",
      count: 0...BridgeConfiguration.bridgesMaximum,
      "Bridges that copy topics between the event log and Kafka clusters, by name. Their positions are stored under the name: a renamed bridge starts from the beginning."
    )
    section.section("access", \.access, "Access to the event log over gRPC and the Kafka protocol.")
    section.section(
      "cluster", \.cluster, "Replication to other nodes, which `varve cluster init` and `join` turn on.")
    section.section(
      "sync", \.sync, "The sync server: encrypted records and files, shared between devices and users.")
    section.section(
      "canal", \.canal, "Change data capture: every changed row of a MySQL or MariaDB server as an event.")
    section.section(
      "bangumi", \.bangumi, "Bangumi's API and its workers.")
    section.section(
      "files", \.files, "The file system: erasure-coded files over several disks.")
    section.section("volume_servers", \.volumeServers, "The volume servers whose volumes the node shows.")
    section.section("backup", \.backup, "Backups.")
    section.section("alerts", \.alerts, "Alerts about what needs attention.")
    section.section("shutdown", \.shutdown, "Shutdown.")
  }
}

extension NodeConfiguration {
  package var dataPath: FilePath { FilePath(data) }

  package var isOnKafka: Bool { eventLog.engine == .kafka }

  /// The engine that `event_log.engine` selects. The features leave to it all steps in which the engines differ.
  var engine: any ReplicationEngine {
    switch eventLog.engine {
    case .segments: EtcdReplication(self)
    case .kafka: KafkaReplication(self)
    }
  }

  /// True if the node joins again by itself after a removal, which its mere absence can cause.
  package var isReplaceable: Bool { isOnKafka && files.disks.isEmpty }

  /// The setting that selects the engine of the log.
  package var logSetting: String { "event_log.engine: \(isOnKafka ? "kafka" : "segments")" }

  /// The settings of new topics. Throws if they contradict each other.
  package func defaultTopicSettings() throws -> TopicSettings {
    var settings = TopicSettings()
    topicEntries[.defaults]?.apply(to: &settings)
    do { try settings.validate(topic: "*") } catch {
      throw CommandFailure(
        .configuration, error.description, hint: "see the entry \"*\" of the section topics")
    }
    return settings
  }
}

/// Threads and queues.
package struct RuntimeConfiguration: ConfigurationSection {
  static let blockingQueue = 1024

  /// 0: one per core.
  package var loops = 0
  /// For file reads that miss the page cache, and for name lookups. Only a volume server changes the number.
  package var blockingThreads = 4

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("loops", \.loops, .integer(0...1024), "Number of event loops; 0: one per core.")
  }
}

package struct ShutdownConfiguration: ConfigurationSection {
  package var deadline = Duration.seconds(30)
  package var drainDelay = Duration.zero

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "deadline", \.deadline, .duration(.milliseconds(100) ... .seconds(3600)),
      "Time for open requests to finish after SIGTERM. A second signal stops the node at once.")
    section.key(
      "drain_delay", \.drainDelay, .duration(.zero ... .seconds(3600)),
      "Time after SIGTERM in which /readyz fails but requests are still served, so that load balancers notice. It is added to the deadline."
    )
  }
}

/// Settings of logging. Those of the event log are in `EventLogConfiguration`.
package struct LoggingConfiguration: ConfigurationSection {
  package enum Format: String, CaseIterable, Sendable {
    case logfmt, json
  }

  package var level = LogLevels()
  package var format = Format.logfmt
  /// nil: standard error.
  package var file: String?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "level", \.level, .logLevels,
      "Log level, optionally with levels for single modules. Levels: trace, debug, info, warning, error, critical."
    )
    section.key("format", \.format, .choice, "logfmt for people and grep, json for log collectors.")
    section.key(
      "file", \.file, .path, "Log file instead of standard error; reopened on SIGHUP after rotation.")
  }
}

extension ValueFormat where Value == Int {
  /// A size that is stored as a number of bytes.
  package static func bytes(_ range: ClosedRange<Int>) -> ValueFormat {
    let sizes = ValueFormat<ByteSize>.byteSize(.bytes(range.lowerBound) ... .bytes(range.upperBound))
    let read = sizes.read
    let write = sizes.write
    return ValueFormat(
      name: sizes.name, accepted: sizes.accepted, placeholder: sizes.placeholder, role: sizes.role,
      read: { text throws(ValueFormatError) in try read(text).bytes },
      write: { write(ByteSize(bytes: $0)) })
  }
}

extension ValueFormat where Value == LogLevels {
  /// `info`, or `info,net=debug`.
  package static var logLevels: ValueFormat {
    ValueFormat(
      name: "log levels", accepted: "a level, or level,module=level,… such as info,net=debug",
      placeholder: "LEVELS",
      read: { text throws(ValueFormatError) in
        do throws(LogLevelsError) {
          return try LogLevels(parsing: text)
        } catch {
          throw .malformed("is invalid: \(error.description)")
        }
      },
      write: \.description)
  }
}

/// The options of commands that load the configuration: `--config`, `--data`, `--set`.
package struct ConfigurationOptions: ArgumentGroup {
  /// The variable that replaces `--config`.
  package static let fileVariable = "VARVE_CONFIG"
  /// The variable with the access token for another node.
  package static let tokenVariable = "VARVE_TOKEN"
  /// The variable of the key `data`.
  package static let dataVariable = "VARVE_DATA"
  /// A command may load the configuration several times, but prints each warning once.
  private static let printedWarnings = LockedValue<Set<String>>([])

  package var file: String?
  package var data: String?
  package var settings: [String] = []
  /// Keys set by the command itself. `--data` and `--set` override them.
  package var defaults: [ConfigurationFlag] = []

  package init() {}

  package static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.option(
      "config", short: "c", \.file, .path, environment: fileVariable, "Configuration file in YAML.")
    arguments.option("data", short: "d", \.data, .directory, "Data directory; short for --set data=….")
    arguments.repeatedOption(
      "set", short: "s", \.settings, .string(bytes: 1...65_536).placeholder("KEY=VALUE"),
      "Set a configuration key; `varve config schema` lists them.")
  }

  /// Loads the configuration, and prints a warning for each ignored key.
  package func load(_ console: Console) throws -> LoadedConfiguration<NodeConfiguration> {
    try loadWithSources(console).loaded
  }

  /// Like `load`, for a node that is about to start.
  package func loadWithSources(_ console: Console) throws -> StartedConfiguration {
    let kept = ConfigurationReader.inherited()
    func warn(_ text: String) throws {
      let isNew = Self.printedWarnings.withLock { $0.insert(text).inserted }
      if isNew { try console.note("varve: warning: \(text)") }
    }
    var started = try load(console.environment, ConfigurationReader(kept?.started ?? [:]), warn: warn)
    if let kept {
      started.files = kept
      started.hasRestarted = true
    }
    for warning in started.loaded.warnings { try warn("\(warning)") }
    return started
  }

  package func load(_ environment: [String: String]) throws -> LoadedConfiguration<NodeConfiguration> {
    try load(environment, ConfigurationReader()) { _ in }.loaded
  }

  /// True if the command line or the environment configures more than the data directory.
  package func hasSettings(_ environment: [String: String]) -> Bool {
    file != nil || !settings.isEmpty
      || environment.keys.contains {
        $0.hasPrefix(NodeConfiguration.environmentPrefix) && $0 != Self.dataVariable
          && $0 != Self.tokenVariable
      }
  }

  private func load(
    _ environment: [String: String], _ reader: ConfigurationReader, warn: (String) throws -> Void
  ) throws -> StartedConfiguration {
    var flags = settings.map { ConfigurationFlag(setting: $0) }
    if let data { flags.append(ConfigurationFlag("--data", key: "data", value: data)) }
    let keys = Set(flags.map(\.key))
    flags += defaults.filter { !keys.contains($0.key) }
    do {
      var file = try file.map(reader.file)
      if let original = file, let translation = try WormFSConfiguration.translate(original) {
        file = translation.file
        for warning in translation.warnings { try warn("\(original.path): \(warning)") }
      }
      return StartedConfiguration(
        loaded: try NodeConfiguration.schema.load(
          file: file, environment: environment, flags: flags, readSecret: reader.secret),
        sources: ConfigurationSources(file: file, environment: environment, flags: flags),
        files: ConfigurationReader.Kept(started: reader.contents, reloaded: reader.contents))
    } catch let error as ConfigurationError {
      throw CommandFailure(
        .configuration, messages: error.lines,
        hint: "`varve config schema` lists all keys and their accepted values")
    }
  }
}
