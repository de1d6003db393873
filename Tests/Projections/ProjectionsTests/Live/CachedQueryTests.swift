import AccountsDomain
import Projections
import Testing

@Suite struct CachedQueryTests {
  @Test func aQueryRunsAgainOnlyAfterAChange() async throws {
    try await EngineFixture().withAccounts { accounts, _ in
      let cached = CachedQuery<Int>()
      var runs = 0
      func value() async -> Int {
        await cached.value(in: accounts) {
          runs += 1
          return runs
        }
      }
      #expect(await value() == 1)
      #expect(await value() == 1)
      let opened = try await accounts.submit(.open("a", balance: 5))
      _ = try await accounts.balances(atLeast: opened.position)
      #expect(await value() == 2)
      #expect(await value() == 2)
      cached.invalidate()
      #expect(await value() == 3)
    }
  }
}
