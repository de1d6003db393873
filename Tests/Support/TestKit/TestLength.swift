import Foundation

/// The choice between the short tests of `make test` and the long ones of `make test-long`.
public enum TestLength {
  /// True if LONG_TESTS is 1. A test that has no short form has the trait
  /// `.enabled(if: TestLength.isLong, "long")`.
  public static let isLong = ProcessInfo.processInfo.environment["LONG_TESTS"] == "1"
}
