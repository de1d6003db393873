/// A part of a process that starts and stops as a whole, such as the event log, the sync server or the file system.
package protocol Feature: Sendable {
  /// The value that the started feature offers to other features and to operations.
  associatedtype Running: Sendable = Void

  /// The name in health reports and in the messages of the life cycle.
  static var name: String { get }
  /// The module of its own log messages; by default the first word of its name.
  static var loggingModule: String { get }

  /// Starts the feature, and leaves in the scope what has to run or to be stopped.
  ///
  /// A start has two phases. The first runs on every node. The second runs once the node leads, which a single node does at once:
  /// it has the steps given to `whenLeading`, and all that follows `waitUntilLeading`.
  ///
  /// If something that the feature needs has failed, the scope throws. Then the steps so far are undone, the rest of the node runs
  /// without the feature, and this is called again later. So ask for other features and for domains first.
  func start(_ scope: FeatureScope) async throws -> Running
}

extension Feature {
  package static var loggingModule: String { String(name.prefix { $0 != "-" }) }
}

/// The error of a feature that cannot start yet. The node reports the reason, and tries again.
package struct Postponement: Error {
  let reason: String
  /// The error for a command, which does not wait.
  let cause: any Error
  /// True if waiting will not help. That ends a node that is still starting, but not one that already serves clients.
  let isPermanent: Bool

  package init(reason: String, cause: any Error, isPermanent: Bool = false) {
    (self.reason, self.cause, self.isPermanent) = (reason, cause, isPermanent)
  }
}
