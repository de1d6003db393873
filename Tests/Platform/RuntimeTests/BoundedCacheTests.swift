import Runtime
import Testing

@Suite struct BoundedCacheTests {
  /// Steps on a cache of four entries (`a` stores, `?a` reads, `-a` removes), and the keys that it has afterwards.
  @Test(arguments: [
    ("a b c d", "abcd"),
    ("a b c d e", "cde"),
    ("a b c ?a d", "acd"),
    ("a a a a a b c", "abc"),
    ("a b c -a", "bc"),
    ("a b c ?a -a", "bc"),
    ("a b c d -x ?y", "abcd"),
  ])
  func entriesThatWereNotUsedGoFirst(steps: String, kept: String) {
    var cache = BoundedCache<Character, Int>(capacity: 4)
    for step in steps.split(separator: " ").map(Array.init) {
      switch step[0] {
      case "?": _ = cache[step[1]]
      case "-": cache[step[1]] = nil
      case let key: cache[key] = 1
      }
    }
    let found = "abcde".filter { key in
      var copy = cache
      return copy[key] != nil
    }
    #expect(found == kept)
    #expect(cache.count == kept.count)
  }

  @Test func keepsRecentKeysWithinLimit() {
    var cache = BoundedCache<Int, Int>(capacity: 20)
    for key in 0..<1000 {
      cache[key] = -key
      #expect(cache[0] == 0, "a key that is read often is kept")
      #expect((max(0, key - 4)...key).allSatisfy { cache[$0] == -$0 })
      #expect(cache.count <= 20)
    }
  }

  @Test func aNewValueReplacesTheOneOfTheOldGeneration() {
    var cache = BoundedCache<Int, String>(capacity: 4)
    for key in 0..<3 { cache[key] = "old" }
    cache[0] = "new"
    #expect(cache[0] == "new" && cache.count == 3)
    cache.removeAll { $1 == "old" }
    #expect(cache.count == 1)
    cache.removeAll()
    #expect(cache[0] == nil)
  }
}
