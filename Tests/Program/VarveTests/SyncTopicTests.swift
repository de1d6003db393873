// The topic of the sync server's domain as a node makes it.

import CommandLine
import Disk
import EventLog
import Node
import Projections
import Runtime
import Sync
import TestKit
import Testing

@testable import Commands

@Suite("The topic of sync") struct SyncTopicTests {
  private func withLog(_ body: (EventLog) async throws -> Void) async throws {
    let folder = try TemporaryFolder()
    defer { withExtendedLifetime(folder) {} }
    try await TestKit.withLog(at: folder.path("log"), body)
  }

  @Test func itIsMadeWithRoomForAPush() async throws {
    try await withLog { log in
      let domain = try SyncDomain()
      for _ in 0..<2 { try await log.prepareTopic(of: domain) }
      let settings = try log.topic(domain.topic).settings
      #expect(settings.recordBytesMaximum > SyncLimits.receivedFrameBytesMaximum)
      #expect(settings.batchBytesMaximum > settings.recordBytesMaximum)
    }
  }

  @Test func limitsOfAnExistingTopicAreRaised() async throws {
    try await withLog { log in
      let domain = try SyncDomain()
      _ = try await log.createTopic(domain.topic, TopicSettings())
      try await log.prepareTopic(of: domain)
      #expect(try log.topic(domain.topic).settings == domain.topicSettings)
    }
  }

  @Test func aTopicThatForgetsEventsIsRefused() async throws {
    try await withLog { log in
      let domain = try SyncDomain()
      var settings = TopicSettings()
      settings.retentionBytes = 1 << 30
      _ = try await log.createTopic(domain.topic, settings)
      let failure = await #expect(throws: EngineError.self) {
        try await log.prepareTopic(of: domain)
      }
      #expect(failure?.description == "the topic sync has a retention limit but must keep all events")
    }
  }
}
