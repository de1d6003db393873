/// A part of a process that starts and stops as a whole, such as the event log, the sync server or the file system.
package protocol Feature: Sendable {
  /// The value that the started feature offers to other features and to operations.
  associatedtype Running: Sendable = Void

  /// The name in health reports and in the messages of the life cycle.
  static var name: String { get }
  /// The logging module of the feature's messages; by default the first word of its name.
  static var loggingModule: String { get }

  /// Starts the feature, and registers background work and cleanup steps in the scope.
  ///
  /// A start has two phases. The first runs on every node. The second runs once the node leads, which a
  /// single node does at once: it consists of the steps given to `whenLeading`, and everything after
  /// `waitUntilLeading`.
  ///
  /// If a dependency of the feature has failed, the scope throws. Then the steps so far are undone, the rest
  /// of the node runs without the feature, and this method is called again later. So request other features
  /// and domains first.
  func start(_ scope: FeatureScope) async throws -> Running
}

extension Feature {
  package static var loggingModule: String { String(name.prefix { $0 != "-" }) }
}

/// The error of a feature that cannot start yet. The node reports the reason, and tries again.
package struct Postponement: Error {
  let reason: String
  /// The error that a command-line command reports, since a command does not wait.
  let cause: any Error
  /// True if waiting will not help. A permanent error ends a node that is still starting, but not a node that
  /// already serves clients.
  let isPermanent: Bool

  package init(reason: String, cause: any Error, isPermanent: Bool = false) {
    self.reason = reason
    self.cause = cause
    self.isPermanent = isPermanent
  }
}
