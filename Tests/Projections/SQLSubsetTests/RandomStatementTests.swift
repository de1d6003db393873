import Core
import Database
import Foundation
import TestKit
import Testing

/// Generates text from the rules of `sql-cases/grammar.txt`.
private struct Grammar {
  var random: SeededGenerator
  /// Each alternative alternates between text and the name of a rule.
  private var rules: [Substring: [[Substring]]] = [:]

  init(seed: UInt64) throws {
    random = SeededGenerator(seed: seed)
    for line in try cases("grammar.txt") {
      let name = line.prefix { $0 != ":" }
      rules[name, default: []] += line.dropFirst(name.count + 2).components(separatedBy: " | ").map {
        $0.split(omittingEmptySubsequences: false) { $0 == "{" || $0 == "}" }
      }
    }
  }

  mutating func expand(_ name: Substring, depth: Int = 0) -> String {
    let alternatives = rules[name]!
    let isRecursive = name.first!.isUppercase
    let ends = isRecursive && Int.random(in: 0..<3, using: &random) < depth
    let parts = ends ? alternatives[0] : alternatives.randomElement(using: &random)!
    return parts.enumerated().map {
      $0.isMultiple(of: 2) ? String($1) : expand($1, depth: depth + (isRecursive ? 1 : 0))
    }.joined()
  }

  mutating func arguments() -> [String: SQLValue] {
    var values: [String: SQLValue] = [
      "b": .bytes(ByteBuffer(expand("word"))), "r": .real(Double(expand("real"))!),
    ]
    for name in ["i", "j"] { values[name] = .integer(Int64(expand("integer"))!) }
    for name in ["s", "z"] { values[name] = .text(expand("word")) }
    for name in ["j", "z", "r", "b"] where Int.random(in: 0..<5, using: &random) == 0 { values[name] = nil }
    return values
  }
}

@Suite("Random SQL") struct RandomStatementTests {
  @Test(arguments: TestLength.isLong ? Array(1...20) : [1])
  func hasTheSameEffectOnBothStores(seed: Int) async throws {
    try await Stores.with("sql_random_\(seed)") { stores in
      var grammar = try Grammar(seed: UInt64(seed))
      let tables = ["t", "u", "e"]
      var compared = 0
      var rejected = 0
      for _ in 0..<30 {
        for table in tables { _ = try await stores.run("delete from \(table)") }
        for step in 0..<60 {
          let text = grammar.expand(step % 12 < 3 ? "fill_\(tables[step % 12])" : "statement")
          stores.arguments = grammar.arguments()
          do {
            let guarded = Stores.isWrite(text) ? try await stores.tryAsGuard(text) : []
            let outcomes = try await stores.run(text)
            for (decided, replayed) in zip(guarded, outcomes)
            where decided != .rejected && decided != replayed {
              throw TestFailure("the guard: \(decided)\na replay: \(replayed)")
            }
            // It depends on the plan whether a query reaches an overflow.
            if !Stores.isWrite(text), outcomes.contains(.rejected) { continue }
            guard outcomes[0] == outcomes[1] else {
              throw TestFailure("SQLite: \(outcomes[0])\nPostgreSQL: \(outcomes[1])")
            }
            if outcomes[0] == .rejected { rejected += 1 } else { compared += 1 }
          } catch let error as SourceError
            where error.message.contains("by zero") || error.message.contains("range")
          {
            continue
          } catch {
            Issue.record("\(text)\n\(stores.arguments.filter { text.contains(":" + $0.key) })\n\(error)")
            if Stores.isWrite(text) { break }
          }
        }
      }
      #expect(compared > 1200 && rejected > 10)
    }
  }
}
