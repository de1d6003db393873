import Bangumi
import Capture
import Core
import HTTP
import HTTPServer
import Runtime

/// Responses with the details of subjects, characters and persons. A response is dropped before a change of its rows is acknowledged,
/// so that nobody gets an outdated one.
final class DetailCache: Sendable {
  enum Kind: Hashable {
    case subject, character, person
  }

  struct Key: Hashable {
    let kind: Kind
    let id: Int64
    /// True for users who see adult entries.
    let allowsNSFW: Bool
  }

  /// A response, or the error for an entity that does not exist.
  private typealias Outcome = Result<HTTPResponse, any Error>

  private struct Entry {
    let key: Key
    let outcome: Outcome
    let bytes: Int
    /// True if it was used since the hand passed it.
    var isUsed = false
  }

  /// A part of the cache. When it is full, a hand goes around the entries and removes those that were not used since its last round
  /// (the clock algorithm).
  private struct Part {
    private var entries: [Entry] = []
    private var places: [Key: Int] = [:]
    private var hand = 0
    private var bytes = 0
    /// Counts the changes, after which responses that were made before must not be added.
    private(set) var changes: UInt64 = 0

    mutating func use(_ key: Key) -> Outcome? {
      guard let place = places[key] else { return nil }
      entries[place].isUsed = true
      return entries[place].outcome
    }

    mutating func add(_ outcome: Outcome, for key: Key, bytesMaximum: Int) {
      if places[key] != nil { return }
      var bytes = DetailCache.overheadBytes
      if case .success(let response) = outcome, case .exactly(let count) = response.body.length {
        bytes += count
      }
      if bytes > bytesMaximum { return }
      while self.bytes + bytes > bytesMaximum {
        if hand >= entries.count { hand = 0 }
        if entries[hand].isUsed {
          entries[hand].isUsed = false
          hand += 1
        } else {
          remove(at: hand)
        }
      }
      places[key] = entries.count
      entries.append(Entry(key: key, outcome: outcome, bytes: bytes))
      self.bytes += bytes
    }

    private mutating func remove(at place: Int) {
      bytes -= entries[place].bytes
      places[entries[place].key] = nil
      let last = entries.removeLast()
      if place < entries.count {
        entries[place] = last
        places[last.key] = place
      }
    }

    mutating func remove(_ keys: [Key]) {
      changes += 1
      for key in keys { if let place = places[key] { remove(at: place) } }
    }

    mutating func removeAll() {
      changes += 1
      entries = []
      places = [:]
      hand = 0
      bytes = 0
    }
  }

  private static let partsCount = 64
  /// The memory of an entry besides the body.
  private static let overheadBytes = 300

  private let parts: [LockedValue<Part>]
  private let bytesMaximum: Int

  init(bytesMaximum: Int) {
    parts = (0..<Self.partsCount).map { _ in LockedValue(Part()) }
    self.bytesMaximum = bytesMaximum / Self.partsCount
  }

  private func part(of id: Int64) -> LockedValue<Part> { parts[Int(id & Int64(Self.partsCount - 1))] }

  /// Returns the kept response, or the one that `make` creates.
  func response(for key: Key, _ make: () async throws -> HTTPResponse) async throws -> HTTPResponse {
    let part = part(of: key.id)
    let (kept, changes) = part.withLock { part in (part.use(key), part.changes) }
    if let kept { return try kept.get() }
    let outcome = await Outcome { try await make() }
    if case .failure(let error) = outcome, (error as? HTTPError)?.status != 404 { throw error }
    part.withLock { part in
      if part.changes == changes { part.add(outcome, for: key, bytesMaximum: bytesMaximum) }
    }
    return try outcome.get()
  }

  func remove(_ kind: Kind, _ id: Int64) {
    let keys = [false, true].map { Key(kind: kind, id: id, allowsNSFW: $0) }
    part(of: id).withLock { $0.remove(keys) }
  }

  func removeAll() {
    for part in parts { part.withLock { $0.removeAll() } }
  }

  // MARK: Changes

  /// The tables on which the details depend, with the columns that have the ids.
  private static let sources: [String: (kinds: [Kind], column: String)] = [
    "chii_subjects": ([.subject], "subject_id"), "chii_subject_fields": ([.subject], "field_sid"),
    "chii_episodes": ([.subject], "ep_subject_id"), "chii_tag_neue_list": ([.subject], "tlt_mid"),
    "chii_characters": ([.character], "crt_id"), "chii_persons": ([.person], "prsn_id"),
    "chii_person_fields": ([.character, .person], "prsn_id"),
  ]
  /// The table with the names of tags, which any subject may have.
  private static let tags = (table: "chii_tag_neue_index", column: "tag_name")

  /// Removes the responses that a command has made outdated, so that its user need not wait for the events.
  func remove(changedBy reply: BangumiReply) {
    if reply.changedSubject != 0 { remove(.subject, reply.changedSubject) }
    if reply.changedCharacter != 0 { remove(.character, reply.changedCharacter) }
    if reply.changedPerson != 0 { remove(.person, reply.changedPerson) }
  }

  /// True if responses depend on rows of the table.
  static func uses(table: String) -> Bool { table == tags.table || sources[table] != nil }

  /// Removes responses that depend on a row which others have changed.
  func remove(_ row: ChangedRow) {
    if row.table.name == Self.tags.table {
      let names = row.values(of: Self.tags.column)
      if names.count == 2 && names[0] != names[1] { removeAll() }
    }
    guard let source = Self.sources[row.table.name] else { return }
    for case .integer(let id) in row.values(of: source.column) {
      for kind in source.kinds { remove(kind, id) }
    }
  }
}
