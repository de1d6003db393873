import Testing

@testable import Node
@testable import Operations

@Suite("Sessions of the console") struct SessionTests {
  @Test(arguments: [(0, 0, true), (100, 11, true), (100, 12, false), (719, 0, true), (720, 0, false)])
  func endsWhenIdleOrOld(hours: Int, idleHours: Int, isOpen: Bool) {
    let session = Session(
      grant: .owner, address: "::1", startedAt: Int64(-hours * 3600), usedAt: Int64(-idleHours * 3600))
    #expect(session.isOpen(at: 0) == isOpen)
  }

  @Test(arguments: [(11, true), (12, false)]) func aProviderVouchesForTwelveHours(hours: Int, isOpen: Bool) {
    let grant = SessionGrant(method: .provider, actor: "anna")
    let session = Session(grant: grant, address: "::1", startedAt: Int64(-hours * 3600), usedAt: 0)
    #expect(session.isOpen(at: 0) == isOpen)
  }

  @Test func aLinkOfTheOwnerWorksOnceUntilItExpiresOrIsDisplaced() {
    var links = OwnerLinks()
    let secrets = (0...OwnerLinks.countMaximum).map { _ in links.issue(expiringAt: 10) }
    let uses: [(link: Int, now: Int64)] = [(0, 0), (1, 10), (1, 10), (2, 11)]
    let results = uses.map { links.use(secrets[$0.link], at: $0.now) }
    #expect(results == [false, true, false, false])
  }
}
