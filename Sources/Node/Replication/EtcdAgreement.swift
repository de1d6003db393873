import Core
import Etcd
import LogReplication
import Runtime

/// The state of etcd according to one of its members.
///
/// etcd has no checksums in its database, and each member evaluates a compare-and-swap on its own copy. A damaged member may
/// therefore return a wrong value, or confirm a swap that the others have refused. One whose write-ahead log has lost its end may even
/// take itself for the only voter. So nothing new is believed before two members agree on it.
struct EtcdView: Equatable, Sendable {
  var value: [UInt8]?
  var members: [EtcdMember]
  /// True if the member is the only voter, according to both its write-ahead log and its database.
  var isAlone = false

  /// Returns the view that can be believed.
  ///
  /// - Parameter isComplete: true if no further responses are expected.
  static func agreed(among views: [EtcdView], isComplete: Bool) -> EtcdView? {
    if isComplete, views.count == 1, views[0].isAlone { return views[0] }
    return views.first { view in views.count { $0 == view } > 1 }
  }
}

/// Decides whether a node's own member of etcd has to be replaced, from checks that are made while etcd works. It does no I/O.
struct EtcdDiagnosis {
  enum Finding {
    case agrees, differs, hasEnded, isSilent
  }

  private static let strikesMaximum = 15
  private var strikes = 0

  var isDamaged: Bool { strikes >= Self.strikesMaximum }

  /// A single finding proves nothing: the value may have changed between two requests, and a process may be killed or stall.
  mutating func note(_ finding: Finding) {
    switch finding {
    case .agrees: strikes = 0
    case .differs, .hasEnded: strikes += Self.strikesMaximum / 3
    case .isSilent: strikes += 1
    }
  }
}

extension EtcdLeadershipStore {
  /// Its value is `severalVoters` while etcd has at least three voters and none is about to be removed.
  var membersKey: String { "\(key)-members" }
  static let severalVoters: [UInt8] = [1]

  func view(of endpoint: HostPort, timeout: Duration) async throws -> EtcdView {
    // The first read brings the member up to date for the others.
    let value = try await client.get(key, serializable: false, from: endpoint, timeout: timeout)
    var view = EtcdView(value: value, members: try await client.members(of: endpoint, timeout: timeout))
    if view.members.count(where: { !$0.isLearner }) == 1 {
      let mark = try await client.get(membersKey, serializable: true, from: endpoint, timeout: timeout)
      view.isAlone = mark != Self.severalVoters
    }
    return view
  }

  /// Returns the present state of etcd.
  func agreedView(timeout: Duration) async throws -> EtcdView {
    // Intact members differ if a change comes between their responses.
    for _ in 0..<3 {
      guard let view = try await collectViews(timeout: timeout) else { continue }
      lastAgreed.withLock { $0 = view }
      return view
    }
    throw ReplicationError("no two members of etcd agree")
  }

  /// Checks a part of the response that the client has just got, and returns the true one. A part that is no different from before is
  /// at worst stale, and costs no further request.
  func confirm<Part: Equatable>(_ response: Part, as part: (EtcdView) -> Part, timeout: Duration) async throws
    -> Part
  {
    if !isSupervised { return response }
    if let last = lastAgreed.withLock({ $0 }), part(last) == response { return response }
    let source = client.endpoints.first
    let agreed = part(try await agreedView(timeout: timeout))
    if agreed != response, let source { client.demote(source) }
    return agreed
  }

  private func collectViews(timeout: Duration) async throws -> EtcdView? {
    try await withThrowingTaskGroup(of: EtcdView.self) { group in
      defer { group.cancelAll() }
      var (asked, views) = (Set(client.endpoints), [EtcdView]())
      var failure: (any Error)?
      for endpoint in asked { group.addTask { try await view(of: endpoint, timeout: timeout) } }
      while let result = await group.nextResult() {
        do { views.append(try result.get()) } catch { failure = error }
        // Of two nodes only one has a member.
        if let agreed = EtcdView.agreed(among: views, isComplete: asked.count < 3 || group.isEmpty) {
          return agreed
        }
        // A node that was away may not know the others.
        for endpoint in views.last?.members.compactMap(\.endpoint) ?? [] where asked.insert(endpoint).inserted
        {
          group.addTask { try await view(of: endpoint, timeout: timeout) }
        }
      }
      if views.count < 2, let failure { throw failure }
      return nil
    }
  }
}
