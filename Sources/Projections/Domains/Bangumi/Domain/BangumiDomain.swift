public import Capture
public import Core
public import Database
public import EventLog
public import Projections

/// Bangumi's tables on the log.
///
/// The events of a command are its changed rows, like those that are captured from a MySQL server or imported from a dump. So the
/// tables can move from such a server to the log, and back.
public struct BangumiDomain: Domain {
  public typealias Event = CaptureEvent
  public typealias Command = BangumiCommand
  public typealias Reply = BangumiReply
  public typealias DomainError = BangumiError

  let projection: CaptureProjection
  private let policy: BangumiPolicy

  public init(_ policy: BangumiPolicy = BangumiPolicy()) throws(LogError) {
    let tables = BangumiTable.allCases.map { ($0.rawValue, Self.indexes[$0] ?? []) }
    projection = try CaptureProjection(
      "catalogue", tables: IndexedTables(Dictionary(uniqueKeysWithValues: tables)))
    self.policy = policy
  }

  // MARK: Commands

  public func key(of command: BangumiCommand) -> ByteBuffer { ByteBuffer("\(command.requester.user)") }

  public func decide(
    _ command: BangumiCommand, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<Self> {
    switch try await BangumiDecider.decide(command, on: ReadModelTables(tables), under: policy) {
    case .refused(let refusal): return .refused(refusal)
    case .accepted(let transaction):
      if let violation = projection.violation(by: transaction.writes) {
        return .refused(.invalidValue(reason: violation.description))
      }
      var events = RowEvents(projection, tables, at: context.now)
      let ids = try await events.append(transaction.writes)
      let cleared = transaction.clearedComment.map { [$0.encoded(with: ids)] } ?? []
      events.append(cleared + transaction.messages(with: ids))
      return .accepted(try await events.finish(), reply: transaction.reply(with: ids))
    }
  }

  // MARK: Tables

  public var name: ProjectionName { projection.name }
  public var version: Int { projection.version }
  public var oldestBaselineVersion: Int { projection.oldestBaselineVersion }
  public var topic: TopicName { projection.topic }
  public var schema: Schema { projection.schema }
  public var topicSettings: TopicSettings { projection.topicSettings }

  public func prepare(reading tables: TableReader) async throws(DatabaseError) {
    try await projection.prepare(reading: tables)
  }

  public func observe(reading tables: TableReader) async throws(DatabaseError) {
    try await projection.observe(reading: tables)
  }

  public func dynamicTables(reading tables: TableReader) async throws(DatabaseError) -> [SchemaShape.Table] {
    try await projection.dynamicTables(reading: tables)
  }

  public func restorableTables(reading tables: TableReader) async throws(DatabaseError) -> [RestorableTable] {
    try await projection.restorableTables(reading: tables)
  }

  public func apply(
    _ event: CaptureEvent, at position: EventPosition, to tables: TableWriter
  ) throws(DatabaseError) {
    try projection.apply(event, at: position, to: tables)
  }

  /// The description of a table's rows; nil if the tables have not applied it.
  public func description(of table: UInt32) -> Varve_Canal_V1_TableDescribed? {
    projection.description(of: table)
  }

  /// True if the source has described the table.
  public func contains(table: String) -> Bool { projection.contains(table: table) }

  /// The tables that the API needs and the log does not have, sorted by name.
  public var missingTables: [String] {
    BangumiTable.allCases.map(\.rawValue).filter { !contains(table: $0) }.sorted()
  }

  /// The tables that the API needs and a capture has not finished reading.
  public static func unreadTables(reading tables: TableReader) async throws(DatabaseError) -> [String] {
    let pending = try await CapturedTables(reading: tables).position?.snapshots ?? []
    return pending.map(\.name).filter { BangumiTable(rawValue: $0) != nil }
  }

  /// The tables of the API that a capture has left incomplete, as long as the log has no changes of its own.
  public static func failedTables(reading tables: TableReader) async throws(DatabaseError) -> [String] {
    let captured = try await CapturedTables(reading: tables)
    return captured.hasOwnRows
      ? [] : captured.failures.map(\.table.table).filter { BangumiTable(rawValue: $0) != nil }
  }

  /// The indexes that queries need, besides the primary keys.
  private static let indexes: [BangumiTable: [IndexedTables.Index]] = [
    // Lists are counted and sorted on indexes alone, because the rows have long texts.
    .chii_subjects: [
      ["subject_type_id", "subject_id"],
      ["subject_type_id", "subject_nsfw", "subject_platform", "subject_series", "subject_id"],
    ],
    .chii_subject_fields: [
      ["field_sid", "field_redirect", "field_rank", "field_date", "field_year", "field_mon"]
    ],
    .chii_subject_relations: [["rlt_subject_id"]],
    .chii_subject_revisions: [["rev_subject_id"]],
    .chii_episodes: [["ep_subject_id", "ep_disc", "ep_type", "ep_sort"]],
    .chii_crt_cast_index: [["prsn_id"], ["subject_id"]],
    .chii_crt_subject_index: [["subject_id"]],
    .chii_person_cs_index: [["subject_id"], ["prsn_id"]],
    .chii_subject_interests: [
      ["interest_uid", "interest_subject_id"], ["interest_uid", "interest_lasttouch"],
      ["interest_subject_id", "interest_type", "interest_rate", "interest_private", "interest_uid"],
    ],
    .chii_ep_status: [["ep_stt_uid", "ep_stt_sid"]],
    .chii_person_collects: [["prsn_clt_uid", "prsn_clt_cat", "prsn_clt_mid"]],
    .chii_index: [["idx_id"]],
    .chii_index_related: [["idx_rlt_rid", "idx_rlt_sid"]],
    .chii_index_collects: [["idx_clt_mid", "idx_clt_uid"]],
    .chii_members: [[.ignoringCase("username")]],
    .chii_oauth_access_tokens: [["access_token"]],
    .chii_rev_history: [["rev_mid", "rev_type"]],
    .chii_tag_neue_index: [[.ignoringCase("tag_name"), "tag_type"]],
    .chii_tag_neue_list: [["tlt_mid", "tlt_tid"], ["tlt_tid", "tlt_mid"]],
  ]
}
