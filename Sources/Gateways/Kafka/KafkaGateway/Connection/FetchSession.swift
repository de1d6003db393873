import Core
import KafkaProtocol
import Runtime

/// The partitions that a consumer fetches (KIP-227). With a session, a request names only those that have changed, and a response
/// has only those with records, an error or new offsets. It does no I/O.
struct FetchSession {
  private struct Key: Hashable {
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
    let key: Key
    var requested: FetchRequest.Topic.Partition
    var reported: Offsets?
  }

  /// A short request makes the broker look at all of them.
  static let partitionsMaximum = 10_000
  /// The memory of an entry, apart from its topic's name.
  private static let entryBytes = 256

  let id: Int32
  /// The epoch of the next request.
  private var epoch: Int32 = 1
  private let hasTopicIDs: Bool
  /// In the order in which they are read.
  private var entries: [Entry] = []
  private var indexes: [Key: Int] = [:]
  private(set) var bytes = 0

  /// - Parameter request: a full one.
  init(id: Int32, _ request: FetchRequest, version: Int16) {
    (self.id, hasTopicIDs) = (id, Self.hasTopicIDs(version))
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
    var forgotten: Set<Key> = []
    for topic in request.forgottenTopics {
      for index in topic.partitions {
        forgotten.insert(Key(topicID: topic.topicID, name: topic.name, partition: index))
      }
    }
    if !forgotten.isEmpty { replaceEntries(by: entries.filter { !forgotten.contains($0.key) }) }
    return .none
  }

  private mutating func add(_ topics: [FetchRequest.Topic]) {
    for topic in topics {
      for requested in topic.partitions {
        let key = Key(topicID: topic.topicID, name: topic.name, partition: requested.partition)
        if let index = indexes[key] {
          entries[index].requested = requested
        } else {
          append(Entry(key: key, requested: requested))
        }
      }
    }
  }

  private mutating func append(_ entry: Entry) {
    indexes[entry.key] = entries.count
    entries.append(entry)
    bytes += Self.entryBytes + entry.key.name.utf8.count
  }

  private mutating func replaceEntries(by others: [Entry]) {
    (entries, bytes) = ([], 0)
    indexes.removeAll(keepingCapacity: others.count == indexes.count)
    for entry in others { append(entry) }
  }

  /// All partitions, as a full request would name them.
  var topics: [FetchRequest.Topic] {
    var topics: [FetchRequest.Topic] = []
    for entry in entries {
      if topics.last?.topicID != entry.key.topicID || topics.last?.name != entry.key.name {
        topics.append(FetchRequest.Topic { ($0.topicID, $0.name) = (entry.key.topicID, entry.key.name) })
      }
      topics[topics.count - 1].partitions.append(entry.requested)
    }
    return topics
  }

  /// Removes from the response to `topics` what the client knows already.
  mutating func reduce(_ response: inout FetchResponse) {
    var (next, served) = (0, Set<Int>())
    for index in response.topics.indices {
      response.topics[index].partitions = response.topics[index].partitions.filter { result in
        defer { next += 1 }
        let offsets = Offsets(
          highWatermark: result.highWatermark, lastStable: result.lastStableOffset,
          logStart: result.logStartOffset)
        // After an error the client has to learn that the partition works again.
        let known = exchange(&entries[next].reported, with: result.errorCode == .none ? offsets : nil)
        let hasRecords = result.records?.isEmpty == false
        if hasRecords { served.insert(next) }
        return hasRecords || result.errorCode != .none || known != offsets
      }
    }
    response.topics.removeAll { $0.partitions.isEmpty }
    response.sessionID = id
    // A response has a limit, and the client no longer decides which partitions come first. Those that have got records go to the
    // end, so that the others get their turn.
    guard let first = served.min(), first < entries.count - served.count else { return }
    let order = entries.indices.filter { !served.contains($0) } + served.sorted()
    replaceEntries(by: order.map { entries[$0] })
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

  private static let (sessionless, initial): (Int32, Int32) = (-1, 0)

  private var session: FetchSession?
  private var lastID: Int32 = 0
  private let budget: MemoryBudget
  private var memory: MemoryBudget.Reservation?

  init(_ budget: MemoryBudget) { self.budget = budget }

  /// Turns a request into a full one, or returns the error for its response.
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

  /// - Parameter response: to the request that `complete` has made.
  mutating func reduce(_ response: inout FetchResponse) { session?.reduce(&response) }

  private func fitsLimits() -> Bool {
    guard let session, session.count <= FetchSession.partitionsMaximum else { return false }
    return memory?.tryResize(to: session.bytes) == true
  }

  private mutating func end() { (session, memory) = (nil, nil) }
}
