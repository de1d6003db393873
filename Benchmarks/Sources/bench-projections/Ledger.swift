import CProjectionPeer
import Core
import Database
import Disk
import EventLog
import Observability
import Projections
import Protobuf
import Runtime

enum LedgerEvent: DomainEvent {
  case posted(Varve_Testing_Ledger_V1_EntryPosted)

  static let types = EventTypes(
    .init(Varve_Testing_Ledger_V1_EntryPosted.self) { LedgerEvent.posted($0) })

  var message: any Message {
    switch self {
    case .posted(let message): message
    }
  }
}

/// The domain rejects no commands.
enum LedgerRefusal: Error, Equatable, Sendable {}

/// The measured domain: entries of a ledger, one row each, with very small events.
struct Ledger: Domain {
  typealias Reply = Varve_Testing_Ledger_V1_EntryReply
  typealias DomainError = LedgerRefusal
  typealias Command = Varve_Testing_Ledger_V1_EntryPosted

  let name: ProjectionName = "ledger"
  let version = 1
  let topic: TopicName
  /// It is also measured with several partitions.
  var needsCompleteTopic: Bool { false }
  let schema = Schema("ledger", [Migration(1, "entries", Ledger.table)])

  /// The table, also used by the C baselines.
  static let table = """
    CREATE TABLE entries (
      partition INTEGER NOT NULL, at_offset INTEGER NOT NULL, account TEXT NOT NULL, cents INTEGER NOT NULL,
      memo TEXT NOT NULL, time INTEGER NOT NULL,
      PRIMARY KEY (partition, at_offset)
    ) STRICT, WITHOUT ROWID
    """
  static let insert: StaticString = """
    INSERT INTO entries (partition, at_offset, account, cents, memo, time) VALUES (?1, ?2, ?3, ?4, ?5, ?6)
    """

  func key(of command: Command) -> ByteBuffer { ByteBuffer(command.account) }

  func decide(
    _ command: Command, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<Ledger> {
    var reply = Reply()
    reply.cents = command.cents
    return .accepted([NewEvent(.posted(command), about: command.account)], reply: reply)
  }

  func apply(_ event: LedgerEvent, at place: EventPosition, to tables: TableWriter) throws(DatabaseError) {
    switch event {
    case .posted(let entry):
      try tables.write(
        Self.insert, place.partition, place.offset, entry.account, entry.cents, entry.memo, place.time)
    }
  }
}

extension Varve_Testing_Ledger_V1_EntryPosted {
  /// The entry with this number, the same as in the C baselines.
  init(number: Int64) {
    let entry = projection_peer_entry(number)
    self.init()
    account = String(cString: entry.account)
    cents = entry.cents
    memo = String(cString: entry.memo)
  }
}

/// A log with a topic for the ledger, and its event loops.
struct LedgerLog: Sendable {
  let group: EventLoopGroup
  let log: EventLog
  let ledger: Ledger

  /// Creates a log in a new directory.
  init(at path: FilePath) async throws {
    let group = try EventLoopGroup(.init(loops: 1))
    let topic = try TopicName("ledger")
    log = try await EventLog.open(
      .init(path: path), files: LocalFileSystem(), pool: group.pool, registry: MetricRegistry())
    _ = try await log.createTopic(topic, TopicSettings())
    self.group = group
    ledger = Ledger(topic: topic)
  }

  var partition: Partition {
    get throws { try log.topic(ledger.topic).partitions[0] }
  }

  /// Appends entries in batches, as concurrent callers cause them.
  func fill(_ entries: Int, batch: Int = 64) async throws {
    let partition = try partition
    let type = RecordHeader(
      key: "ce_type",
      value: ByteBuffer(
        try EventTypeName(messageName: Varve_Testing_Ledger_V1_EntryPosted.protoMessageName).description))
    var next = partition.nextOffset.value
    let end = next + Int64(entries)
    while next < end {
      var records: [Record] = []
      for number in next..<min(next + Int64(batch), end) {
        let entry = Varve_Testing_Ledger_V1_EntryPosted(number: number)
        records.append(
          Record(
            key: ByteBuffer(entry.account), value: try entry.serializedBytes(), headers: [type],
            timestamp: 1_700_000_000_000 + number))
      }
      try await partition.append(records, .written)
      next += Int64(records.count)
    }
    try await partition.sync()
  }

  func close() async throws {
    try await log.close()
    await group.shutdown()
  }
}
