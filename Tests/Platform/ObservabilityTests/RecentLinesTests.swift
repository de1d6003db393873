import Testing

@testable import Observability

@Suite struct RecentLinesTests {
  private func fill(_ recent: RecentLines, _ lines: [String]) -> RecentLines {
    for (index, line) in lines.enumerated() {
      Array("\(line)\n".utf8).withUnsafeBytes { recent.append($0, last: index + 1) }
    }
    return recent
  }

  @Test(arguments: [
    #"time=t level=warning module=net msg="a \"b\", c=d" request_id=r port=80"#,
    "time=t level=\u{1b}[33mwarning\u{1b}[0m " + #"module=net msg="a \"b\", c=d" request_id_=r port=80"#,
    #"{"time":"t","level":"warning","module":"net","msg":"a \"b\", c=d","request_id":"r","port":80}"#,
  ])
  func everyFormatIsParsed(text: String) {
    let line = LoggedLine(parsing: Array(text.utf8)[...])
    #expect(line.level == .warning && line.requestID == "r")
    #expect([line.time, line.module, line.message] == ["t", "net", #"a "b", c=d"#])
    #expect(line.fields.map { "\($0.key) \($0.value)" } == ["port 80"])
  }

  @Test(arguments: [(8, 1000), (1000, 56)])
  func theOldestLinesGoAndTheOthersKeepTheirNumbers(lines: Int, bytes: Int) {
    let recent = fill(RecentLines(lines: lines, bytes: bytes), (1...99).map { "msg=\($0)" })
    let found = recent.find(RecentLines.Filter(), limit: 100)
    #expect((8...10).contains(found.count) && found.count == recent.count)
    #expect(found.first?.number == 99 && found.allSatisfy { $0.line.message == "\($0.number)" })
  }

  @Test func allConditionsOfAFilterMustHold() {
    let lines = [
      "level=error module=log.segment msg=Disk", "level=info module=log msg=disk",
      "level=error module=login msg=disk",
      "level=error module=log msg=other", "level=error module=log msg=disk",
    ]
    var filter = RecentLines.Filter()
    filter.level = .warning
    filter.module = "log"
    filter.texts = ["dISK"]
    filter.before = 5
    #expect(fill(RecentLines(), lines).find(filter, limit: 9).map(\.number) == [1])
  }
}
