import Core
import Testing

@testable import EventLog
@testable import KafkaLog

@Suite struct CacheTests {
  @Test func aNodeSkipsOnlyWhatALeaderCanDoWithout() {
    func start(_ own: Range<Int64>, cache: Int? = 1000, _ change: (inout PartitionBounds) -> Void = { _ in })
      -> CacheStart
    {
      var bounds = PartitionBounds(topicID: .zero, first: 10, end: 20, totals: RunningTotals(bytes: 500))
      change(&bounds)
      let local = ReplicaProgress(
        first: own.lowerBound, end: own.upperBound, highWatermark: own.upperBound,
        epochs: LeaderEpochCheckpoint())
      return CacheStart(local, bounds, cacheBytes: cache)
    }
    let rows: [(CacheStart, CacheStart)] = [
      (start(0..<0), .skip), (start(0..<0) { $0.producersEnd = 10 }, .skip),
      (start(0..<0) { $0.producersEnd = 11 }, .whole), (start(0..<0) { $0.sparseEnd = 11 }, .whole),
      (start(0..<0, cache: 2000), .whole), (start(0..<0, cache: nil), .whole), (start(10..<15), .whole),
      (start(12..<15), .partial), (start(12..<15, cache: nil), .refill),
      (start(12..<15, cache: nil) { $0.deletedBefore = 12 }, .whole),
    ]
    for (index, row) in rows.enumerated() { #expect(row.0 == row.1, "row \(index)") }
  }

  @Test func smallPartitionsStayWholeAndLargeOnesShareTheRest() {
    #expect(EventLog.share(of: 100, among: [10, 90]) == nil)
    #expect(EventLog.share(of: 100, among: [500, 10, 60]) == 45)
  }

  @Test func aSearchDoesNotPassOverRecordsThatKafkaHasLost() {
    var search = StampSearch(PartitionBounds(topicID: .zero, end: 100, kafkaEnd: 100)) { $0.offset < 20 }
    search.floor = 50
    while let next = search.next {
      search.take(StampSearch.Probe(kafka: next...next, offset: next, totals: RunningTotals()))
    }
    #expect(search.place.kafka == 0 && search.place.offset == 0)
  }
}
