import Core
import Database
import EventLog
import Observability
import Protobuf
import Runtime

/// The events of a batch of commands.
struct DecidedBatch {
  /// The offset of the first event.
  var first: Int64 = 0
  var records: [Record] = []
  var attachments: [ByteBuffer] = []
  var bytes = 0
  /// The decision time of the newest event, in this batch or before it.
  var newestTime = Int64.min
  /// True if the next command did not fit.
  var isFull = false
  var isAppended = false
  /// Set once the batch is appended.
  var traced = TracedEvents()

  /// The offset after the last event.
  var next: Int64 { first + Int64(records.count) }
  var isEmpty: Bool { records.isEmpty }
}

/// The first step of a `CommandProcessor`: it lets the domain decide each command, and applies the events at
/// once, so that the next command sees them.
struct BatchDecider<Decider: Domain>: Sendable {
  typealias Command = SubmittedCommand<Decider>

  let domain: Decider
  let time: any TimeSource
  private let partitionIndex: Int
  private let bytesMaximum: Int
  private let random: any RandomSource
  /// See `DecisionContext.lastLoss`.
  private let lastLoss: @Sendable () -> Int64

  /// Bytes of events per append; the topic may allow fewer.
  private static var bytesPerBatch: Int { 512 << 10 }

  init(
    _ domain: Decider, of partition: any PartitionAppender, time: any TimeSource, random: any RandomSource,
    lastLoss: @escaping @Sendable () -> Int64
  ) {
    self.domain = domain
    self.time = time
    self.partitionIndex = partition.id.index
    self.bytesMaximum = min(Self.bytesPerBatch, partition.batchBytesMaximum)
    self.random = random
    self.lastLoss = lastLoss
  }

  /// Gives each command its outcome, and adds the events to the batch and to the open transaction.
  func decide(
    _ commands: [Command], into batch: inout DecidedBatch, _ tables: Tables
  ) async throws(DatabaseError) {
    let hasEarlyVerdicts = commands.contains { $0.early != nil }
    var keys: Set<ByteBuffer> = []
    for command in commands {
      // Commands of one key must stay in order.
      if batch.isFull {
        command.outcome = .postponed
        continue
      }
      let now = max(time.wall.milliseconds, batch.newestTime)
      let verdict =
        if hasEarlyVerdicts, keys.insert(command.key).inserted, let early = command.early,
          early.position == batch.first
        {
          early.verdict
        } else {
          try await verdict(on: command, at: now, tables.reader)
        }
      switch verdict {
      case .repeated(let earlier): command.outcome = try repeated(earlier)
      case .decided(.refused(let refusal)): command.outcome = .refused(.refused(refusal))
      case .decided(.accepted(let newEvents, let reply)):
        try take(newEvents, reply, of: command, at: now, into: &batch, tables.writer)
        try await tables.flushIfFull()
      }
    }
  }

  /// Decides a command without writing anything.
  func verdict(on command: Command, at now: Int64, _ tables: TableReader) async throws(DatabaseError)
    -> Command.Verdict
  {
    if let id = command.id, let earlier = try await EngineTables.storedReply(id, tables) {
      return .repeated(earlier)
    }
    let context = DecisionContext(now: now, lastLoss: lastLoss(), random: random)
    return .decided(try await domain.decide(command.command, in: context, reading: tables))
  }

  private func repeated(_ earlier: EngineTables.StoredReply) throws(DatabaseError) -> Command.Outcome {
    do throws(ProtobufError) {
      return .accepted(
        try Decider.Reply(serializedBytes: earlier.reply), next: earlier.nextOffset, isRepeated: true)
    } catch {
      throw .inconsistent(
        reason:
          "the stored reply of an earlier command is not a valid \(Decider.Reply.protoMessageName): \(error)")
    }
  }

  /// Applies a command's events and adds their records to the batch, unless the batch is full.
  private func take(
    _ newEvents: [NewEvent<Decider.Event>], _ reply: Decider.Reply, of command: Command, at now: Int64,
    into batch: inout DecidedBatch, _ tables: TableWriter
  ) throws(DatabaseError) {
    // There is neither an event nor a reply to store.
    if newEvents.isEmpty && command.id == nil {
      command.outcome = .accepted(reply, next: batch.next, isRepeated: false)
      return
    }
    let encoded: EncodedCommand
    do throws(ProtobufError) {
      encoded = try EncodedCommand(
        newEvents, reply, id: command.id, key: command.key, provenance: command.provenance, at: now)
    } catch {
      throw .inconsistent(reason: "an event cannot be encoded: \(error)")
    }
    precondition(encoded.records.count == max(newEvents.count, 1), "each event has a record")
    let attachments = domain.attachments(of: command.command)
    let bytes = attachments.reduce(encoded.bytes) { $0 + $1.count }
    if batch.bytes > 0 && batch.bytes + bytes > bytesMaximum {
      command.outcome = .postponed
      batch.isFull = true
      return
    }
    // A command without events, but with an id, needs a record for its reply.
    for index in encoded.records.indices {
      let position = EventPosition(partition: partitionIndex, offset: batch.next, time: now)
      if index < newEvents.count { try domain.apply(newEvents[index].event, at: position, to: tables) }
      if let id = command.id, let reply = encoded.reply, index == encoded.records.count - 1 {
        try EngineTables.write(.reply(reply, to: id, position), tables)
      }
      if EngineTables.isPruned(at: position) { try EngineTables.write(.pruning(position), tables) }
      batch.records.append(encoded.records[index])
    }
    batch.bytes += bytes
    batch.attachments += attachments
    batch.newestTime = now
    command.outcome = .accepted(reply, next: batch.next, isRepeated: false)
  }
}
