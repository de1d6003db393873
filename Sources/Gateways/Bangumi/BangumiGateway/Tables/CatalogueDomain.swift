public import Capture
import Database
public import Log
public import Projections

extension CatalogueStore {
  /// The tables that the API needs, on the log.
  public static func domain() throws(LogError) -> TableDomain {
    try TableDomain("catalogue", tables)
  }

  /// The tables that the API needs and the log does not have.
  public static func missingTables(in domain: TableDomain) -> [String] {
    tables.names.filter { !domain.contains(table: $0) }
  }

  /// The tables that the API needs and a capture has not finished reading.
  public static func unreadTables(in domain: DomainService<TableDomain>) async throws(QueryError) -> [String]
  {
    let captured = try await domain.read { reader throws(DatabaseError) in
      try await CapturedTables(reading: reader)
    }
    return (captured.position?.snapshots ?? []).map(\.name).filter(tables.names.contains)
  }

  private static let tables = IndexedTables([
    // Lists are counted and sorted on indexes alone, because the rows have long texts.
    "chii_subjects": [
      ["subject_type_id", "subject_id"],
      ["subject_type_id", "subject_nsfw", "subject_platform", "subject_series", "subject_id"],
    ],
    "chii_subject_fields": [
      ["field_sid", "field_redirect", "field_rank", "field_date", "field_year", "field_mon"]
    ],
    "chii_subject_relations": [["rlt_subject_id"]],
    "chii_subject_revisions": [["rev_subject_id"]],
    "chii_episodes": [["ep_subject_id", "ep_disc", "ep_type", "ep_sort"]],
    "chii_characters": [],
    "chii_persons": [],
    "chii_person_fields": [],
    "chii_crt_cast_index": [["prsn_id"], ["subject_id"]],
    "chii_crt_subject_index": [["subject_id"]],
    "chii_person_cs_index": [["subject_id"], ["prsn_id"]],
    "chii_subject_interests": [
      ["interest_uid", "interest_subject_id"], ["interest_uid", "interest_lasttouch"],
      ["interest_subject_id", "interest_type", "interest_rate", "interest_private", "interest_uid"],
    ],
    "chii_ep_status": [["ep_stt_uid", "ep_stt_sid"]],
    "chii_person_collects": [["prsn_clt_uid", "prsn_clt_cat", "prsn_clt_mid"]],
    "chii_index": [["idx_id"]],
    "chii_index_related": [["idx_rlt_rid", "idx_rlt_sid"]],
    "chii_index_collects": [["idx_clt_mid", "idx_clt_uid"]],
    "chii_members": [[.ignoringCase("username")]],
    "chii_usergroup": [],
    "chii_oauth_access_tokens": [["access_token"]],
    "chii_rev_history": [["rev_mid", "rev_type"]],
    "chii_rev_text": [],
    "chii_tag_neue_index": [[.ignoringCase("tag_name"), "tag_type"]],
    "chii_tag_neue_list": [["tlt_mid", "tlt_tid"], ["tlt_tid", "tlt_mid"]],
  ])
}
