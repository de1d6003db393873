public import Capture

/// The rules of Bangumi's domain that operators set.
public struct BangumiPolicy: Sendable {
  /// True for a comment or tags that only their writer may see.
  public var isDisabled: @Sendable (String) -> Bool = { _ in false }

  public init() {}
}

public typealias BangumiReply = Varve_Bangumi_Api_V1_Reply

/// The effects of an accepted command, which are stored together or not at all.
public struct BangumiTransaction: Sendable {
  public internal(set) var writes = RowWrites()
  var timeline: [TimelineMessage] = []
  /// Only a catalogue on the log sends this message, because the programs beside MySQL do not know it.
  var clearedComment: TimelineMessage?
  var reply = BangumiReply()
  var createdIndex: RowWrites.Value = 0

  /// - Parameter ids: those that the store has given to the inserted rows.
  public func messages(with ids: [Int64]) -> [RowWrites.QueuedMessage] {
    timeline.map { $0.encoded(with: ids) }
  }

  /// - Parameter ids: those that the store has given to the inserted rows.
  public func reply(with ids: [Int64]) -> BangumiReply {
    var reply = reply
    reply.createdIndex = createdIndex.number(ids)
    return reply
  }
}

public enum BangumiDecision: Sendable {
  case accepted(BangumiTransaction)
  case refused(BangumiError)
}

/// Decides a command on the tables as they are, wherever they are stored. It only reads them.
///
/// On the log, commands are decided one after the other. On a MySQL server they run in parallel with those of other programs, so the
/// queries lock the rows on which counters depend.
public struct BangumiDecider<Tables: BangumiTables> {
  typealias Failure = Tables.Failure

  let tables: Tables
  let policy: BangumiPolicy
  let requester: Requester

  var user: Int64 { requester.user }
  var now: Int64 { requester.time }

  public static func decide(
    _ command: BangumiCommand, on tables: Tables, under policy: BangumiPolicy
  ) async throws(Tables.Failure) -> BangumiDecision {
    let decider = BangumiDecider(tables: tables, policy: policy, requester: command.requester)
    return switch command {
    case .collectSubject(let subject, let change, _):
      try await decider.changeCollection(of: subject, change, creates: true)
    case .changeCollection(let subject, let change, _):
      try await decider.changeCollection(of: subject, change, creates: false)
    case .markEpisodes(let episodes, let subject, let state, _):
      try await decider.mark(episodes, of: subject, as: state)
    case .markEpisode(let episode, let state, _): try await decider.mark(episode, as: state)
    case .collectMono(let kind, let id, let isCollected, _):
      try await decider.collect(kind, id, isCollected: isCollected)
    case .createIndex(let title, let description, _): decider.createIndex(title, description)
    case .editIndex(let index, let title, let description, _):
      try await decider.editIndex(index, title, description)
    case .putIndexSubject(let index, let subject, let order, let comment, _):
      try await decider.put(subject, in: index, order: order, comment: comment)
    case .removeIndexSubject(let index, let subject, _): try await decider.remove(subject, from: index)
    case .collectIndex(let index, let isCollected, _):
      try await decider.collectIndex(index, isCollected: isCollected)
    }
  }

  /// A subject that the user may see; nil if there is none.
  ///
  /// - Parameter locking: true to keep others from changing it until the end of the transaction.
  func visibleSubject(_ id: Int64, locking: Bool = false) async throws(Failure) -> SubjectSummary? {
    let lock: TableQuery = locking ? .lock : ""
    let rows = try await tables.rows(
      """
      SELECT subject_id, subject_type_id, subject_ban, subject_nsfw, field_volumes, field_eps FROM chii_subjects \
      WHERE subject_id = \(id)\(lock)
      """)
    return rows.first { requester.allowsNSFW || !$0.flag(.subject_nsfw) }.map { SubjectSummary($0) }
  }

  // MARK: Episodes

  private func mark(
    _ episodes: [Int64], of id: Int64, as state: Int64
  ) async throws(Failure) -> BangumiDecision {
    if episodes.isEmpty { return .refused(.noEpisodes) }
    guard let subject = try await visibleSubject(id) else { return .refused(.notFound(entity: .subject)) }
    let rows = try await tables.rows(
      """
      SELECT ep_id, ep_type, ep_disc, ep_sort FROM chii_episodes \
      WHERE ep_subject_id = \(id) AND ep_ban = 0 AND ep_id IN (\(Set(episodes)))
      """)
    let known = Set(rows.map { $0.number(.ep_id) })
    if let unknown = episodes.first(where: { !known.contains($0) }) {
      return .refused(.foreignEpisode(episode: unknown, subject: id))
    }
    let lastMain = rows.filter { $0.number(.ep_type) == 0 }.max {
      ($0.number(.ep_disc), $0.float(.ep_sort)) < ($1.number(.ep_disc), $1.float(.ep_sort))
    }
    return try await store(state, of: episodes, in: subject, announcing: lastMain?.number(.ep_id))
  }

  private func mark(_ episode: Int64, as state: Int64) async throws(Failure) -> BangumiDecision {
    let rows = try await tables.rows(
      "SELECT ep_subject_id FROM chii_episodes WHERE ep_id = \(episode) AND ep_ban = 0")
    guard let id = rows.first?.number(.ep_subject_id), let subject = try await visibleSubject(id) else {
      return .refused(.notFound(entity: .episode))
    }
    return try await store(state, of: [episode], in: subject, announcing: episode)
  }

  /// - Parameter announced: the episode that the timeline names.
  private func store(
    _ state: Int64, of episodes: [Int64], in subject: SubjectSummary, announcing announced: Int64?
  ) async throws(Failure) -> BangumiDecision {
    guard BangumiCommand.episodeStates.contains(state) else {
      return .refused(.outOfRange(member: "type", range: BangumiCommand.episodeStates))
    }
    let collections = try await tables.rows(
      """
      SELECT interest_id, interest_private FROM chii_subject_interests \
      WHERE interest_uid = \(user) AND interest_subject_id = \(subject.id) AND interest_type <> 0\(.lock)
      """)
    guard let collection = collections.first?.number(.interest_id) else {
      return .refused(.episodesNeedCollection)
    }
    let stored = try await tables.rows(
      "SELECT ep_stt_id, ep_stt_status FROM chii_ep_status WHERE ep_stt_uid = \(user) AND ep_stt_sid = \(subject.id)\(.lock)"
    ).first
    let text = stored?.text(.ep_stt_status) ?? ""
    do { _ = try PHPValue(stored: text) } catch {
      // The change would replace the states of all other episodes, which an operator may be able to repair.
      return .refused(
        .invalidValue(reason: "the stored states of the episodes (ep_stt_status) are malformed"))
    }
    var states = EpisodeStates(text)
    for episode in episodes { states.set(state, of: episode, at: now) }

    var transaction = BangumiTransaction()
    let cells: [Cell] = [.text(.ep_stt_status, states.json), .number(.ep_stt_lasttouch, now)]
    if let stored {
      transaction.writes.update(
        .chii_ep_status, where: [.number(.ep_stt_id, stored.number(.ep_stt_id))], set: cells)
    } else {
      let key: [Cell] = [.number(.ep_stt_uid, user), .number(.ep_stt_sid, subject.id)]
      transaction.writes.insert(into: .chii_ep_status, id: .ep_stt_id, key + cells)
    }
    transaction.writes.update(
      .chii_subject_interests, where: [.number(.interest_id, collection)],
      set: [.number(.interest_ep_status, states.count), .number(.interest_lasttouch, now)])
    if state != 0, collections[0].number(.interest_private) == Privacy.visible, let announced {
      transaction.timeline = [TimelineMessage(.marked(episode: announced, state: state), subject, requester)]
    }
    return .accepted(transaction)
  }

  // MARK: Characters and persons

  private func collect(
    _ kind: MonoKind, _ id: Int64, isCollected: Bool
  ) async throws(Failure) -> BangumiDecision {
    let columns = kind.columns
    // The table of collections has no unique key, so this lock prevents duplicates.
    let found = try await tables.rows(
      "SELECT \(columns.collects) FROM \(kind.table) WHERE \(columns.id) = \(id)\(.lock)")
    guard let mono = found.first else { return .refused(.notFound(entity: kind.entity)) }
    let stored = try await tables.count(
      "FROM chii_person_collects WHERE prsn_clt_cat = \(kind.category) AND prsn_clt_mid = \(id) AND prsn_clt_uid = \(user)"
    )
    var transaction = BangumiTransaction()
    let key: [Cell] = [
      .text(.prsn_clt_cat, kind.category), .number(.prsn_clt_mid, id), .number(.prsn_clt_uid, user),
    ]
    if isCollected {
      if stored > 0 { return .accepted(transaction) }
      transaction.writes.insert(
        into: .chii_person_collects, id: .prsn_clt_id, key + [.number(.prsn_clt_dateline, now)])
    } else {
      if stored == 0 { return .refused(.notCollected(entity: kind.entity)) }
      transaction.writes.delete(from: .chii_person_collects, where: key)
    }
    let count = max(0, mono.count(columns.collects) + (isCollected ? 1 : -1))
    transaction.writes.update(
      kind.table, where: [.number(columns.id, id)], set: [.number(columns.collects, count)])
    switch kind {
    case .character: transaction.reply.changedCharacter = id
    case .person: transaction.reply.changedPerson = id
    }
    return .accepted(transaction)
  }
}

/// The columns of a subject on which decisions depend.
struct SubjectSummary: Sendable {
  let id: Int64
  let type: Int64
  let isLocked: Bool
  let episodes: Int64
  let volumes: Int64

  var isBook: Bool { type == 1 }

  init(_ row: Row) {
    id = row.number(.subject_id)
    type = row.number(.subject_type_id)
    isLocked = row.flag(.subject_ban)
    episodes = row.number(.field_eps)
    volumes = row.number(.field_volumes)
  }
}
