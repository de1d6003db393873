import Core
public import Database

/// A function that only decisions may call. Each call becomes a parameter, whose value the guard draws. So the databases cannot differ
/// in the number of times that they evaluate the call.
public enum RandomFunction: String, CaseIterable, Sendable {
  case uuid = "gen_random_uuid"
  case fraction = "random"

  /// Nil for a parameter that the user has written.
  public init?(of parameter: Relation.Column) {
    guard let function = Self.allCases.first(where: { parameter.name.hasPrefix($0.rawValue + "(") }) else {
      return nil
    }
    self = function
  }

  func parameter(at offset: Int) -> Relation.Column {
    Relation.Column("\(rawValue)() at \(offset)", self == .uuid ? .text : .real)
  }

  public func value(using generator: inout some RandomNumberGenerator) -> SQLValue {
    switch self {
    case .uuid: .text(UUID(version4: &generator).description)
    case .fraction: .real(Double.random(in: 0..<1, using: &generator))
    }
  }
}
