import Core
public import EventLog
import Protobuf

extension EventLog {
  public var events: any EventSource { LocalEventSource(self) }

  /// This log if it is a replica in a cluster, and otherwise nil. The events of a replica may come from
  /// another node, and are all committed.
  var replicated: EventLog? { replica == nil ? nil : self }

  /// True if every node of a cluster may append to a topic, which only Kafka allows.
  func isWrittenByAllNodes(_ name: TopicName) -> Bool {
    replica != nil && (try? topic(name))?.partitions.first?.isWrittenByAllNodes == true
  }

  /// Creates a topic, unless it exists.
  public func addTopic(_ name: TopicName, _ settings: TopicSettings) async throws(LogError) {
    _ = try await topic(name, creating: settings)
  }

  /// Creates the topic of a projection, or checks the existing topic and raises its limits. The engine calls
  /// this when it opens a projection. In a cluster it does nothing until the node leads.
  public func prepareTopic(of projection: some Projection) async throws(EngineError) {
    if replicated?.acceptsAppends == false { return }
    let name = projection.topic
    let needed = projection.topicSettings
    let current: TopicSettings
    do {
      guard hasTopic(name) else { return try await addTopic(name, needed) }
      current = try topic(name).settings
    } catch {
      throw .log(error)
    }
    let obstacles = current.obstaclesToReplay.filter {
      $0.key != "partitions" || !projection.allowsPartitions
    }
    if projection.needsCompleteTopic && !obstacles.isEmpty {
      throw .unsuitableTopic(name, obstacles: obstacles.map(\.reason))
    }
    if current.raisingLimits(to: needed) == current { return }
    do { try await alterTopic(name) { $0 = $0.raisingLimits(to: needed) } } catch { throw .log(error) }
  }

  /// Stores an operator's decision as an event. A running projection learns of it only through `ProjectionEngine.skip`.
  public func record(_ decision: OperatorDecision) async throws(LogError) {
    try await record(.skipped(decision.event), about: decision.projection)
  }

  func record(_ event: OperatorEvent, about projection: ProjectionName) async throws(LogError) {
    let record: Record
    do { record = try EncodedCommand.record(ByteBuffer(projection.text), event.message) } catch {
      preconditionFailure("encoding an event failed: \(error)")
    }
    try await topic(OperatorDecision.topic, creating: TopicSettings()).partitions[0].append([record])
  }

  /// Returns the partitions of a topic, in order, for conditional appends.
  func appenders(of name: TopicName, hasOtherWriters: Bool) throws(LogError) -> [any PartitionAppender] {
    try topic(name).partitions.map { LocalPartitionAppender(partition: $0, hasOtherWriters: hasOtherWriters) }
  }
}

extension TopicSettings {
  fileprivate func raisingLimits(to needed: TopicSettings) -> TopicSettings {
    var raised = self
    let limits: [WritableKeyPath<TopicSettings, Int>] = [
      \.recordBytesMaximum, \.batchBytesMaximum, \.queueBytesMaximum,
    ]
    // A domain that needs no more than the default limits also accepts lower limits that an operator has set.
    for limit in limits where needed[keyPath: limit] > TopicSettings()[keyPath: limit] {
      raised[keyPath: limit] = max(self[keyPath: limit], needed[keyPath: limit])
    }
    return raised
  }
}
