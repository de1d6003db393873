import Runtime
import Testing

@testable import KafkaGateway

@Suite struct TransactionGateTests {
  @Test(arguments: [
    ("c", "read", 400, false, false), ("c", "read", 400, true, true), ("c", "other", 400, false, true),
    ("b", "read", 400, false, true), ("c", "read", 1300, false, true),
  ])
  func onlyANewTransactionWaitsForARecentOverlap(
    id: String, topic: String, time: Int, hasEnded: Bool, enters: Bool
  ) {
    var gate = TransactionGate()
    gate.readers = ["read": ["projection:p"]]
    func enter(_ id: String, _ topic: String, at milliseconds: Int) -> Bool {
      gate.enter(id, topics: [topic], now: MonotonicInstant(nanoseconds: UInt64(milliseconds) * 1_000_000))
    }
    let overlapping = [enter("a", "read", at: 0), enter("b", "read", at: 300)]
    gate.leave("a")
    if hasEnded { gate.leave("b") }
    let entered = enter(id, topic, at: time)
    #expect(overlapping == [true, true] && entered == enters)
  }
}
