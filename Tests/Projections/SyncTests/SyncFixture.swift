import Core
import Crypto
import Database
import DomainTestKit
import EventLog
import Projections
import Runtime
import Sync
import Testing

typealias SyncDomainService = DomainService<SyncDomain>
typealias SyncFixture = DomainFixture<SyncDomain>

extension SyncFixture {
  convenience init(
    _ kind: StoreKind = .sqlite, _ rules: SyncPolicy = SyncPolicy(), time: any TimeSource = SystemTime()
  ) throws {
    try self.init(try SyncDomain(rules), kind, time: time)
  }

  /// Opens the fixture, runs `body`, closes it, and compares the tables with a rebuild.
  func withSync(_ body: (SyncDomainService) async throws -> Void) async throws {
    try await withDomain { sync, _ in try await body(sync) }
    let verification = try await verify()
    #expect(verification.holds, "\(verification.tables.compactMap(\.difference))")
  }
}

extension SyncDomainService {
  /// Runs queries on the tables.
  func view<Output: Sendable>(
    _ body: @escaping @Sendable (SyncQueries) async throws(DatabaseError) -> Output
  ) async throws -> Output {
    try await read { tables throws(DatabaseError) in try await body(SyncQueries(tables)) }
  }

  /// The error with which the domain refuses a command.
  func refusal(of command: SyncCommand) async throws -> SyncError? {
    do throws(CommandError<SyncError>) {
      try await submit(command)
      return nil
    } catch .refused(let refusal) {
      return refusal
    }
  }

  /// The error with which the domain refuses a change.
  func refusal(of change: SpaceChange, in space: SpaceID = .one, by version: ClientVersion? = nil)
    async throws -> SyncError?
  {
    try await refusal(of: .change(space, change, by: SyncCaller(version: version)))
  }

  /// Creates shared spaces.
  func create(_ spaces: SpaceID...) async throws {
    for space in spaces { try await submit(.createSpace(space, client: "app", rootKey: .test)) }
  }

  /// Applies a change to an existing space.
  @discardableResult
  func change(_ change: SpaceChange, in space: SpaceID = .one, by version: ClientVersion? = nil) async throws
    -> SyncDomain.Reply
  {
    try await submit(.change(space, change, by: SyncCaller(version: version))).reply
  }

  /// Pushes records, and returns the new cursor.
  @discardableResult
  func push(_ changes: RecordChange..., to space: SpaceID = .one) async throws -> Int64 {
    try await change(.push(changes), in: space).cursor
  }

  /// An existing space.
  func space(_ id: SpaceID = .one) async throws -> StoredSpace {
    try #require(try await view { view throws(DatabaseError) in try await view.space(id) })
  }

  /// All entries of a pull, read in small pages.
  func pull(
    _ space: SpaceID = .one, since cursor: SpaceCursor = 0, page: PageLimit = PageLimit()
  ) async throws -> [SpaceEntry] {
    try await view { view throws(DatabaseError) in
      try await view.pull(space, since: cursor, page: page)
    }
  }
}

extension SyncQueries {
  /// All entries of a pull.
  func pull(
    _ space: SpaceID, since cursor: SpaceCursor = 0, page: PageLimit = PageLimit()
  ) async throws(DatabaseError) -> [SpaceEntry] {
    var entries: [SpaceEntry] = []
    var position: EntryPosition? = .after(cursor)
    while let from = position {
      let page = try await self.entries(of: space, from: from, includesDeleted: cursor > 0, limit: page)
      entries += page.entries
      position = page.next
    }
    return entries
  }
}

extension SpaceEntry {
  /// A short description: `r1@2` is record 1 as of change 2.
  var word: String {
    switch self {
    case .record(let record): "\(record.isDeleted ? "-" : "")r\(record.id.low)@\(record.cursor)"
    case .member(let member): "m\(member.sequence)@\(member.cursor)"
    case .file(let file): "\(file.isDeleted ? "-" : "")f\(file.id.low)@\(file.cursor)"
    }
  }
}

extension ByteBuffer {
  init(repeating byte: UInt8, count: Int) {
    self.init(capacity: count)
    append(repeating: byte, count: count)
  }
}

extension SpaceID {
  static let one = SpaceID(UUID(high: 1, low: 1))
  static let two = SpaceID(UUID(high: 1, low: 2))
}

extension UUID {
  /// The record or file with a number.
  static func test(_ number: UInt64) -> UUID { UUID(high: 7, low: number) }

  var bytes: ByteBuffer {
    var bytes = ByteBuffer()
    append(to: &bytes)
    return bytes
  }
}

extension FixedBytes<33> {
  static let test = FixedBytes<33>([2] + [UInt8](repeating: 9, count: 32)) ?? FixedBytes<33>()
}

extension WrappedKey {
  /// A wrapped key of an epoch.
  static func test(_ epoch: Int32, _ filling: UInt8 = 1) -> WrappedKey {
    var bytes = ByteBuffer()
    bytes.append(bigEndian: epoch)
    bytes.append(repeating: filling, count: 40)
    guard let key = WrappedKey(bytes) else { preconditionFailure("a wrapped key has 44 bytes") }
    return key
  }
}

extension RecordChange {
  /// A change of the record with a number; a nil text deletes it.
  static func put(
    _ number: UInt64, at expected: SpaceCursor = 0, _ text: String? = "x", key: WrappedKey? = nil
  ) -> RecordChange {
    RecordChange(.test(number), expecting: expected, text.map { ByteBuffer($0) }, key: key)
  }
}

extension SpaceChange {
  /// The file with a number, which belongs to a record.
  static func file(_ number: UInt64, of record: UInt64, size: Int = 5, key: WrappedKey = .test(1))
    -> SpaceChange
  {
    .recordFile(NewFile(.test(number), of: .test(record), size: size, key: key))
  }

  /// An entry of the membership log with the payload `m` and its number.
  static func member(
    _ number: Int, after version: Int? = nil, previous: ByteBuffer? = nil, by actor: RateLimitKey? = nil
  ) -> SpaceChange {
    let previous = previous ?? (number == 1 ? nil : Self.hash(of: number - 1))
    return .appendMember(
      NewMember(after: version ?? number - 1, previous, ByteBuffer("m\(number)")), by: actor)
  }

  /// The hash of an entry.
  static func hash(of number: Int) -> ByteBuffer {
    var hash = ByteBuffer()
    hash.append(SHA256.hash(ByteBuffer("m\(number)")))
    return hash
  }
}

/// The system clock with an adjustable offset.
final class ShiftedTime: TimeSource {
  private let shift = LockedValue(Duration.zero)

  var monotonic: MonotonicInstant { SystemTime().monotonic }
  var wall: Timestamp {
    Timestamp(
      nanoseconds: SystemTime().wall.nanoseconds + Int64(clamping: shift.withLock { $0.wholeNanoseconds }))
  }

  func advance(by duration: Duration) { shift.withLock { $0 += duration } }

  func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {
    try await SystemTime().sleep(until: deadline)
  }
}
