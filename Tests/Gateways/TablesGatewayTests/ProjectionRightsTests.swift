import EventLog
import Testing

struct ProjectionRightsTests {
  private func rights(
    _ permission: LogAccess.Permission, topics: [String]? = nil, _ grants: [String: ProjectionRight] = [:]
  )
    throws -> LogAccess.Rights
  {
    let sources = [
      "changes.shop.orders": ["orders", "payments"], "changes.files.files": ["files"],
      "changes.totals.days": ["changes.shop.orders"],
    ]
    var access = LogAccess()
    var principal = Principal(permission, name: "anna", token: "secret")
    principal.topics = topics
    principal.projections = ProjectionGrants(grants)
    access.reserved.topics = ["files"]
    access.changeSources = { sources[$0] }
    access.add(principal)
    return try #require(access.rights(ofToken: "secret"))
  }

  @Test func rightsComeFromGrantsOrFromAllTopics() throws {
    let topics = [try TopicName("orders"), try TopicName("payments")]
    let cases: [(LogAccess.Rights, [ProjectionRight])] = [
      (try rights(.read), [.queries, .tables]),
      (try rights(.manage), [.queries, .tables, .sql, .append]),
      (try rights(.manage, topics: ["orders"]), []),
      (try rights(.none, ["shop": .queries]), [.queries]),
      (try rights(.none, ["*": .tables]), [.queries, .tables]),
      (try rights(.none, ["shop.orders": .sql]), [.tables, .sql]),
      (try rights(.none, ["shop.orders": .queries]), [.queries]),
      (try rights(.none, ["shop.lines": .sql, "sho": .sql]), []),
    ]
    for (index, (rights, expected)) in cases.enumerated() {
      let found = ProjectionRight.allCases.filter {
        rights.allows($0, onProjection: "shop", member: "orders", from: topics)
      }
      #expect(found == expected, "case \(index)")
    }
  }

  @Test func aChangeTopicHasTheRightsOfItsTable() throws {
    let shop = "changes.shop.orders"
    let files = "changes.files.files"
    let totals = "changes.totals.days"
    let ordinary = "changes.own.topic"
    let cases: [(LogAccess.Rights, [String])] = [
      (try rights(.manage), [shop, totals, ordinary]),
      (try rights(.node), [shop, files, totals, ordinary]),
      (try rights(.read, topics: ["changes.*", files]), [ordinary]),
      (try rights(.read, topics: ["files"]), [files]),
      (try rights(.none, ["shop": .queries]), []),
      (try rights(.none, ["shop.orders": .tables]), [shop, totals]),
      (try rights(.none, ["totals": .tables, "own": .sql]), [totals]),
    ]
    for (index, (rights, expected)) in cases.enumerated() {
      #expect(
        [shop, files, totals, ordinary].filter { rights.allows(.read, on: .topic($0)) } == expected,
        "case \(index)")
      #expect(!rights.allows(.append, on: .topic(shop)) && !rights.allows(.manage, on: .topic(shop)))
    }
  }
}
