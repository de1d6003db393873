import Features
package import Node

extension Features {
  /// The features of `varve serve`. The admin port is first, so that operators can see what a slow start or stop is waiting for.
  /// Shipping precedes all that appends to the log. Operations are admitted when all services have started.
  package static let ofServer: [any NodeFeature.Type] =
    [AdminFeature.self] + ofNode.flatMap { $0 == SettingsFeature.self ? [ShippingFeature.self, $0] : [$0] } + [BackupFeature.self, OperationsFeature.self, HandoverFeature.self]

  /// The features that reports list even while they are off.
  static let all = ofServer.filter { $0.roles.contains(.single) }

  /// The listeners of all features, also of those that are off or have not started.
  package var listeners: [ListenerStatus] {
    let open = context.provided(ListenerStatus.self)
    return Self.all.compactMap { feature in
      guard var listener = feature.listener else { return nil }
      listener.keyToEnable = configuration.flatMap { feature.keyToEnable(in: $0) }
      return open.first { $0.name == listener.name } ?? listener
    }
  }
}
