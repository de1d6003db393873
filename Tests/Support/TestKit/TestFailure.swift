/// The error of this kit. A test that lets it escape fails with its description.
public struct TestFailure: Error, CustomStringConvertible {
  /// The problem, and the remedy.
  public let description: String

  public init(_ description: String) { self.description = description }
}
