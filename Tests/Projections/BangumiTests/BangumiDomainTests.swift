import Bangumi
import CBOR
import Capture
import Core
import Database
import DomainTestKit
import EventLog
import Foundation
import MySQL
import MySQLCapture
import Projections
import Runtime
import TestKit
import Testing

/// The commands run on the example catalogue. Subject 1 is an anime with the episodes 1 to 3, and subject 2 a book. Index 1 belongs to
/// user 1 and has the subjects 1 and 4.
@Suite("Bangumi's domain") struct BangumiDomainTests {
  private static let additions = """
    INSERT INTO chii_members (uid, username, groupid, acl) VALUES (2, 'bob', 10, ''), (3, 'eve', 10, '{"user_ban":"1"}');
    INSERT INTO chii_subjects (subject_id, subject_type_id, subject_nsfw, subject_ban) VALUES (5, 2, 1, 0), (6, 2, 0, 2);
    """
  private static let alice = Requester(user: 1, allowsNSFW: true, address: "192.0.2.1", time: 1_700_000_000)
  private static let bob = Requester(user: 2, allowsNSFW: false, address: "192.0.2.2", time: 1_700_000_060)
  private static let banned = Requester(user: 3, allowsNSFW: true, address: "192.0.2.3", time: 1_700_000_000)

  /// A command, and the rows that a query returns after it, with `|` between the columns.
  private struct Step {
    let command: BangumiCommand
    let query: String
    let rows: [String]

    init(_ command: BangumiCommand, _ query: String, _ rows: String...) {
      self.command = command
      self.query = query
      self.rows = rows
    }
  }

  /// Runs `body` on the example catalogue, and then compares the tables with a replay.
  private func withCatalogue(
    _ store: StoreKind = .sqlite, _ body: (DomainService<BangumiDomain>, EventLog) async throws -> Void
  ) async throws {
    var policy = BangumiPolicy()
    policy.isDisabled = { $0.contains("spam") }
    let fixture = try DomainFixture(try BangumiDomain(policy), store)
    let example = Repository.root.appendingPathComponent("docs/examples/catalogue.sql")
    let dump = try String(contentsOf: example, encoding: .utf8) + Self.additions
    let pool = fixture.pool
    try await fixture.withDomain { domain, log in
      let partition = try log.topic(domain.domain.topic).partitions[0]
      try await withLoop(pool: pool) { loop in
        try await loop.run { try await Self.load(dump, into: partition, of: log, on: loop) }
      }
    }
    try await fixture.withDomain(body)
    #expect(try await fixture.verify().holds)
  }

  private static func load(_ dump: String, into partition: Partition, of log: EventLog, on loop: EventLoop)
    async throws
  {
    let target = try await DumpImport(to: partition, of: log, on: loop, time: SystemTime())
    var reader = DumpReader(database: "bangumi", now: "2024-01-01 00:00:00")
    var blocks = [ByteBuffer(dump)]
    reader.begin { blocks.popLast() }
    while let item = try reader.next() { try await target.append(item) }
    _ = try await target.finish()
  }

  private func run(_ steps: [Step], on domain: DomainService<BangumiDomain>) async throws {
    for step in steps {
      try await domain.submit(try Self.sent(step.command))
      let query = step.query
      let rows = try await domain.read { tables throws(DatabaseError) in
        try await tables.rows(dynamic: query, []).rows
      }
      let found = rows.map { row in
        row.map { value in
          switch value {
          case .integer(let number): "\(number)"
          case .text(let text): text
          default: "\(value)"
          }
        }.joined(separator: "|")
      }
      #expect(found == step.rows, "after \(step.command)")
    }
  }

  /// The value as another node receives it.
  private static func sent<Value: Codable & Equatable>(_ value: Value) throws -> Value {
    let received: Value = try CBORDecoder().decode(from: try CBOREncoder().encode(value))
    #expect(received == value)
    return received
  }

  private static func collect(_ subject: Int64, _ change: CollectionChange, by user: Requester = alice)
    -> BangumiCommand
  { .collectSubject(subject: subject, change: change, by: user) }

  @Test("Counters and ratings follow the collections", arguments: StoreKind.tested)
  func counters(_ store: StoreKind) async throws {
    let query = """
      SELECT subject_wish, subject_collect, subject_doing, field_rate_1, field_rate_2 \
      FROM chii_subjects JOIN chii_subject_fields ON field_sid = subject_id WHERE subject_id = 1
      """
    let rate = "SELECT interest_type, interest_rate FROM chii_subject_interests WHERE interest_uid = 1"
    try await withCatalogue(store) { domain, _ in
      try await run(
        [
          Step(Self.collect(1, .init()), query, "0|0|1|0|0"),
          Step(Self.collect(1, .init(type: 2, rate: 1)), query, "0|1|0|1|0"),
          Step(Self.collect(1, .init(type: 2, rate: 1), by: Self.bob), query, "0|2|0|2|0"),
          Step(.changeCollection(subject: 1, change: .init(rate: 2), by: Self.alice), query, "0|2|0|1|1"),
          // A private collection is counted, but its rating is not.
          Step(Self.collect(1, .init(isPrivate: true)), query, "0|2|0|1|0"),
          Step(Self.collect(1, .init(type: 1, isPrivate: false)), query, "1|1|0|1|1"),
          Step(Self.collect(1, .init(rate: 9)), rate, "1|0"),
        ], on: domain)
    }
  }

  @Test("Tags are shared whatever their case, and counted by their uses")
  func tags() async throws {
    let query = "SELECT tag_name, tag_results FROM chii_tag_neue_index ORDER BY tag_id"
    let ofSubject = "SELECT field_tags FROM chii_subject_fields WHERE field_sid = 1"
    try await withCatalogue { domain, _ in
      try await run(
        [
          Step(Self.collect(1, .init(tags: ["Sea", "sea", "灯台", "Sea"])), query, "Sea|1", "灯台|1"),
          Step(Self.collect(1, .init(tags: ["SEA"]), by: Self.bob), query, "Sea|2", "灯台|1"),
          Step(Self.collect(1, .init(tags: ["灯台"])), query, "Sea|1", "灯台|1"),
          Step(
            Self.collect(1, .init(tags: [])), ofSubject,
            #"[{"tag_name":"Sea","result":"1","tag_results":"1"}]"#),
        ], on: domain)
    }
  }

  @Test("Disabled words hide a collection until they are gone and its user shows it")
  func privacy() async throws {
    let query = "SELECT interest_private, interest_comment FROM chii_subject_interests"
    try await withCatalogue { domain, _ in
      try await run(
        [
          Step(Self.collect(1, .init(comment: "<spam>")), query, "2|&lt;spam&gt;"),
          Step(Self.collect(1, .init(tags: ["clean"], isPrivate: false)), query, "2|&lt;spam&gt;"),
          Step(Self.collect(1, .init(comment: "fine")), query, "1|fine"),
          Step(Self.collect(1, .init(isPrivate: false)), query, "0|fine"),
          Step(Self.collect(1, .init(tags: ["spam"])), query, "2|fine"),
        ], on: domain)
    }
  }

  @Test("Episodes, characters and persons are counted once")
  func episodesAndMonos() async throws {
    let progress = "SELECT interest_ep_status FROM chii_subject_interests"
    let collects = "SELECT crt_collects, prsn_collects FROM chii_characters, chii_persons"
    func collect(_ kind: MonoKind, _ isCollected: Bool) -> BangumiCommand {
      .collectMono(kind: kind, id: 1, isCollected: isCollected, by: Self.alice)
    }
    try await withCatalogue { domain, _ in
      try await run(
        [
          Step(Self.collect(1, .init()), progress, "0"),
          Step(.markEpisodes(episodes: [1, 2, 2], subject: 1, state: 2, by: Self.alice), progress, "2"),
          Step(.markEpisode(episode: 3, state: 1, by: Self.alice), progress, "3"),
          Step(.markEpisode(episode: 1, state: 0, by: Self.alice), progress, "2"),
          Step(collect(.character, true), collects, "1|0"), Step(collect(.character, true), collects, "1|0"),
          Step(collect(.person, true), collects, "1|1"), Step(collect(.character, false), collects, "0|1"),
        ], on: domain)
      #expect(try await domain.submit(collect(.person, false)).reply.changedPerson == 1)
    }
  }

  @Test("An index counts its subjects, and keeps the row of a removed one")
  func indices() async throws {
    let index = "SELECT idx_title, idx_desc, idx_subject_total FROM chii_index WHERE idx_id = 2"
    let entries =
      "SELECT idx_rlt_sid, idx_rlt_order, idx_rlt_ban FROM chii_index_related WHERE idx_rlt_rid = 2"
    let collectors = "SELECT idx_clt_uid FROM chii_index_collects"
    func put(order: Int64) -> BangumiCommand {
      .putIndexSubject(index: 2, subject: 3, order: order, comment: "", by: Self.bob)
    }
    try await withCatalogue { domain, _ in
      let created = try await domain.submit(
        try Self.sent(.createIndex(title: "a", description: "b", by: Self.bob)))
      #expect(created.reply.createdIndex == 2)
      try await run(
        [
          Step(.editIndex(index: 2, title: "", description: "c", by: Self.bob), index, "a|c|0"),
          Step(put(order: 1), index, "a|c|1"), Step(put(order: 2), index, "a|c|1"),
          Step(.removeIndexSubject(index: 2, subject: 3, by: Self.bob), entries, "3|2|1"),
          Step(.removeIndexSubject(index: 2, subject: 3, by: Self.bob), index, "a|c|0"),
          Step(put(order: 3), entries, "3|3|0"),
          Step(.collectIndex(index: 2, isCollected: true, by: Self.alice), collectors, "1"),
          Step(.collectIndex(index: 2, isCollected: true, by: Self.alice), collectors, "1"),
          Step(.collectIndex(index: 2, isCollected: false, by: Self.alice), collectors),
        ], on: domain)
    }
  }

  @Test("A refused command has no events")
  func refusals() async throws {
    let alice = Self.alice
    let bob = Self.bob
    let long = String(repeating: "a", count: 381)
    let table: [(BangumiCommand, BangumiError)] = [
      (Self.collect(9, .init()), .notFound(entity: .subject)),
      (Self.collect(5, .init(), by: bob), .notFound(entity: .subject)),
      (Self.collect(6, .init()), .subjectLocked),
      (Self.collect(1, .init(), by: Self.banned), .userBanned),
      (Self.collect(1, .init(volumes: 1)), .progressNeedsBook),
      (Self.collect(1, .init(type: 6)), .outOfRange(member: "type", range: 1...5)),
      (Self.collect(1, .init(rate: -1)), .outOfRange(member: "rate", range: 0...10)),
      (Self.collect(1, .init(rate: 11)), .outOfRange(member: "rate", range: 0...10)),
      (Self.collect(1, .init(comment: long)), .commentTooLong),
      (Self.collect(1, .init(comment: "a\u{3000}b")), .unprintable(member: "comment")),
      (Self.collect(1, .init(tags: (0...10).map { "t\($0)" })), .tooManyTags),
      (Self.collect(1, .init(tags: ["a"])), .tagTooShort),
      (Self.collect(1, .init(tags: ["a b"])), .invalidTag(tag: "a b")),
      (
        Self.collect(1, .init(tags: [long])),
        .invalidValue(reason: "the column tag_name holds at most 30 characters")
      ),
      (.changeCollection(subject: 1, change: .init(), by: alice), .notCollected(entity: .subject)),
      (.markEpisodes(episodes: [], subject: 1, state: 2, by: alice), .noEpisodes),
      (
        .markEpisodes(episodes: [1], subject: 2, state: 2, by: alice), .foreignEpisode(episode: 1, subject: 2)
      ),
      (.markEpisode(episode: 9, state: 2, by: alice), .notFound(entity: .episode)),
      (.markEpisode(episode: 1, state: 4, by: alice), .outOfRange(member: "type", range: 0...3)),
      (.markEpisode(episode: 1, state: 2, by: alice), .episodesNeedCollection),
      (.collectMono(kind: .person, id: 9, isCollected: true, by: alice), .notFound(entity: .person)),
      (
        .collectMono(kind: .character, id: 1, isCollected: false, by: alice),
        .notCollected(entity: .character)
      ),
      (.createIndex(title: "\u{1}", description: "", by: alice), .unprintable(member: "title")),
      (.editIndex(index: 1, title: "", description: "", by: alice), .nothingToChange),
      (.editIndex(index: 1, title: "a", description: "", by: bob), .notCreatorOfIndex),
      (.putIndexSubject(index: 1, subject: 9, order: 0, comment: "", by: alice), .notFound(entity: .subject)),
      (.removeIndexSubject(index: 9, subject: 1, by: alice), .notFound(entity: .index)),
      (.collectIndex(index: 1, isCollected: false, by: bob), .notCollected(entity: .index)),
    ]
    try await withCatalogue { domain, _ in
      let before = domain.positions
      for (command, refusal) in table {
        let expected = CommandError.refused(try Self.sent(refusal))
        await #expect(throws: expected, "\(command)") {
          try await domain.submit(try Self.sent(command))
        }
      }
      #expect(domain.positions == before)
    }
  }

  @Test("Public actions queue messages for the timeline, with the ID of a new collection")
  func timeline() async throws {
    let commands: [BangumiCommand] = [
      Self.collect(2, .init(type: 3, rate: 7, comment: "a<b", volumes: 2)),
      Self.collect(1, .init(type: 2, isPrivate: true)), Self.collect(2, .init(rate: 8)),
      .markEpisodes(episodes: [1], subject: 1, state: 2, by: Self.alice),
      Self.collect(1, .init(isPrivate: false)),
      .markEpisodes(episodes: [2, 1], subject: 1, state: 2, by: Self.alice),
    ]
    let expected = [
      ("subject", #""subject":{"id":2,"type":1},"collect":{"id":1,"type":3,"rate":7,"comment":"a\u003cb"}"#),
      (
        "progressSubject",
        #""subject":{"id":2,"type":1,"eps":0,"volumes":3},"collect":{"epsUpdate":0,"volsUpdate":2}"#
      ),
      ("progressEpisode", #""subject":{"id":1,"type":2},"episode":{"id":2,"status":2}"#),
    ].map { #"{"op":"\#($0)","message":{"uid":1,\#($1),"createdAt":1700000000,"source":5}}"# }
    try await withCatalogue { domain, _ in
      var position = domain.positions[0]
      var feed = try domain.events(from: position)
      for command in commands { try await domain.submit(command) }
      var messages: [String?] = []
      while position != domain.positions[0] {
        for event in try await feed.next() {
          position = event.position
          if case .messageQueued(let queued) = event.event {
            messages.append(String(validating: queued.value))
          }
        }
      }
      #expect(messages == expected)
    }
  }

  @Test("Every typed column is one of Bangumi's schema")
  func columns() async throws {
    try await withCatalogue { domain, _ in
      #expect(domain.domain.missingTables == [])
      let tables = (1...UInt32(BangumiTable.allCases.count)).compactMap(domain.domain.description)
      let typed = NumberColumn.allCases.map(\.rawValue) + TextColumn.allCases.map(\.rawValue)
      #expect(Set(typed).subtracting(tables.flatMap(\.columns).map(\.name)) == ["total"])
    }
  }
}
