// Tables and columns are spelled as in SQL, so that one search finds the queries and the code that reads their rows.

// swift-format-ignore: AlwaysUseLowerCamelCase
/// The tables of Bangumi's database that the API uses.
public enum BangumiTable: String, CaseIterable, Sendable {
  case chii_subjects, chii_subject_fields, chii_subject_relations, chii_subject_revisions, chii_episodes
  case chii_characters, chii_persons, chii_person_fields
  case chii_crt_cast_index, chii_crt_subject_index, chii_person_cs_index
  case chii_subject_interests, chii_ep_status, chii_person_collects
  case chii_index, chii_index_related, chii_index_collects
  case chii_members, chii_usergroup, chii_oauth_access_tokens
  case chii_rev_history, chii_rev_text
  case chii_tag_neue_index, chii_tag_neue_list
}

// swift-format-ignore: AlwaysUseLowerCamelCase
/// The columns with numbers that the API reads or writes.
public enum NumberColumn: String, CaseIterable, Sendable {
  case subject_id, subject_type_id, subject_platform, subject_series, subject_nsfw, subject_ban
  case subject_wish, subject_collect, subject_doing, subject_on_hold, subject_dropped
  case field_sid, field_volumes, field_eps, field_rank, field_redirect
  case field_rate_1, field_rate_2, field_rate_3, field_rate_4, field_rate_5
  case field_rate_6, field_rate_7, field_rate_8, field_rate_9, field_rate_10
  case rlt_relation_type, rlt_related_subject_id

  case ep_id, ep_subject_id, ep_sort, ep_type, ep_disc, ep_comment, ep_ban
  case ep_stt_id, ep_stt_uid, ep_stt_sid, ep_stt_lasttouch

  case crt_id, crt_role, crt_type, crt_comment, crt_collects, crt_ban, crt_redirect, crt_nsfw
  case prsn_id, prsn_type, prsn_position, prsn_comment, prsn_collects, prsn_ban, prsn_redirect, prsn_nsfw
  case prsn_writer, prsn_producer, prsn_mangaka, prsn_artist, prsn_seiyu, prsn_illustrator, prsn_actor
  case gender, bloodtype, birth_year, birth_mon, birth_day
  case prsn_clt_id, prsn_clt_mid, prsn_clt_uid, prsn_clt_dateline

  case interest_id, interest_uid, interest_subject_id, interest_subject_type, interest_type, interest_rate
  case interest_has_comment, interest_ep_status, interest_vol_status, interest_private, interest_lasttouch
  case interest_wish_dateline, interest_collect_dateline, interest_doing_dateline
  case interest_on_hold_dateline, interest_dropped_dateline

  case idx_id, idx_uid, idx_ban, idx_replies, idx_collects, idx_subject_total, idx_dateline, idx_lasttouch
  case idx_rlt_id, idx_rlt_cat, idx_rlt_rid, idx_rlt_type, idx_rlt_sid, idx_rlt_order, idx_rlt_ban
  case idx_rlt_dateline
  case idx_clt_id, idx_clt_mid, idx_clt_uid, idx_clt_dateline

  case uid, groupid, regdate, user_id
  case rev_id, rev_type, rev_type_id, rev_subject_id, rev_creator, rev_dateline, rev_field_eps, rev_platform

  case tag_id, tag_cat, tag_type, tag_results, tag_dateline, tag_lasttouch
  case tlt_tid, tlt_uid, tlt_cat, tlt_type, tlt_mid, tlt_dateline

  /// The name that queries give to `COUNT(*)`.
  case total

  /// A subject's numbers of ratings from 1 to 10.
  public static let ratings: [NumberColumn] = [
    .field_rate_1, .field_rate_2, .field_rate_3, .field_rate_4, .field_rate_5,
    .field_rate_6, .field_rate_7, .field_rate_8, .field_rate_9, .field_rate_10,
  ]
}

// swift-format-ignore: AlwaysUseLowerCamelCase
/// The columns with strings or bytes that the API reads or writes.
public enum TextColumn: String, CaseIterable, Sendable {
  case subject_name, subject_name_cn, subject_image
  case field_infobox, field_meta_tags, field_summary, field_tags, field_date
  case ep_name, ep_name_cn, ep_duration, ep_airdate, ep_desc, ep_stt_status
  case crt_name, crt_infobox, crt_summary, crt_img, crt_appear_eps
  case prsn_name, prsn_infobox, prsn_summary, prsn_img, prsn_appear_eps, prsn_clt_cat
  case interest_comment, interest_tag, interest_create_ip, interest_lasttouch_ip
  case idx_title, idx_desc, idx_stats, idx_rlt_award, idx_rlt_comment
  case username, nickname, avatar, sign, email, timeoffset, acl, usr_grp_perm, access_token, scope
  case rev_name, rev_name_cn, rev_field_infobox, rev_field_summary, rev_vote_field, rev_edit_summary, rev_text
  case tag_name
}

/// Characters and persons, which Bangumi calls monos. Their tables differ in little but the names.
public enum MonoKind: String, CaseIterable, Codable, Sendable {
  case character, person

  public struct Columns: Sendable {
    public let id, type, comments, collects, ban, redirect, nsfw: NumberColumn
    public let name, infobox, summary, image: TextColumn
  }

  /// The kind in tables that have both.
  public var category: String { self == .character ? "crt" : "prsn" }

  public var table: BangumiTable { self == .character ? .chii_characters : .chii_persons }

  public var entity: BangumiError.Entity { self == .character ? .character : .person }

  public var columns: Columns {
    switch self {
    case .character:
      Columns(
        id: .crt_id, type: .crt_role, comments: .crt_comment, collects: .crt_collects, ban: .crt_ban,
        redirect: .crt_redirect, nsfw: .crt_nsfw, name: .crt_name, infobox: .crt_infobox,
        summary: .crt_summary, image: .crt_img)
    case .person:
      Columns(
        id: .prsn_id, type: .prsn_type, comments: .prsn_comment, collects: .prsn_collects, ban: .prsn_ban,
        redirect: .prsn_redirect, nsfw: .prsn_nsfw, name: .prsn_name, infobox: .prsn_infobox,
        summary: .prsn_summary, image: .prsn_img)
    }
  }
}
