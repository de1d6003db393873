import Runtime
import Testing

@Suite struct MemoryBudgetTests {
  @Test func eachUserGetsHalfOfWhatTheOthersLeave() {
    let budget = MemoryBudget(bytesMaximum: 800, uncountedBytes: 0)
    var held: [MemoryBudget.Reservation] = []
    let rows: [(user: String?, share: Int)] = [("a", 400), ("b", 200), ("", 100), (nil, 100)]
    for (user, share) in rows {
      let reservation = MemoryBudget.Reservation(budget, user: user)
      #expect(!reservation.tryResize(to: share + 1) && reservation.tryResize(to: share), "\(share)")
      #expect(
        reservation.hasCapacity && !MemoryBudget.Reservation(budget, user: user).hasCapacity, "\(share)")
      held.append(reservation)
    }
    #expect(held[0].tryResize(to: 399))
    held = []
    #expect(MemoryBudget.Reservation(budget, user: "a").availableBytes == 800)
  }

  @Test func smallMessagesAreNotCounted() {
    let reservation = MemoryBudget.Reservation(MemoryBudget(bytesMaximum: 1), user: "a")
    #expect(reservation.tryResize(to: MemoryBudget.smallMessageBytes) && reservation.bytes == 0)
    #expect(!reservation.tryResize(to: MemoryBudget.smallMessageBytes + 1))
  }
}
