import Foundation

/// The length of a run, from TEST_LENGTH: `basic` for `make test` and by default, `all`, or `long`.
public enum TestLength {
  private static let name = ProcessInfo.processInfo.environment["TEST_LENGTH"] ?? "basic"

  /// False in a basic run, which has no peers such as PostgreSQL. In the targets of `make test`, a test that needs a peer has the
  /// trait `.enabled(if: TestLength.hasPeers, "all")`.
  public static let hasPeers = name != "basic"

  /// True for more rounds and more releases. A test that only adds those has the trait `.enabled(if: TestLength.isLong, "long")`.
  public static let isLong = name == "long"

  /// Keeps a test that needs a peer out of `make test`, even on a machine that happens to have the peer.
  static func requirePeers() throws {
    guard hasPeers else {
      throw TestFailure("this test needs a peer, and so TEST_LENGTH=all: see TestLength.hasPeers")
    }
  }
}

/// The seed of a run's random choices, from TEST_SEED. Only `make test-long` varies it.
public enum TestSeed {
  public static let value = ProcessInfo.processInfo.environment["TEST_SEED"].flatMap { UInt64($0) } ?? 1

  /// A number that depends only on the seed and on `round`.
  public static func number(in range: ClosedRange<Int>, round: Int = 0) -> Int {
    var generator = SeededGenerator(seed: value &+ UInt64(round) << 32)
    return Int.random(in: range, using: &generator)
  }
}
