/// The version of something that two people may change at once. A response has it in its member `etag`, which becomes the header
/// `ETag`, and a request gets the header `If-Match` in its member `ifMatch`.
public struct VersionTag: Sendable {
  static let conditionMember = "if_match"

  /// In quotes, as in the headers.
  public let text: String

  public init(of values: [String: String]) {
    let parts = values.sorted { $0.key < $1.key }.flatMap { [$0.key, $0.value] }
    text = "\"\(RunningCall.digest(of: parts).prefix(32))\""
  }

  public func satisfies(_ condition: String?) -> Bool {
    guard let condition, condition != "*" else { return true }
    return condition.split { $0 == "," || $0.isWhitespace }.contains { $0 == text }
  }
}

extension BoundOperation {
  var isConditional: Bool {
    TypeSchema(of: requestType).members.contains { $0.name == VersionTag.conditionMember }
  }
}
