import Declarations
import Testing

private let head = """
  -- @from shop typed by field type guarded
  -- @partitions 4 by tenant
  create table items (tenant text, id text, owner text, count integer, primary key (tenant, id));
  create table totals (tenant text primary key, count integer);

  """

@Suite struct PartitioningTests {
  private func errorsOf(handler: String) -> [String] {
    errors { try declare(head + "-- @on Done (id text, other text)\n" + handler + ";") }
  }

  @Test(arguments: [
    "insert into items values (:_key, :id, :other, 1), (:_key, :other, :id, 2)",
    "insert into totals values (:_key, 1) on conflict (tenant) do update set count = totals.count + 1",
    "insert into totals select tenant, count from items where tenant = :_key and id = :id",
    "insert into totals select :_key, count(*) from items where :_key = tenant",
    "update items set count = 1 where tenant = :_key and (id = :id or id = :other)",
    "update totals set count = (select count(*) from items where items.tenant = totals.tenant) where tenant = :_key",
    "delete from items where tenant = :_key",
    "-- @require few\nselect count(*) < 9 from items join totals on totals.tenant = items.tenant where items.tenant = :_key",
    "-- @decide (number integer)\nselect count(*) from items where tenant = :_key",
  ])
  func acceptsAStatementThatKeepsToItsKey(statement: String) {
    #expect(errorsOf(handler: statement) == [])
  }

  @Test(arguments: [
    ("insert into items values (:other, :id, :_key, 1)", "insert rows of items"),
    ("insert into items values (:_key, :id, '', 1), (:other, :other, '', 1)", "insert rows of items"),
    ("insert into totals values (:_key || 'x', 1)", "insert rows of totals"),
    (
      "insert into totals select owner, count from items where tenant = :_key and id = :id",
      "insert rows of totals"
    ),
    ("insert into totals select :_key, count(*) from items", "touch rows of items"),
    ("insert into totals select :_key, 1 union select :other, 2", "insert rows of totals"),
    ("update items set count = 1 where id = :id", "touch rows of items"),
    ("update items set count = 1 where owner = :_key", "touch rows of items"),
    ("update items set count = 1 where tenant = :_key or id = :id", "touch rows of items"),
    ("update totals set count = (select count(*) from items) where tenant = :_key", "touch rows of items"),
    ("delete from items where tenant = :other", "touch rows of items"),
    ("delete from items where tenant >= :_key", "touch rows of items"),
    ("delete from items where not (tenant = :_key)", "touch rows of items"),
    (
      "delete from totals where exists (select 1 from items where items.tenant = :_key)",
      "touch rows of totals"
    ),
    ("-- @require few\nselect count(*) < 9 from items", "touch rows of items"),
    (
      "-- @require few\nselect count(*) < 9 from items left join totals on items.tenant = :_key and totals.tenant = :_key",
      "touch rows of items"
    ),
    ("-- @decide (number integer)\nselect count(*) from totals", "touch rows of totals"),
  ])
  func namesAStatementThatLeavesItsKey(statement: String, message: String) {
    let found = errorsOf(handler: statement)
    let line = 6 + statement.count { $0 == "\n" }
    #expect(found.count == 1 && found[0].hasPrefix("\(line):1 the statement may \(message)"), "\(found)")
  }

  @Test(arguments: [
    ("4 by", "1 by", "from 2 to 64"), ("4 by", "65 by", "from 2 to 64"),
    ("4 by", "4", "expected the word by"),
    (
      "totals (tenant text primary key, count integer", "totals (tenant text, count integer primary key",
      "the primary key of totals"
    ),
    ("totals (tenant text", "totals (tenant integer", "no text column tenant"),
    ("owner text", "owner text unique", "owner of items would have to be unique across partitions"),
    (
      "count integer);\n", "count integer);\ncreate unique index one on totals (count);",
      "unique across partitions"
    ),
    (" guarded", "\n-- @from other", "reads one topic"),
  ])
  func reportsAMistake(old: String, new: String, message: String) {
    let found = errors { try declare(head.replacing(old, with: new)) }
    #expect(found.count == 1 && found[0].contains(message), "\(found)")
  }

  @Test func queriesMayReadAllKeys() throws {
    let declaration = try declare(head + "-- @query all_items ()\nselect count(*) as count from items;")
    #expect(declaration.partitioning?.count == 4 && declaration.isOrderFree)
  }
}
