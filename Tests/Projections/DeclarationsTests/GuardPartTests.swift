import Core
import Database
import Declarations
import EventFields
import Testing

private let head = """
  -- @from shop guarded
  create table orders (number integer primary key, cents integer not null);

  """

private let numbered = """
  -- @on Placed (cents integer)
  -- @decide (number integer)
  select count(*) + 1 from orders;
  insert into orders values (:number, :cents);

  """

@Suite struct GuardPartTests {
  @Test(arguments: [
    ("-- @require r\nselect true;", "@require belongs to a handler"),
    ("-- @query q\nselect 1;\n-- @decide (n integer)\nselect 1;", "@decide belongs to a handler"),
    ("-- @on A\n-- @require\nselect true;", "expected the name of the requirement"),
    ("-- @on A\n-- @require a-b\nselect true;", "the name of a requirement consists of"),
    ("-- @on A (_decided.n integer optional)\ndelete from orders;", "a replay would differ"),
    ("-- @on A (_header.varve_digest optional)\ndelete from orders;", "a replay would differ"),
    ("-- @on A\n-- @require r", "@require has no select below it"),
    ("-- @on A\n-- @require r\ndelete from orders;", "expected a select"),
    ("-- @on A\n-- @require r\nselect 1;", "the condition must be boolean, not integer"),
    ("-- @on A\n-- @require r\nselect true, true;", "must return the condition, and no other column"),
    ("-- @on A\n-- @require r\nselect cents > 0 from orders;", "may return more than one row"),
    ("-- @on A\n-- @require r\nselect random() < 0.5;", "the function random is not available"),
    ("-- @on A\ninsert into orders values (1, length(gen_random_uuid()));", "is not available"),
    ("-- @on A\n-- @decide\nselect 1;", "expected the names and types of the decided values"),
    ("-- @on A\n-- @decide (a.b integer)\nselect 1;", "needs a plain name"),
    ("-- @on A\n-- @decide (_key text)\nselect 'a';", "needs a plain name"),
    ("-- @on A\n-- @decide (n integer)\nselect 'a';", "n must be integer, not text"),
    (
      "-- @on A\n-- @decide (a integer, b integer)\nselect 1 as b, 2 as a;", "b is selected in the place of a"
    ),
    ("-- @on A\n-- @decide (n integer)\nselect :n;", ":n is not in the signature"),
    ("-- @on A (n integer)\n-- @decide (n integer)\nselect 1;", "n is a field of the event"),
    (numbered + "-- @on Placed\n-- @decide (number integer)\nselect 1;", "already decided in line 4"),
    (numbered + "-- @on Placed (number integer)\ndelete from orders;", "number is decided in line 4"),
    (numbered + "-- @on Placed, B\ndelete from orders where number = :number;", "only some types"),
    (numbered + "-- @on B\ndelete from orders where number = :number;", ":number is not in the signature"),
    (
      "-- @on A (l[*].q integer)\n-- @decide (n integer)\nselect :q;\n-- @on A\ninsert into orders values (:n, 1);",
      "a wildcard that this handler lacks"
    ),
  ])
  func reportsAMistake(handlers: String, message: String) {
    let found = errors { try declare(head + handlers) }
    #expect(found.count == 1 && found[0].contains(message), "\(found)")
  }

  @Test func onlyAGuardHasThemAndOnlyAGuardWritesItsHeaders() {
    #expect(
      errors { try declare(shop + "-- @require r\nselect true;") }.first?.contains("only a guard") == true)
    for header in [DecidedField.header, EventInput.digestHeader] {
      let text = head.replacing("guarded", with: "typed by header \(header) guarded") + numbered
      #expect(errors { try declare(text) }.first?.contains("only the guard writes the header") == true)
    }
  }

  @Test(arguments: [
    ("count(*) + 1", "coalesce(max(number), 100) + 1", false),
    ("-- @decide", "-- @require small\nselect :cents < 10;\n-- @decide", false),
    ("(cents integer)", "(vip boolean, cents integer)\n-- @require vip\nselect :vip;", false),
    (":cents);", ":cents);\n-- @decide (code text)\nselect gen_random_uuid();", false),
    (":cents);", ":cents);\n-- @on Placed (l[*].q integer)\n-- @require few\nselect :q < 9;", false),
    // The statement would run once for each element.
    ("(cents integer)", "(cents integer, l[*].q integer)\n-- @require few\nselect :q < 9;", true),
    ("(number integer)", "(number integer default 0)", true),
    ("(cents integer)\n", "\n-- @decide (cents integer)\nselect 5;\n", true),
  ])
  func onlyWhatAReplayDoesNeedsARebuild(old: String, new: String, rebuilds: Bool) throws {
    let before = try declare(head + numbered)
    let after = try declare(head + numbered.replacing(old, with: new))
    let change = after.change(from: before, seenTypes: ["Placed"], rejected: 0)
    let inPlace = DeclarationChange.inPlace(droppedIndexes: [], createdIndexes: [])
    #expect(change == (rebuilds ? .rebuild(reason: "the handling of Placed has changed") : inPlace))
    #expect((after.rowsFingerprint != before.rowsFingerprint) == rebuilds)
  }

  @Test func aHandlerWithoutStatementsTakesItsTypeFromTheHandlerOfOtherTypes() throws {
    let others = head + "-- @on *\ndelete from orders;\n"
    let after = try declare(others + "-- @on Ping\n-- @require never\nselect false;")
    #expect(
      after.change(from: try declare(others), seenTypes: ["Ping"], rejected: 0)
        == .rebuild(reason: "the handling of Ping has changed"))
    #expect(after.rowsFingerprint == (try declare(others + "-- @ignore Ping")).rowsFingerprint)
  }

  /// Stored tables and operators' decisions refer to the fingerprint that release 0.1.0 has computed.
  @Test func aFileWithoutThemKeepsItsFingerprint() throws {
    let text = head + "-- @ignore B\n-- @on A (n integer, unused text)\ninsert into orders values (:n, 1);"
    #expect(
      try declare(text).rowsFingerprint == "38b3589ebff85cd5a047e18eef0dcf28d052de8a246eb94787e1135c39540231")
  }
}
