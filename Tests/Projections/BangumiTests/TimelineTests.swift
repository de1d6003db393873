import Bangumi
import Core
import Testing

@Suite("Entries of the timeline") struct TimelineTests {
  private static let start: Int64 = 1_700_000_000

  private func rules(_ json: String, at seconds: Int64 = 0) throws -> TimelineRules {
    let time = Self.start + seconds
    return try TimelineRules(
      TimelineAction(
        parsing: ByteBuffer(
          json.split(separator: "NOW", omittingEmptySubsequences: false).joined(separator: "\(time)"))))
  }

  /// The entry after messages that follow each other; nil if the last one makes another entry.
  private func entry(_ messages: (seconds: Int64, json: String)...) throws -> TimelineEntry? {
    var entry: TimelineEntry?
    for message in messages {
      switch try rules(message.json, at: message.seconds).change(after: entry) {
      case .insert(let new):
        if entry != nil { return nil }
        entry = new
      case .update(let memo, let source, let isBatch):
        entry?.memo = memo
        entry?.source = source
        entry?.isBatch = isBatch
      case .none: break
      }
    }
    return entry
  }

  private static func subject(_ id: Int, _ collection: Int, type: Int = 2, comment: String = "") -> String {
    #"{"op":"subject","message":{"uid":1,"subject":{"id":\#(id),"type":\#(type)},"collect":{"id":4,"type":\#(collection),"rate":8,"comment":"\#(comment)"},"createdAt":NOW,"source":5}}"#
  }

  @Test(arguments: ["-9223372036854775808", "-1", "4294967296", "1e99", "1.5", #""1""#])
  func refusesNumbersOutOfRange(_ number: String) {
    for (member, rest) in [("createdAt", #""mid":5"#), ("mid", #""createdAt":1"#)] {
      let json = #"{"op":"daily","message":{"uid":1,"type":2,"\#(member)":\#(number),\#(rest)}}"#
      #expect(throws: TimelineMessageError.outOfRange(member: member)) { try rules(json) }
    }
  }

  @Test func beginsAnotherEntryAfterAFullOne() throws {
    let comment = String(repeating: "a", count: 8000)
    var entry = try #require(try self.entry((0, Self.subject(0, 2))))
    var items = 1
    while items < 100,
      case .update(let memo, _, _) = try rules(Self.subject(items, 2, comment: comment)).change(after: entry)
    {
      entry.memo = memo
      entry.isBatch = true
      items += 1
    }
    #expect(items == 34)
  }

  @Test func addsSubject() throws {
    let entry = try #require(try entry((0, Self.subject(8, 2, comment: "<it's> & \\\"fine\\\""))))
    #expect((entry.category, entry.type, entry.related, entry.createdAt) == (3, 6, "8", Self.start))
    #expect(
      entry.memo
        == #"{"subject_id":8,"collect_id":4,"collect_comment":"&lt;it&#39;s&gt; &amp; &quot;fine&quot;","collect_rate":8}"#
    )
    #expect(!entry.isBatch && entry.source == 5)
  }

  @Test func mergesSubjectsWithinTenMinutes() throws {
    let first = #"{"subject_id":8,"collect_id":4,"collect_comment":"","collect_rate":8}"#
    let second = #"{"subject_id":9,"collect_id":4,"collect_comment":"","collect_rate":8}"#
    let merged = try #require(
      try entry((0, Self.subject(9, 2)), (300, Self.subject(8, 2)), (599, Self.subject(8, 2))))
    #expect(merged.memo == "{\"8\":\(first),\"9\":\(second)}")
    #expect(merged.isBatch && merged.createdAt == Self.start && merged.related == "9")
    #expect(try entry((0, Self.subject(9, 2)), (600, Self.subject(8, 2))) == nil)
  }

  @Test(
    arguments: [
      (1, [1, 5, 9, 13, 14]), (2, [2, 6, 10, 13, 14]), (6, [2, 6, 10, 13, 14]), (3, [3, 7, 11, 13, 14]),
      (4, [4, 8, 12, 13, 14]),
    ] as [(Int64, [Int64])])
  func numbersCollections(_ subjectType: Int64, _ types: [Int64]) throws {
    #expect(try (1...5).map { try TimelineRules.collectionType($0, subjectType: subjectType) } == types)
    #expect(throws: TimelineRules.Failure.self) {
      try TimelineRules.collectionType(6, subjectType: subjectType)
    }
  }

  @Test func mergesMemosInPHP() throws {
    var old = TimelineEntry(
      user: 1, category: 3, type: 6, related: "7",
      memo: #"a:2:{s:10:"subject_id";s:1:"7";s:12:"collect_rate";i:0;}"#, source: 0,
      createdAt: Self.start)
    let new = #"{"subject_id":8,"collect_id":4,"collect_comment":"","collect_rate":8}"#
    let rules = try rules(Self.subject(8, 2), at: 5)
    #expect(
      rules.change(after: old)
        == .update(memo: #"{"7":{"subject_id":"7","collect_rate":0},"8":\#(new)}"#, source: 5, isBatch: true))
    old.memo = "a:2:{broken"
    guard case .insert = rules.change(after: old) else {
      Issue.record("a malformed memo was replaced")
      return
    }
  }

  private static func episode(_ subject: Int, _ id: Int, status: Int = 2) -> String {
    #"{"op":"progressEpisode","message":{"uid":1,"subject":{"id":\#(subject),"type":2},"episode":{"id":\#(id),"status":\#(status)},"createdAt":NOW,"source":5}}"#
  }

  @Test func replacesProgress() throws {
    let entry = try #require(try entry((0, Self.episode(8, 1027)), (300, Self.episode(8, 1028))))
    #expect((entry.category, entry.type, entry.isBatch) == (4, 2, false))
    #expect(entry.memo == #"{"subject_id":8,"subject_type_id":2,"ep_id":1028}"#)
    #expect(try self.entry((0, Self.episode(8, 1027)), (300, Self.episode(9, 1028))) == nil)
    #expect(try self.entry((0, Self.episode(8, 1027)), (300, Self.episode(8, 1028, status: 1))) == nil)
    #expect(throws: TimelineRules.Failure.self) { try rules(Self.episode(8, 1, status: 0)) }
  }

  @Test func describesNumbers() throws {
    func message(_ update: Int) -> String {
      #"{"op":"progressSubject","message":{"uid":1,"subject":{"id":10,"type":1,"eps":12,"volumes":0},"collect":{"epsUpdate":\#(update)},"createdAt":NOW,"source":5}}"#
    }
    let entry = try #require(try entry((0, message(6)), (300, message(8))))
    #expect((entry.category, entry.type) == (4, 0))
    #expect(
      entry.memo
        == #"{"subject_id":10,"subject_type_id":1,"eps_total":"12","eps_update":8,"vols_total":"??"}"#)
  }

  @Test(
    arguments: [
      (
        #"{"op":"daily","message":{"uid":1,"type":2,"mid":5,"createdAt":NOW,"source":6}}"#, 1, 2, "5",
        #"{"uid":5}"#
      ),
      (
        #"{"op":"daily","message":{"uid":1,"type":3,"mid":5,"createdAt":NOW,"source":6}}"#, 1, 3, "5",
        #"{"grp_id":5}"#
      ),
      (
        #"{"op":"daily","message":{"uid":1,"type":5,"mid":5,"createdAt":NOW,"source":6}}"#, 1, 5, "5",
        #"{"eden_id":5}"#
      ),
      (#"{"op":"daily","message":{"uid":1,"type":1,"createdAt":NOW,"source":6}}"#, 1, 1, "0", ""),
      (
        #"{"op":"wiki","message":{"uid":1,"subject":{"id":8,"type":4},"createdAt":NOW}}"#, 2, 4, "8",
        #"{"subject_id":8}"#
      ),
      (#"{"op":"statusSign","message":{"uid":1,"sign":"a","createdAt":NOW}}"#, 5, 0, "", "a"),
      (#"{"op":"statusTsukkomi","message":{"uid":1,"text":"<b>","createdAt":NOW}}"#, 5, 1, "", "<b>"),
      (
        #"{"op":"statusNickname","message":{"uid":1,"before":"a'","after":"b","createdAt":NOW}}"#, 5, 2, "",
        #"{"before":"a&#39;","after":"b"}"#
      ),
      (
        #"{"op":"mono","message":{"uid":1,"cat":1,"type":1,"id":6,"name":"L","createdAt":NOW}}"#, 8, 1, "6",
        #"{"cat":1,"id":6,"name":"L"}"#
      ),
    ] as [(String, Int64, Int64, String, String)])
  func makesEntries(_ message: String, _ category: Int64, _ type: Int64, _ related: String, _ memo: String)
    throws
  {
    let entry = try #require(try entry((0, message)))
    #expect((entry.category, entry.type, entry.related, entry.memo) == (category, type, related, memo))
  }

  @Test(
    arguments: [
      ("", nil), ("[]", nil), (#"{"op":"wiki"}"#, nil),
      (#"{"op":"later","message":{"uid":1,"createdAt":1}}"#, "later"),
      (#"{"op":"mono","message":{"uid":1,"createdAt":1,"cat":1,"type":1}}"#, nil),
      (#"{"op":"mono","message":{"uid":"1","createdAt":1,"cat":1,"type":1,"id":1}}"#, nil),
    ] as [(String, String?)])
  func refusesMalformedMessages(_ text: String, _ operation: String?) {
    let error = #expect(throws: TimelineMessageError.self) { try TimelineAction(parsing: ByteBuffer(text)) }
    if let operation { #expect(error == .unknownOperation(operation)) }
  }

  // MARK: The gRPC service

  private func service(_ kind: TimelineAction.Kind, at seconds: Int64) throws -> TimelineServiceRules {
    try TimelineServiceRules(TimelineAction(user: 1, createdAt: Self.start + seconds, source: 5, kind: kind))
  }

  private static func collected(_ id: Int64, _ comment: String) -> TimelineAction.Kind {
    .subject(id: id, type: 2, collection: 2, collectionID: 4242, rate: 8, comment: comment)
  }

  private static func memo(_ id: Int, _ comment: String) -> String {
    #"a:4:{s:15:"collect_comment";s:\#(comment.utf8.count):"\#(comment)";s:12:"collect_rate";i:8;s:10:"subject_id";s:\#("\(id)".utf8.count):"\#(id)";s:10:"collect_id";i:4242;}"#
  }

  @Test func servesOlderRules() throws {
    guard case .insert(var entry) = try service(Self.collected(800_008, "it's"), at: 0).change(after: nil)
    else {
      Issue.record("no new entry")
      return
    }
    #expect(entry.memo == Self.memo(800_008, "it&#x27;s"))
    #expect(try service(Self.collected(800_008, "it's"), at: 1).change(after: entry) == .none)
    #expect(
      try service(Self.collected(800_008, "b"), at: 600).change(after: entry)
        == .update(memo: Self.memo(800_008, "b"), source: 5, isBatch: false))
    let batch = "a:2:{i:800008;\(Self.memo(800_008, "it&#x27;s"))i:7;\(Self.memo(7, "b"))}"
    #expect(
      try service(Self.collected(7, "b"), at: 600).change(after: entry)
        == .update(memo: batch, source: 5, isBatch: true))
    entry.category = 4
    guard case .insert = try service(Self.collected(7, "b"), at: 1).change(after: entry) else {
      Issue.record("merged with an entry of another kind")
      return
    }
  }
}
