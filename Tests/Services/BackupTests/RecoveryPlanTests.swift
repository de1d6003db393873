import Backup
import CommandLine
import Testing

@Suite struct RecoveryPlanTests {
  private static func remains(
    _ log: Remains.Log, _ disks: Remains.Disks, backup: Bool = true, member: Bool = false,
    running: Bool = false, peer: Bool = false
  ) -> Remains {
    var remains = Remains()
    remains.log = log
    remains.disks = disks
    remains.hasBackup = backup
    remains.isMember = member
    remains.isRunning = running
    remains.runningPeer = peer ? "beta:4001" : nil
    return remains
  }

  private static let plans: [(Remains, RecoveryPlan.Goal, RecoveryPlan)] = [
    (remains(.lost, .continuing), .newest, .restore(keepsDisks: true)),
    (remains(.lost, .refilled), .newest, .restore(keepsDisks: true)),
    (remains(.lost, .continuing, backup: false), .newest, .complete),
    (remains(.lost, .empty), .newest, .restore(keepsDisks: false)),
    (remains(.outdated, .continuing), .newest, .restore(keepsDisks: true)),
    (remains(.current, .empty), .newest, .complete),
    (remains(.current, .continuing), .backup, .restore(keepsDisks: true)),
    (remains(.current, .continuing), .moment, .restore(keepsDisks: false)),
    (remains(.unrelated, .unrelated), .backup, .restore(keepsDisks: false)),
    (remains(.current, .ofCluster, member: true), .newest, .continueAlone),
    (remains(.current, .ofCluster, member: true, running: true), .newest, .complete),
    (remains(.lost, .empty, peer: true), .backup, .restore(keepsDisks: false)),
  ]

  @Test(arguments: plans) func takesTheNewestOfEverything(
    _ remains: Remains, _ goal: RecoveryPlan.Goal, _ plan: RecoveryPlan
  ) throws {
    #expect(try RecoveryPlan(for: remains, goal) == plan)
  }

  @Test func givesUpNothingUnaskedAndStartsNoSecondCluster() {
    for log in Remains.Log.allCases {
      for disks in Remains.Disks.allCases {
        for bits in 0..<32 {
          var remains = Self.remains(
            log, disks, backup: bits & 1 != 0, member: bits & 2 != 0, running: bits & 4 != 0,
            peer: bits & 8 != 0)
          remains.isOnKafka = bits & 16 != 0
          for goal in RecoveryPlan.Goal.allCases { check(remains, goal) }
        }
      }
    }
  }

  private func check(_ remains: Remains, _ goal: RecoveryPlan.Goal) {
    switch try? RecoveryPlan(for: remains, goal) {
    case .restore(let keepsDisks):
      #expect(goal != .newest || !remains.isOnKafka)
      #expect(remains.hasBackup && !remains.isRunning)
      #expect(
        goal != .newest
          || ([.lost, .outdated].contains(remains.log) && (keepsDisks || remains.disks == .empty)))
      #expect(remains.runningPeer == nil || (goal != .newest && !remains.isMember))
    case .continueAlone: #expect(remains.log == .current && remains.runningPeer == nil && !remains.isRunning)
    case .complete: #expect(goal == .newest && (remains.log == .current || !remains.hasBackup))
    case nil: break
    }
  }
}
