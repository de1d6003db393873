import Bangumi
import Core
import Testing

@Suite("Names of codes") struct CodeTablesTests {
  @Test func codesAreNumbersWithoutFiles() {
    let codes = CodeTables()
    #expect([codes.platform(7, of: 2), codes.staff(8, of: 2), codes.relation(1, to: 2)] == ["7", "8", "1"])
  }

  @Test func theFirstNameOfAnEntryCounts() throws {
    var codes = CodeTables()
    try codes.read(
      .platforms, from: ByteBuffer(#"{"2":{"1":{"type":"a","type_cn":"甲"},"2":{"type":"b"}},"3":{"0":{}}}"#))
    try codes.read(.staff, from: ByteBuffer(#"{"staffs":{"2":{"1":{"cn":"","jp":"乙","en":"c"},"2":{}}}}"#))
    try codes.read(.relations, from: ByteBuffer(#"{"relations":{"1":{"1":{"cn":"丙"},"2":{"en":"d"}}}}"#))
    #expect([1, 2, 999].map { codes.platform($0, of: 2) } == ["甲", "b", nil])
    #expect(codes.platform(0, of: 3) == "")
    #expect([1, 2, 999].map { codes.staff($0, of: 2) } == ["乙", "unknown", "unknown"])
    #expect([1, 2, 999].map { codes.relation($0, to: 1) } == ["书籍", "d", "书籍"])
    #expect(codes.relation(999, to: 5) == "unknown(999)")
  }

  @Test(
    arguments: [
      ("{", "it is not valid JSON"), ("{}", "it has no object staffs"),
      (#"{"staffs":{"anime":{}}}"#, #""anime" is not a type"#),
      (#"{"staffs":{"2":{"1":"a"}}}"#, #""1" of type 2 is not a code"#),
    ])
  func malformedFilesAreRefused(_ content: String, _ reason: String) {
    var codes = CodeTables()
    let error = #expect(throws: CodeTables.FormatError.self) {
      try codes.read(.staff, from: ByteBuffer(content))
    }
    #expect(error?.description.hasPrefix(reason) == true)
  }
}
