import AdminGateway
import CommandLine
import Configuration
import Core
import Disk
package import EventLog
package import JSON
import KafkaGateway
package import Node

/// The requests and responses of the operations on the event log.
package enum LogAPI {
  // MARK: Topics

  package struct TopicRequest: Codable, Sendable {
    let topic: String

    package init(topic: String) { self.topic = topic }
  }

  package struct TopicSettingsRequest: Codable, Sendable {
    let topic: String
    /// Keys and values as in the section `topics` of the configuration.
    let settings: [String: JSONValue]
    /// For a creation: succeeds without a change if the topic exists.
    let ifMissing: Bool
    /// For a change: the tag of the settings on which it is based.
    package var ifMatch: String?
    /// For a change: allows settings after which a declared projection cannot be rebuilt.
    let acceptLoss: Bool

    package init(topic: String, _ change: TopicChange, ifMissing: Bool = false, acceptLoss: Bool = false) {
      self.topic = topic
      settings = Dictionary(uniqueKeysWithValues: change.texts.map { ($0.key, .string($0.text)) })
      self.ifMissing = ifMissing
      self.acceptLoss = acceptLoss
    }

    func change() throws -> TopicChange {
      let change: TopicChange
      do {
        change = try TopicChange(texts: settings.mapValues { $0.string ?? $0.text() })
      } catch {
        throw CommandFailure(.usage, "a value in settings \(error.phrase)")
      }
      guard change.texts.count == settings.count else {
        let known = TopicChange(TopicSettings()).texts.map(\.key).joined(separator: ", ")
        throw CommandFailure(.usage, "settings has an unknown key", hint: "known are \(known)")
      }
      return change
    }
  }

  package struct CreatedTopic: Codable, Sendable {
    package let isNew: Bool
    package let partitions: Int
  }

  package struct Topic: Codable, Sendable {
    package let topic: String
    package let id: String
    /// Sizes and durations are strings in the format of the configuration.
    package let settings: JSONValue

    init(_ description: TopicDescription) {
      topic = description.name.text
      id = description.id.description
      let members = TopicChange(description.settings).texts.map { key, text in
        JSONObject.Member(key: key, value: Int(text).map { .integer($0) } ?? .string(text))
      }
      settings = .object(JSONObject(members))
    }
  }

  package struct TopicDetails: Codable, Sendable {
    package struct Partition: Codable, Sendable {
      package let partition: Int
      package let firstOffset: Int64
      package let endOffset: Int64
    }

    package let topic: String
    package let id: String
    package let settings: JSONValue
    package let partitions: [Partition]
    package let consumers: [Consumer]
    /// Of the settings.
    let etag: String

    init(_ state: TopicState, _ consumers: [Consumer]) {
      let summary = Topic(state.topic)
      etag = state.topic.settings.tag.text
      topic = summary.topic
      id = summary.id
      settings = summary.settings
      self.consumers = consumers
      partitions = state.extents.map {
        Partition(partition: $0.index, firstOffset: $1.first.value, endOffset: $1.end.value)
      }
    }
  }

  // MARK: Consumers

  package struct Consumer: Codable, Sendable {
    package let consumer: String
    package let kind: String
    package let topic: String?
    package let partition: Int?
    package let position: Int64?
    package let lag: Int?
    /// In milliseconds since 1970.
    package let committedAt: Int64?
    package let state: String?
    package let members: Int?

    init(_ listed: ConsumerState) {
      consumer = listed.name
      kind = listed.kind
      topic = listed.partition?.topic.text
      partition = listed.partition?.index
      position = listed.position
      lag = listed.lag
      committedAt = listed.committedAt
      state = listed.state
      members = listed.members
    }
  }

  package struct Commit: Codable, Sendable {
    let consumer: String
    let topic: String
    let partition: Int?
    let position: String
    let isSnapshot: Bool
    /// Also moves a position of the node itself.
    package var force = false

    package init(consumer: String, topic: String, partition: Int, position: ReadBound, kind: ConsumerKind) {
      self.consumer = consumer
      self.topic = topic
      self.partition = partition
      self.position = position.text
      isSnapshot = kind == .snapshot
    }
  }

  package struct Position: Codable, Sendable {
    package let position: Int64
  }

  package struct ConsumerRemoval: Codable, Sendable {
    let consumer: String
    let topic: String?
    let partition: Int?
    /// Also removes positions of the node itself.
    package var force = false

    package init(consumer: String, topic: String?, partition: Int?) {
      self.consumer = consumer
      self.topic = topic
      self.partition = partition
    }
  }

  package struct RemovedPositions: Codable, Sendable {
    package let partitions: Int
  }

  // MARK: Cleanup

  package struct RetentionRequest: Codable, Sendable {
    let topic: String
    let force: Bool
    /// Ends a suspension by a repair or a restore first.
    package var resume: Bool?

    package init(topic: String, force: Bool) {
      self.topic = topic
      self.force = force
    }
  }

  package struct Retention: Codable, Sendable {
    package let topic: String
    package let partition: Int
    package let segmentsDeleted: Int
    package let bytesDeleted: Int
    package let firstOffset: Int64
    package let heldBackBy: String?
    package let segmentsHeldBack: Int
    package let bytesHeldBack: Int

    init(_ part: RetentionReport.Part) {
      topic = part.partition.topic.text
      partition = part.partition.index
      firstOffset = part.first.value
      segmentsDeleted = part.segments
      bytesDeleted = part.bytes
      heldBackBy = part.heldBack?.name.text
      segmentsHeldBack = part.heldBackSegments
      bytesHeldBack = part.heldBackBytes
    }
  }

  package struct Compaction: Codable, Sendable {
    package struct Totals: Codable, Sendable {
      package let segments: Int
      package let records: Int
      package let bytes: Int

      init(_ totals: CompactionReport.Totals) {
        segments = totals.segments
        records = totals.records
        bytes = totals.bytes
      }
    }

    package let topic: String
    package let partition: Int
    package let before: Totals
    package let after: Totals
    package let keys: Int
    package let compactedEnd: Int64
    package let heldBackBy: String?
    package let tombstonesHeldBack: Int
    package let isPartial: Bool

    init(_ part: CompactionReport.Part) {
      topic = part.partition.topic.text
      partition = part.partition.index
      before = Totals(part.before)
      after = Totals(part.after)
      keys = part.keys
      compactedEnd = part.compactedEnd.value
      isPartial = part.isPartial
      heldBackBy = part.heldBack?.name.text
      tombstonesHeldBack = part.heldBackTombstones
    }
  }

  // MARK: Records

  package struct Append: Codable, Sendable {
    let topic: String
    /// The partition of all records. Without it, the key decides.
    let partition: Int?
    /// Records without a key go to this partition, modulo the number of partitions.
    package var turn: Int?
    /// Responds before the records are durable.
    package var skipSync = false
    /// Refuses the records unless the first record gets this offset. A topic with several partitions also needs `partition`.
    package var expectedNext: Int64?

    package init(topic: String, partition: Int? = nil) {
      self.topic = topic
      self.partition = partition
    }
  }

  package struct Appended: Codable, Sendable {
    package struct Range: Codable, Sendable {
      package let partition: Int
      package let firstOffset: Int64
      package var nextOffset: Int64
      /// The position after the records, for `_after`.
      package var position: String
    }

    package let topic: String
    package var records = 0
    package var partitions: [Range] = []
    /// The topic's limit, in the response to a request without records.
    package var batchBytesMaximum: Int?

    package init(topic: String) { self.topic = topic }
  }

  package struct Selection: Codable, Sendable {
    let topic: String
    let partition: Int?
    let from: String?
    let to: String?
    /// Without `from`, the number of offsets before the end of each partition to begin at.
    package var last: Int?
    package var limit: Int?
    /// A search that the records must match.
    package var filter: String?
    package var follow = false
    /// Shows events as the bytes that are stored.
    package var undecoded = false

    package init(topic: String, partition: Int? = nil, from: ReadBound? = nil, to: ReadBound? = nil) {
      self.topic = topic
      self.partition = partition
      self.from = from?.text
      self.to = to?.text
    }
  }

  package struct Export: Codable, Sendable {
    let topic: String
    let partition: Int?
    let from: String?
    let to: String?

    package init(topic: String, partition: Int? = nil, from: ReadBound? = nil, to: ReadBound? = nil) {
      self.topic = topic
      self.partition = partition
      self.from = from?.text
      self.to = to?.text
    }
  }

  package struct Import: Codable, Sendable {
    let topic: String
    let create: Bool
    let byKey: Bool
    let acceptLoss: Bool?

    package init(topic: String, create: Bool, byKey: Bool, acceptLoss: Bool) {
      self.topic = topic
      self.create = create
      self.byKey = byKey
      self.acceptLoss = acceptLoss ? true : nil
    }
  }

  package struct Imported: Codable, Sendable {
    package let topic: String
    package let appended: Int
    package let alreadyThere: Int
  }

  // MARK: Inspection

  package struct StatisticsRequest: Codable, Sendable {
    let topic: String?
    let partition: Int?
    let segments: Bool
    let keys: Bool

    package init(topic: String?, partition: Int?, segments: Bool, keys: Bool) {
      self.topic = topic
      self.partition = partition
      self.segments = segments
      self.keys = keys
    }
  }

  package struct Statistics: Codable, Sendable {
    package let topic: String
    package let partition: Int
    /// The first offset of a segment; null for the whole partition.
    package let segment: Int64?
    package let records: Int
    package let keyed: Int
    package let keys: Int?
    package let tombstones: Int
    package let batches: Int
    package let bytes: Int
    package let recordBytes: Int
    package let recordBytesStored: Int
    package let firstOffset: Int64?
    package let lastOffset: Int64?
    package let firstTimestamp: Int64?
    package let lastTimestamp: Int64?
    package let damage: String?

    init(_ counts: RecordCounts, of id: PartitionID, segment: Int64? = nil, damage: Corruption? = nil) {
      topic = id.topic.text
      partition = id.index
      self.segment = segment
      self.damage = damage?.description
      records = counts.records
      keyed = counts.keyed
      keys = counts.keys
      tombstones = counts.tombstones
      batches = counts.batches
      bytes = counts.bytes
      recordBytes = counts.recordBytes
      recordBytesStored = counts.recordBytesStored
      firstOffset = counts.firstOffset
      lastOffset = counts.lastOffset
      firstTimestamp = counts.firstTimestamp
      lastTimestamp = counts.lastTimestamp
    }
  }

  package struct VerificationRequest: Codable, Sendable {
    let topic: String?
    let partition: Int?
    let batchesOnly: Bool

    package init(topic: String?, partition: Int?, batchesOnly: Bool) {
      self.topic = topic
      self.partition = partition
      self.batchesOnly = batchesOnly
    }
  }

  package struct Dump: Codable, Sendable {
    let topic: String
    let partition: Int?
    /// The base offset of the only segment to dump.
    let segment: Int64?
    /// Includes the records of each batch.
    package var records = false
    /// Includes the bytes of each batch header.
    package var hex = false
    /// Responds with lines of `DumpText`, instead of an object for each part of a file.
    package var text = false

    package init(topic: String, partition: Int? = nil, segment: Int64? = nil) {
      self.topic = topic
      self.partition = partition
      self.segment = segment
    }
  }

  /// The next lines of a dump for people.
  package struct DumpText: Codable, Sendable {
    package let text: String
  }

  package struct Issue: Codable, Sendable {
    package let severity: String
    package let topic: String
    package let partition: Int
    package let file: String
    package let position: Int?
    package let expected: String
    package let found: String
    package let text: String

    package init(_ issue: VerificationIssue, in id: PartitionID) {
      severity = issue.severity.rawValue
      topic = id.topic.text
      partition = id.index
      file = issue.file.string
      position = issue.position
      expected = issue.expected
      found = issue.found
      text = issue.description
    }
  }

  package struct Verification: Codable, Sendable {
    package struct Summary: Codable, Sendable {
      package let topic: String
      package let partition: Int
      package let damaged: Bool
      package let firstOffset: Int64
      package let endOffset: Int64
      package let records: Int
      package let batches: Int
      package let bytes: Int
      package let segments: Int
      /// The number of issues, of which only the first are listed.
      package let findings: Int
      package let wasLive: Bool
    }

    package let summary: Summary
    package let issues: [Issue]

    init(_ report: VerificationReport) {
      summary = Summary(
        topic: report.partition.topic.text, partition: report.partition.index, damaged: report.isDamaged,
        firstOffset: report.extent.first.value, endOffset: report.extent.end.value, records: report.records,
        batches: report.batches, bytes: report.bytes, segments: report.segments,
        findings: report.issues.count + report.issuesOmitted, wasLive: report.wasLive)
      issues = report.issues.map { Issue($0, in: report.partition) }
    }
  }
}
