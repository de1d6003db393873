import Foundation
import TestKit
import Testing

@Suite("Kafka clients as applications use them") struct KafkaClientTests {
  /// Runs a source file with the libraries that `scripts/setup` installs.
  private func java(_ file: String, _ arguments: [String] = []) throws -> [Substring] {
    let libraries = Repository.root.appendingPathComponent(".peers/java").path
    let output = try InteropProgram.run("java", ["-cp", "\(libraries)/*", file] + arguments)
    return String(decoding: output, as: UTF8.self).split(separator: "\n")
  }

  @Test func javaClientsUseTheNodeAsABroker() throws {
    let node = try KafkaProcess()
    let program = Repository.root.appendingPathComponent("Tests/System/clients/KafkaClients.java").path
    let passed = try java(program, [node.address])
    #expect(passed.count == 15)
    #expect(passed.allSatisfy { $0.hasPrefix("passed: ") })
  }

  @Test func theExamplesInTheDocumentationRun() throws {
    let node = try KafkaProcess()
    let page = try String(
      contentsOf: Repository.root.appendingPathComponent("docs/guides/kafka/clients.md"), encoding: .utf8)
    func example(_ language: String) throws -> String {
      let match = try #require(page.firstMatch(of: try Regex("(?s)```\(language)\n(.*?)```")))
      return String(try #require(match[1].substring)).replacing("127.0.0.1:9092", with: node.address)
    }
    let python = try InteropProgram.python(try example("python"), input: "").split(separator: "\n")
    #expect(python.count == 10)
    #expect(python.first == "0 customer-0 order 0")
    let file = node.folder.url("Orders.java")
    try Data(try example("java").utf8).write(to: file)
    // Its group is another one, so it first reads what the other example has appended.
    let found = try java(file.path)
    #expect(found.count >= 10)
    #expect(found.first == "0 customer-0 order 0")
  }
}
