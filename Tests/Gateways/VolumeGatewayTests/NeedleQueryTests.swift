import Core
import Testing
import VolumeProtocol

@testable import VolumeGateway

/// Queries on the content of needles. The expected results are those of SeaweedFS 4.48.
@Suite("Needle queries") struct NeedleQueryTests {
  private static let lines = """
    {"score":12,"s":"abc","o":{"k":[1,{"x":"y"}]},"a.b":5,"t":true,"n":null,"f":false,"u":"\\u00e9\\u0041","big":1e3}
    {"score":18}

    not json
    {"score":3}
    {"score":"20"}
    [1,2,{"score":50}]
    "str"
      {"score" : 99 , "s" : [1, 2] }\r

    """

  /// The result of a request on `data`.
  private func result(
    _ request: VolumeServerPb_QueryRequest, _ data: String
  ) throws(RequestError) -> String {
    var execution = try QueryExecution(NeedleQuery(request), over: ByteBuffer(data))
    while try execution.proceed() {}
    return execution.takeOutput().withReadableBytes { String(decoding: $0, as: UTF8.self) }
  }

  private func request(
    _ selections: [String], _ filter: (field: String, operand: String, value: String)? = nil
  ) -> VolumeServerPb_QueryRequest {
    var request = VolumeServerPb_QueryRequest()
    request.selections = selections
    request.inputSerialization.jsonInput = .init()
    if let filter {
      (request.filter.field, request.filter.operand, request.filter.value) = filter
    }
    return request
  }

  private func csvRequest(
    _ selections: [String], _ filter: (field: String, operand: String, value: String)? = nil,
    header: String = "USE"
  ) -> VolumeServerPb_QueryRequest {
    var request = request(selections, filter)
    request.inputSerialization.clearJsonInput()
    request.inputSerialization.csvInput.fileHeaderInfo = header
    request.outputSerialization.csvOutput = .init()
    return request
  }

  // MARK: JSON

  @Test(
    arguments: [
      ("score", ">", "10", "12 18 20 99"), ("score", "", "", "12 18 3 20 99"), ("s", "", "", "12 99"),
      ("", "=", "x", ""), ("s", "=", "abc", "12"), ("s", "%", "a*", "12"), ("s", "!%", "a*", ""),
      ("s", "!=", "abc", ""), ("score", ">", "abc", "12 18 3 99"), ("score", "=", "12.0", "12"),
      ("score", "=", "1e1", ""), ("t", "=", "true", "12"), ("t", "!=", "true", ""), ("t", ">", "false", "12"),
      ("f", "", "", "12"), ("t", "=", "1", ""), ("t", "<", "true", ""), ("f", "<", "true", "12"),
      ("n", "", "", "12"), ("n", "=", "null", ""), ("o", "", "", "12"), ("o", "=", "x", ""),
      ("o.k.1.x", "=", "y", "12"), ("a\\.b", "=", "5", "12"), ("a.b", "", "", ""), ("u", "=", "éA", "12"),
      ("score", ">=", "18", "18 20 99"), ("score", "<=", "12", "12 3"), ("big", "=", "1000", "12"),
      ("s", "=", "", ""), ("s", ">", "abb", "12"), ("sc*", "", "", "12 18 3 20 99"),
      ("s?ore", "", "", "12 18 3 20 99"), ("o.k.-1", "", "", ""), ("o.k.1.x.z", "", "", ""),
      ("score.x", "", "", ""), ("score", "%", "1*", ""), ("2.score", "=", "50", "-"),
    ]) func filtersLikeSeaweedFS(field: String, operand: String, value: String, scores: String) throws
  {
    let text = try result(request(["score"], (field, operand, value)), Self.lines)
    let found = text.split(separator: "}").map { $0.dropFirst("{score:".count).filter { $0 != "\"" } }
    #expect(found.map { $0.isEmpty ? "-" : String($0) }.joined(separator: " ") == scores, "\(text)")
  }

  @Test func defaultOutputMatchesSeaweedFS() throws {
    let selections = ["score", "missing", "o.k", "o.k.1", "t", "n", "u", "a\\.b", "sc*"]
    #expect(
      try result(request(selections, ("s", "=", "abc")), Self.lines)
        == #"{score:12,missing:,o.k:[1,{"x":"y"}],o.k.1:{"x":"y"},t:true,n:,u:"\u00e9\u0041",a\.b:5,sc*:12}"#)
    #expect(try result(request([], ("score", ">", "10")), Self.lines) == "{}{}{}{}")
    // Several values may be in a line, and a value may span lines.
    #expect(
      try result(request(["a"], ("a", "", "")), "{\n \"a\": 5\n}\n{\"b\":1}{\"a\":6}\n") == "{a:5}{a:6}")
  }

  @Test func supportsJSONAndCSVOutput() throws {
    var json = request(["s", "score", "n"], ("score", ">", "15"))
    json.outputSerialization.jsonOutput.recordDelimiter = "\n"
    #expect(
      try result(json, Self.lines) == #"{"score":18}\#n{"score":"20"}\#n{"s":[1, 2],"score":99}\#n"#)
    json.selections = []
    #expect(try result(json, #"{"score" : 20, "x":null} 5"#) == #"{"score":20,"x":null}\#n"#)
    var csv = request(["s", "score", "n"], ("score", "", ""))
    csv.outputSerialization.csvOutput = .init()
    #expect(try result(csv, Self.lines) == "abc,12,\n,18,\n,3,\n,20,\n\"[1, 2]\",99,\n")
    csv.outputSerialization.csvOutput.quoteFields = "always"
    csv.selections = []
    csv.clearFilter()
    #expect(try result(csv, #"{"a":"x\"y","b":null} 5"#) == "\"x\"\"y\",\"\"\n\"5\"\n")
  }

  @Test(
    arguments: [
      ("{\"a\":1\n{\"a\":2}\n", "{a:2}"), ("{\"a\":1}x{\"a\":2}\n{\"a\":3}", "{a:1}{a:3}"),
      ("\n\n{]\n{\"a\":2}", "{a:2}"), ("[[[\n{\"a\":2}\n{\"a\":3}", "{a:3}"), ("{\"a\":1", ""), ("", ""),
      (" \n", ""),
      ("{\"a\":\"\n{\"a\":2}", "{a:2}"), ("\u{feff}{\"a\":1}\n{\"a\":2}", "{a:2}"),
      (String(repeating: "[", count: 2000) + "\n{\"a\":2}", "{a:2}"), ("{\"a\":1,\"a\":2}", "{a:1}"),
      ("{\"a\":01}\n{\"a\":2}", "{a:2}"), ("}\n{\"a\":2}", "{a:2}"),
      (",,,\n\n\n,{\"a\":1}\n{\"a\":2}\n}", "{a:2}"),
    ]) func skipsMalformedJSONLines(data: String, expected: String) throws
  {
    #expect(try result(request(["a"], ("a", "", "")), data) == expected)
  }

  // MARK: CSV

  private static let table =
    "name,score,note\r\nAnn,12,\"a, b\"\r\n\r\nBob,9,\"say \"\"hi\"\"\"\r\nCid,100\r\n"

  @Test func readsCSV() throws {
    #expect(
      try result(csvRequest(["name", "note"], ("score", ">", "10")), Self.table) == "Ann,\"a, b\"\nCid,\n")
    #expect(try result(csvRequest(["_1"], ("name", "%", "B*")), Self.table) == "Bob\n")
    #expect(
      try result(csvRequest([], ("note", "", "")), Self.table)
        == "Ann,12,\"a, b\"\nBob,9,\"say \"\"hi\"\"\"\n")
    #expect(try result(csvRequest(["_1"], ("_2", "<", "50"), header: "IGNORE"), Self.table) == "Ann\nBob\n")
    #expect(try result(csvRequest(["_2"], header: ""), Self.table) == "score\n12\n9\n100\n")
    var json = csvRequest([], ("score", "=", "9.0"))
    json.outputSerialization.clearCsvOutput()
    json.outputSerialization.jsonOutput.recordDelimiter = ";"
    #expect(try result(json, Self.table) == #"{"name":"Bob","score":"9","note":"say \"hi\""};"#)
    // SeaweedFS returns nothing for CSV, either.
    json.clearOutputSerialization()
    #expect(try result(json, Self.table).isEmpty)
  }

  @Test(
    arguments: [
      ("a,b", false, [["a", "b"]]), ("a,\nb", false, [["a", ""], ["b"]]), ("\"a", false, [["a"]]),
      ("\"a\nb\",c", false, [["a"], ["b\"", "c"]]), ("\"a\nb\",c", true, [["a\nb", "c"]]),
      ("\"a\"b,\"\"", false, [["ab", ""]]), ("a\"b\"", false, [["a\"b\""]]), ("\"\"", false, [[""]]),
      ("\"a\"\"\"\"b\"", false, [["a\"\"b"]]), ("\n\r\n\n", false, []), (",", false, [["", ""]]),
      ("a\rb\r\nc\r", false, [["a\rb"], ["c\r"]]), ("\"", true, [[""]]), ("\"\"\"", true, [["\""]]),
    ] as [(String, Bool, [[String]])])
  func parsesMalformedCSV(data: String, spansRecords: Bool, expected: [[String]]) throws {
    var dialect = CSVDialect()
    dialect.spansRecords = spansRecords
    var reader = CSVReader(ByteBuffer(data), dialect)
    var records: [[String]] = []
    while let fields = try reader.next() {
      records.append(fields.map { $0.withReadableBytes { String(decoding: $0, as: UTF8.self) } })
    }
    #expect(records == expected)
    #expect(reader.offset == data.utf8.count)
  }

  @Test func supportsOtherCSVDialects() throws {
    var request = csvRequest(["b"], ("a", "=", "x;'y"), header: "use")
    request.inputSerialization.csvInput.fieldDelimiter = ";"
    request.inputSerialization.csvInput.quoteCharacter = "'"
    request.inputSerialization.csvInput.quoteEscapeCharacter = "\\"
    request.inputSerialization.csvInput.recordDelimiter = "||"
    request.inputSerialization.csvInput.comments = "#"
    #expect(try result(request, "a;b||#x||'x;\\'y';1||z;2||'x;\\'y';3|4") == "1\n3|4\n")
  }

  // MARK: Errors

  @Test func rejectsInvalidRequests() throws {
    func refuses(_ part: String, _ change: (inout VolumeServerPb_QueryRequest) -> Void) {
      var request = csvRequest(["a"])
      change(&request)
      let refusal = #expect(throws: RequestError.self) { _ = try NeedleQuery(request) }
      #expect(refusal?.explanation.contains(part) == true, "\(String(describing: refusal))")
    }
    refuses("unknown filter operand \"~\"") { $0.filter.operand = "~" }
    refuses("1024") { $0.selections = [String](repeating: "a", count: 1025) }
    refuses("BROTLI") { $0.inputSerialization.compressionType = "brotli" }
    refuses("Parquet") {
      $0.inputSerialization.clearCsvInput()
      $0.inputSerialization.parquetInput = .init()
    }
    refuses("file_header_info") { $0.inputSerialization.csvInput.fileHeaderInfo = "maybe" }
    refuses("record_delimiter") { $0.inputSerialization.csvInput.recordDelimiter = "abc" }
    refuses("field_delimiter") { $0.inputSerialization.csvInput.fieldDelimiter = "é" }
    refuses("differ") { $0.inputSerialization.csvInput.quoteCharacter = "," }
    refuses("quote_fields") { $0.outputSerialization.csvOutput.quoteFields = "never" }
    let wide = String(repeating: ",", count: CSVReader.fieldsMaximum)
    #expect(throws: RequestError.self) { _ = try result(csvRequest(["_1"], header: ""), wide) }
    #expect(try result(csvRequest(["_1"], header: ""), String(wide.dropFirst())) == "\"\"\n")
  }

  @Test(
    arguments: [
      ("a*c", "abbc", true), ("a*c", "ab", false), ("*", "", true), ("?", "é", true), ("?", "ab", false),
      ("a\\*", "a*", true), ("a\\*", "ab", false), ("**a**", "xax", true), ("a\\", "a\\", true),
      ("", "", true),
      ("", "a", false), ("*a*b*", "aab", true), ("*ab", "abab", true), ("*?", "", false),
      ("a?c*", "abc", true),
    ]) func matchesLikePatterns(pattern: String, text: String, fits: Bool)
  {
    #expect(ByteBuffer(text).withReadableBytes { LikePattern(pattern.utf8).matches($0) } == fits)
  }
}
