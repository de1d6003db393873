import KafkaProtocol
import Testing

@testable import KafkaGateway

@Suite struct ProducerTransactionTests {
  private static let partition = TopicPartition(topic: "t", partition: 0)
  private static let week: Int64 = 7 * 86_400_000

  /// A transaction of producer 7 that has reached a status at the time 0, with a timeout of a second.
  private func transaction(_ status: ProducerTransaction.Status) -> ProducerTransaction {
    var state = ProducerTransaction(id: "id", producerID: 7, timeoutMs: 1000, now: 0)
    if status != .empty { _ = state.add([Self.partition], now: 0) }
    if status == .empty || status == .ongoing { return state }
    state.decide(committing: status == .prepareCommit || status == .completeCommit, now: 0)
    if state.status != status { state.complete(now: 0) }
    #expect(state.status == status)
    return state
  }

  /// The steps for a commit and for an abort.
  @Test(
    arguments: [
      (.empty, "refused refused"), (.ongoing, "decide decide"), (.prepareCommit, "done refused"),
      (.completeCommit, "done refused"), (.prepareAbort, "refused done"), (.completeAbort, "refused done"),
    ] as [(ProducerTransaction.Status, String)])
  func anOutcomeIsDecidedOnce(status: ProducerTransaction.Status, expected: String) {
    let steps = [true, false].map { committing in
      switch transaction(status).end(committing: committing) {
      case .decide: "decide"
      case .done: "done"
      case .refused(let error): error == .invalidTransactionState ? "refused" : "\(error)"
      }
    }
    #expect(steps.joined(separator: " ") == expected)
  }

  @Test(arguments: ProducerTransaction.Status.allCases)
  func onlyOpenTransactionsTimeOutAndOnlyEndedOnesExpire(status: ProducerTransaction.Status) {
    let state = transaction(status)
    #expect(!state.hasTimedOut(now: 1000) && state.hasTimedOut(now: 1001) == (status == .ongoing))
    let hasEnded = [.empty, .completeCommit, .completeAbort].contains(status)
    #expect(!state.hasExpired(now: Self.week) && state.hasExpired(now: Self.week + 1) == hasEnded)
  }

  @Test func furtherPartitionsDoNotExtendTheTimeout() {
    var state = transaction(.ongoing)
    let other = TopicPartition(topic: "t", partition: 1)
    let isStored = [state.add([Self.partition], now: 900), state.add([other], now: 900)]
    #expect(isStored == [false, true] && state.partitions == [Self.partition, other])
    #expect(state.hasTimedOut(now: 1001))
  }

  @Test(
    arguments: [(0, 7, 1), (Int16.max - 2, 7, Int16.max - 1), (Int16.max - 1, 8, 0)]
      as [(Int16, Int64, Int16)])
  func theLastEpochGivesANewProducerID(epoch: Int16, producerID: Int64, next: Int16) throws {
    var stored = transaction(.completeCommit).stored
    stored.producerEpoch = epoch
    var state = try #require(ProducerTransaction(id: "id", stored))
    state.begin(newProducerID: 8, timeoutMs: 1000, now: 1)
    #expect(state.validate(producerID: producerID, epoch: next) == nil && state.status == .empty)
    #expect(
      state.validate(producerID: 7, epoch: epoch)
        == (producerID == 7 ? .producerFenced : .invalidProducerIDMapping))
  }

  @Test(arguments: ProducerTransaction.Status.allCases)
  func theStoredFormHasTheWholeState(status: ProducerTransaction.Status) throws {
    let state = transaction(status)
    let decoded = try #require(try TransactionLogValue(decoding: state.stored.encoded(version: 0)))
    let restored = try #require(ProducerTransaction(id: "id", decoded))
    #expect(restored.status == status && restored.partitions == state.partitions)
    #expect((restored.producerID, restored.epoch, restored.timeoutMs) == (7, 0, 1000))
    #expect((restored.startedAt, restored.updatedAt) == (state.startedAt, state.updatedAt))
  }

  @Test func offsetsThatWereRepeatedOrGivenUpAreNotAdmittedLater() {
    var connections = ProducerConnections(initializedOn: 0)
    let repeated = [1, 2, 2, 1, 2].map { connections.admitOffsets(on: $0) }
    #expect(repeated == [true, false, true, false, true])
    let givenUp = [
      connections.admitAddition(on: 0, ofOffsets: true), connections.admitEnd(on: 0),
      connections.admitOffsets(on: 2),
    ]
    #expect(givenUp == [true, true, false])
  }

  @Test func statesThatNoCoordinatorWritesAreRefused() {
    let changes: [(inout TransactionLogValue) -> Void] = [
      { $0.status = 6 }, { $0.producerID = -1 }, { $0.producerEpoch = -1 },
      { $0.partitions?[0].partitionIDs = [-1] },
    ]
    for (index, change) in changes.enumerated() {
      var stored = transaction(.ongoing).stored
      change(&stored)
      #expect(ProducerTransaction(id: "id", stored) == nil, "change \(index)")
    }
  }
}
