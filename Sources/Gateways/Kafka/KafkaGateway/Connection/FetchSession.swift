import Core
import KafkaProtocol
import Runtime

/// The partitions that a consumer fetches (KIP-227). With a session, a request names only those that have changed, and a response
/// has only those with records, an error or new offsets. It does no I/O.
///
/// A partition that the consumer has read to its end *rests*: no fetch looks at that partition until `wake` or a request names it.
struct FetchSession {
  struct Key: Hashable {
    /// One of the two is set, depending on the version of the request.
    let topicID: UUID
    let name: String
    let partition: Int32
  }

  /// The offsets of a partition that the client knows.
  private struct Offsets: Equatable {
    let highWatermark, lastStable, logStart: Int64
  }

  private struct Entry {
    var requested: FetchRequest.Topic.Partition
    var reported: Offsets?
    var isResting = true
  }

  /// A short request can make the broker look at all of them.
  static let partitionsMaximum = 10_000
  /// The memory of an entry and of its watch, apart from its topic's name.
  private static let entryBytes = 256

  let id: Int32
  /// The epoch of the next request.
  private var epoch: Int32 = 1
  private let hasTopicIDs: Bool
  private var entries: [Key: Entry] = [:]
  /// The partitions that do not rest, in the order in which they are read.
  private var awake: [Key] = []
  private(set) var bytes = 0

  /// - Parameter request: a full one.
  init(id: Int32, _ request: FetchRequest, version: Int16) {
    self.id = id
    hasTopicIDs = Self.hasTopicIDs(version)
    add(request.topics)
  }

  private static func hasTopicIDs(_ version: Int16) -> Bool { version >= 13 }

  var count: Int { entries.count }

  /// Applies an incremental request. After an error the client begins another session.
  mutating func apply(_ request: FetchRequest, version: Int16) -> KafkaError {
    guard request.sessionID == id else { return .fetchSessionIDNotFound }
    guard request.sessionEpoch == epoch else { return .invalidFetchSessionEpoch }
    guard Self.hasTopicIDs(version) == hasTopicIDs else { return .fetchSessionTopicIDError }
    epoch = epoch == .max ? 1 : epoch + 1
    add(request.topics)
    let forgotten = request.forgottenKeys
    for key in forgotten where entries.removeValue(forKey: key) != nil { bytes -= Self.bytes(of: key) }
    if forgotten.isEmpty { return .none }
    awake = awake.filter { entries[$0] != nil }
    // A dictionary keeps its largest size, which `bytes` no longer counts.
    if entries.capacity > 4 * entries.count { entries = entries.filter { _ in true } }
    return .none
  }

  private mutating func add(_ topics: [FetchRequest.Topic]) {
    for topic in topics {
      for requested in topic.partitions {
        let key = Key(topicID: topic.topicID, name: topic.name, partition: requested.partition)
        if entries[key] == nil { bytes += Self.bytes(of: key) }
        entries[key, default: Entry(requested: requested)].requested = requested
        wake(key)
      }
    }
  }

  private static func bytes(of key: Key) -> Int { entryBytes + key.name.utf8.count }

  mutating func wake(_ key: Key) {
    guard let index = entries.index(forKey: key), exchange(&entries.values[index].isResting, with: false)
    else {
      return
    }
    awake.append(key)
  }

  /// The partitions that do not rest, as a full request would name them.
  var topics: [FetchRequest.Topic] {
    var topics: [FetchRequest.Topic] = []
    for key in awake {
      guard let entry = entries[key] else { preconditionFailure("a forgotten partition is not awake") }
      if topics.last?.topicID != key.topicID || topics.last?.name != key.name {
        topics.append(
          FetchRequest.Topic {
            $0.topicID = key.topicID
            $0.name = key.name
          })
      }
      topics[topics.count - 1].partitions.append(entry.requested)
    }
    return topics
  }

  /// Removes from the response to `topics` what the client knows already.
  ///
  /// - Parameter resting: the partitions for whose next records `wake` will be called.
  mutating func reduce(_ response: inout FetchResponse, resting: Set<Key>) {
    var keys = awake[...]
    var unserved = [Key]()
    var served = [Key]()
    for index in response.topics.indices {
      response.topics[index].partitions = response.topics[index].partitions.filter { result in
        let key = keys.removeFirst()
        guard let entry = entries.index(forKey: key) else { return false }
        let offsets = Offsets(
          highWatermark: result.highWatermark, lastStable: result.lastStableOffset,
          logStart: result.logStartOffset)
        // After an error the client has to learn that the partition works again.
        let known = exchange(&entries.values[entry].reported, with: result.errorCode == .none ? offsets : nil)
        let hasRecords = result.records?.isEmpty == false
        if hasRecords {
          served.append(key)
        } else if resting.contains(key) {
          entries.values[entry].isResting = true
        } else {
          unserved.append(key)
        }
        return hasRecords || result.errorCode != .none || known != offsets
      }
    }
    response.topics.removeAll { $0.partitions.isEmpty }
    response.sessionID = id
    // A response has a limit, and the client no longer decides which partitions come first. Those that have got records go to the
    // end, so that the others get their turn.
    awake = unserved + keys + served
  }
}

extension FetchRequest {
  var forgottenKeys: [FetchSession.Key] {
    forgottenTopics.flatMap { topic in
      topic.partitions.map { FetchSession.Key(topicID: topic.topicID, name: topic.name, partition: $0) }
    }
  }
}

/// The fetch session of a connection.
///
/// Kafka keeps sessions for the whole broker, and has to evict those whose clients are gone. But a client sends its fetches on one
/// connection, and begins another session after an error for an unknown one. So here a session ends with its connection,
/// and no other client can take it over.
struct FetchSessionSlot {
  /// Limit of the memory for the sessions of all connections. Beyond it, clients send full requests.
  static let memoryMaximum = 64 << 20

  private static let sessionless: Int32 = -1
  private static let initial: Int32 = 0

  private var session: FetchSession?
  private var lastID: Int32 = 0
  private let budget: MemoryBudget
  private var memory: MemoryBudget.Reservation?

  init(_ budget: MemoryBudget) { self.budget = budget }

  /// Gives a request all partitions that have to be read, or returns the error for its response.
  ///
  /// - Parameter user: the account for the session's memory.
  mutating func complete(_ request: inout FetchRequest, version: Int16, for user: String?) -> KafkaError {
    if request.sessionEpoch == Self.sessionless || request.sessionEpoch == Self.initial {
      end()
      guard request.sessionEpoch == Self.initial else { return .none }
      lastID = lastID % Int32.max + 1
      session = FetchSession(id: lastID, request, version: version)
      memory = MemoryBudget.Reservation(budget, user: user)
      if !fitsLimits() { end() }
    } else {
      var error = session?.apply(request, version: version) ?? .fetchSessionIDNotFound
      if error == .none && !fitsLimits() { error = .fetchSessionIDNotFound }
      guard error == .none else {
        end()
        return error
      }
    }
    if let session { request.topics = session.topics }
    return .none
  }

  var hasSession: Bool { session != nil }

  /// Adds resting partitions to the request that `complete` has made.
  mutating func wake(_ keys: [FetchSession.Key], in request: inout FetchRequest) {
    for key in keys { session?.wake(key) }
    if let session, !keys.isEmpty { request.topics = session.topics }
  }

  /// - Parameter response: to the request that `complete` has made.
  mutating func reduce(_ response: inout FetchResponse, resting: Set<FetchSession.Key> = []) {
    session?.reduce(&response, resting: resting)
  }

  private func fitsLimits() -> Bool {
    guard let session, session.count <= FetchSession.partitionsMaximum else { return false }
    return memory?.tryResize(to: session.bytes) == true
  }

  private mutating func end() {
    session = nil
    memory = nil
  }
}
