/// The values that the files of one node have for the settings of the whole cluster. A setting that has its default is left out.
package struct SettingsReport: Codable, Equatable, Sendable {
  /// The peer ID, which a replacement of the node does not inherit; empty for a single node.
  package var node: String
  package var values: [String: String]
  /// True if the node has just joined, so its files were never part of the cluster.
  package var isJoining = false
  /// True if a missing key says nothing, instead of asking for the default.
  package var isPartial = false
  /// The texts of the values that are digests. The leader needs them to apply a change, and does not store them here.
  var contents: [String: String] = [:]

  package init(node: String, values: [String: String]) {
    self.node = node
    self.values = values
  }
}

/// The settings in force, and the rule by which they change.
///
/// A setting changes only when a node reports another value than the same node has reported before. So an edit counts on any node,
/// while elections, restarts and changes of membership change nothing. The first values come from the node with which the cluster
/// begins. A single node has nobody to disagree with, so its values always count.
package struct SettingsState: Codable, Equatable, Sendable {
  package private(set) var inForce: [String: String] = [:]
  /// The last values of each node, by its ID.
  private var reported: [String: [String: String]] = [:]
  /// The keys for which each node has come with another value than the cluster's, and which nobody has edited since.
  private var proposed: [String: [String]] = [:]
  /// True once there have been settings, so that no further node counts as the first.
  private var hasBegun = false

  package init() {}

  /// The state after a repair has given up the latest record. An older limit may have been lifted, and the defaults delete nothing.
  package static var lost: Self {
    var state = Self()
    state.hasBegun = true
    return state
  }

  /// Returns the state after a report.
  ///
  /// - Parameters:
  ///   - members: the nodes of the cluster. Other nodes are forgotten.
  ///   - refused: the keys whose change could not be applied. The next report proposes them again.
  package func after(_ report: SettingsReport, members: Set<String>, refused: Set<String> = []) -> Self {
    if !hasBegun && report.values.isEmpty { return self }
    var next = self
    next.reported = reported.filter { members.contains($0.key) }
    next.proposed = proposed.filter { members.contains($0.key) }
    if reported[report.node] == nil { next.proposed[report.node] = differences(of: report) }
    next.hasBegun = true
    // A single node that founds a cluster reports first, and for the first time under an ID.
    let asFounder = report.node.isEmpty || !hasBegun ? inForce : reported[""]
    var last = reported[report.node] ?? (report.isJoining ? nil : asFounder) ?? report.values
    for key in Self.keys(of: report, differingFrom: last) where !refused.contains(key) {
      last[key] = report.values[key]
      next.inForce[key] = report.values[key]
      next.proposed = next.proposed.mapValues { $0.filter { $0 != key } }
    }
    next.reported[report.node] = last
    return next
  }

  /// Puts the values of a report in force with which all members have come. Gateways are replaced instead of edited, so only that shows a change.
  package func adoptingAgreement(with report: SettingsReport, members: Set<String>, refused: Set<String> = [])
    -> Self
  {
    var next = self
    for key in differences(of: report) where !refused.contains(key) {
      let isAgreed = members.allSatisfy {
        proposed[$0]?.contains(key) == true && reported[$0]?[key] == report.values[key]
      }
      if isAgreed { next.inForce[key] = report.values[key] }
    }
    return next
  }

  /// The value of a credential that one node has removed while other nodes still have the credential.
  package static let withdrawn = ""
  /// The number of withdrawn credentials that are remembered although no member has them, since a node with old files may join.
  private static let withdrawalsMaximum = 2000

  /// Returns the state after a report whose keys are credentials.
  ///
  /// An edit on any node counts here too, but a removal holds until the same node adds the credential again. A credential that
  /// the cluster does not know is accepted, so that neither a lost record nor a recovery locks the operators out.
  ///
  /// - Parameter members: nil to forget no node.
  package func after(credentials report: SettingsReport, members: Set<String>?) -> Self {
    var next = self
    next.reported = reported.filter { members?.contains($0.key) ?? true }
    if !report.isPartial {
      let last = reported[report.node] ?? report.values
      for key in Self.keys(of: report, differingFrom: last)
      where inForce[key] != Self.withdrawn || last[key] == nil {
        next.inForce[key] = report.values[key] ?? Self.withdrawn
      }
      next.inForce.merge(report.values) { known, _ in known }
      // This node has not caused these withdrawals, so it cannot undo them by reading its file again.
      let followed = last.filter { inForce[$0.key] == Self.withdrawn }.mapValues { _ in Self.withdrawn }
      next.reported[report.node] = report.values.merging(followed) { own, _ in own }
    }
    let held = Set(next.reported.values.joined().filter { $0.value != Self.withdrawn }.map(\.key))
    let absent = next.inForce.filter { $0.value == Self.withdrawn && !held.contains($0.key) }.keys.sorted()
    let kept = held.union(absent.prefix(Self.withdrawalsMaximum))
    next.inForce = next.inForce.filter { kept.contains($0.key) }
    next.reported = next.reported.mapValues { $0.filter { kept.contains($0.key) } }
    return kept.isEmpty ? Self() : next
  }

  /// The keys for which a node has other values than those in force, sorted.
  package func differences(of report: SettingsReport) -> [String] {
    Self.keys(of: report, differingFrom: inForce)
  }

  private static func keys(of report: SettingsReport, differingFrom other: [String: String]) -> [String] {
    Set(report.values.keys).union(report.isPartial ? [] : Array(other.keys))
      .filter { report.values[$0] != other[$0] }.sorted()
  }
}
