import Core
import Disk
import EventLog
import KafkaProtocol

/// The calls that read and change settings.
extension KafkaBroker {
  private enum ResourceType {
    static let topic: Int8 = 2
    static let broker: Int8 = 4
  }

  /// Documentation and synonyms add nothing about a topic, and are several times as large as its settings. A response about more
  /// resources than this has neither.
  private static let documentedResourcesMaximum = 1000

  func describeConfigs(_ request: DescribeConfigsRequest, _ context: CallContext) async
    -> DescribeConfigsResponse
  {
    let brokers = await confirmedBrokers(context)
    var request = request
    if request.resources.count > Self.documentedResourcesMaximum {
      request.includeDocumentation = false
      request.includeSynonyms = false
    }
    return DescribeConfigsResponse {
      $0.resources = request.resources.map { requested in
        var result = DescribeConfigsResponse.Resource {
          $0.resourceType = requested.resourceType
          $0.resourceName = requested.resourceName
        }
        do throws(CallFailure) {
          var configs: [DescribeConfigsResponse.Resource.Config]
          switch requested.resourceType {
          case ResourceType.topic:
            let topic = try topic(requested.resourceName, context).get()
            configs = TopicConfig.all.map {
              $0.described(topic.settings, defaults: log.topicDefaults, request)
            }
          case ResourceType.broker:
            guard ["", String(brokers.own)].contains(requested.resourceName) else {
              throw CallFailure(
                .invalidRequest, "\(cluster == nil ? "the only" : "this") broker has the ID \(brokers.own)")
            }
            configs = brokerConfigs(brokers)
          default: throw CallFailure(.invalidRequest, "only topics and brokers have settings")
          }
          if let keys = requested.configurationKeys { configs.removeAll { !keys.contains($0.name) } }
          result.configs = configs
        } catch {
          result.errorCode = error.error
          result.errorMessage = error.message
        }
        return result
      }
    }
  }

  /// The topics and the broker. Version 0 asks for subscriptions to the metrics of clients, which there are none of.
  func listConfigResources(
    _ request: ListConfigResourcesRequest, _ context: CallContext
  ) -> ListConfigResourcesResponse {
    ListConfigResourcesResponse {
      if context.version == 0 { return }
      let names = [
        (
          ResourceType.topic,
          log.topics.map(\.name.text).filter { allows(.topic($0), context) }
        ),
        (ResourceType.broker, brokers(context).endpoints.map { String($0.id) }),
      ]
      for (type, names) in names where request.resourceTypes.isEmpty || request.resourceTypes.contains(type) {
        $0.configResources += names.map { name in
          ListConfigResourcesResponse.ConfigResource {
            $0.resourceName = name
            $0.resourceType = type
          }
        }
      }
    }
  }

  /// The names under which a broker has the defaults of topic settings.
  private static let brokerNames = [
    "cleanup.policy": "log.cleanup.policy", "compression.type": "compression.type",
    "delete.retention.ms": "log.cleaner.delete.retention.ms",
    "max.compaction.lag.ms": "log.cleaner.max.compaction.lag.ms", "max.message.bytes": "message.max.bytes",
    "message.timestamp.type": "log.message.timestamp.type",
    "min.compaction.lag.ms": "log.cleaner.min.compaction.lag.ms", "retention.bytes": "log.retention.bytes",
    "retention.ms": "log.retention.ms", "segment.bytes": "log.segment.bytes", "segment.ms": "log.roll.ms",
  ]

  /// Settings of the broker that programs ask for.
  private func brokerConfigs(_ brokers: BrokerList) -> [DescribeConfigsResponse.Resource.Config] {
    let advertised = brokers.all.first { $0.id == brokers.own }?.address
    var values = [
      ("advertised.listeners", advertised.map { "PLAINTEXT://\($0)" } ?? "", .string),
      ("auto.create.topics.enable", String(configuration.createsTopics), TopicConfig.Kind.boolean),
      ("broker.id", String(brokers.own), .integer),
      ("default.replication.factor", String(brokers.all.count), .integer),
      ("delete.topic.enable", "true", .boolean),
      ("log.dirs", log.path.string, .string),
      ("num.partitions", String(log.topicDefaults.partitions), .integer),
      ("offsets.topic.replication.factor", String(brokers.all.count), .integer),
    ]
    for config in TopicConfig.all {
      guard let name = Self.brokerNames[config.name] else { continue }
      values.append((name, config.value(in: log.topicDefaults), config.kind))
    }
    return values.map { name, value, kind in
      DescribeConfigsResponse.Resource.Config {
        $0.name = name
        $0.value = value
        $0.readOnly = true
        $0.configSource = ConfigSource.broker.rawValue
        $0.configType = kind.rawValue
      }
    }
  }

  // MARK: Changes

  func alterConfigs(_ request: AlterConfigsRequest, _ context: CallContext) async -> AlterConfigsResponse {
    var response = AlterConfigsResponse()
    for requested in request.resources {
      // Settings that are not listed get their defaults.
      let listed = Dictionary(requested.configs.map { ($0.name, $0.value) }) { _, last in last }
      var changes = TopicConfig.all.filter { listed[$0.name] == nil }
        .map { ConfigChange(setting: $0.name, to: nil) }
      changes += requested.configs.map { ConfigChange(setting: $0.name, to: $0.value) }
      let failure = await alter(
        requested.resourceType, requested.resourceName, changes, validateOnly: request.validateOnly, context)
      response.resources.append(
        AlterConfigsResponse.Resource {
          $0.errorCode = failure?.error ?? .none
          $0.errorMessage = failure?.message
          $0.resourceType = requested.resourceType
          $0.resourceName = requested.resourceName
        })
    }
    return response
  }

  func incrementalAlterConfigs(
    _ request: IncrementalAlterConfigsRequest, _ context: CallContext
  ) async -> IncrementalAlterConfigsResponse {
    var response = IncrementalAlterConfigsResponse()
    for requested in request.resources {
      let failure = await alter(
        requested.resourceType, requested.resourceName, requested.configs, validateOnly: request.validateOnly,
        context)
      response.resources.append(
        IncrementalAlterConfigsResponse.Resource {
          $0.errorCode = failure?.error ?? .none
          $0.errorMessage = failure?.message
          $0.resourceType = requested.resourceType
          $0.resourceName = requested.resourceName
        })
    }
    return response
  }

  /// Changes the settings of a topic. Some clients send this to any broker.
  private func alter(
    _ type: Int8, _ name: String, _ changes: [ConfigChange], validateOnly: Bool, _ context: CallContext
  ) async -> CallFailure? {
    do throws(CallFailure) {
      guard type == ResourceType.topic else {
        throw CallFailure(
          .invalidRequest,
          "only topics can be changed; their defaults are under topics.* in the node's configuration")
      }
      // The leader trusts this check, so it must not miss a revocation.
      if isFollower { _ = await cluster?.updatePrincipals() }
      if let failure = denial(.topic(name), context) { throw failure }
      if validateOnly {
        guard await passesBarrier() else { throw CallFailure(controlling: .notLeader) }
        try await alterTopic(name, changes, validateOnly: true)
      } else {
        try await perform(
          LeaderRequest {
            $0.kind = .alterTopic
            $0.name = name
            $0.changes = changes
          })
      }
      return nil
    } catch {
      return error
    }
  }

  func alterTopic(_ name: String, _ changes: [ConfigChange], validateOnly: Bool) async throws(CallFailure) {
    let topic: Topic
    do { topic = try log.topic(TopicName(name)) } catch { throw CallFailure(error) }
    var settings = topic.settings
    for change in changes {
      try TopicConfig.apply(
        [(change.name, Self.value(after: change, settings))], to: &settings, defaults: log.topicDefaults)
    }
    do throws(LogError) {
      try settings.validate(topic: name)
      let changed = settings
      if validateOnly { return try await log.requireRebuilds(from: topic.name, with: changed) }
      try await log.alterTopic(topic.name) { $0 = changed }
    } catch {
      throw CallFailure(controlling: error)
    }
  }

  /// The new value of a setting. Lists can be changed by their elements.
  private static func value(after change: ConfigChange, _ settings: TopicSettings) throws(CallFailure)
    -> String?
  {
    let name = change.name
    let element = change.value ?? ""
    let operation = ConfigChange.Operation(rawValue: change.configOperation)
    switch operation {
    case .set: return change.value
    case .delete: return nil
    case .append, .subtract: break
    case nil: throw CallFailure(.invalidRequest, "unknown operation on \(name)")
    }
    guard let config = TopicConfig.byName[name], config.kind == .list else {
      throw CallFailure(.invalidConfig, "\(name) is not a list")
    }
    var elements = config.value(in: settings).split(separator: ",").map(String.init)
    let changed = element.split(separator: ",").map(String.init)
    elements.removeAll { changed.contains($0) }
    if operation == .append { elements += changed }
    return elements.sorted().joined(separator: ",")
  }
}

/// A change of one setting.
typealias ConfigChange = IncrementalAlterConfigsRequest.Resource.Config

extension ConfigChange {
  fileprivate enum Operation: Int8 {
    case set, delete, append, subtract
  }

  fileprivate init(setting name: String, to value: String?) {
    self.init {
      $0.name = name
      $0.configOperation = Operation.set.rawValue
      $0.value = value
    }
  }
}

/// The origin of a setting.
enum ConfigSource: Int8 {
  case topic = 1
  case broker = 4
  case `default`
}

extension TopicConfig {
  fileprivate func described(
    _ settings: TopicSettings, defaults: TopicSettings, _ request: DescribeConfigsRequest
  ) -> DescribeConfigsResponse.Resource.Config {
    let value = value(in: settings)
    let source = source(in: settings, defaults: defaults)
    return DescribeConfigsResponse.Resource.Config {
      $0.name = name
      $0.value = value
      $0.configSource = source.rawValue
      $0.isDefault = source == .default
      $0.configType = kind.rawValue
      if request.includeDocumentation { $0.documentation = documentation }
      if request.includeSynonyms {
        $0.synonyms = [
          DescribeConfigsResponse.Resource.Config.Synonym {
            $0.name = name
            $0.value = value
            $0.source = source.rawValue
          }
        ]
      }
    }
  }
}
