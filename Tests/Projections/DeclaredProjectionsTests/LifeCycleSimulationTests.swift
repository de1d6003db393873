import DeclaredProjections
import TestKit
import Testing

/// Three nodes run `ProjectionLifeCycle` for a guarded bank, under revisions, erasures, failures, blocked swaps and failovers.
@Suite("Life cycle of a declared projection") struct LifeCycleSimulationTests {
  @Test func keepsItsPromises() {
    var seen = Set<Simulation.Incident>()
    for seed in 0..<150 as Range<UInt64> {
      var simulation = Simulation(seed: seed)
      #expect(simulation.run() == nil, "seed \(seed)")
      seen.formUnion(simulation.incidents)
    }
    #expect(seen == Set(Simulation.Incident.allCases))
  }

  @Test(
    arguments: [
      (.skipsLastComparison, .changedWithoutConsent), (.writesDuringPause, .changedWithoutConsent),
      (.activatesBeforePublishing, .guardClosed), (.pausesWhileBackingOff, .guardClosed),
      (.ignoresHold, .erasedTooEarly), (.followerActivates, .activatedByFollower),
      (.keepsDamagedTables, .stuck),
    ] as [(Simulation.Bug, Simulation.Violation)])
  func findsAPlantedBug(_ bug: Simulation.Bug, _ violation: Simulation.Violation) {
    let isFound = (0..<500 as Range<UInt64>).contains { seed in
      var simulation = Simulation(seed: seed, bug: bug)
      return simulation.run() == violation
    }
    #expect(isFound)
  }
}

struct Simulation {
  /// A mistake in the way that a node follows its life cycle.
  enum Bug {
    case skipsLastComparison, writesDuringPause, activatesBeforePublishing, pausesWhileBackingOff, ignoresHold
    case followerActivates, keepsDamagedTables
  }

  enum Violation {
    case changedWithoutConsent, guardClosed, erasedTooEarly, activatedByFollower, usedTooEarly, stuck
  }

  /// The situations that the runs must reach between them.
  enum Incident: CaseIterable {
    case withdrawal, lateWithdrawal, consentedChange, erasure, blockedSwap, repair
  }

  private struct Revision {
    var number: Int
    /// Only the withdrawals of one account pay the fee, so a difference may appear at any time.
    var fee = 0
    var payer = 0
    var erased: Set<Int> = []
    var acceptsChanges = false
    var isErasure = false
  }

  private struct Node {
    var lifeCycle = ProjectionLifeCycle(.init())
    /// The revision of the tables on the disk.
    var tables: Int?
    var isDamaged = false
    var isOpen = false
    /// The number of events at the candidate's last comparison.
    var compared = 0
    var published: Int?
    var isBlocked = false
    var wasPaused = false
  }

  private let bug: Bug?
  private var random: SeededGenerator
  private var nodes = [Node](repeating: Node(), count: 3)
  private var owner = 0
  private var revisions = [Revision(number: 1)]
  private var highest = 1
  private var active = 0
  private var isHeld = false
  /// The accounts of the accepted withdrawals.
  private var events: [Int] = []
  private var violation: Violation?
  private(set) var incidents = Set<Incident>()

  init(seed: UInt64, bug: Bug? = nil) {
    self.bug = bug
    random = SeededGenerator(seed: seed)
  }

  mutating func run() -> Violation? {
    for _ in 0..<300 where violation == nil {
      act()
      if chance(10), hasWorkingTables {
        var probe = self
        if !probe.takesAWriteSoon() { violation = .guardClosed }
      }
    }
    isHeld = false
    for index in nodes.indices { nodes[index].isBlocked = false }
    for _ in 0..<30 { for index in nodes.indices { advance(index, mayFail: false) } }
    let isSettled = nodes.allSatisfy {
      $0.lifeCycle.step == .rest && $0.tables == latest.number && !$0.isDamaged
    }
    return violation ?? (isSettled && nodes.allSatisfy { $0.published == active } ? nil : .stuck)
  }

  // MARK: The bank

  private var latest: Revision { revisions[revisions.count - 1] }
  private var current: Revision? { revisions.last { $0.number == active } }

  /// The balances, and under the key -1 the fees that the bank has earned.
  private func rows(of revision: Revision, after count: Int) -> [Int: Int] {
    var rows: [Int: Int] = [:]
    for account in events.prefix(count) where !revision.erased.contains(account) {
      let fee = account == revision.payer ? revision.fee : 0
      rows[account, default: 0] -= 10 + fee
      rows[-1, default: 0] += fee
    }
    return rows
  }

  private func changesRows(after count: Int) -> Bool {
    guard let current else { return false }
    let old = rows(of: current, after: count)
    return rows(of: latest, after: count).contains { old[$0.key] != $0.value }
  }

  private var hasWorkingTables: Bool {
    nodes[owner].isOpen && nodes[owner].tables == active && !nodes[owner].isDamaged
  }

  private var guardIsOpen: Bool {
    let node = nodes[owner]
    let isPaused =
      node.lifeCycle.isPaused && bug != .writesDuringPause
      || bug == .pausesWhileBackingOff && node.wasPaused && node.isBlocked
    return hasWorkingTables && !isPaused
  }

  /// Whatever blocks the owner now stays, and nothing else fails.
  private mutating func takesAWriteSoon() -> Bool {
    var openSteps = 0
    for step in 0..<20 {
      advance(owner, mayFail: false)
      if step >= 10 && guardIsOpen { openSteps += 1 }
    }
    return openSteps >= 3
  }

  // MARK: The world

  private mutating func chance(_ inverse: Int) -> Bool { Int.random(in: 0..<inverse, using: &random) == 0 }

  private mutating func act() {
    let index = Int.random(in: nodes.indices, using: &random)
    let account = Int.random(in: 0..<40, using: &random)
    switch Int.random(in: 0..<100, using: &random) {
    case 0..<4 where !(latest.isErasure && latest.number > active):
      declare(
        Revision(
          number: 0, fee: account % 2, payer: account / 2, erased: latest.erased, acceptsChanges: chance(3)))
    case 4..<6 where latest.number == active:
      var erasure = latest
      erasure.erased.insert(chance(2) ? erasure.payer : account)
      erasure.acceptsChanges = chance(2)
      erasure.isErasure = true
      declare(erasure)
      isHeld = true
    case 6..<12: isHeld = false
    case 12: nodes[index].isDamaged = nodes[index].tables != nil
    case 13: restart(index)
    case 14:
      restart(owner)
      owner = index
    case 15..<20: nodes[index].isBlocked = chance(3)
    case 20..<40: if guardIsOpen { events.append(chance(3) ? latest.payer : account) }
    case 40..<70: advance(owner, mayFail: true)
    default: advance(index, mayFail: true)
    }
    inform(owner)
  }

  private mutating func declare(_ revision: Revision) {
    highest += 1
    revisions.append(revision)
    revisions[revisions.count - 1].number = highest
  }

  private mutating func restart(_ index: Int) {
    nodes[index].lifeCycle = ProjectionLifeCycle(.init())
    nodes[index].isOpen = false
    nodes[index].wasPaused = false
  }

  private mutating func inform(_ index: Int) {
    let node = nodes[index]
    var facts = ProjectionLifeCycle.Facts()
    facts.active = active
    facts.latest = latest.number
    facts.needsConsent = active > 0 && !latest.acceptsChanges
    facts.isHeld = isHeld && bug != .ignoresHold
    facts.isOwner = index == owner || bug == .followerActivates
    facts.tables = node.isOpen && (!node.isDamaged || bug == .keepsDamagedTables) ? node.tables : nil
    nodes[index].lifeCycle.update(facts)
  }

  // MARK: The driver

  private mutating func advance(_ index: Int, mayFail: Bool) {
    inform(index)
    let step = nodes[index].lifeCycle.step
    if step == .rest || step == .follow { return }
    let fails = mayFail && chance(12)
    // A failed append may be in the log all the same.
    let outcome = fails && !(step == .activate && chance(2)) ? .failed : perform(step, on: index)
    nodes[index].lifeCycle.complete(fails ? .failed : outcome)
    nodes[index].wasPaused = nodes[index].wasPaused && step != .install || nodes[index].lifeCycle.isPaused
    inform(index)
  }

  private mutating func perform(_ step: ProjectionLifeCycle.Step, on index: Int)
    -> ProjectionLifeCycle.Outcome
  {
    let candidate = nodes[index].lifeCycle.builtRevision
    switch step {
    case .observe, .backOff, .rest, .follow: break
    case .open: nodes[index].isOpen = true
    case .build(let revision):
      if revision == nodes[index].tables { incidents.insert(.repair) }
    case .approach(let compares):
      nodes[index].compared = events.count
      if compares && changesRows(after: events.count) { return .changes }
      // The guard goes on while the rows are compared.
      if guardIsOpen && chance(2) { events.append(latest.payer) }
    case .finish(let compares):
      guard compares, changesRows(after: bug == .skipsLastComparison ? nodes[index].compared : events.count)
      else { break }
      incidents.insert(.lateWithdrawal)
      return .changes
    case .publish: return bug == .activatesBeforePublishing ? .done : publish(candidate, on: index)
    case .activate: activate(by: index)
    case .install:
      if bug == .activatesBeforePublishing, publish(candidate, on: index) == .failed { return .failed }
      if candidate != active { violation = .usedTooEarly }
      nodes[index].tables = candidate
      nodes[index].isDamaged = false
    case .withdraw:
      incidents.insert(.withdrawal)
      revisions.removeAll { $0.number > active }
      isHeld = false
    case .tidy: return publish(nodes[index].tables, on: index)
    }
    return .done
  }

  private mutating func publish(_ revision: Int?, on index: Int) -> ProjectionLifeCycle.Outcome {
    if nodes[index].isBlocked && nodes[index].published != revision {
      incidents.insert(.blockedSwap)
      return .failed
    }
    nodes[index].published = revision
    return .done
  }

  private mutating func activate(by index: Int) {
    if index != owner { violation = .activatedByFollower }
    if isHeld { violation = .erasedTooEarly }
    if latest.isErasure { incidents.insert(.erasure) }
    if changesRows(after: events.count) {
      if latest.acceptsChanges {
        incidents.insert(.consentedChange)
      } else {
        violation = .changedWithoutConsent
      }
    }
    active = latest.number
  }
}
