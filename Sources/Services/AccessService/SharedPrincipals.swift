import Access
import ClusterSettings
import Core
import Crypto
package import EventLog
package import Features
package import Observability
import Runtime

/// The entries of `access.tokens`, or the key files, as settings of a cluster. Removing or changing a principal in the files of one node
/// counts on all nodes.
///
/// No secret travels, so a node accepts only the secrets that its own files have. The log can withdraw these, or give them other rights.
package final class SharedPrincipals: Sendable {
  private static let interval = Duration.milliseconds(250)

  private struct Wiring {
    let node: String
    let pool: BlockingPool
    let onChange: @Sendable () -> Void
  }

  private let source: Principal.Source
  private let group: String
  private let isRead: Bool
  private let ownUser: String?
  private let table: PrincipalTable
  private let settings: SharedSettings
  private let wiring = LockedValue<Wiring?>(nil)
  private let reporter = LockedValue<PeriodicJob?>(nil)
  private let applied = LockedValue(SettingsState())
  private let applying = AsyncMutex()
  /// The principals in the node's files, as they are reported.
  private let values = LockedValue<[String: String]>([:])
  /// The names of the principals that are not in force as the node's files have them.
  private let overruled = LockedValue<[String]>([])
  /// The names of the users with a key file that only other nodes have.
  private let lacking = LockedValue<[String]>([])

  /// - Parameters:
  ///   - isRead: false if this node does not read the source, so that its empty list removes nothing.
  ///   - ownUser: a principal that each node defines for itself.
  package init(
    _ source: Principal.Source, isRead: Bool = true, except ownUser: String? = nil, in table: PrincipalTable,
    _ context: NodeContext
  ) {
    self.source = source
    self.isRead = isRead
    self.ownUser = ownUser
    self.table = table
    group = source == .keyFile ? "key-files" : "tokens"
    settings = SharedSettings(group, hasCredentials: true, context)
  }

  /// Call this when the table has the principals of the source.
  ///
  /// - Parameter onChange: may block.
  package func start(
    in log: EventLog, as node: String, _ scope: FeatureScope, onChange: @escaping @Sendable () -> Void
  ) async throws {
    settings.open(in: log, as: node, scope)
    let new = Wiring(node: node, pool: scope.loops.pool, onChange: onChange)
    // The first report turns an error into `settings.failure`.
    try await apply((try? await settings.stored()) ?? SettingsState(), new)
    wiring.withLock { $0 = new }
    let job = scope.every(Self.interval, "shared-\(group)", after: .zero, isIdle: !self.settings.isReportDue)
    { [self] in
      await catchUp()
      try await settings.report(values.withLock { $0 }, isPartial: !isRead)
    }
    reporter.withLock { $0 = job }
    scope.onStop { [reporter] _ in reporter.withLock { $0 = nil } }
    scope.spawn { [settings] in await settings.watch(job.wake) }
    try await scope.whenLeading { [self] in
      await catchUp()
      settings.lead(scope) { _ in [:] }
      job.wake()
    }
  }

  /// Applies the edits in this node's copy of the log. While the log cannot be read, the known edits stay, and `health` has the reason.
  func catchUp() async {
    await applying.lock()
    defer { applying.unlock() }
    guard let wiring = wiring.withLock({ $0 }), let state = try? await settings.stored(),
      state != applied.withLock({ $0 })
    else { return }
    // The pool refuses only a task that is ending, and the next call tries again.
    try? await apply(state, wiring)
  }

  private func apply(_ state: SettingsState, _ wiring: Wiring) async throws {
    try await wiring.pool.run(whenFull: .wait) { [self] in
      table.correct(source) { [self] in inForce($0, on: wiring.node, after: state) }
      wiring.onChange()
    }
    applied.withLock { $0 = state }
  }

  /// The node anticipates the effect of its own report, so its own edits hold at once, even without a leader.
  private func inForce(_ defined: [Principal], on node: String, after state: SettingsState) -> [Principal] {
    let keys = defined.map(Self.key)
    var own: [String: String] = [:]
    for (key, principal) in zip(keys, defined) where principal.name != ownUser {
      own[key] = principal.encodedRights
    }
    let shared = state.after(credentials: SettingsReport(node: node, values: own), members: nil).inForce
    var names: [String] = []
    let principals = zip(keys, defined).compactMap { key, principal -> Principal? in
      guard let rights = shared[key], rights != own[key] else { return principal }
      names.append(principal.name)
      return rights == SettingsState.withdrawn ? nil : principal.with(encodedRights: rights)
    }
    if source == .keyFile && isRead {
      let foreign = shared.filter { $0.value != SettingsState.withdrawn && own[$0.key] == nil }.keys
      lacking.withLock { $0 = Set(foreign.map { String($0.prefix { $0 != " " }) }).sorted() }
    }
    if values.withLock({ [own] in exchange(&$0, with: own) != own }) { reporter.withLock { $0 }?.wake() }
    overruled.withLock { [names] in $0 = names.sorted() }
    return principals
  }

  private static func key(of principal: Principal) -> String {
    let digest = principal.digest ?? principal.files?.key?.withUnsafeBytes { SHA256.hash($0) }
    let salted = SHA256.hash(ByteBuffer("\(principal.name) \(digest?.description ?? "")"))
    return "\(principal.name) \(salted.description.prefix(16))"
  }

  package var health: HealthState {
    let place = source == .keyFile ? "key files" : "entries of access.tokens"
    let names = overruled.withLock { $0 }
    if let failure = settings.failure {
      return .degraded(reason: "the \(place) cannot be compared with those of the other nodes: \(failure)")
    }
    if names.isEmpty {
      let users = lacking.withLock { $0 }
      if users.isEmpty { return .ready }
      return .degraded(
        reason:
          "this node refuses keys that other nodes accept, so give all nodes the same key files of: \(SharedSettings.list(users))"
      )
    }
    return .degraded(
      reason:
        "another node has removed or changed these \(place), so make the same edit here: \(SharedSettings.list(names)); "
        + "a removal is undone on the node that made it, or with a new secret"
    )
  }
}
