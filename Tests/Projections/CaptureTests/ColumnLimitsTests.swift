import Capture
import Testing

@Suite("Limits of columns") struct ColumnLimitsTests {
  private func limit(
    _ type: String, isUnsigned: Bool = false, length: Int = 0, characterSet: String = "",
    _ value: RowWrites.Value
  ) -> ColumnViolation.Limit? {
    ColumnLimits(name: "c", type: type, isUnsigned: isUnsigned, length: length, characterSet: characterSet)
      .violation(by: value)?.limit
  }

  @Test(
    arguments: [
      ("tinyint", false, -128...127), ("tinyint", true, 0...255), ("smallint", true, 0...65_535),
      ("mediumint", false, -8_388_608...8_388_607), ("mediumint", true, 0...16_777_215),
      ("int", true, 0...4_294_967_295), ("bigint", true, 0...Int64.max),
      ("bigint", false, Int64.min...Int64.max),
    ] as [(String, Bool, ClosedRange<Int64>)])
  func integers(_ type: String, _ isUnsigned: Bool, _ range: ClosedRange<Int64>) {
    for number in [range.lowerBound, range.upperBound, range.lowerBound &- 1, range.upperBound &+ 1] {
      #expect(
        limit(type, isUnsigned: isUnsigned, .number(number)) == (range.contains(number) ? nil : .range(range))
      )
    }
  }

  @Test(
    arguments: [
      ("utf8mb4", "a汉😀", nil), ("utf8mb4", "abe\u{301}", .characters(3)), ("utf8mb3", "汉字\u{ffff}", nil),
      ("utf8", "a😀", .characterSet(lacking: "😀")), ("latin1", "é€a", nil),
      ("latin1", "\u{80}", .characterSet(lacking: "\u{80}")), ("ascii", "é", .characterSet(lacking: "é")),
    ] as [(String, String, ColumnViolation.Limit?)])
  func threeCharacters(_ characterSet: String, _ text: String, _ expected: ColumnViolation.Limit?) {
    #expect(limit("varchar", length: 3, characterSet: characterSet, .text(text)) == expected)
  }

  @Test func textColumnsCountBytes() {
    #expect(limit("tinytext", characterSet: "utf8", .text(String(repeating: "汉", count: 85))) == nil)
    #expect(limit("tinytext", characterSet: "utf8", .text(String(repeating: "汉", count: 86))) == .bytes(255))
    #expect(limit("tinytext", characterSet: "latin1", .text(String(repeating: "é", count: 255))) == nil)
  }

  @Test("An unknown length is no limit")
  func unknownLength() {
    #expect(limit("varchar", characterSet: "utf8mb4", .text(String(repeating: "a", count: 1000))) == nil)
  }
}
