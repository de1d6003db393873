import AdminGateway
import JSON
import Runtime
import Testing

private struct Sample: Codable, Equatable {
  enum Colour: String, Codable, CaseIterable { case red, green }

  struct Part: Codable, Equatable {
    var sizeBytes: UInt16
  }

  var nodeID: String
  var dryRun = false
  var limit: Int?
  var rate: Double?
  var colour: Colour?
  var since: Timestamp?
  var parts: [Part] = []
  var labels: [String: String] = [:]
}

@Suite("Requests and responses as JSON") struct CodingTests {
  @Test func valuesSurviveARoundTrip() throws {
    let sample = Sample(
      nodeID: "a", dryRun: true, rate: 0.5, colour: .green, since: Timestamp(nanoseconds: 1000),
      parts: [.init(sizeBytes: 2)], labels: ["camelCase": "b"])
    let json = try JSONValue(encoding: sample)
    let expected = """
      {"node_id":"a","dry_run":true,"limit":null,"rate":0.5,"colour":"green","since":"1970-01-01T00:00:00.000001Z",\
      "parts":[{"size_bytes":2}],"labels":{"camelCase":"b"}}
      """
    #expect(json.text() == expected)
    #expect(try json.decoded(as: Sample.self, isStrict: true) == sample)
  }

  @Test func stringsOfAQueryAreConverted() throws {
    let query: JSONValue = ["node_id": "7", "dry_run": "true", "limit": "-3"]
    #expect(try query.decoded(as: Sample.self) == Sample(nodeID: "7", dryRun: true, limit: -3))
    #expect(try JSONValue.string("1").decoded(as: [Int].self) == [1])
  }

  @Test(
    arguments: [
      ("{}", "node_id is required"), ("[]", "the document must be an object"),
      (#"{"node_id":1}"#, "node_id must be a string"),
      (#"{"node_id":"","colour":"blue"}"#, "colour must be one of red, green"),
      (#"{"node_id":"","since":"today"}"#, "since must be a time such as"),
      (#"{"node_id":"","rate":1e999}"#, "rate must be a number"),
      (
        #"{"node_id":"","parts":[{"size_bytes":65536}]}"#,
        "parts[0].size_bytes must be a whole number from 0 to 65535"
      ),
      (#"{"node_id":"","dryrun":true}"#, #""dryrun" is not a known member; known are colour, dry_run"#),
    ])
  func mistakesNameTheirMember(text: String, message: String) throws {
    let error = #expect(throws: InvalidMember.self) {
      try JSONValue(parsing: text).decoded(as: Sample.self, isStrict: true)
    }
    #expect(error?.description.hasPrefix(message) == true, "\(error?.description ?? "")")
  }
}
