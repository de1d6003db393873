package import AdminGateway
import CommandLine
import Configuration
import DeclaredProjections
import EventLog
import Features
import HTTP
import JSON
import KafkaGateway
import Node
import Projections
import Publishing
import Runtime

/// The operations on the topics and consumers of the event log.
package enum TopicOperations {
  static let all: [AnyNodeOperation] = [
    list, create, describe, alter, delete, applyRetention, compact, listConsumers, commit, removeConsumer,
  ]

  package static let list = NodeOperation(
    "log topic list", .get, "/topics", right: .describe, scope: .checkedByWork, "List the topics.",
    example: ListRequest()
  ) { request, call in
    let topics = try await call.node.logListing().topicDescriptions()
    try await UnfinishedImport.warn(of: nil, call)
    let visible = topics.filter { call.caller.allows(.describe, on: .topic($0.name.text)) }
    return try Page(count: visible.count, request, sortedBy: { visible[$0].name.text }) { index, member in
      member == "topic" ? .string(visible[index].name.text) : nil
    } item: {
      LogAPI.Topic(visible[$0])
    }
  }

  package static let create = NodeOperation(
    "log topic create", .post, "/topics", right: .manage, scope: .topic, "Create a topic.",
    example: LogAPI.TopicSettingsRequest(topic: "jobs", TopicChange()), subject: ["topic"]
  ) { request, call in
    let name = try TopicName(request.topic)
    let change = try request.change()
    try change.requireHarmless(ifAppliedTo: name)
    if request.ifMatch != nil {
      throw CommandFailure(.usage, "a new topic has nothing that If-Match could match")
    }
    let log = try await call.node.segments(mayCreate: true)
    var settings = log.topicDefaults
    if call.node.separateLog == nil {
      settings = call.node.configuration.reservedNames.settings(ofNew: name, defaults: settings)
    }
    let usual = settings.partitions
    change.apply(to: &settings)
    if call.caller.rights != nil && settings.partitions > usual {
      try settings.validateGrowth(topic: name.text, from: 0)
    }
    do {
      try await log.createTopic(name, settings)
    } catch LogError.topicExists where request.ifMissing {
      return LogAPI.CreatedTopic(isNew: false, partitions: try log.topic(name).partitions.count)
    }
    return LogAPI.CreatedTopic(isNew: true, partitions: settings.partitions)
  }

  package static let describe = NodeOperation(
    "log topic describe", .get, "/topics/{topic}", right: .describe,
    "Show the settings, partitions and consumers of a topic.", example: LogAPI.TopicRequest(topic: "jobs")
  ) { request, call in
    let name = try TopicName(allowingInternal: request.topic)
    let state = try await call.node.logListing().topicState(name)
    try await UnfinishedImport.warn(of: name.text, call)
    return LogAPI.TopicDetails(state, try await consumers(call).filter { $0.topic == name.text })
  }

  package static let alter = NodeOperation(
    "log topic alter", .patch, "/topics/{topic}", right: .manage, "Change the settings of a topic.",
    example: LogAPI.TopicSettingsRequest(topic: "jobs", TopicChange()), audit: .attempted
  ) { request, call in
    let name = try TopicName(request.topic)
    let change = try request.change()
    try change.requireHarmless(ifAppliedTo: name)
    let log = try await call.node.segments()
    if call.caller.rights != nil {
      var settings = TopicSettings()
      change.apply(to: &settings)
      try settings.validateGrowth(topic: name.text, from: try log.topic(name).partitions.count)
    }
    // The comparison is a part of the change, so that no other change can come between them.
    let isStale = LockedValue(false)
    try await log.alterTopic(name, acceptsLoss: request.acceptLoss) { settings in
      let matches = settings.tag.satisfies(request.ifMatch)
      isStale.withLock { $0 = !matches }
      if matches { change.apply(to: &settings) }
    }
    if isStale.withLock({ $0 }) { throw CommandFailure.changed("the settings of \(name)") }
    return Nothing()
  }

  package static let delete = NodeOperation(
    "log topic delete", .delete, "/topics/{topic}", right: .manage, "Delete a topic with all its records.",
    example: LogAPI.TopicRequest(topic: "old-jobs"), audit: .attempted
  ) { request, call in
    let name = try TopicName(request.topic)
    try call.node.requireStopped(toChange: name)
    try call.node.requireNoPublisher(of: name)
    try await call.node.passOnSources(of: name)
    try await call.node.segments().deleteTopic(name)
    return Nothing()
  }

  // MARK: Cleanup

  package static let applyRetention = NodeOperation(
    "log retention", .post, "/topics/{topic}/retention", right: .manage,
    "Delete the segments that are past their retention.",
    example: LogAPI.RetentionRequest(topic: "jobs", force: false), kind: .job, audit: .attempted
  ) { request, call in
    let name = try TopicName(request.topic)
    let log = try await call.node.segments()
    if request.resume == true { try await log.resumeMaintenance(of: name) }
    return try await log.applyRetention(name, force: request.force).partitions.map(
      LogAPI.Retention.init)
  }

  package static let compact = NodeOperation(
    "log compact", .post, "/topics/{topic}/compaction", right: .manage,
    "Keep only the latest record of each key.",
    example: LogAPI.TopicRequest(topic: "jobs"), kind: .job, audit: .attempted
  ) { request, call in
    let name = try TopicName(request.topic)
    let log = try await call.node.segments()
    guard try log.topic(name).settings.cleanup.compacts else {
      throw CommandFailure(
        .data, "topic \(name) is not compacted",
        hint: call.node.configuration.reservedNames.contains(topic: name.text)
          ? nil : "`varve log topic alter \(name) --cleanup compact`")
    }
    return try await log.compact(name).partitions.map(LogAPI.Compaction.init)
  }

  // MARK: Consumers

  package static let listConsumers = NodeOperation(
    "log consumers list", .get, "/consumers", right: .describe, scope: .checkedByWork,
    "List the positions of consumers and of Kafka's consumer groups.", example: ListRequest()
  ) { request, call in
    try Page(try await consumers(call), request) { consumer in
      // The number is padded so that partition 10 follows partition 9.
      [consumer.consumer, consumer.kind, consumer.topic ?? "", "\(1_000_000 + (consumer.partition ?? 0))"]
        .joined(separator: "\0")
    }
  }

  package static let commit = NodeOperation(
    "log consumers commit", .put, "/consumers/{consumer}/positions", right: .append, scope: .checkedByWork,
    "Set the position of a consumer in a partition.",
    example: LogAPI.Commit(consumer: "billing", topic: "jobs", partition: 0, position: .end, kind: .consumer),
    subject: ["consumer", "topic"]
  ) { request, call in
    let consumer = try ConsumerName(request.consumer)
    let partition = try PartitionID(TopicName(request.topic), requested: request.partition ?? 0)
    let resource = LogResource.position(consumer: consumer.text, topic: partition.topic.text)
    try call.caller.require(.append, on: resource)
    if !request.force { try requireForeign(consumer) }
    let bound = try ReadBound(request.position, member: "position")
    let log = try await call.node.segments()
    let offset = try log.offset(of: bound, in: partition)
    try await log.commit(
      consumer, partition, position: offset, kind: request.isSnapshot ? .snapshot : .consumer)
    await call.caller.rights?.claim(resource)
    return LogAPI.Position(position: offset.value)
  }

  package static let removeConsumer = NodeOperation(
    "log consumers remove", .delete, "/consumers/{consumer}", right: .append, scope: .checkedByWork,
    "Remove the positions of a consumer.",
    example: LogAPI.ConsumerRemoval(consumer: "billing", topic: "jobs", partition: nil),
    audit: .attempted, subject: ["consumer", "topic"]
  ) { request, call in
    let consumer = try ConsumerName(request.consumer)
    let topic = try request.topic.map { try TopicName($0) }
    if request.partition != nil && topic == nil { throw CommandFailure(.usage, "partition needs topic") }
    if call.caller.rights != nil {
      let own = try await call.node.segments().consumers.filter { $0.name == consumer }
      for topic in topic.map({ [$0] }) ?? own.map(\.partition.topic) {
        try call.caller.require(.append, on: .position(consumer: consumer.text, topic: topic.text))
      }
    }
    if !request.force { try requireForeign(consumer) }
    let log = try await call.node.segments()
    let positions = log.consumers.filter {
      $0.name == consumer && (topic == nil || $0.partition.topic == topic)
        && (request.partition == nil || $0.partition.index == request.partition)
    }
    if positions.isEmpty { throw LogError.unknownConsumer(consumer.text) }
    for position in positions { try await log.removeConsumer(consumer, position.partition) }
    return LogAPI.RemovedPositions(partitions: positions.count)
  }

  /// Throws if a position decides what the node does next. That of a bridge only holds back retention.
  static func requireForeign(_ consumer: ConsumerName) throws {
    let consequence: String
    if consumer.text.hasPrefix("snapshot.") {
      consequence = "retention may delete the events that follow its snapshot"
    } else if consumer.text.hasPrefix("canal:") || consumer.text.hasPrefix("bangumi:") {
      consequence = "the node may repeat or skip work, such as appending past messages to their topics again"
    } else if consumer.text.hasPrefix(UnfinishedImport.consumerPrefix) {
      consequence = "a topic that lacks a part of an import looks complete"
    } else {
      return
    }
    throw CommandFailure(
      .usage, "\(consumer) is the node's own consumer: without its position, \(consequence)",
      hint: "if the service that it belongs to is off for good, add --force")
  }

  private static func consumers(_ call: NodeCall) async throws -> [LogAPI.Consumer] {
    try await visibleConsumers(call).map(LogAPI.Consumer.init)
  }

  static func visibleConsumers(_ call: NodeCall) async throws -> [ConsumerState] {
    try await call.node.logListing().consumerStates().filter { state in
      let topic = state.partition?.topic.text
      guard state.kind == ConsumerState.groupKind else {
        return call.caller.allows(.describe, on: .position(consumer: state.name, topic: topic ?? ""))
      }
      return call.caller.allows(.describe, on: .group(state.name))
        && topic.map { call.caller.allows(.describe, on: .topic($0)) } ?? true
    }
  }
}

extension TopicSettings {
  var tag: VersionTag { VersionTag(of: TopicChange(self).textsByKey) }
}

extension OperatedNode {
  /// Throws if a running node publishes the changes of a table to the topic.
  fileprivate func requireNoPublisher(of topic: TopicName) throws {
    guard let serving, topic.text.hasPrefix(TopicName.changesPrefix) else { return }
    for tables in serving.context.provided((any TableRegistry).self).flatMap({ $0.all }) {
      for table in tables.schema.changes.keys where try ChangeTopic.name(of: table, in: tables.name) == topic
      {
        throw CommandFailure(
          .data, "\(tables.name) publishes the changes of \(table) to the topic \(topic)",
          hint: "first remove the table from `@changes` or from projections.changes, or stop the node")
      }
    }
  }

  /// The rights on everything that was computed from a change topic depend on its sources.
  fileprivate func passOnSources(of topic: TopicName) async throws {
    guard topic.text.hasPrefix(TopicName.changesPrefix) else { return }
    let log = try await log()
    if log.changeSources(of: topic.text) == nil { return }
    let history = try await DeclarationHistory(in: log.events)
    try await history.passOnSources(of: [topic], in: log) { history.sources(of: $0) }
  }

  /// Throws if a running node may be using the topic for itself.
  func requireStopped(toChange topic: TopicName) throws {
    guard serving != nil, configuration.reservedNames.isWrittenByNode(topic) else { return }
    throw CommandFailure(
      .temporary, "the running node uses the topic \(topic) itself", hint: "stop the node first",
      reason: "running")
  }
}
