import Core
import Sync

/// A model of a space in memory, with the expected replies and entries.
struct SpaceModel {
  struct Record: Equatable {
    var cursor: Int64
    var content: ByteBuffer?
    var key: WrappedKey?
  }

  struct File: Equatable {
    var cursor: Int64
    var record: UUID
    var size: Int
    var key: WrappedKey?
  }

  /// The reply to a change.
  enum Reply: Equatable {
    case done(cursor: Int64)
    case unchanged
    case refused(SyncError)
  }

  let isShared: Bool
  var cursor: Int64 = 0
  var generation = 1
  var renewed: Int64 = 0
  var rewrap: Int?
  var members: [(cursor: Int64, payload: ByteBuffer)] = []
  var records: [UUID: Record] = [:]
  var files: [UUID: File] = [:]
  var purges: Set<UUID> = []

  /// Applies a change, and returns the expected reply.
  mutating func apply(_ change: SpaceChange) -> Reply {
    switch change {
    case .push(let changes, _): return push(changes)
    case .recordFile(let file): return record(file)
    case .claimFile, .recordClaimedFile: preconditionFailure("the generator makes no claims")
    case .decideKey: preconditionFailure("the generator shares no keys")
    case .deleteFile(let id):
      guard let file = files[id], file.key != nil else { return .refused(.noFile(id)) }
      cursor += 1
      files[id] = File(cursor: cursor, record: file.record, size: 0, key: nil)
      purges.insert(id)
      return .done(cursor: cursor)
    case .appendMember(let member, _):
      if member.expectedVersion != members.count { return .refused(.versionConflict(current: members.count)) }
      let last = members.isEmpty ? nil : SpaceChange.hash(of: members.count)
      if member.previousHash != last { return .refused(.brokenChain) }
      cursor += 1
      members.append((cursor, member.payload))
      return .done(cursor: cursor)
    case .revoke: return .unchanged
    case .beginEpoch(let epoch, _):
      if rewrap != nil || epoch != generation + 1 {
        return .refused(.epochConflict(current: generation, rewrapping: rewrap))
      }
      generation = epoch
      rewrap = epoch
      return .done(cursor: cursor)
    case .completeEpoch(let epoch):
      if rewrap == nil && epoch == generation { return .unchanged }
      if rewrap != epoch { return .refused(.epochMismatch(rewrapping: rewrap)) }
      rewrap = nil
      return .done(cursor: cursor)
    case .rewrapRecords(let keys):
      if let refusal = refusal(of: keys) { return .refused(refusal) }
      if let missing = keys.first(where: { records[$0.id] == nil }) { return .refused(.noRecord(missing.id)) }
      let old = keys.filter { records[$0.id]?.key.map { Int($0.epoch) } != generation }
      for key in old { records[key.id]?.key = key.key }
      return old.isEmpty ? .unchanged : .done(cursor: 0)
    case .rewrapFiles(let keys):
      if let refusal = refusal(of: keys) { return .refused(refusal) }
      if let missing = keys.first(where: { files[$0.id] == nil }) { return .refused(.noFile(missing.id)) }
      let live = keys.filter { files[$0.id]?.key != nil }
      for key in live { files[key.id]?.key = key.key }
      return live.isEmpty ? .unchanged : .done(cursor: 0)
    case .renewCursors(let last):
      if last.value <= cursor { return .unchanged }
      cursor = last.value + 1
      renewed = last.value + 1
      for id in records.keys { records[id]?.cursor = cursor }
      for id in files.keys { files[id]?.cursor = cursor }
      return .done(cursor: 0)
    }
  }

  private func refusal(of keys: [ReplacedKey]) -> SyncError? {
    keys.first { Int($0.key.epoch) != generation }
      .map { .wrongEpoch($0.id, epoch: Int($0.key.epoch), current: generation) }
  }

  private func refusal(of key: WrappedKey?, for id: UUID) -> SyncError? {
    guard isShared, let key else { return nil }
    let epoch = Int(key.epoch)
    if epoch > generation { return .wrongEpoch(id, epoch: epoch, current: generation) }
    return epoch < generation ? .staleKey(id, epoch: epoch, minimum: generation) : nil
  }

  private mutating func push(_ changes: [RecordChange]) -> Reply {
    var seen: Set<UUID> = []
    for change in changes where !seen.insert(change.id).inserted {
      return .refused(.duplicateRecord(change.id))
    }
    if changes.isEmpty { return .unchanged }
    for change in changes {
      if let refusal = refusal(of: change.key, for: change.id) { return .refused(refusal) }
    }
    for change in changes {
      let current = records[change.id]?.cursor ?? 0
      if current == 0 && change.expected.value > 0 && change.expected.value < renewed { continue }
      if change.expected.value != current { return .refused(.conflict(change.id, at: SpaceCursor(current))) }
    }
    cursor += 1
    for change in changes {
      records[change.id] = Record(cursor: cursor, content: change.content, key: change.key)
      guard change.content == nil else { continue }
      for (id, file) in files where file.record == change.id && file.key != nil {
        files[id] = File(cursor: cursor, record: file.record, size: 0, key: nil)
        purges.insert(id)
      }
    }
    return .done(cursor: cursor)
  }

  private mutating func record(_ file: NewFile) -> Reply {
    if files[file.id]?.key != nil { return .unchanged }
    if records[file.record] == nil { return .refused(.noRecord(file.record)) }
    if let refusal = refusal(of: file.key, for: file.id) { return .refused(refusal) }
    if purges.contains(file.id) { return .refused(.beingPurged(file.id)) }
    cursor += 1
    files[file.id] = File(cursor: cursor, record: file.record, size: file.size, key: file.key)
    return .done(cursor: cursor)
  }

  // MARK: Expected entries

  /// A line for each entry after a cursor, in order.
  func pull(since: Int64) -> [String] {
    var lines: [(Int64, Int, UUID, String)] = []
    for (id, record) in records where record.cursor > since && (since > 0 || record.content != nil) {
      lines.append(
        (
          record.cursor, 0, id,
          "\(id) \(record.cursor) \(Self.text(record.content)) \(Self.text(record.key?.bytes))"
        ))
    }
    for (index, member) in members.enumerated() where member.cursor > since {
      lines.append((member.cursor, 1, .zero, "\(index + 1) \(member.cursor) \(Self.text(member.payload))"))
    }
    for (id, file) in files where file.cursor > since && (since > 0 || file.key != nil) {
      lines.append(
        (file.cursor, 2, id, "\(id) \(file.cursor) \(file.record) \(file.size) \(Self.text(file.key?.bytes))")
      )
    }
    return lines.sorted { ($0.0, $0.1, $0.2) < ($1.0, $1.1, $1.2) }.map(\.3)
  }

  /// The line of a pulled entry.
  static func line(_ entry: SpaceEntry) -> String {
    switch entry {
    case .record(let record): "\(record.id) \(record.cursor) \(text(record.content)) \(text(record.key))"
    case .member(let member): "\(member.sequence) \(member.cursor) \(text(member.payload))"
    case .file(let file): "\(file.id) \(file.cursor) \(file.record) \(file.size) \(text(file.key))"
    }
  }

  private static func text(_ bytes: ByteBuffer?) -> String {
    bytes.map { Hex.encode($0.readable) } ?? "-"
  }
}
