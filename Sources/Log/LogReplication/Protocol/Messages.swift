public import Core
public import EventLog
import LibP2P
import Protobuf
import Runtime

public typealias ProbeMessage = Varve_Replication_V1_Probe
public typealias FollowMessage = Varve_Replication_V1_Follow
public typealias StartMessage = Varve_Replication_V1_Start
public typealias AppendMessage = Varve_Replication_V1_Append
public typealias AcknowledgeMessage = Varve_Replication_V1_Acknowledge
public typealias FetchMessage = Varve_Replication_V1_Fetch
public typealias CopyMessage = Varve_Replication_V1_Copy
typealias PrepareMessage = Varve_Replication_V1_Prepare

/// The names and limits of the protocols between nodes.
enum ReplicationProtocol {
  static let probe = "/varve/probe/1"
  static let replicate = "/varve/replicate/1"
  static let fetch = "/varve/fetch/1"
  static let prepare = "/varve/prepare/1"

  /// The maximum size of a message that lists partitions.
  static let listBytesMaximum = 64 << 20
  /// The size at which an `Append` takes no further batches.
  static let appendBytes = 4 << 20
  static let appendBytesMaximum = RecordLimits.batchBytesMaximum + listBytesMaximum
  /// The maximum number of unacknowledged messages. With two messages in flight, the leader reads the next
  /// message while the follower syncs.
  static let unacknowledgedMaximum = 2
  /// The maximum number of unsent acknowledgements. A follower ends the stream of a leader that leaves this
  /// many unread.
  static let unsentMaximum = 64
}

/// A failure of the replication, with its explanation for an operator.
public struct ReplicationError: Error, Hashable, Sendable, CustomStringConvertible {
  public let description: String

  public init(_ description: String) { self.description = description }

  public static let newerRelease = ReplicationError(
    "a newer release of Varve has written the cluster's state; upgrade this node")

  package static let recovered = ReplicationError("a partition was recovered, so the copying begins again")

  package static func malformed(_ what: String) -> ReplicationError {
    ReplicationError("another node sent an invalid \(what)")
  }
}

// The conversions below check the range of every number that another node has sent.

extension UUID {
  package init(field bytes: ByteBuffer) throws {
    guard let id = UUID(bytes: bytes.readable) else { throw ReplicationError.malformed("UUID") }
    self = id
  }

  package var field: ByteBuffer {
    var bytes = ByteBuffer(capacity: 16)
    append(to: &bytes)
    return bytes
  }
}

/// Validates an offset from another node. The upper bound leaves space to add the length of any batch.
private func offset(_ value: Int64) throws -> Int64 {
  guard (0...LogOffset.maximum.value).contains(value) else { throw ReplicationError.malformed("offset") }
  return value
}

extension PartitionKey {
  init(_ message: Varve_Replication_V1_PartitionKey) throws {
    self.init(topic: try UUID(field: message.topicID), index: Int(message.index))
  }

  var message: Varve_Replication_V1_PartitionKey {
    var message = Varve_Replication_V1_PartitionKey()
    message.topicID = topic.field
    message.index = UInt32(index)
    return message
  }
}

extension [PartitionKey: Int64] {
  public init(_ positions: [Varve_Replication_V1_Position]) throws {
    self.init(try positions.map { (try PartitionKey($0.partition), try offset($0.offset)) }) { _, last in last
    }
  }

  var positions: [Varve_Replication_V1_Position] {
    map { partition, offset in
      var position = Varve_Replication_V1_Position()
      position.partition = partition.message
      position.offset = offset
      return position
    }
  }
}

extension FollowMessage {
  init(_ record: ReplicaRecord, _ partitions: [PartitionKey: Partition]) {
    self.init()
    cluster = record.cluster.field
    generation = record.generation.field
    replica = record.replica.field
    epoch = record.epoch
    knownFormat = Leadership.newestFormat
    self.partitions = partitions.map { key, partition in
      var message = Varve_Replication_V1_FollowerPartition()
      let state = FollowerPartition(partition.progress)
      message.partition = key.message
      message.end = state.end
      message.lastEpoch = state.lastEpoch
      message.highWatermark = state.highWatermark
      message.purgedEnd = state.purgedEnd
      message.deletedBefore = state.deletedBefore
      message.epochs = state.epochs.message
      message.isStopped = partition.status != .open
      return message
    }
  }

  public func states() throws -> [PartitionKey: FollowerPartition] {
    var states: [PartitionKey: FollowerPartition] = [:]
    for message in partitions {
      var state = FollowerPartition(
        end: try offset(message.end), lastEpoch: message.lastEpoch,
        highWatermark: try offset(min(message.highWatermark, message.end)),
        purgedEnd: try offset(message.purgedEnd))
      state.deletedBefore = try offset(min(message.deletedBefore, state.highWatermark))
      state.epochs = try LeaderEpochCheckpoint(message.epochs)
      state.isStopped = message.isStopped
      states[try PartitionKey(message.partition)] = state
    }
    return states
  }
}

extension LeaderEpochCheckpoint {
  init(_ message: Varve_Replication_V1_Epochs) throws {
    self.init(entries: zip(message.epochs, message.offsets).map { Entry(epoch: $0, startOffset: $1) })
    guard message.epochs.count == message.offsets.count, isOrdered else {
      throw ReplicationError.malformed("list of epochs")
    }
  }

  var message: Varve_Replication_V1_Epochs {
    var message = Varve_Replication_V1_Epochs()
    message.epochs = entries.map(\.epoch)
    message.offsets = entries.map(\.startOffset)
    return message
  }
}

/// The part of an `Append` for one partition.
public struct AppendPart: Sendable {
  let partition: PartitionKey
  var reset: PartitionReset?
  var update = PartitionUpdate()

  /// The end of the follower's partition after this part; nil if the end does not change.
  func end() throws -> Int64? {
    try update.batches.withReadableBytes { bytes in
      var end = update.segmentBase ?? reset?.start
      var position = 0
      while position < bytes.count {
        let header = try RecordBatchHeader(parsing: UnsafeRawBufferPointer(rebasing: bytes[position...]))
        end = try offset(header.nextOffset)
        position = position + header.totalBytes
      }
      return end
    }
  }

  init(_ partition: PartitionKey) { self.partition = partition }

  public init(_ message: Varve_Replication_V1_PartitionUpdate) throws {
    partition = try PartitionKey(message.partition)
    if message.hasReset {
      reset = PartitionReset(
        start: try offset(message.reset.start), purgedEnd: try offset(message.reset.purgedEnd),
        epochs: try LeaderEpochCheckpoint(message.reset.epochs))
    }
    update.batches = message.batches
    if message.hasSegmentBase { update.segmentBase = try offset(message.segmentBase) }
    if message.hasEpochs { update.epochs = try LeaderEpochCheckpoint(message.epochs) }
    update.highWatermark = try offset(message.highWatermark)
    update.deletedBefore = try offset(message.deletedBefore)
    _ = try end()
    if message.gaps.isEmpty { return }
    let bounds = try message.gaps.map { LogOffset(try offset($0)) }
    guard bounds.count.isMultiple(of: 2), bounds.count <= 2 * KnownGaps.rangesMaximum,
      bounds == bounds.sorted()
    else {
      throw ReplicationError.malformed("list of gaps")
    }
    update.gaps = KnownGaps(stride(from: 0, to: bounds.count, by: 2).map { bounds[$0]..<bounds[$0 + 1] })
  }

  var message: Varve_Replication_V1_PartitionUpdate {
    var message = Varve_Replication_V1_PartitionUpdate()
    message.partition = partition.message
    message.batches = update.batches
    message.highWatermark = update.highWatermark
    message.deletedBefore = update.deletedBefore
    if let base = update.segmentBase { message.segmentBase = base }
    if let epochs = update.epochs { message.epochs = epochs.message }
    message.gaps = update.gaps?.ranges.flatMap { [$0.lowerBound.value, $0.upperBound.value] } ?? []
    if let reset {
      message.reset.start = reset.start
      message.reset.purgedEnd = reset.purgedEnd
      message.reset.epochs = reset.epochs.message
    }
    return message
  }
}

extension FetchMessage {
  init(_ range: Range<Int64>, of key: PartitionKey, generation: UUID) {
    self.init()
    self.generation = generation.field
    partition = key.message
    start = range.lowerBound
    end = range.upperBound
  }

  public func range() throws -> Range<Int64> { try offset(start)..<offset(max(start, end)) }
}

extension PartitionCopy {
  public init(_ message: CopyMessage) throws {
    let update = try AppendPart(message.update).update
    self.init(
      progress: ReplicaProgress(
        first: try offset(min(message.first, message.end)), end: try offset(message.end),
        highWatermark: update.highWatermark,
        purgedEnd: try offset(message.purgedEnd), epochs: update.epochs ?? LeaderEpochCheckpoint()))
    batches = update.batches
    segmentBase = update.segmentBase
    gaps = update.gaps ?? KnownGaps.none
  }

  var message: CopyMessage {
    // The partition's key is a placeholder, because the receiver knows which partition it has requested.
    var part = AppendPart(.topicList)
    var message = CopyMessage()
    part.update.batches = batches
    part.update.segmentBase = segmentBase
    part.update.gaps = gaps
    part.update.epochs = progress.epochs
    part.update.highWatermark = progress.highWatermark
    message.update = part.message
    message.first = progress.first
    message.end = progress.end
    message.purgedEnd = progress.purgedEnd
    return message
  }
}

extension Leadership {
  /// The maximum size of an encoded value. It is well above the size of a full roster, and below the limit of
  /// the file in which a node keeps the value.
  private static let bytesMaximum = 256 << 10
  /// The range of valid epochs. It leaves space for the epochs that a recovery skips.
  private static let epochs: Range<Int32> = 0..<1 << 30

  /// The bytes in etcd: the message and its CRC-32C.
  public func encoded() throws -> ByteBuffer { Self.appendingChecksum(to: try message.serializedBytes()) }

  package static func appendingChecksum(to message: ByteBuffer) -> ByteBuffer {
    var bytes = message
    bytes.append(bigEndian: CRC32C.checksum(of: message.readable))
    return bytes
  }

  /// Decodes the bytes in etcd. A swap compares the whole value, so a value that this release cannot encode
  /// again byte for byte is refused.
  public init(encoded bytes: ByteBuffer) throws {
    let content = bytes.slice(from: 0, count: max(0, bytes.count - MemoryLayout<UInt32>.size))
    guard Self.appendingChecksum(to: content) == bytes else {
      throw ReplicationError("the state of the cluster has a wrong checksum")
    }
    try self.init(Varve_Replication_V1_Leadership(serializedBytes: content))
    guard try encoded() == bytes else { throw ReplicationError.newerRelease }
  }

  public init(_ message: Varve_Replication_V1_Leadership) throws {
    func member(_ message: Varve_Replication_V1_Member) throws -> Member {
      Member(replica: try UUID(field: message.replica), node: try PeerID(parsing: message.node))
    }
    guard message.format <= Self.newestFormat else { throw ReplicationError.newerRelease }
    var roster = Roster(name: message.name, nodes: [])
    for node in message.nodes {
      guard let port = UInt16(exactly: node.port), Roster.Node.firstPorts.contains(port) else {
        throw ReplicationError.malformed("port")
      }
      roster.nodes.append(
        Roster.Node(
          id: try PeerID(parsing: node.id), name: node.name, address: HostPort(host: node.host, port: port),
          isWitness: node.witness))
    }
    for invitation in message.invitations {
      guard let expires = Timestamp(seconds: invitation.expires, nanoseconds: 0) else {
        throw ReplicationError.malformed("time")
      }
      roster.invitations.append(Roster.Invitation(key: try PeerID(parsing: invitation.key), expires: expires))
    }
    self.init(
      founder: try member(message.leader), generation: try UUID(field: message.generation),
      epoch: message.epoch, roster: roster)
    version = message.version
    inSync = try message.inSync.map(member)
    format = message.format
    for group in message.groups {
      guard !group.owners.isEmpty, group.owners.allSatisfy({ $0 < roster.nodes.count }) else {
        throw ReplicationError.malformed("owner")
      }
      ownership.groups[group.name] = group.owners.map { roster.nodes[Int($0)].id }
    }
    unknownFields.storage = message.unknownFields
    guard Self.epochs.contains(epoch), version < 1 << 63, inSync.contains(leader), !roster.nodes.isEmpty,
      try encoded().count <= Self.bytesMaximum
    else { throw ReplicationError.malformed("state of the cluster") }
    // Refuse a value whose fields this release would drop. Otherwise probes would spread the incomplete value
    // under the version of the value in etcd.
    guard self.message == message else { throw ReplicationError.newerRelease }
  }

  var message: Varve_Replication_V1_Leadership {
    func member(_ member: Member) -> Varve_Replication_V1_Member {
      var message = Varve_Replication_V1_Member()
      message.replica = member.replica.field
      message.node = member.node.description
      return message
    }
    var message = Varve_Replication_V1_Leadership()
    message.unknownFields = unknownFields.storage
    message.version = version
    message.generation = generation.field
    message.epoch = epoch
    message.leader = member(leader)
    message.inSync = inSync.map(member)
    message.name = roster.name
    message.nodes = roster.nodes.map { node in
      var message = Varve_Replication_V1_Node()
      message.id = node.id.description
      message.name = node.name
      message.witness = node.isWitness
      message.host = node.address.host
      message.port = UInt32(node.address.port)
      return message
    }
    message.invitations = roster.invitations.map { invitation in
      var message = Varve_Replication_V1_Invitation()
      message.key = invitation.key.description
      message.expires = invitation.expires.seconds
      return message
    }
    message.format = format
    message.groups = ownership.groups.sorted { $0.key < $1.key }.map { name, owners in
      var message = Varve_Replication_V1_Group()
      message.name = name
      // The partitions of a node that a transfer has removed wait for the next leader.
      message.owners = owners.map { owner in UInt32(roster.nodes.firstIndex { $0.id == owner } ?? 0) }
      return message
    }
    return message
  }
}
