import Core
import Database
import Declarations
import EventFields
import EventLog
import Projections
import Publishing
import Runtime
import TestKit
import Testing

@testable import DeclaredProjections

private func postgresIfTested() throws -> PostgresSettings? {
  TestLength.hasPeers
    ? try PostgresSettings(try PostgresServer.shared.get().address(database: "postgres")) : nil
}

/// Runs the tests of a declaration on both stores, with the replay of the accepted events, and returns their failures.
private func failures(of tests: String, _ text: String, from input: String = "t guarded") async throws
  -> [String]
{
  let declaration = try Declaration(name: "p", text: "-- @from \(input)\n" + text)
  let file = try TestFile("-- @test t\n" + tests, of: declaration)
  let postgres = try postgresIfTested()
  return try await withLoops { loops in
    let runner = TestRunner(declaration, postgres: postgres, on: loops.next())
    let (outcome, difference) = try await runner.run(file.tests[0])
    return file.failures(of: file.tests[0], outcome).map { "\($0.line): \($0.message) \($0.hint ?? "")" }
      + [difference].compactMap { $0 }
  }
}

@Suite struct DecisionTests {
  @Test func aRequirementRefusesUnlessItIsTrue() async throws {
    let text = """
      create table t (k integer primary key, v integer);
      -- @on Put (k integer, v integer optional)
      insert into t values (:k, :v);
      -- @require at_most_two
      select count(*) <= 2 from t;
      -- @on Ask (k integer)
      -- @require positive
      select v * 2 > 0 from t where k = :k;
      """
    let tests = """
      -- @given Ask {"k": 1}
      -- @rejects requirement positive
      -- @given Put {"k": 1}
      -- @given Ask {"k": 1}
      -- @rejects requirement positive
      -- @given Put {"k": 2, "v": 9223372036854775807}
      -- @given Ask {"k": 2}
      -- @rejects requirement positive: a calculated number is out of range
      -- @given Put {"k": 3, "v": 1}
      -- @rejects requirement at_most_two
      -- @given Other {}
      -- @rejects no handler takes
      select k from t;
      -- k
      -- 1
      -- 2
      """
    #expect(try await failures(of: tests, text) == [])
  }

  @Test func decidedValuesReachLaterHandlersAndTheReplay() async throws {
    let text = """
      create table prices (item text primary key, price numeric(6,2) not null);
      create table orders (number integer primary key, code text not null unique);
      create table lines (number integer, place integer, price numeric(6,2), twice numeric(7,2), primary key (number, place));
      -- @on Priced (item text, price numeric(6,2))
      insert into prices values (:item, :price);
      -- @on Placed
      -- @decide (number integer, code text)
      select coalesce(max(number), 0) + 1, gen_random_uuid() from orders;
      insert into orders values (:number, :code);
      -- @on Placed (lines[*].item text)
      -- @decide (price numeric(6,2))
      select price from prices where item = :item;
      insert into lines values (:number, :_index, :price, null);
      -- @on Placed (lines[*].item text)
      update lines set twice = 2 * :price where number = :number and place = :_index;
      """
    let tests = """
      -- @given Priced {"item": "a", "price": 1.5}
      -- @given Priced {"item": "b", "price": 20}
      -- @given Placed {"lines": [{"item": "b"}, {"item": "a"}], "number": 7}
      -- @given Placed {"lines": [{"item": "a"}, {"item": "c"}]}
      -- @rejects the decided value price is null
      -- @given Placed {"lines": []}
      -- @given Placed header varve_decided '{"number": 9}' {"lines": [{"item": "a"}]}
      select number, length(code), place, price, twice from orders left join lines using (number);
      -- number | length | place | price | twice
      -- 1      | 36     | 0     | 20.00 | 40.00
      -- 1      | 36     | 1     | 1.50  | 3.00
      -- 2      | 36     | NULL  | NULL  | NULL
      -- 3      | 36     | 0     | 1.50  | 3.00
      """
    #expect(try await failures(of: tests, text) == [])
  }

  @Test(arguments: [
    ("integer", "-9223372036854775807 - 1", "-9223372036854775808"),
    ("real", "1.0 / 3", "0.3333333333333333"),
    ("real", "2", "2.0"), ("numeric(5,2)", "3", "3.00"), ("boolean", "1 < 2", "true"),
    ("text", "'a\"' || 'ü'", "a\"ü"), ("text optional", "null", "NULL"), ("blob", "x'00ff'", "\\x00ff"),
    ("timestamptz", ":_time + interval '1 day'", "1970-01-02T00:00:01.000Z"),
    ("interval", "interval '90 seconds'", "PT90.000S"), ("json", "json_build_array(1, 'a')", "[1,\"a\"]"),
  ])
  func everyTypeIsStoredExactly(type: String, expression: String, cell: String) async throws {
    let text = """
      create table t (k integer primary key, v \(type.prefix { $0 != " " }));
      -- @on *
      -- @decide (v \(type))
      select \(expression);
      insert into t values (1, :v);
      """
    #expect(try await failures(of: "-- @given {}\nselect v from t;\n-- v\n-- \(cell)", text) == [])
  }

  @Test func decidedValuesHaveLimits() async throws {
    let text = """
      create table t (k integer primary key);
      -- @on * (s text, n integer)
      -- @decide (v text, m numeric(2,0))
      select :s, :n;
      """
    let fitting = String(repeating: "x", count: DecidedField.headerBytesMaximum - 19)
    let tests = """
      -- @given {"s": "\(fitting)", "n": 1}
      -- @given {"s": "\(fitting)x", "n": 1}
      -- @rejects at most 65536 bytes
      -- @given {"s": "", "n": 100}
      -- @rejects the decided value m is not a number with at most 2 digits
      """
    #expect(try await failures(of: tests, text) == [])
  }

  /// A replay takes each of these overflows as NULL.
  @Test(arguments: [
    ("delete from t where :i + 1 < 0;", #""i": 9223372036854775807"#),
    ("delete from t where v * :i < 0;", #""i": 9223372036854775807"#),
    ("delete from t where abs(:i) < 0;", #""i": -9223372036854775808"#),
    ("delete from t where (select sum(:i + 0 * v) from t) < 0;", #""i": 9223372036854775807"#),
    ("delete from t where :r * 2 < 0;", #""r": 1e200"#),
    ("delete from t where cast(:r as integer) < 0;", #""r": 1e19"#),
    ("delete from t where :_time + :i * interval '1 day' < :_time;", #""i": 9999999"#),
    ("update t set q = :r where k = 1;", #""r": 1e200"#),
    ("insert into t values (:_offset + 2, 2, :r) on conflict (k) do nothing;", #""r": 1e200"#),
  ])
  func everyOverflowRefusesTheEvent(statement: String, field: String) async throws {
    let text = """
      -- @changes t
      create table t (k integer primary key, v integer, q real check (q * 2 <= 1000));
      -- @on Fill
      insert into t values (1, 2, 0), (2, 2, null);
      -- @on Try (i integer default 1, r real default 1)
      \(statement)
      """
    let tests = """
      -- @given Fill {}
      -- @given Try {}
      -- @given Try {\(field)}
      -- @rejects out of range
      """
    #expect(try await failures(of: tests, text) == [])
  }

  @Test func bothStoresNameTheFirstViolatedKey() async throws {
    let text = """
      create table t (a integer constraint first primary key, b text constraint second unique, c text constraint third unique, d text);
      create unique index fourth on t (d);
      -- @on * (a integer, b text, c text, d text)
      insert into t values (:a, :b, :c, :d);
      """
    let declaration = try Declaration(name: "p", text: "-- @from t guarded\n" + text)
    let given = [(1, 1, 1, 1), (1, 1, 1, 1), (2, 1, 1, 1), (2, 2, 1, 1), (2, 2, 2, 1)].map {
      #"-- @given {"a": \#($0.0), "b": "\#($0.1)", "c": "\#($0.2)", "d": "\#($0.3)"}"#
    }
    let test = try TestFile((["-- @test t"] + given).joined(separator: "\n"), of: declaration).tests[0]
    for postgres in [nil, try postgresIfTested()] {
      let causes = try await withLoops { loops in
        try await Store.withTemporary(in: postgres, on: loops.next()) { store in
          try await store.change { try await $0.create(declaration) }
          return try await TrialGuard(declaration, of: declaration.topics[0], in: store).take(
            test.events[...])
        }
      }
      let names = causes.compactMap { $0?.split(separator: " ")[5] }
      #expect(names == ["first", "second", "third", "fourth"])
    }
  }

  @Test(
    arguments: [
      ("n integer", #"{"n":[7,8]}"#, 0, "7 8"),
      ("n numeric(4,1)", #"{"n":[7,8]}"#, 0, "70 80"),
      ("n integer default 5", nil, 0, "5 5"),
      ("n integer default 5", #"{"n":[7,8]}"#, 1, "5 5"),
      ("n integer", #"{"n":[7,8]}"#, 1, "give it a default"),
      ("n integer", #"{"n":[7]}"#, 0, "the decided value n is not in the event"),
      ("n integer", #"{"n":7}"#, 0, "its handler has a wildcard now"),
      ("n integer", #"{"n":[7.5,8]}"#, 0, "the decided value n is not an integer"),
      ("n integer", #"{"n":"#, 0, "the header varve_decided is not valid JSON"),
    ] as [(String, String?, Int64, String)])
  func aReplayTakesStoredValuesOrDefaults(
    field: String, header: String?, guardedFrom: Int64, expected: String
  )
    async throws
  {
    var declaration = try Declaration(
      name: "p",
      text: """
        -- @from t guarded
        create table t (k integer primary key, v \(field.split(separator: " ")[1]));
        -- @on * (token text, lines[*].item text)
        -- @require never
        select :token = :item and :_caller = '' and false;
        -- @decide (\(field))
        select 1;
        insert into t values (:_index, :n);
        """)
    declaration.schema.foreignOffsets = [0..<guardedFrom]
    let headers = header.map { [RecordHeader(key: DecidedField.header, value: ByteBuffer($0))] } ?? []
    let record = Record(value: ByteBuffer(#"{"lines": [{}, {}]}"#), headers: headers, timestamp: 0)
    let stored = (
      PartitionID(declaration.topics[0], 0), StoredRecord(offset: 0, timestamp: 0, record: record)
    )
    let found = try await withLoops { [declaration] loops in
      try await Store.withTemporary(on: loops.next()) { store in
        let result = try await TrialTables(declaration, in: store).apply(records: [stored])
        let rows = try await store.contents(of: declaration.schema.relations[0], limit: 9).rows
        return result.rejected.first?.cause ?? rows.map { $0[1].cell(as: .integer) }.joined(separator: " ")
      }
    }
    #expect(found.contains(expected), "\(found)")
  }

  @Test func anotherProjectionReadsDecidedValues() async throws {
    let text = """
      create table t (number integer, place integer, price integer, prices json, primary key (number, place));
      -- @on * (lines[*].q integer, _decided.number integer, _decided.price integer, _decided.price json as prices)
      insert into t values (:number, :_index, :price, :prices);
      """
    let tests = """
      -- @given header varve_decided '{"number": 9, "price": [3, 4]}' {"lines": [{"q": 1}, {"q": 1}]}
      -- @given {"lines": [{"q": 1}]}
      -- @rejects the decided value number is not in the event
      select * from t;
      -- number | place | price | prices
      -- 9      | 0     | 3     | [3,4]
      -- 9      | 1     | 4     | [3,4]
      """
    #expect(try await failures(of: tests, text, from: "t") == [])
  }

  @Test func theLimitsOfATopicBoundDecidedValues() {
    var room = DecisionRoom(inRecord: { 10 * $0 }, inBatch: 25, isShared: true)
    #expect(room.take(11, of: 11, for: 1)?.code == .tooLarge)
    #expect(room.take(10, of: 10, for: 1) == nil && room.take(15, of: 15, for: 2) == nil)
    #expect(room.take(1, of: 16, for: 2)?.code == .busy)
    room.isShared = false
    #expect(room.take(1, of: 17, for: 2)?.code == .tooLarge)
  }
}
