import Bangumi
import Core
import Database
import DomainTestKit
import EventLog
import Projections
import TestKit
import Testing

@Suite("The timeline on the log") struct TimelineDomainTests {
  private static func action(
    _ kind: TimelineAction.Kind, offset: Int64, partition: Int = 0, user: Int64 = 1, source: Int64 = 5,
    second: Int64 = 0, timestamp: Int64 = 0
  ) throws -> ConsumedAction {
    let action = TimelineAction(user: user, createdAt: 1_700_000_000 + second, source: source, kind: kind)
    return ConsumedAction(
      try TimelineRules(action), partition: partition, offset: offset, timestamp: timestamp)
  }

  private static func collected(_ id: Int64, comment: String = "") -> TimelineAction.Kind {
    .subject(id: id, type: 2, collection: 2, collectionID: 4, rate: 8, comment: comment)
  }

  @Test(arguments: StoreKind.tested)
  func rowsFollowTheRulesHoweverMessagesAreBatched(store: StoreKind) async throws {
    var random = SeededGenerator(seed: 1)
    func number(_ range: ClosedRange<Int64>) -> Int64 { Int64.random(in: range, using: &random) }
    let texts = ["", "好看", "好不看", "e\u{301}👩‍👩‍👧", "é'\"\\"]
    let actions = try (0..<Int64(200)).map { offset in
      let text = texts[Int(number(0...4))]
      let kinds: [TimelineAction.Kind] = [
        Self.collected(number(1...12), comment: text), .post(text),
        .mono(category: 1, type: 1, id: number(1...4), name: text),
        .episode(subject: number(1...2), subjectType: 2, id: offset, status: number(1...2)),
        .progress(
          subject: number(1...2), subjectType: 1, episodes: 0, volumes: 9, episodesUpdate: offset,
          volumesUpdate: nil),
      ]
      return try Self.action(
        kinds[Int(number(0...4))], offset: offset, partition: Int(number(0...2)), user: number(1...2),
        source: number(0...7), second: offset * 15)
    }
    var expected: [TimelineEntry] = []
    for rules in actions.map(\.rules) {
      let latest = expected.lastIndex { entry in
        guard let candidate = rules.candidate, entry.user == rules.user else { return false }
        return entry.category == candidate.category && entry.type == candidate.type ?? entry.type
      }
      switch rules.change(after: latest.map { expected[$0] }) {
      case .none: break
      case .insert(let entry): expected.append(entry)
      case .update(let memo, let source, let isBatch):
        let index = try #require(latest)
        expected[index].memo = memo
        expected[index].source = source
        expected[index].isBatch = isBatch
      }
    }
    #expect(expected.count(where: \.isBatch) > 5)

    let fixture = try DomainFixture(try TimelineDomain(), store)
    try await fixture.withDomain { timeline, _ in
      var end = 0
      while end < actions.count {
        // Some messages are delivered again, as after a crash.
        let start = max(0, end - Int(number(0...3)))
        end = min(actions.count, end + Int(number(1...30)))
        try await timeline.submit(Array(actions[start..<end]))
      }
      let entries = try await timeline.entries()
      #expect(entries == expected)
      #expect(entries.map { Array($0.memo.utf8) } == expected.map { Array($0.memo.utf8) })
    }
    #expect(try await fixture.verify().holds)
  }

  @Test(arguments: StoreKind.tested, [1, 6])
  func aClearedCommentLeavesAllEntriesOfItsUser(store: StoreKind, batch: Int) async throws {
    let actions = [
      try Self.action(Self.collected(1, comment: "secret"), offset: 0),
      try Self.action(Self.collected(12, comment: "kept"), offset: 1, second: 1000),
      try Self.action(Self.collected(1, comment: "another secret"), offset: 2, second: 1000),
      try Self.action(Self.collected(1, comment: "kept"), offset: 3, user: 2),
      try Self.action(.clearedComment(subject: 1), offset: 4, second: 5000),
      try Self.action(Self.collected(1, comment: "kept"), offset: 5, second: 6000),
    ]
    let fixture = try DomainFixture(try TimelineDomain(), store)
    try await fixture.withDomain { timeline, _ in
      for start in stride(from: 0, to: actions.count, by: batch) {
        try await timeline.submit(Array(actions[start..<start + batch]))
      }
      let memos = try await timeline.entries().map(\.memo)
      #expect(memos.first == #"{"subject_id":1,"collect_id":4,"collect_comment":"","collect_rate":8}"#)
      #expect(memos.map { $0.contains("kept") } == [false, true, true, true])
      #expect(!memos.joined().contains("secret"))
    }
    #expect(try await fixture.verify().holds)
  }

  @Test func aLaterMessageAtAnEarlierOffsetIsNew() async throws {
    try await DomainFixture(try TimelineDomain()).withDomain { timeline, _ in
      let first = try Self.action(.post("first"), offset: 7, timestamp: 100)
      try await timeline.submit([first])
      try await timeline.submit([first, try Self.action(.post("restored"), offset: 0, timestamp: 101)])
      #expect(try await timeline.entries().map(\.memo) == ["first", "restored"])
    }
  }

  @Test func refusesWhatBangumisColumnsCannotHold() async throws {
    let cases: [(ConsumedAction, String)] = [
      (try Self.action(.post(""), offset: 1, user: 1 << 24), "user 16777216"),
      (try Self.action(.post(""), offset: 1, source: 256), "source 256"),
      (try Self.action(.wiki(subject: 1, subjectType: 1 << 16), offset: 1), "type 65536"),
      (try Self.action(.post("a\0"), offset: 1), "its text contains a zero byte"),
    ]
    let largest = try Self.action(.post("largest"), offset: 0, user: (1 << 24) - 1, source: 255)
    try await DomainFixture(try TimelineDomain()).withDomain { timeline, _ in
      for (action, reason) in cases {
        await #expect(throws: CommandError<TimelineRules.Failure>.refused(.invalid(reason))) {
          try await timeline.submit([largest, action])
        }
      }
      #expect(try await timeline.entries().isEmpty)
      try await timeline.submit([largest])
      #expect(try await timeline.entries().map(\.memo) == ["largest"])
    }
  }

  @Test func theEventOfAMergeHasOnlyTheNewItem() async throws {
    try await DomainFixture(try TimelineDomain()).withDomain { timeline, _ in
      let before = try await timeline.submit(
        (0..<30).map { try Self.action(Self.collected($0 * 2), offset: $0) })
      try await timeline.submit([try Self.action(Self.collected(31), offset: 30)])
      var events = try timeline.events(from: before.position)
      guard case .merged(let merge)? = try await events.next().first?.event else {
        Issue.record("the action was not merged")
        return
      }
      #expect(
        merge.text.count
          == #","31":{"subject_id":31,"collect_id":4,"collect_comment":"","collect_rate":8}"#.count)
    }
  }
}

extension DomainService<TimelineDomain> {
  fileprivate func entries() async throws -> [TimelineEntry] {
    try await read { tables throws(DatabaseError) in
      try await tables.rows(
        """
        SELECT tml_uid, tml_cat, tml_type, tml_related, tml_memo, tml_batch, tml_source, tml_dateline
        FROM chii_timeline ORDER BY tml_id
        """
      ) { row throws(DatabaseError) in
        TimelineEntry(
          user: try row.take(), category: try row.take(), type: try row.take(), related: try row.take(),
          memo: try row.take(), isBatch: try row.take(Int64.self) != 0, source: try row.take(),
          createdAt: try row.take())
      }
    }
  }
}
