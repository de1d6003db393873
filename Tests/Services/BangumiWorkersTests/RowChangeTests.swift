import Bangumi
import Core
import EventLog
import Testing

@testable import BangumiWorkers

@Suite("Changed rows for the worker canal") struct RowChangeTests {
  private static func change(key: String?, _ value: String?) throws -> RowChange? {
    let record = Record(key: key.map { ByteBuffer($0) }, value: value.map { ByteBuffer($0) })
    return try RowChange(
      ConsumedRecord(topic: "t", partition: 0, stored: StoredRecord(offset: 0, timestamp: 0, record: record)))
  }

  private static func value(
    _ table: String, _ operation: String, before: String = "null", after: String = "null"
  )
    -> String
  {
    #"{"before":\#(before),"after":\#(after),"source":{"table":"\#(table)"},"op":"\#(operation)"}"#
  }

  @Test(arguments: ["c", "u", "d", "r"], [false, true])
  func readsTableOperationAndKey(operation: String, hasSchemas: Bool) throws {
    func wrapped(_ json: String) -> String { hasSchemas ? #"{"schema":{},"payload":\#(json)}"# : json }
    let change = try #require(
      try Self.change(key: wrapped(#"{"subject_id":8}"#), wrapped(Self.value("chii_subjects", operation))))
    #expect((change.table, change.operation.rawValue, change.id) == ("chii_subjects", operation, 8))
  }

  @Test(arguments: [nil, "", "not JSON", "[]", #"{"op":"u"}"#, value("chii_subjects", "t")])
  func skipsTombstonesAndMessagesWithoutARow(value: String?) throws {
    #expect(try Self.change(key: #"{"subject_id":8}"#, value) == nil)
  }

  @Test(arguments: [nil, "", "8", #"{"subject_id":"8"}"#, #"{"subject_id":1.5}"#])
  func aKeyWithoutANumberMakesADeadLetter(key: String?) {
    #expect(throws: DeadLetter.self) { try Self.change(key: key, Self.value("chii_subjects", "u")) }
  }

  private static func effects(
    _ table: String = "chii_members", _ operation: String = "u", _ before: String, _ after: String
  )
    throws -> [MemberEffect]
  {
    try MemberEffect.all(
      of: try #require(try change(key: #"{"uid":7}"#, value(table, operation, before: before, after: after))))
  }

  @Test(
    arguments: [
      (#"{"password_crypt":"a","nickname":"a"}"#, #"{"password_crypt":"a","nickname":"b"}"#, []),
      (#"{"password_crypt":"a"}"#, #"{"password_crypt":"b"}"#, [.revokeSessions]),
      (#"{"new_notify":1}"#, #"{"new_notify":0}"#, [.publishNotifications(0)]),
      (#"{"avatar":"a.jpg"}"#, #"{"avatar":"0/7.jpg?r=1"}"#, [.removeImages(prefix: "/pic/user/l/0/7.jpg")]),
      (
        #"{"avatar":""}"#, #"{"avatar":"0/7.jpg?r=1&hd=1"}"#,
        [.removeImages(prefix: "/hd/pic/user/l/0/7.jpg")]
      ),
      // The prefix of an empty name would match the images of all users.
      (#"{"avatar":"a.jpg"}"#, #"{"avatar":""}"#, []), (#"{"avatar":"a.jpg"}"#, #"{"avatar":"?r=1"}"#, []),
      (
        #"{"password_crypt":"a","new_notify":1}"#, #"{"password_crypt":"b","new_notify":2}"#,
        [.revokeSessions, .publishNotifications(2)]
      ),
    ] as [(String, String, [MemberEffect])])
  func changedColumnsOfAMemberHaveEffects(before: String, after: String, effects: [MemberEffect]) throws {
    #expect(try Self.effects("chii_members", "u", before, after) == effects)
  }

  @Test(arguments: [
    ("chii_members", "c"), ("chii_members", "r"), ("chii_members", "d"), ("chii_persons", "u"),
  ])
  func onlyUpdatesOfMembersHaveEffects(table: String, operation: String) throws {
    #expect(
      try Self.effects(table, operation, #"{"password_crypt":"a"}"#, #"{"password_crypt":"b"}"#).isEmpty)
  }

  @Test func aCountThatIsNotANumberIsRejected() {
    #expect(throws: WorkerError.rejected("new_notify is not a number")) {
      try Self.effects("chii_members", "u", #"{"new_notify":1}"#, #"{"new_notify":"x"}"#)
    }
  }

  @Test func theLastChangeOfARowDecidesOnItsDocument() throws {
    let changes = try [
      ("chii_subjects", "d", 1), ("chii_subjects", "c", 1), ("chii_subjects", "u", 2),
      ("chii_subject_fields", "d", 2),
      ("chii_subject_fields", "u", 3), ("chii_persons", "r", 4), ("chii_episodes", "u", 5),
    ].compactMap { try Self.change(key: #"{"id":\#($2)}"#, Self.value($0, $1)) }
    #expect(SearchUpdater.documents(of: .subjects, after: changes[...]) == (changed: [1, 3], deleted: [2]))
    #expect(SearchUpdater.documents(of: .persons, after: changes[...]) == (changed: [4], deleted: []))
    #expect(SearchUpdater.documents(of: .characters, after: changes[...]) == (changed: [], deleted: []))
  }
}
