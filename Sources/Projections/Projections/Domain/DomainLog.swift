public import Log

/// The place where the events of a node's domains are: the node's own log, or the log of another node.
///
/// The engine knows a log only through this protocol, so every projection opens on every kind of log in the same way.
public protocol DomainLog: Sendable {
  /// The events, for readers that must learn when the log cannot be reached.
  var events: any EventSource { get }
  /// The same events, with subscriptions that reconnect for as long as an outage lasts.
  var reconnectingEvents: any EventSource { get }
  /// The log itself if its segment files belong to this process. Only then do replies overlap with syncs, and only then do
  /// snapshots hold back retention.
  var segments: EventLog? { get }

  /// Returns the settings of a topic; nil if it does not exist.
  func settings(of topic: TopicName) async throws(LogError) -> TopicSettings?
  /// Creates a topic, unless another task or node has just done so.
  func addTopic(_ topic: TopicName, _ settings: TopicSettings) async throws(LogError)
  /// Raises the limits of an existing topic to those that a domain needs. An earlier version may have needed less.
  func upgradeTopic(_ topic: TopicName, from current: TopicSettings, to needed: TopicSettings)
    async throws(LogError)

  /// Returns the partitions of a topic, in order, for conditional appends.
  ///
  /// - Parameter isShared: true if other processes append to the topic. A log outside this process always assumes so.
  func appenders(of topic: TopicName, isShared: Bool) async throws(LogError) -> [any PartitionAppender]
  /// Appends records durably, whatever precedes them.
  func append(_ records: [Record], to partition: PartitionID) async throws(LogError)

  /// Throws if the log cannot be reached, for logs whose subscriptions do not notice that.
  func checkConnection(to partition: PartitionID) async throws(LogError)
  /// Closes the connections to a log outside this process.
  func disconnect() async
}

extension DomainLog {
  public var reconnectingEvents: any EventSource { events }
  public var segments: EventLog? { nil }
  public func checkConnection(to partition: PartitionID) async throws(LogError) {}
  public func disconnect() async {}

  /// The log itself if it is one of the copies in a cluster. Its events may then come from another node, and are all committed.
  var replicated: EventLog? { segments?.replica == nil ? nil : segments }

  /// Creates the topic of a projection, or checks and upgrades the existing one. The engine calls it when it opens a projection. In
  /// a cluster it does nothing until the node leads.
  public func prepareTopic(of projection: some Projection) async throws(EngineError) {
    if replicated?.acceptsAppends == false { return }
    let (topic, needed) = (projection.topic, projection.topicSettings)
    let current: TopicSettings?
    do { current = try await settings(of: topic) } catch { throw .log(error) }
    if let current {
      let obstacles = current.obstaclesToReplay.filter {
        $0.key != "partitions" || !projection.allowsPartitions
      }
      if projection.needsCompleteTopic && !obstacles.isEmpty {
        throw .unsuitableTopic(topic, obstacles: obstacles.map(\.reason))
      }
    }
    do {
      guard let current else { return try await addTopic(topic, needed) }
      try await upgradeTopic(topic, from: current, to: needed)
    } catch {
      throw .log(error)
    }
  }

  /// Stores an operator's decision as an event. A running projection learns of it only through `ProjectionEngine.skip`.
  public func record(_ decision: OperatorDecision) async throws(LogError) {
    if try await settings(of: OperatorDecision.topic) == nil {
      try await addTopic(OperatorDecision.topic, TopicSettings())
    }
    try await append([decision.record], to: PartitionID(OperatorDecision.topic, 0))
  }
}

/// The log of this process.
extension EventLog: DomainLog {
  public var events: any EventSource { LocalEventSource(self) }
  public var segments: EventLog? { self }

  public func settings(of name: TopicName) async throws(LogError) -> TopicSettings? {
    do { return try topic(name).settings } catch .unknownTopic { return nil }
  }

  public func addTopic(_ name: TopicName, _ settings: TopicSettings) async throws(LogError) {
    _ = try await topic(name, creating: settings)
  }

  public func upgradeTopic(_ name: TopicName, from current: TopicSettings, to needed: TopicSettings)
    async throws(LogError)
  {
    if current.raisingLimits(to: needed) == current { return }
    try await alterTopic(name) { $0 = $0.raisingLimits(to: needed) }
  }

  public func appenders(of name: TopicName, isShared: Bool) async throws(LogError) -> [any PartitionAppender]
  {
    try topic(name).partitions.map { LocalPartitionAppender(partition: $0, isShared: isShared) }
  }

  public func append(_ records: [Record], to id: PartitionID) async throws(LogError) {
    try await partition(id).append(records)
  }
}

extension TopicSettings {
  fileprivate func raisingLimits(to needed: TopicSettings) -> TopicSettings {
    var raised = self
    let limits: [WritableKeyPath<TopicSettings, Int>] = [
      \.recordBytesMaximum, \.batchBytesMaximum, \.queueBytesMaximum,
    ]
    // A domain that is content with the defaults also accepts the lower limits of an operator.
    for limit in limits where needed[keyPath: limit] > TopicSettings()[keyPath: limit] {
      raised[keyPath: limit] = max(self[keyPath: limit], needed[keyPath: limit])
    }
    return raised
  }
}
