import Declarations
import Testing

private let head = """
  -- @from shop typed by field type guarded
  create table holds (id text primary key, due timestamptz, amount real);
  create view open_holds as select * from holds;
  -- @on Done
  delete from holds where id = :_key;

  """

private let timer = "-- @timer Done\nselect id as _key, due as _at from holds;\n"

@Suite struct DueWorkTests {
  @Test(arguments: [
    ("-- @timer\nselect 1;", "expected the type of the events"),
    ("-- @call Done\nselect 1;", "expected the word to"),
    ("-- @timer Done", "needs one select"),
    ("-- @timer Other\nselect 1;", "no handler changes a row for Other"),
    (timer + timer, "another @timer or @call has the type Done"),
    ("-- @timer Done\nselect id as _key from holds;", "needs a column _at of the type timestamptz"),
    ("-- @timer Done\nselect amount as _key, due as _at from holds;", "_key of the type text or integer"),
    ("-- @timer Done\nselect id as _key, due as _at, amount from holds;", "no use for the column amount"),
    ("-- @call Done to t\nselect id as _key, due as _at from holds;", "needs a column _id"),
    ("-- @timer Done\nselect id as _key, due as _at from open_holds;", "cannot read the view"),
    ("-- @timer Done\nselect id as _key, :_time as _at from holds;", "there is no parameter"),
    (timer + "-- @on Done\ndelete from holds where id = :_caller;", "these events have no caller"),
  ])
  func reportsAMistake(text: String, message: String) {
    let found = errors { try declare(head + text) }
    #expect(found.count == 1 && found[0].contains(message), "\(found)")
  }

  @Test(arguments: [
    (" guarded", "", "only a guard"), ("field type", "field status", "cannot have their type in"),
  ])
  func needsASuitableTopic(old: String, new: String, message: String) {
    #expect(errors { try declare(head.replacing(old, with: new) + timer) }.first?.contains(message) == true)
  }

  @Test func aTimerChangesNoRowOfAReplay() throws {
    let before = try declare(head)
    let after = try declare(head + timer)
    #expect(before.rowsFingerprint == after.rowsFingerprint)
    #expect(
      after.change(from: before, seenTypes: nil, rejected: 0)
        == .inPlace(droppedIndexes: [], createdIndexes: []))
  }
}
