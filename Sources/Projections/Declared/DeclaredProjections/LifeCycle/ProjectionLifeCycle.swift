/// The life cycle of a declared projection on one node. It does no I/O: it names the next step, and `DeclaredProjection` takes it.
///
/// A revision, a replay, a repair and an erasure are all a *candidate*, which is built beside the tables in use, compared with them,
/// and swapped in. These invariants hold:
///
/// - Only the owner activates a revision, and no node uses a revision before the log has its activation.
/// - Whatever can fail or block comes before the activation. Until then the tables in use serve, and a failure changes nothing.
/// - Writers are paused only from the last comparison to the swap, and never while the node waits to try again.
/// - A candidate that would change acknowledged rows is withdrawn, unless the operator has accepted the changes.
package struct ProjectionLifeCycle: Sendable {
  /// The state of the log and of this node's tables. Revisions are numbered from 1.
  package struct Facts: Equatable, Sendable {
    /// The revision that the log records as in use, or 0.
    package var active = 0
    package var latest = 0
    /// True if the latest revision must leave the rows of the active revision as they are.
    package var needsConsent = false
    /// True while the latest revision belongs to an erasure that waits for other projections.
    package var isHeld = false
    /// True on the node that decides for the projection.
    package var isOwner = false
    /// The revision of the tables in use; nil if they are missing or damaged.
    package var tables: Int?

    package init() {}
  }

  package enum Step: Equatable, Sendable {
    /// Serve the tables that another node writes, until this node may write them.
    case observe
    case open
    /// Build a candidate, or find that the tables in use can take the revision in place.
    case build(revision: Int)
    /// Keep the candidate at the end of the log.
    case follow
    /// Bring the candidate so close to the tables in use that `finish` is brief.
    case approach(compares: Bool)
    /// Give the candidate the last events, while the tables in use are paused.
    case finish(compares: Bool)
    /// Point the views for other programs at the candidate. The transaction of such a program can block this step.
    case publish
    /// Record in the log that the candidate is in use.
    case activate
    /// Put the candidate in the place of the tables in use.
    case install
    /// Record in the log that the candidate is given up.
    case withdraw
    /// Point the views at the tables in use, delete abandoned candidates, and give the tables their declared indexes.
    case tidy
    /// Wait before another attempt.
    case backOff
    case rest
  }

  package enum Outcome: Sendable {
    case done
    /// The comparison has found changes that need consent.
    case changes
    /// The candidate no longer fits the tables in use, and `build` has to look at it again.
    case outdated
    case failed
    /// The events or the declaration keep the step from succeeding, so that another attempt would not help.
    case impossible
  }

  private enum Stage { case starting, observing, opening, writing, closed }

  private enum Phase: Comparable { case refused, built, near, finished, published }

  package private(set) var facts: Facts
  private var stage = Stage.starting
  private var candidate: (revision: Int, phase: Phase)?
  private var isTidy = false
  private var isBackingOff = false
  /// True once the build of the active revision has proved impossible, so that only a later revision can give tables.
  private var isActiveLost = false

  package init(_ facts: Facts) { self.facts = facts }

  package var step: Step {
    if stage == .closed { return .rest }
    if isBackingOff { return .backOff }
    guard stage == .writing else { return stage == .opening ? .open : .observe }
    guard let (revision, phase) = candidate else {
      return wanted.map(Step.build) ?? (isTidy ? .rest : .tidy)
    }
    let isActive = revision <= facts.active
    let compares = !isActive && facts.needsConsent
    switch phase {
    case .refused: return .withdraw
    case .built: return isActive || mayActivate ? .approach(compares: compares) : .follow
    case .near: return .finish(compares: compares)
    case .finished: return .publish
    case .published: return isActive ? .install : .activate
    }
  }

  /// The revision of the candidate, once the candidate is built.
  package var builtRevision: Int? { candidate?.revision }

  /// True while the tables in use must take no events.
  package var isPaused: Bool { candidate.map { $0.phase >= .near } ?? false }

  /// True once this node has opened the tables for writing.
  var isWriting: Bool { stage == .writing }

  package var isClosed: Bool { stage == .closed }

  /// True while the node has to wait for the tables before it serves clients. An owner must have compared the tables with its log,
  /// since new appends would hide a loss of events.
  package var delaysStart: Bool {
    stage == .starting || stage == .opening || stage == .observing && facts.isOwner
  }

  private var mayActivate: Bool { facts.isOwner && !facts.isHeld }

  /// The revision for which a candidate is needed. The active revision comes first, since a later one may be refused or blocked.
  private var wanted: Int? {
    let hasSuccessor = facts.latest > facts.active
    if let tables = facts.tables, tables >= facts.active { return hasSuccessor ? facts.latest : nil }
    return hasSuccessor && (facts.active == 0 || isActiveLost) ? facts.latest : facts.active
  }

  // MARK: Inputs

  package mutating func update(_ new: Facts) {
    if new == facts { return }
    if new.latest != facts.latest || new.active != facts.active { isActiveLost = false }
    facts = new
    isBackingOff = false
    guard let (revision, phase) = candidate else { return }
    // The activation may be on its way into the log, so damage of the tables in use must not end the pause.
    let isActivating = phase == .published && revision == facts.latest && revision > facts.active
    if revision != wanted && !isActivating {
      dropCandidate()
    } else if revision > facts.active && !mayActivate {
      candidate?.phase = .built
    }
  }

  /// Takes the outcome of the current step.
  package mutating func complete(_ outcome: Outcome) {
    switch (step, outcome) {
    case (.backOff, _): isBackingOff = false
    case (.observe, .done): stage = .opening
    case (.open, .done): stage = .writing
    case (.build(let revision), .done): candidate = (revision, .built)
    case (.approach, .done): candidate?.phase = .near
    case (.finish, .done): candidate?.phase = .finished
    case (.publish, .done): candidate?.phase = .published
    case (.install, .done): dropCandidate()
    case (.tidy, .done): isTidy = true
    case (.approach, .changes), (.finish, .changes): candidate?.phase = .refused
    case (_, .done), (_, .changes): break
    case (_, .outdated): dropCandidate()
    case (.build(facts.active), .impossible) where facts.latest > facts.active: isActiveLost = true
    // It is not known whether a failed append is in the log, so the same step is tried again.
    case (.activate, _), (.install, _), (.withdraw, _): isBackingOff = true
    case (_, .failed), (_, .impossible):
      dropCandidate()
      isBackingOff = true
    }
  }

  /// Records that this node serves the tables which another node writes.
  package mutating func recordObservation() { if stage == .starting { stage = .observing } }

  /// Has the tables opened again, because a database server seems to have lost commits. A swap can look like such a loss.
  package mutating func suspectRestore() {
    guard stage == .writing, !isPaused || isBackingOff else { return }
    stage = .opening
    isBackingOff = false
    dropCandidate()
  }

  package mutating func close() {
    stage = .closed
    candidate = nil
  }

  private mutating func dropCandidate() {
    candidate = nil
    isTidy = false
  }
}
