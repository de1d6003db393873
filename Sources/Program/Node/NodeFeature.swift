package import Features
package import Projections

/// A feature that a node's configuration turns on. `Features.ofNode` lists them.
package protocol NodeFeature: Feature {
  /// The kinds of node that have the feature.
  static var roles: Set<NodeRole> { get }
  /// Returns the key that would turn the feature on; nil if it is on.
  static func keyToEnable(in configuration: NodeConfiguration) -> String?
  /// The projections that it opens. Their topics are protected, and the commands for read models know them.
  static var projections: [any Projection] { get throws }
  /// The listener that it opens, still without addresses.
  static var listener: ListenerStatus? { get }

  /// Checks the configuration. A mistake in it ends the node before any feature has started.
  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws
}

extension NodeFeature {
  package static var roles: Set<NodeRole> { [.single, .member] }
  package static func keyToEnable(in configuration: NodeConfiguration) -> String? { nil }
  package static var projections: [any Projection] { [] }
  package static var listener: ListenerStatus? { nil }

  package static func isEnabled(in configuration: NodeConfiguration) -> Bool {
    keyToEnable(in: configuration) == nil
  }
}

/// The kind of a node. Its data directory decides it once, before any feature exists.
package enum NodeRole: CaseIterable, Sendable {
  /// A cluster of one, which needs no features for talking to other nodes.
  case single
  /// One of several nodes with a copy of the log.
  case member
  /// A node that keeps no log, and only takes part in etcd.
  case witness
}

extension NodeConfiguration: FeatureSource {
  package func keyToEnable(_ feature: any Feature.Type) -> String? {
    (feature as? any NodeFeature.Type)?.keyToEnable(in: self)
  }

  package func create(_ feature: any Feature.Type, in context: NodeContext) throws -> (any Feature)? {
    guard let type = feature as? any NodeFeature.Type, type.isEnabled(in: self) else { return nil }
    return try type.init(self, context)
  }
}
