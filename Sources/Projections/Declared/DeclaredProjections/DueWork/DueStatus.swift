import CommandLine

/// The state of a timer or a call on the node that runs it. It has no value of a row.
public struct DueStatus: Codable, Equatable, Sendable {
  /// A row that has been due for longer is overdue.
  static let delayMaximum: Int64 = 10_000

  /// The type of the events.
  public let type: String
  /// The target of a call.
  public let target: String?
  public internal(set) var overdueRows = 0
  /// The time for which the earliest row has been overdue.
  public internal(set) var overdueSeconds = 0
  /// The number of rows whose events could not be appended, and the cause for the earliest of these rows.
  public internal(set) var failedRows = 0
  public internal(set) var failureCause: String?
  /// The failure of the last call, if the target has sent no response or a status from 500 on.
  public internal(set) var targetFailure: String?
  /// The reason why no call is made.
  public internal(set) var obstacle: String?

  /// The problems that an operator should know of.
  public var warnings: [String] {
    let subject = target == nil ? "@timer \(type)" : "@call \(type)"
    var warnings = obstacle.map { ["\(subject) waits, because \($0)"] } ?? []
    if let failureCause {
      warnings.append("\(subject) has failed for \(failedRows.counted("row")): \(failureCause)")
    }
    if let target, let targetFailure {
      warnings.append("the last call of \(subject) to \(target) has failed: \(targetFailure)")
    }
    if overdueRows > 0 { warnings.append("\(subject) has \(overdueRows.counted("overdue row"))") }
    return warnings
  }
}
