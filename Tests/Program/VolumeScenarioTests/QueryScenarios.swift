import Core
import GRPC
import Testing
import VolumeProtocol

/// Queries on the content of needles.
@Suite struct QueryScenarios {
  private static let lines = "{\"score\":3}\n{\"score\":12}\n{\"score\":18,\"tag\":\"a\"}\n"

  private func makeRequest(_ files: String..., above score: Int = 10) -> VolumeServerPb_QueryRequest {
    var request = VolumeServerPb_QueryRequest()
    (request.fromFileIds, request.selections) = (files, ["score", "tag"])
    (request.filter.field, request.filter.operand, request.filter.value) = ("score", ">", "\(score)")
    request.inputSerialization.jsonInput = .init()
    return request
  }

  private func results(
    _ request: VolumeServerPb_QueryRequest, in scenario: Scenario
  ) async throws -> [String] {
    try await scenario.calls.query(request).all().map { stripe in
      stripe.records.withReadableBytes { String(decoding: $0, as: UTF8.self) }
    }
  }

  @Test(arguments: Implementation.tested) func filtersJSONLines(_ implementation: Implementation)
    async throws
  {
    try await Scenario.with(implementation) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, Self.lines)
      try await scenario.put(2, in: 1, "{\"score\":99}")
      let found = "{score:12,tag:}{score:18,tag:\"a\"}"
      #expect(try await results(makeRequest("1,0112345678"), in: scenario) == [found])
      // One result for each needle, even without matches.
      #expect(
        try await results(makeRequest("1,0212345678", "1,0112345678", above: 20), in: scenario)
          == ["{score:99,tag:}", ""])
      // A wrong cookie ends the query.
      #expect(try await results(makeRequest("1,0199999999", "1,0112345678"), in: scenario) == [])
      // Without an output format there is no result for CSV.
      var csv = makeRequest("1,0112345678")
      csv.inputSerialization.clearJsonInput()
      csv.inputSerialization.csvInput = .init()
      #expect(try await results(csv, in: scenario) == [])
    }
  }

  @Test(arguments: Implementation.tested) func reportsMissingNeedlesAndVolumes(
    _ implementation: Implementation
  ) async throws {
    try await Scenario.with(implementation) { scenario in
      await expectFailure("Wrong fid format.") { _ = try await results(makeRequest("bad-fid"), in: scenario) }
      await expectFailure("volume 9 not found") {
        _ = try await results(makeRequest("9,0112345678"), in: scenario)
      }
      try await scenario.allocate(1)
      await expectFailure("not found") { _ = try await results(makeRequest("1,0112345678"), in: scenario) }
    }
  }

  /// SeaweedFS crashes on the first two requests and returns nothing for the others, so only our server is
  /// tested.
  @Test func supportsRequestsThatSeaweedFSDoesNot() async throws {
    try await Scenario.with(.varve) { scenario in
      try await scenario.allocate(1)
      try await scenario.put(1, in: 1, "name,score\nAnn,12\nBob,9\n")
      var request = makeRequest("1,0112345678")
      request.clearInputSerialization()
      #expect(try await results(request, in: scenario) == [])
      request = makeRequest("1,0112345678")
      request.clearFilter()
      #expect(try await results(request, in: scenario) == [""])
      request = makeRequest("1,0112345678")
      request.inputSerialization.clearJsonInput()
      request.inputSerialization.csvInput.fileHeaderInfo = "USE"
      request.outputSerialization.csvOutput = .init()
      request.selections = ["name"]
      #expect(try await results(request, in: scenario) == ["Ann\n"])
      request.selections = ["_9", "score"]
      #expect(try await results(request, in: scenario) == [",12\n"])
      (request.filter.value, request.selections) = ("99", [])
      #expect(try await results(request, in: scenario) == [])
      request.filter.operand = "~"
      await expectFailure("operand") { _ = try await results(request, in: scenario) }
    }
  }

  @Test func largeResultsAreSplit() async throws {
    try await Scenario.with(.varve) { scenario in
      try await scenario.allocate(1)
      let lines = (0..<60_000).map { "{\"score\":\($0),\"tag\":\"\(String(repeating: "x", count: 30))\"}\n" }
      try await scenario.put(1, in: 1, lines.joined())
      let stripes = try await results(makeRequest("1,0112345678", above: -1), in: scenario)
      #expect(stripes.count > 1 && stripes.allSatisfy { $0.utf8.count < 2 << 20 })
      let expected = lines.map {
        $0.replacing("\"score\"", with: "score").replacing("\"tag\"", with: "tag").dropLast()
      }
      #expect(stripes.joined() == expected.joined())
    }
  }
}
