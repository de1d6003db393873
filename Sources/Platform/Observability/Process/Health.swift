import Runtime

/// The health of a component. A worse state is greater, so the cases are in that order.
public enum HealthState: Comparable, Sendable {
  /// The component works.
  case ready
  /// It works, except for a part that needs an operator. The process stays ready, since the rest is served.
  case degraded(reason: String)
  /// It does not work now, and may later: starting, catching up, draining.
  case notReady(reason: String)
  /// It will not work until the process is restarted.
  case failed(reason: String)

  /// The state of a new component.
  public static let starting = HealthState.notReady(reason: "starting")

  public var reason: String? {
    switch self {
    case .ready: nil
    case .degraded(let reason), .notReady(let reason), .failed(let reason): reason
    }
  }

  public var isReady: Bool {
    switch self {
    case .ready, .degraded: true
    case .notReady, .failed: false
    }
  }
}

/// The health of all components of a process. The admin port serves liveness at /healthz and readiness at
/// /readyz.
public final class Health: Sendable {
  private let components = LockedValue<[String: HealthComponent]>([:])

  public init() {}

  /// Returns the component `name`; creates it, not ready yet, when it is missing.
  public func component(_ name: String) -> HealthComponent {
    components.withLock { components in
      if let existing = components[name] { return existing }
      let created = HealthComponent(name: name)
      components[name] = created
      return created
    }
  }

  public var report: HealthReport {
    let components = components.withLock { Array($0.values) }
    return HealthReport(
      components: components.map { .init(name: $0.name, state: $0.state) }.sorted { $0.name < $1.name })
  }

  /// Registers gauges of liveness and readiness, in total and by component.
  public func register(in registry: MetricRegistry) {
    registry.gauge("varve_live", help: "1 while no component has failed.") {
      self.report.isLive ? 1 : 0
    }
    registry.gauge("varve_ready", help: "1 while every component is ready.") {
      self.report.isReady ? 1 : 0
    }
    registry.gauge("varve_component_ready", help: "1 while the component is ready.", labels: ["component"]) {
      self.report.components.map { ([$0.name], $0.state.isReady ? 1 : 0) }
    }
    registry.gauge(
      "varve_component_degraded", help: "1 while a part of a ready component needs an operator.",
      labels: ["component"]
    ) {
      self.report.components.map { ([$0.name], $0.state.isReady && $0.state != .ready ? 1 : 0) }
    }
  }
}

/// The health of one component, which the component itself updates.
public final class HealthComponent: Sendable {
  public let name: String
  private let current = LockedValue(HealthState.starting)

  init(name: String) { self.name = name }

  public var state: HealthState {
    get { current.withLock { $0 } }
    set { current.withLock { $0 = newValue } }
  }

  /// Makes the component ready, unless it has reported a state of its own while it started.
  public func markStarted() { current.withLock { if $0 == .starting { $0 = .ready } } }
}

/// A snapshot of a process's health.
public struct HealthReport: Equatable, Sendable {
  public struct Component: Equatable, Sendable {
    public let name: String
    public let state: HealthState
  }

  public let components: [Component]

  /// Liveness (/healthz): false when a component has failed, so that a restart may help.
  public var isLive: Bool {
    components.allSatisfy { component in
      if case .failed = component.state { false } else { true }
    }
  }

  /// Readiness (/readyz): true when every component is ready.
  public var isReady: Bool { components.allSatisfy(\.state.isReady) }
}
