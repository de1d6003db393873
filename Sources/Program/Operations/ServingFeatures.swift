import Features
package import Node

extension Features {
  /// The features of `varve serve`. The admin port is first, so that operators can see what a slow start or stop is waiting for.
  /// Operations are admitted when all services have started.
  package static let ofServer: [any NodeFeature.Type] =
    [AdminFeature.self] + ofNode.flatMap(withBackup) + [OperationsFeature.self, HandoverFeature.self]

  /// Shipping starts before all that appends to the log. The backup stops after the clients of the file system, and before its content.
  private static func withBackup(_ feature: any NodeFeature.Type) -> [any NodeFeature.Type] {
    if feature == SettingsFeature.self { return [ShippingFeature.self, feature] }
    return feature == FilesFeature.self ? [feature, BackupFeature.self] : [feature]
  }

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
