import Capture
import Testing

@Suite("Names and types in the mirror") struct MirrorLayoutTests {
  private typealias Name = CapturedTables.Name

  private static func column(_ name: String, _ type: String = "int", digits: UInt32 = 0)
    -> Varve_Canal_V1_Column
  {
    var column = Varve_Canal_V1_Column()
    column.name = name
    column.type = type
    column.size = digits
    return column
  }

  @discardableResult
  private func describe(
    _ table: String, _ columns: [Varve_Canal_V1_Column] = [column("id")], in captured: inout CapturedTables
  ) throws -> Varve_Canal_V1_TableDescribed {
    let event = try #require(captured.describing(Name("shop", table), columns: columns, mirror: table))
    captured.apply(.tableDescribed(event))
    return event
  }

  private static let long = String(repeating: "x", count: 60)

  static let tables: [(tables: [String], mirrors: [String])] = [
    (["good", "Good", "GOOD", "good_2"], ["good", "Good_2", "GOOD_3", "good_2_2"]),
    (
      ["sqlite_sequence", "pg_class", "VARVE_positions"],
      ["_sqlite_sequence", "_pg_class", "_VARVE_positions"]
    ),
    (["t", "t_pkey", "t_pkey1"], ["t", "t_pkey_", "t_pkey1_"]),
    (["用户", "订单", "\u{e9}", "e\u{301}"], ["用户", "订单", "\u{e9}", "e\u{301}_2"]),
    ([long + "a", long + "b"], [long + "a", String(long.prefix(51)) + "_2"]),
  ]

  @Test(arguments: tables.indices) func eachTableGetsANameOfItsOwn(_ index: Int) throws {
    var captured = CapturedTables()
    let mirrors = try Self.tables[index].tables.map { try describe($0, in: &captured).mirror }
    #expect(mirrors == Self.tables[index].mirrors)
    #expect(captured.tables.count == mirrors.count)
  }

  static let columns: [(columns: [Varve_Canal_V1_Column], stored: [String])] = [
    ([column("id"), column("varve_row")], []),
    ([column("xmin"), column("ctid")], ["xmin_2", "ctid_2"]),
    ([column(long + "abcd"), column(long + "abce")], [long + "abcd", long + "a_2"]),
    ([column("price", "decimal", digits: 15)], ["#price"]),
    ([column("sum", "decimal", digits: 16), column("sum_exact")], ["#sum", "sum_exact", "sum_exact_2"]),
  ]

  @Test(arguments: columns.indices) func eachColumnGetsANameOfItsOwn(_ index: Int) throws {
    var captured = CapturedTables()
    let event = try describe("t", Self.columns[index].columns, in: &captured)
    #expect(event.mirrorColumns.map { ($0.isNumber ? "#" : "") + $0.name } == Self.columns[index].stored)
  }

  @Test func aFormerNameNeverGoesToAnotherTable() throws {
    var captured = CapturedTables()
    let shop = Name("shop", "hr_staff")
    let hr = Name("hr", "staff")
    let steps = [
      (shop, "hr_staff", "hr_staff"), (shop, "shop_hr_staff", "shop_hr_staff"),
      (hr, "hr_staff", "hr_staff_2"),
      (shop, "hr_staff", "hr_staff"),
    ]
    for (table, preferred, expected) in steps {
      let event = try #require(captured.describing(table, columns: [Self.column("id")], mirror: preferred))
      captured.apply(.tableDescribed(event))
      #expect(event.mirror == expected)
    }
  }

  @Test func aNameStaysWhenItsRivalIsDropped() throws {
    var captured = CapturedTables()
    var dropped = Varve_Canal_V1_TableDropped()
    dropped.table = try describe("good", in: &captured).table
    try describe("Good", in: &captured)
    captured.apply(.tableDropped(dropped))
    #expect(captured.describing(Name("shop", "Good"), columns: [Self.column("id")], mirror: "Good") == nil)
    #expect(try describe("Good", [Self.column("other")], in: &captured).mirror == "Good_2")
  }

  @Test(arguments: [false, true]) func namesStayUnlessTheMirrorHasFailed(_ hasFailed: Bool)
    throws
  {
    var old = Varve_Canal_V1_TableDescribed()
    old.table = 1
    old.database = "shop"
    old.name = "pg_payments"
    old.mirror = "pg_payments"
    old.columns = [Self.column("xmin"), Self.column("amount", "decimal", digits: 5)]
    old.mirrorFailure = hasFailed ? "refused" : ""
    var captured = CapturedTables()
    captured.apply(.tableDescribed(old))
    let event = try describe(old.name, old.columns, in: &captured)
    #expect(event.mirror == (hasFailed ? "_pg_payments" : "pg_payments"))
    #expect(event.mirrorColumns.map(\.name) == [hasFailed ? "xmin_2" : "xmin", "amount"])
    #expect(event.replaces == 1 && event.mirrorFailure.isEmpty)
  }
}
