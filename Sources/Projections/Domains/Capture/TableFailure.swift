/// A table that is not kept up to date, while all others are.
public struct TableFailure: Hashable, Sendable, CustomStringConvertible {
  /// The step at which the table's changes stop.
  public enum Stage: String, CaseIterable, Sendable {
    /// Its rows cannot be read from the server, so that they have no events.
    case source
    /// The store has refused the table or one of its rows.
    case mirror
    /// Its topic with Debezium's messages cannot be written.
    case debezium
  }

  public let table: CapturedTables.Name
  public let stage: Stage
  public let cause: String

  public init(_ table: CapturedTables.Name, at stage: Stage, cause: String) {
    self.table = table
    self.stage = stage
    self.cause = cause
  }

  public var remedy: String {
    switch stage {
    case .source, .mirror:
      "remove the cause and run `varve canal snapshot \(table)` (with --node, or while the node is stopped), "
        + "or exclude the table in canal.tables; after a change of its columns it is read again by itself"
    case .debezium: "remove the cause; the topic then continues by itself, and no message is lost"
    }
  }

  public var description: String { "\(table) failed (\(stage.rawValue)): \(cause)" }
}
