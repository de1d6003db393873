import Core
import SimulatedDisk
import Testing

@testable import EventLog

@Suite struct TopicTimelineTests {
  private static let topicID = UUID(high: 0, low: 1)

  /// The last of the timelines 1, 2, 3 and so on, each of which continues its predecessor at some ends.
  private func timeline(after losses: [[Int64]]) throws -> TopicTimeline {
    var timeline = TopicTimeline(ofNewTopic: Self.topicID)
    for ends in losses {
      let id = try #require(TopicTimeline.ID(value: timeline.id.value + 1))
      timeline = TopicTimeline(id, after: timeline, at: ends, time: 0)
    }
    return timeline
  }

  @Test func readerGoesBackToTheLastSharedRecord() throws {
    let many = [[Int64]](repeating: [5], count: TopicTimeline.ancestorsMaximum + 1)
    let cases: [(losses: [[Int64]], origin: Int, partition: Int, expected: Int64)] = [
      ([], 1, 0, 9), ([[5]], 2, 0, 9), ([[5]], 1, 0, 5), ([[9]], 1, 0, 9), ([[5, 7]], 1, 1, 7),
      ([[5], [8]], 1, 0, 5), ([[5], [8]], 2, 0, 8), ([[5], [3]], 1, 0, 3), ([[.max], [3]], 1, 0, 3),
      // A partition that was lost as a whole, another restore of the same backup, and the limit of ancestors.
      ([[5]], 1, 1, 0), ([[5]], 99, 0, 0), (many, 1, 0, 0), (many, 2, 0, 5),
    ]
    for (losses, origin, partition, expected) in cases {
      let present = try timeline(after: losses)
      let id = try #require(TopicTimeline.ID(value: origin))
      #expect(present.resumption(of: 9, in: partition, from: id) == expected, "\(losses) from \(origin)")
      #expect(TopicTimeline(present.event, of: Self.topicID) == present)
    }
  }

  @Test(arguments: ["", "00000000", "1", "0000000A", "+000000a", "100000001"])
  func idHasOneSpelling(_ text: String) {
    #expect(TopicTimeline.ID(text[...]) == nil)
    #expect(TopicTimeline.ID("0000000a")?.value == 10)
  }

  @Test func markBeginsOneTimelineOfItsTopic() async throws {
    let fixture = try LogFixture()
    let marked = try TopicName("marked")
    let other = try TopicName("other")
    try await fixture.withLog { log in
      for name in [marked, other] { try await log.createTopic(name).partitions[0].append(Record("kept")) }
    }
    let marks = TopicTimelineMarks(in: fixture.path, files: fixture.files)
    try marks.place(beforeRepairOf: marked)
    for count in 2...3 {
      try await fixture.withLog { log in
        let topic = try await log.alterTopic(marked) { $0.partitions = count }
        try await topic.partitions[0].append(Record("new"))
        #expect(topic.timeline.resumption(of: 2, in: 0, from: topic.firstTimeline) == 1)
        #expect(topic.timeline.event.ancestors.count == 1 && topic.partitions[0].leaderEpoch == 1)
        #expect(log.timeline(of: other)?.beganAt == 0)
      }
    }
  }
}
