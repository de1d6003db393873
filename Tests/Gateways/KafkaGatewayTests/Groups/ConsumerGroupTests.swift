import Core
import EventLog
import KafkaProtocol
import Runtime
import TestKit
import Testing

@testable import KafkaGateway

/// A consumer group with a clock, its topics, and what is stored of it.
private struct ConsumerGroupFixture {
  var group = ConsumerGroup(id: "g", limits: ConsumerGroup.Limits())
  var now = MonotonicInstant(nanoseconds: 1_000_000_000_000)
  var topics: [String: PartitionAssignor.Topic] = [:]
  private var stored: [ByteBuffer: ByteBuffer] = [:]
  private var nextID = 0

  mutating func createTopic(_ name: String, partitions: Int32) {
    let id = topics[name]?.id ?? UUID(high: 7, low: UInt64(topics.count + 1))
    topics[name] = PartitionAssignor.Topic(id: id, partitions: partitions)
  }

  mutating func send(
    _ request: ConsumerGroupHeartbeatRequest
  ) throws(CallFailure) -> ConsumerGroupHeartbeatResponse {
    nextID += 1
    let topics = topics
    defer { store() }
    return try group.heartbeat(
      request, clientID: "client", clientHost: "/127.0.0.1", newID: "m\(nextID)", now: now,
      topics: { topics[$0] },
      matchingTopics: { pattern throws(CallFailure) in try pattern.matches(in: topics.keys) })
  }

  mutating func expire() {
    let topics = topics
    group.expire(now: now) { topics[$0] }
    store()
  }

  private mutating func store() {
    for record in GroupStorage.records(group.takeChanges(), of: group) {
      if let key = record.key { stored[key] = record.value }
    }
  }

  /// Restarts the node, after compaction has put the records in another order.
  mutating func restart() throws {
    var groups = StoredConsumerGroups()
    for (index, (key, value)) in stored.enumerated() {
      let record = StoredRecord(offset: Int64(index), timestamp: 0, record: Record(key: key, value: value))
      #expect(try groups.apply(record))
    }
    group =
      groups.groups(group.limits, now: now)["g"] ?? ConsumerGroup(id: "g", limits: group.limits)
  }
}

/// A client that gives partitions up as soon as it has to.
private struct Client {
  let instance: String?
  var isRunning = false
  var id = ""
  var epoch: Int32 = 0
  var owned: PartitionSets = [:]
  var topics: [String]
  var pattern: String?
  private var isReported = false
  /// Set after an error: then the client sends all fields.
  private var repeatsFields = false
  private(set) var lastHeartbeat: MonotonicInstant?

  init(instance: String?, topics: [String], pattern: String? = nil) {
    self.instance = instance
    self.topics = topics
    self.pattern = pattern
  }

  mutating func begin() {
    isRunning = true
    epoch = 0
    owned = [:]
    isReported = false
    if instance != nil { id = "" }
  }

  /// - Parameter losesResponse: cuts the connection before the response comes.
  mutating func step(_ fixture: inout ConsumerGroupFixture, losesResponse: Bool = false) {
    let isJoining = epoch == 0
    let request = ConsumerGroupHeartbeatRequest {
      $0.groupID = "g"
      $0.memberID = id
      $0.memberEpoch = epoch
      $0.instanceID = instance
      if isJoining || repeatsFields || !isReported {
        $0.topicPartitions = owned.sorted.map { topic, partitions in
          .init {
            $0.topicID = topic
            $0.partitions = partitions
          }
        }
      }
      guard isJoining || repeatsFields else { return }
      $0.rebalanceTimeoutMs = 60_000
      $0.subscribedTopicNames = topics
      $0.subscribedTopicRegex = pattern
    }
    do throws(CallFailure) {
      let response = try fixture.send(request)
      lastHeartbeat = fixture.now
      repeatsFields = losesResponse
      if losesResponse { return }
      isReported = true
      id = response.memberID ?? id
      epoch = response.memberEpoch
      if let assignment = response.assignment {
        let new = PartitionSets(assignment.topicPartitions.map { ($0.topicID, $0.partitions) })
        if new != owned { isReported = false }
        owned = new
      }
    } catch {
      #expect(
        [.fencedMemberEpoch, .unknownMemberID, .unreleasedInstanceID, .fencedInstanceID].contains(error.error)
      )
      epoch = 0
      owned = [:]
      isReported = false
      if error.error == .unknownMemberID || error.error == .fencedInstanceID { id = "" }
    }
  }

  mutating func leave(_ fixture: inout ConsumerGroupFixture, comesBack: Bool) {
    isRunning = false
    owned = [:]
    if id.isEmpty || epoch == 0 { return }
    let request = ConsumerGroupHeartbeatRequest {
      $0.groupID = "g"
      $0.memberID = id
      $0.memberEpoch = comesBack && instance != nil ? -2 : -1
    }
    do throws(CallFailure) { _ = try fixture.send(request) } catch {
      #expect(error.error == .unknownMemberID)
    }
  }
}

@Suite struct ConsumerGroupTests {
  private func owners(_ clients: [Client], _ fixture: ConsumerGroupFixture) -> [UUID: [Int32: Int]] {
    var owners: [UUID: [Int32: Int]] = [:]
    for (index, client) in clients.enumerated() where client.isRunning {
      // The group has given up on a client that was silent for too long.
      guard let last = client.lastHeartbeat, fixture.now.since(last) < fixture.group.limits.sessionTimeout
      else {
        continue
      }
      for (topic, partitions) in client.owned {
        for partition in partitions {
          #expect(owners[topic]?[partition] == nil, "two members have \(topic)/\(partition)")
          owners[topic, default: [:]][partition] = index
        }
      }
    }
    return owners
  }

  @Test(arguments: 0..<60) func randomMembersShareAllPartitions(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var fixture = ConsumerGroupFixture()
    for name in ["a", "b", "orders.new"] {
      fixture.createTopic(name, partitions: Int32.random(in: 1...7, using: &random))
    }
    var clients = (0..<Int.random(in: 1...6, using: &random)).map { index in
      Client(
        instance: Int.random(in: 0..<3, using: &random) == 0 ? "i\(index)" : nil,
        topics: Bool.random(using: &random) ? ["a", "b"] : ["a"], pattern: index == 0 ? "orders\\..*" : nil)
    }
    for _ in 0..<400 {
      let index = Int.random(in: clients.indices, using: &random)
      switch Int.random(in: 0..<40, using: &random) {
      case 0: clients[index].isRunning = false
      case 1: clients[index].leave(&fixture, comesBack: Bool.random(using: &random))
      case 2: fixture.createTopic("b", partitions: (fixture.topics["b"]?.partitions ?? 0) + 1)
      case 3: fixture.createTopic("orders.\(fixture.topics.count)", partitions: 2)
      case 4: try fixture.restart()
      case 5...8:
        fixture.now = fixture.now.advanced(by: .milliseconds(Int64.random(in: 1...20_000, using: &random)))
        fixture.expire()
      case 9...12: if clients[index].isRunning { clients[index].step(&fixture, losesResponse: true) }
      default: if clients[index].isRunning { clients[index].step(&fixture) } else { clients[index].begin() }
      }
      _ = owners(clients, fixture)
    }
    // Everybody behaves from now on.
    for index in clients.indices where !clients[index].isRunning { clients[index].begin() }
    for _ in 0..<60 {
      fixture.now = fixture.now.advanced(by: .seconds(2))
      fixture.expire()
      for index in clients.indices { clients[index].step(&fixture) }
    }
    #expect(fixture.group.stateName == "Stable")
    let owners = owners(clients, fixture)
    for (name, topic) in fixture.topics {
      let subscribers = clients.indices.filter {
        clients[$0].topics.contains(name) || clients[$0].pattern != nil && name.hasPrefix("orders.")
      }
      let found = Set((owners[topic.id] ?? [:]).values)
      #expect(owners[topic.id]?.count ?? 0 == (subscribers.isEmpty ? 0 : Int(topic.partitions)), "\(name)")
      #expect(found.isSubset(of: subscribers))
    }
    if clients.allSatisfy({ $0.topics == clients[0].topics && $0.pattern == nil }) {
      let counts = clients.map { $0.owned.values.reduce(0) { $0 + $1.count } }
      #expect((counts.max() ?? 0) - (counts.min() ?? 0) <= 1)
    }
  }

  @Test func memberThatKeepsPartitionsIsRemoved() throws {
    var fixture = ConsumerGroupFixture()
    fixture.createTopic("a", partitions: 2)
    var first = Client(instance: nil, topics: ["a"])
    var second = Client(instance: nil, topics: ["a"])
    first.begin()
    second.begin()
    first.step(&fixture)
    second.step(&fixture)
    #expect(second.owned.isEmpty)
    for _ in 0..<4 {
      fixture.now = fixture.now.advanced(by: .seconds(20))
      // It sends heartbeats, but does not confirm that it has given up a partition.
      let heartbeat = ConsumerGroupHeartbeatRequest {
        $0.groupID = "g"
        $0.memberID = first.id
        $0.memberEpoch = first.epoch
      }
      _ = try? fixture.send(heartbeat)
      fixture.expire()
      second.step(&fixture)
    }
    second.step(&fixture)
    #expect(fixture.group.members.keys.sorted() == [second.id])
    #expect(second.owned.values.map(\.count) == [2])
  }

  @Test func uniformAssignmentMovesFewPartitions() {
    let topic = PartitionAssignor.Topic(id: UUID(high: 1, low: 1), partitions: 12)
    func members(_ previous: [String: PartitionSets], _ count: Int) -> [PartitionAssignor.Member] {
      (0..<count).map { .init(id: "m\($0)", topics: [topic.id], previous: previous["m\($0)"] ?? [:]) }
    }
    var last: [String: PartitionSets] = [:]
    for count in [1, 2, 3, 5, 4, 12, 13] {
      let next = PartitionAssignor.uniform.assign([topic], to: members(last, count))
      let counts = (0..<count).map { next["m\($0)"]?[topic.id]?.count ?? 0 }
      #expect(counts.reduce(0, +) == 12 && (counts.max() ?? 0) - (counts.min() ?? 0) <= 1)
      let moved = (0..<count).reduce(0) { sum, index in
        let before = last["m\(index)"]?[topic.id] ?? []
        return sum + (next["m\(index)"]?[topic.id] ?? []).subtracting(before).count
      }
      // New members get their share, and those of removed ones are divided.
      let needed =
        last.isEmpty ? 12 : max(12 / count * max(0, count - last.count), 12 / max(last.count, 1) + 1)
      #expect(moved <= needed, "\(moved) of 12 partitions moved to \(count) members")
      last = next
    }
  }

  @Test func rangesAreConsecutive() {
    let topics = [3, 4].map { PartitionAssignor.Topic(id: UUID(high: 1, low: UInt64($0)), partitions: $0) }
    let members = ["a", "b"].map {
      PartitionAssignor.Member(id: $0, topics: Set(topics.map(\.id)), previous: [:])
    }
    let result = PartitionAssignor.range.assign(topics, to: members)
    #expect(result["a"] == [topics[0].id: [0, 1], topics[1].id: [0, 1]])
    #expect(result["b"] == [topics[0].id: [2], topics[1].id: [2, 3]])
  }

  @Test(arguments: [
    "(?=a)", "(?!a)", "(?<=a)b", "(?<!a)b", "(?>a)", "(a)\\1", "a++", "(", "[", "(*UTF)a", "(?P>x)", "\\Ka",
    "(?(1)a)", "\\",
  ])
  func patternsThatRE2RefusesAreInvalid(pattern: String) {
    #expect(throws: CallFailure.self) { try TopicPattern(pattern) }
  }

  @Test func patternsMatchWholeNames() throws {
    let cases: [(String, String, Bool)] = [
      ("orders", "orders", true), ("orders", "orders.new", false), ("order.*", "orders", true),
      ("^a|b$", "b", true),
      ("(?i)ORDERS", "orders", true), ("(?P<name>a+)", "aaa", true), ("(?:a|b)+?", "abab", true),
      ("\\d{2}\\.x", "12.x", true), ("[^a]*", "bcd", true), ("a\\(", "a(", true),
    ]
    for (pattern, name, matches) in cases {
      #expect(try TopicPattern(pattern).matches(in: [name]).contains(name) == matches, "\(pattern)")
    }
  }

  @Test func theEffortOfAPatternIsLimitedForAllNamesTogether() throws {
    // It would take years without a limit.
    let exponential = try TopicPattern("(a*)*[bc]")
    #expect(throws: CallFailure.self) { try exponential.matches(in: [String(repeating: "a", count: 249)]) }
    let names = (0..<2000).map { String(repeating: "a", count: 14) + "\($0)" }
    #expect(try exponential.matches(in: names.prefix(3) + ["aab"]) == ["aab"])
    #expect(throws: CallFailure.self) { try exponential.matches(in: names) }
    #expect(try TopicPattern(".*a.*1.*99").matches(in: names).count == 11)
  }

  @Test func subscriptionsOfAllMembersAreLimited() throws {
    var limits = ConsumerGroup.Limits()
    limits.subscriptionsMaximum = 3
    // The next epoch is beyond the largest.
    var group = ConsumerGroup(id: "g", epoch: .max, [], limits: limits)
    func join(_ id: String, _ topics: [String]) throws(CallFailure) -> Int32 {
      let request = ConsumerGroupHeartbeatRequest {
        $0.memberID = id
        $0.memberEpoch = 0
        $0.rebalanceTimeoutMs = 1000
        $0.subscribedTopicNames = topics
      }
      return try group.heartbeat(
        request, clientID: "", clientHost: "", newID: id, now: MonotonicInstant(nanoseconds: 0),
        topics: { _ in nil },
        matchingTopics: { _ in [] }
      ).memberEpoch
    }
    #expect(try join("a", ["x", "y"]) == 1)
    #expect(throws: CallFailure.self) { try join("b", ["x", "y"]) }
    #expect(try join("a", ["x", "y", "z"]) == 2)
  }
}
