import Core
import Database
import Declarations
import EventFields
import EventLog
import Projections
import Publishing
import Testing

let shop = """
  -- @from orders
  create table orders (id text not null, customer text not null, cents integer not null, primary key (id));
  -- @on Placed (id text, customer.name text as customer, total integer as cents)
  insert into orders (id, customer, cents) values (:id, :customer, :cents) on conflict (id) do nothing;

  """

func declare(_ text: String) throws(DeclarationError) -> Declaration {
  try Declaration(name: "shop", text: text)
}

/// The errors that `body` throws, each as `LINE:COLUMN MESSAGE; HINT`.
func errors(of body: () throws -> Any) -> [String] {
  do { _ = try body() } catch {
    return (error as? DeclarationError)?.diagnostics.map(\.brief) ?? ["\(error)"]
  }
  return []
}

func sample(_ events: [(type: String?, json: String)]) throws -> EventSample {
  let records = events.map { type, json in
    Record(
      value: ByteBuffer(json),
      headers: type.map { [RecordHeader(key: "ce_type", value: ByteBuffer($0))] } ?? [])
  }
  return EventSample(records, of: EventInput(try TopicName("orders")), schemas: .builtIn)
}

extension Diagnostic {
  var brief: String { "\(line):\(column) \(message); \(hint ?? "")" }
}

@Suite struct DeclarationTests {
  @Test func readsEveryDirective() throws {
    let declaration = try declare(
      shop + """
        -- @from payments
        -- @errors topic orders.rejected up to 7
        -- @order free
        -- @ignore Viewed, "note added"
        -- @changes orders by customer, id
        -- @query mine (least integer default 0)
        select id from large where customer = :_caller and cents >= :least;
        create view large as select * from orders where cents > 100;
        """)
    #expect(declaration.topics.map(\.text) == ["orders", "payments"] && declaration.isOrderFree)
    #expect(
      declaration.errorPolicy.rejectsMaximum == 7
        && declaration.errorPolicy.deadLetters?.text == "orders.rejected")
    #expect(declaration.ignoredTypes == ["Viewed", "note added"])
    #expect(declaration.schema.changes == ["orders": ["customer"]])
    #expect(declaration.summary == "1 table, 1 view, 1 event type, 1 query")
  }

  static let mistakes: [(text: String, place: String, words: String)] = [
    ("-- @onn X\ndelete from orders;", "5:4", "did you mean @on?"),
    ("-- on X (id text)\ndelete from orders where id = :id;", "5:1", "-- @on"),
    ("-- @order free\n-- on X\ndelete from orders;", "7:1", "no @on or @query"),
    ("delete from orders; -- @order free", "5:24", "line of its own"),
    ("delete from orders", "5:19", "semicolon"),
    ("delete from orders\n-- @order free", "5:19", "semicolon"),
    ("update orders set cent = 1;", "5:19", "did you mean cents?"),
    ("delete from ordrs;", "5:13", "did you mean orders?"),
    ("delete from orders where 'é😀' = :custmer;", "5:33", "did you mean :customer?"),
    ("update orders set cents = :total;", "5:27", "calls this field :cents"),
    ("update orders set cents = :_index;", "5:27", "built-in parameters"),
    ("update orders set customer = :customer.name;", "5:30", "cannot be a path"),
    ("update orders set id = :id;", "5:19", "key"),
    ("-- @on Paid (id text)\nupdate orders set cents = :sum;", "6:27", "-- @on Paid (id text, sum text)"),
    ("-- @on Paid (id text,\n--   total intger)\ndelete from orders;", "6:12", "integer"),
    ("-- @on Paid", "5:4", "no statement"),
    ("create table t (a text);\n-- @on X\ndelete from t;\n-- @changes t", "5:", "primary key"),
    ("create table varve_x (a text primary key);", "5:", "varve_"),
    ("create table t (a text primary key references orders);", "5:", "foreign key"),
    ("-- @from orders", "5:4", "twice"),
    ("-- @from changes.shop.orders", "5:4", "own changes"),
    ("-- @ignore Placed", "5:4", "handled in line 3"),
    ("-- @errors ignore", "5:12", "expected stop, skip or topic"),
    ("-- @errors skip up to 99999999999999999999", "5:23", "positive integer"),
    ("-- @errors topic orders", "5:18", "reads"),
    ("-- @errors skip\n-- @errors stop", "6:4", "only once"),
    ("-- @order free now", "5:16", "end of the line"),
    ("-- @query orders\nselect 1;", "5:11", "already"),
    ("-- @query q\nselect 1;\nselect 2;", "7:1", "one statement"),
    ("-- @query q\nselect :who;", "6:8", "-- @query q (who text)"),
    ("-- @changes order", "5:13", "did you mean orders?"),
    ("-- @changes orders by custome", "5:23", "did you mean customer?"),
    ("update orders set customer = '';\n-- @changes orders by customer", "5:19", "cannot be updated"),
    ("create view v as select id from orders;\n-- @changes v", "6:13", "is a view"),
  ]

  @Test(arguments: mistakes) func reportsAMistakeOnceAtItsPlace(text: String, place: String, words: String) {
    let found = errors { try declare(shop + text) }
    #expect(found.count == 1 && found[0].hasPrefix(place) && found[0].contains(words), "\(found)")
  }

  @Test func showsTheFirstErrorsInOrderWithACaret() throws {
    let text = shop + String(repeating: "-- @on X\n\tdelete from ordrs;\n-- @nothing\n", count: 11)
    let error = try #require(throws: DeclarationError.self) { try declare(text) }
    #expect(error.diagnostics.map(\.line) == (5...34).filter { $0 % 3 != 2 } && error.hasMore)
    #expect(error.diagnostics[0].excerpt == " delete from ordrs;\n             ^")
  }

  @Test func refusesInvalidFilesAndNames() {
    #expect(errors { try declare("") }.count == 2)
    let latin1 = errors { try Declaration.text(of: Hex.decode("0a6162e40a"), name: "shop") }
    #expect(latin1.first?.hasPrefix("2:3 the file is not valid UTF-8") == true)
    let names = [
      "Shop", "", "a-b", "a_1", "a_verify", String(repeating: "a", count: 41), "a1", "verify", "a_v2",
    ]
    #expect(names.filter { (try? Declaration(name: $0, text: shop)) != nil } == ["a1", "verify", "a_v2"])
  }

  static let limits: [(String, Int)] = [
    ("create table t# (a text primary key);", 63), ("create index i# on orders (cents);", 256),
    ("create view v# as select id from orders;", 64), ("-- @on T#\ndelete from orders;", 255),
    ("delete from orders;", 31),
    ("-- @query q#\nselect 1;", 256), ("-- @from t#", 63), (String(repeating: "-", count: 1023), 255),
  ]

  @Test(arguments: limits) func acceptsAFileUpToEachLimit(line: String, count: Int) {
    let lines = (0...count).map {
      line.split(separator: "#", omittingEmptySubsequences: false).joined(separator: "\($0)") + "\n"
    }
    #expect(errors { try declare(shop + lines.dropLast().joined()) } == [])
    #expect(errors { try declare(shop + lines.joined()) }.count == 1)
  }

  @Test func stringsAndBlockCommentsHideDirectivesAndSemicolons() throws {
    let declaration = try declare(shop + "update orders /* ;\n-- @on A\n*/ set customer = ';\n-- @on B\n';")
    #expect(declaration.handlers.map(\.statements.count) == [2])
  }

  @Test func formattingKeepsTheFingerprint() throws {
    let formatted = """
      \u{FEFF}--@from   orders
      /* The orders. */
      CREATE TABLE Orders (
        id TEXT NOT NULL, customer TEXT NOT NULL, -- a name
        cents INTEGER NOT NULL, PRIMARY KEY(id));
        -- @ON Placed (id text,
        --   customer.name text as customer,
        --   total integer as cents)
      -- on conflict (a repeated event), nothing happens
      INSERT INTO orders(id,customer,cents) VALUES(:id,:customer,:cents)
      ON CONFLICT(id) DO NOTHING;
      """
    #expect(try declare(formatted.replacing("\n", with: "\r\n")).fingerprint == declare(shop).fingerprint)
  }

  static let changes: [(before: String, after: String, cost: String)] = [
    ("", "-- A comment.", "none"),
    ("", "-- @query q\nselect 1;", "in place"),
    ("", "create view v as select id from orders;", "in place"),
    ("", "-- @changes orders", "in place"),
    ("", "-- @errors skip", "in place"),
    ("-- @errors skip", "-- @errors skip up to 2", "in place"),
    ("-- @errors skip", "-- @errors skip up to 1", "more events have been rejected than @errors now allows"),
    ("create index i on orders (cents);", "create index i on orders (cents, id);", "in place -i +i"),
    ("", "create index i on orders (customer);", "the index i is new"),
    ("create index i on orders (customer);", "", "the index i has been removed"),
    ("", "create unique index i on orders (cents);", "the index i is new"),
    ("create table t (a text primary key);", "", "the table t has been removed"),
    (
      "create table t (a text primary key);", "create table t (a blob primary key);",
      "the table t has changed"
    ),
    ("", "-- @on New\ndelete from orders;", "in place"),
    ("", "-- @ignore New", "in place"),
    ("-- @on Seen\ndelete from orders;", "-- @on New, Seen\ndelete from orders;", "in place"),
    ("", "-- @on Seen\ndelete from orders;", "the handling of Seen has changed"),
    ("", "-- @ignore Seen", "the handling of Seen has changed"),
    (
      "-- @on Seen\ndelete from orders;", "-- @on Seen (a text)\ndelete from orders;",
      "the handling of Seen has changed"
    ),
    (
      "update orders set customer = 'a';", "update orders set customer = 'A';",
      "the handling of Placed has changed"
    ),
    ("", "-- @on *\ndelete from orders;", "@on * has changed"),
    ("", "-- @on null\ndelete from orders;", "@on null has changed"),
    ("", "-- @from payments", "@from has changed"),
    ("", "-- @order free", "@order has changed"),
  ]

  @Test(arguments: changes) func rebuildsOnlyIfRowsMayDiffer(before: String, after: String, cost: String)
    throws
  {
    let found =
      switch try declare(shop + after).change(
        from: declare(shop + before), seenTypes: ["Placed", "Seen"], rejected: 2)
      {
      case .none: "none"
      case .inPlace(let dropped, let created):
        "in place\(dropped.map { " -\($0)" }.joined())\(created.map { " +\($0.name)" }.joined())"
      case .rebuild(let reason): reason
      }
    #expect(found == cost)
  }

  @Test(arguments: ["t", "t json", "t protobuf", "t typed by field type", "t guarded"])
  func statingThatATopicRemovesEventsKeepsTheFingerprint(source: String) throws {
    func declare(_ words: String) throws -> Declaration {
      try Declaration(
        name: "shop", text: "-- @from \(source) \(words)\ncreate table a (id text primary key);")
    }
    for words in ["", "expiring", "compacted", "expiring compacted"] {
      let declaration = try declare(words)
      #expect(declaration.fingerprint == (try declare("")).fingerprint)
      #expect(declaration.inputs[0].isExpiring == words.hasPrefix("expiring"))
      #expect(declaration.inputs[0].isCompacted == words.hasSuffix("compacted"))
    }
  }

  @Test func anyTypeMayHaveOccurredIfTypesWereNotCounted() throws {
    let change = try declare(shop + "-- @ignore New").change(from: declare(shop), seenTypes: nil, rejected: 0)
    #expect(change == .rebuild(reason: "the handling of New has changed"))
  }

  @Test func warnsOfStatementsThatCompactionWouldChange() throws {
    let declaration = try declare(
      """
      -- @from users
      create table users (id text primary key, visits integer);
      -- @on * (_key text as id, visits integer)
      insert into users values (:id, :visits) on conflict (id) do update set visits = excluded.visits;
      insert into users values (:id, 1) on conflict (id) do update set visits = users.visits + 1;
      insert into users values (:id, :visits) on conflict (id) do nothing;
      update users set visits = :visits where id = :id;
      -- @on null
      delete from users where id = :_key;
      """)
    #expect(declaration.warnings(compactedTopics: Set(declaration.topics)).map(\.line) == [5, 6, 7])
    #expect(declaration.warnings(compactedTopics: []).isEmpty)
  }

  @Test(arguments: [
    ("-- @on *\nPUT a;\n-- @on null\ndelete from a where id = :_key;", false),
    ("-- @on *\nPUT a;", true),
    ("-- @errors skip\n-- @on *\nPUT a;\n-- @on null\ndelete from a where id = :_key;", true),
    ("-- @on Opened\nPUT a;", true),
    ("-- @on Opened\nPUT a;\n-- @on *\nPUT b;", true),
    ("-- @on *\nupdate a set n = n + 1 where id = :_key;", true),
  ]) func onlyRowsOfTheLastRecordNeedNoHistory(handlers: String, needsHistory: Bool) throws {
    var text = "-- @from users\n"
    for table in ["a", "b"] { text += "create table \(table) (id text primary key, n integer);\n" }
    text += handlers
    for table in ["a", "b"] {
      text.replace(
        "PUT \(table)",
        with: "insert into \(table) values (:_key, 1) on conflict (id) do update set n = excluded.n")
    }
    #expect(try declare(text).needsHistory(of: TopicName("users")) == needsHistory)
  }

  @Test func samplesRevealMisspellings() throws {
    let samples = [
      try TopicName("orders"): try sample([
        ("Placed", #"{"id": "a", "customer": {"nme": "A"}, "total": 1, "tip": 2}"#)
      ])
    ]
    let text = shop + "-- @on Placd\ndelete from orders;\ncreate table t (a text primary key);"
    let expected = [
      "3:4 no recent event of Placed has customer.name; did you mean customer.nme?",
      "5:4 the type Placd does not occur in the last 1 event; did you mean Placed?",
      "7:1 no handler inserts into t, so it stays empty; ",
    ]
    #expect(try Declaration(name: "shop", text: text, samples: samples).warnings.map(\.brief) == expected)
    let found = errors {
      try Declaration(name: "shop", text: shop + "update orders set cents = :tip;", samples: samples)
    }
    #expect(found.first?.hasSuffix("as cents, tip integer)") == true, "\(found)")
  }

  static let awkwardEvents: [[(type: String?, json: String)]] = [
    [(nil, "{}")], [(nil, "[1, 2]")], [(nil, "7")],
    [
      (
        "order",
        #"{"user": 1, "select": 2, "varve_x": 3, "_y": 4, "9": 5, "": 6, "名": 7, "a b": 8, "aB": 9, "event_time": 0}"#
      )
    ],
    [
      (
        #"x"; drop table y; --"#,
        #"{"a\nb": 1, "c\\": 2, "d)": 3, "e\u0000": 4, "f'": 5, "g[*]": [6], "xmin": 7, "rowid": 8}"#
      )
    ],
    [
      ("a.b", #"{"id": 1.5, "lines": [{"id": 1, "tags": ["x"]}], "more": [null]}"#), ("a_b", "{}"),
      ("a\nb", "{}"), (nil, "{}"),
    ],
    [
      (
        "Wide",
        "{\((0..<300).map { "\"field_\($0)\": \($0 % 2 == 0 ? "1" : "[1]")" }.joined(separator: ","))}"
      )
    ],
    (0..<100).map { ("Type\($0)", "{}") },
  ]

  @Test(arguments: awkwardEvents.indices, [false, true]) func aDraftIsValid(index: Int, isKeyed: Bool) throws
  {
    let topic = try TopicName("orders")
    let text = DeclarationDraft(
      "shop", reading: EventInput(topic), try sample(Self.awkwardEvents[index]), isKeyed: isKeyed
    ).text
    #expect(try declare(text).warnings(compactedTopics: isKeyed ? [topic] : []) == [])
  }
}
