package import Core
import EventLog
import LibP2P
package import LogReplication
import Protobuf
package import Runtime

/// The log that a Kafka cluster has under one prefix, and the nodes that use it.
package struct Installation: Hashable, Sendable {
  package enum Phase: Hashable, Sendable {
    case open, importing, closed
  }

  package let cluster: UUID
  package var phase: Phase
  package var leadership: Leadership
  /// The time at which the log came to the Kafka cluster.
  package let began: Timestamp
  /// The key files of the nodes, encrypted with a secret that Kafka does not have.
  package var sealedKeys: ByteBuffer

  /// The time is kept in whole seconds.
  package init(cluster: UUID, phase: Phase, leadership: Leadership, began: Timestamp, sealedKeys: ByteBuffer)
  {
    self.sealedKeys = sealedKeys
    self.cluster = cluster
    self.phase = phase
    self.leadership = leadership
    self.began = Timestamp(seconds: began.seconds, nanoseconds: 0) ?? began
  }
}

/// The part of a partition that the Kafka cluster has. Schemas/varve/kafka_log.proto explains the fields.
struct PartitionBounds: Hashable, Sendable {
  var topicID: UUID
  var first: Int64 = 0
  var end: Int64 = 0
  var kafkaFirst: Int64 = 0
  var kafkaEnd: Int64 = 0
  var epoch: Int32 = 0
  var deletedBefore: Int64 = 0
  var sparseEnd: Int64 = 0
  var purgedEnd: Int64 = 0
  var endsInGap = false
  var omitted: Int64 = 0
  var totals = RunningTotals()
  var producersEnd: Int64 = 0
  var partCounts: [UInt32] = []
  var isShared = false

  /// True if Kafka compacts the topic, or once did.
  var isCompacted: Bool { sparseEnd == .max }
}

/// A record of the topic `varve.leader`. Kafka compacts it, so each record has the whole state of its key.
enum LeaderRecord: Hashable, Sendable {
  case installation(Installation)
  case heartbeat(successor: PeerID?)
  case bounds(PartitionID, PartitionBounds?)
  /// The bounds after a commit of the writer of a shared partition.
  case end(PartitionID, PartitionBounds?)
  case announcement(PeerID, HostPort?)
  /// A read barrier. Only its offset matters, so readers skip it.
  case barrier

  static let topic = "varve.leader"
  /// The range of valid offsets. It leaves space to add the length of any batch.
  static let offsets: ClosedRange<Int64> = 0...1 << 60
  private static let boundsPrefix = "bounds/"
  private static let endPrefix = "end/"
  private static let announcementPrefix = "announcement/"

  func encoded() throws -> Record {
    func record(_ key: String, _ message: (any Message)?) throws -> Record {
      Record(key: ByteBuffer(key), value: try message?.serializedBytes())
    }
    switch self {
    case .installation(let installation): return try record("installation", installation.message())
    case .barrier: return Record(key: ByteBuffer("barrier"), value: ByteBuffer())
    case .heartbeat(let successor):
      var message = Varve_KafkaLog_V1_Heartbeat()
      message.successor = successor?.description ?? ""
      return try record("heartbeat", message)
    case .bounds(let partition, let bounds):
      return try record(Self.boundsPrefix + partition.description, bounds?.message)
    case .end(let partition, let bounds):
      return try record(Self.endPrefix + partition.description, bounds?.message)
    case .announcement(let node, let address):
      let message = address.map { address in
        var message = Varve_KafkaLog_V1_Announcement()
        message.host = address.host
        message.port = UInt32(address.port)
        return message
      }
      return try record(Self.announcementPrefix + node.description, message)
    }
  }

  /// Parses a record; nil for a record of a later release or of another program. Throws only for a malformed
  /// record that the log depends on.
  init?(_ record: Record) throws {
    guard let key = record.key.flatMap({ String(validating: $0) }) else { return nil }
    if key == "installation", let value = record.value {
      self = .installation(try Installation(Varve_KafkaLog_V1_Installation(serializedBytes: value)))
    } else if key == "heartbeat", let value = record.value {
      self = .heartbeat(
        successor: try? PeerID(parsing: Varve_KafkaLog_V1_Heartbeat(serializedBytes: value).successor))
    } else if let prefix = [Self.boundsPrefix, Self.endPrefix].first(where: key.hasPrefix) {
      guard let partition = PartitionID(directoryName: String(key.dropFirst(prefix.count))) else {
        return nil
      }
      let bounds = try record.value.map { try PartitionBounds(Varve_KafkaLog_V1_Bounds(serializedBytes: $0)) }
      self = prefix == Self.endPrefix ? .end(partition, bounds) : .bounds(partition, bounds)
    } else if key.hasPrefix(Self.announcementPrefix),
      let node = try? PeerID(parsing: String(key.dropFirst(Self.announcementPrefix.count)))
    {
      self = .announcement(node, record.value.flatMap(Self.address(in:)))
    } else {
      return nil
    }
  }

  private static func address(in value: ByteBuffer) -> HostPort? {
    guard let message = try? Varve_KafkaLog_V1_Announcement(serializedBytes: value),
      let port = UInt16(exactly: message.port), Roster.Node.firstPorts.contains(port),
      (1...255).contains(message.host.utf8.count)
    else { return nil }
    return HostPort(host: message.host, port: port)
  }

  fileprivate static func malformed(_ what: String) -> ReplicationError {
    ReplicationError("\(topic) has an invalid record: \(what)")
  }
}

extension Installation {
  fileprivate init(_ message: Varve_KafkaLog_V1_Installation) throws {
    let phase: Phase =
      switch message.phase {
      case .open: .open
      case .importing: .importing
      case .closed: .closed
      default: throw ReplicationError.newerRelease
      }
    guard let began = Timestamp(seconds: message.began, nanoseconds: 0) else {
      throw LeaderRecord.malformed("time")
    }
    self.init(
      cluster: try UUID(field: message.cluster), phase: phase,
      leadership: try Leadership(encoded: message.leadership), began: began, sealedKeys: message.sealedKeys)
  }

  fileprivate func message() throws -> Varve_KafkaLog_V1_Installation {
    var message = Varve_KafkaLog_V1_Installation()
    message.phase = phase == .open ? .open : phase == .importing ? .importing : .closed
    message.cluster = cluster.field
    message.leadership = try leadership.encoded()
    message.began = began.seconds
    message.sealedKeys = sealedKeys
    return message
  }
}

extension PartitionBounds {
  fileprivate init(_ message: Varve_KafkaLog_V1_Bounds) throws {
    self.init(
      topicID: try UUID(field: message.topicID), first: message.first, end: message.end,
      kafkaFirst: message.kafkaFirst, kafkaEnd: message.kafkaEnd, epoch: message.epoch,
      deletedBefore: message.deletedBefore, sparseEnd: message.sparseEnd, purgedEnd: message.purgedEnd,
      endsInGap: message.endsInGap, omitted: message.omitted,
      totals: RunningTotals(
        bytes: message.totalBytes, latest: message.latestTimestamp, excess: message.timestampExcess),
      producersEnd: message.producersEnd, partCounts: message.partCounts, isShared: message.isShared)
    guard
      [first, end, kafkaFirst, kafkaEnd, deletedBefore, purgedEnd, omitted, totals.bytes].allSatisfy(
        LeaderRecord.offsets.contains), first <= end, kafkaFirst <= kafkaEnd, epoch >= 0, sparseEnd >= 0,
      [0, RecordSplitter.keyGroups].contains(partCounts.count),
      partCounts.allSatisfy({ $0 <= RecordSplitter.partsMaximum })
    else { throw LeaderRecord.malformed("bounds") }
  }

  fileprivate var message: Varve_KafkaLog_V1_Bounds {
    var message = Varve_KafkaLog_V1_Bounds()
    message.topicID = topicID.field
    message.first = first
    message.end = end
    message.epoch = epoch
    message.kafkaFirst = kafkaFirst
    message.kafkaEnd = kafkaEnd
    message.deletedBefore = deletedBefore
    message.sparseEnd = sparseEnd
    message.purgedEnd = purgedEnd
    message.endsInGap = endsInGap
    message.producersEnd = producersEnd
    message.omitted = omitted
    message.timestampExcess = totals.excess
    message.totalBytes = totals.bytes
    message.latestTimestamp = totals.latest
    message.partCounts = partCounts
    message.isShared = isShared
    return message
  }
}
